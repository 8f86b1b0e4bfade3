"""The files of the release, as fixtures."""

from pathlib import Path

import pytest
from commands import run
from support import release_file

pytest.register_assert_rewrite("containers", "ledger")


@pytest.fixture(scope="session")
def binary(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """The tarball's binary, as a native client."""
    directory = tmp_path_factory.mktemp("tarball")
    run("tar", "-xf", release_file("*.tar.gz"), "-C", directory, "--strip-components=1")
    return directory / "trialog"


@pytest.fixture(scope="session")
def version(binary: Path) -> str:
    return run(binary, "--version").split()[1]


@pytest.fixture(scope="session")
def image(version: str) -> str:
    run("docker", "load", "-i", release_file("*.docker.tar"))
    return f"trialog:{version}"


@pytest.fixture(scope="session")
def kafka_image(version: str) -> str:
    run("docker", "load", "-i", release_file("*.kafka.tar"))
    return f"trialog-kafka:{version}"
