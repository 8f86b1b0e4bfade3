"""Prints the licences and notices of the third-party code in a release file.

The texts come from the sources of the locked crates, from the Rust toolchain, and from the Debian
packages.

usage: notices.py RUST_TARGET [PACKAGE...]
"""

import html
import json
import re
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

REPOSITORY = Path(__file__).resolve().parents[2]
SYSTEM_DATA = Path("/usr/share")
LICENCE_FILE = re.compile(r"(un)?licen[cs]e|copying|copyright|notice", re.IGNORECASE)

# What a text applies to, and the text.
Notice = tuple[str, str]


def main() -> None:
    target, *packages = sys.argv[1:]
    notices = [*crates(target), standard_library()]
    for package in packages:
        notices += debian_package(package)
    subjects: dict[str, list[str]] = {}
    for subject, text in notices:
        subjects.setdefault(text.strip(), []).append(subject)
    print("Trialog is built from, or packaged with, the following software.")
    for text, names in subjects.items():
        print("", "=" * 100, *names, "-" * 100, text, sep="\n")


def crates(target: str) -> Iterator[Notice]:
    """Includes nested licence files, which cover bundled code such as that of zstd."""
    command = "cargo tree --locked -p trialog -e normal --prefix none --color never --target"
    tree = run(*command.split(), target)
    linked = {tuple(line.split()[:2]) for line in tree.splitlines()}
    metadata = run(*"cargo metadata --locked --format-version=1 --filter-platform".split(), target)
    packages = [
        crate
        for crate in json.loads(metadata)["packages"]
        if crate["source"] is not None and (crate["name"], "v" + crate["version"]) in linked
    ]
    for crate in packages:
        subject = "{name} {version} ({license})".format_map(crate)
        texts = licence_files(crate)
        if not texts and "Apache-2.0" in (crate["license"] or "").split(" OR "):
            yield subject, "Used under the Apache License 2.0, whose text is in the file LICENSE."
            continue
        # Other licences need the project's copyright line, which may be only in its -sys crate.
        for other in packages:
            if all(crate[key] and other[key] == crate[key] for key in ("repository", "license")):
                texts = texts or licence_files(other)
        if not texts:
            sys.exit(f"notices: the crate {subject} has no licence file.")
        for name, text in texts:
            yield f"{subject}: {name}", text


def licence_files(crate: dict[str, str]) -> list[tuple[Path, str]]:
    """The relative path and the text of each."""
    root = Path(crate["manifest_path"]).parent
    paths = sorted(path for path in root.rglob("*") if LICENCE_FILE.match(path.name))
    files = [path for path in paths if path.is_file() and path.suffix != ".rs"]
    return [(file.relative_to(root), read(file)) for file in files]


def standard_library() -> Notice:
    subject = "The standard library of " + run("rustc", "--version")
    page = Path(run("rustc", "--print", "sysroot"), "share/doc/rust/COPYRIGHT-library.html")
    if not page.exists():
        return missing(subject, page)
    text = html.unescape(re.sub(r"<[^>]*>", "", read(page)))
    return subject, re.sub(r"\n\s*\n", "\n\n", text)


def debian_package(name: str) -> Iterator[Notice]:
    file = SYSTEM_DATA / "doc" / name / "copyright"
    if not file.exists():
        yield missing(name, file)
        return
    fields = "${source:Package} (= ${source:Version}), ${Built-Using}\n"
    sources = run("dpkg-query", "-W", "-f", fields, name).splitlines()[0].rstrip(", ")
    text = read(file)
    yield f"{name}, from the distribution's source packages {sources}", text
    for licence in sorted(set(re.findall(r"common-licenses/[\w.-]*\w", text))):
        if (SYSTEM_DATA / licence).exists():
            yield f"{name}: {licence}", read(SYSTEM_DATA / licence)


def missing(subject: str, file: Path) -> Notice:
    """Another distribution can still build a release for its own use."""
    print(f"notices: {file} is missing, so do not distribute this release.", file=sys.stderr)
    return subject, "INCOMPLETE: the build machine lacks this licence."


def read(file: Path) -> str:
    return file.read_text(encoding="utf-8", errors="replace")


def run(*command: str) -> str:
    return subprocess.check_output(command, cwd=REPOSITORY, encoding="utf-8").strip()


if __name__ == "__main__":
    main()
