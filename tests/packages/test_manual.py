"""The manual in the tarball, which is also that of the Debian package."""

import posixpath
import re
import tarfile

from support import REPOSITORY, release_file

LINK = re.compile(r'(?:\]\(|\b(?:src|href)=")([^)"#\s]+)')
CODE = re.compile(r"```.*?```|`[^`\n]*`", re.DOTALL)


def test_the_tarball_has_the_chart_and_every_file_that_its_pages_link_to():
    paths, pages = set(), {}
    with tarfile.open(release_file("*.tar.gz"), "r|gz") as archive:
        for member in archive:
            path = member.name.partition("/")[2]
            paths.add(path)
            if path.endswith(".md"):
                pages[path] = archive.extractfile(member).read().decode()
    links = {
        (page, posixpath.normpath(posixpath.join(posixpath.dirname(page), link)))
        for page, text in pages.items()
        for link in LINK.findall(CODE.sub("", text))
        if ":" not in link
    }
    assert "bin/deploy/compose.yaml" in {target for _, target in links}
    assert [(page, target) for page, target in sorted(links) if target not in paths] == []
    chart = (REPOSITORY / "bin/deploy/helm").rglob("*")
    assert {str(file.relative_to(REPOSITORY)) for file in chart} <= paths
