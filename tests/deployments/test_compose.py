"""The Compose files of the manual and of bin/deploy."""

import json
import uuid
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import guest
import pytest
from commands import eventually, run, succeeds
from ledger import Ledger
from support import REPOSITORY, example

PORTS = [19092, 29092, 39092]


@pytest.mark.usefixtures("kafka_image")
def test_the_example_of_the_manual(binary: Path, tmp_path: Path) -> None:
    file = tmp_path / "compose.yaml"
    file.write_text(example("docs/test-suites.md", "services:"))
    with project(file), guest.loopback(9092):
        assert "orders" in run(binary, "topic", "list", "-b", "localhost:9092").split()
        Ledger("localhost:9092").round_trip()


def test_records_survive_killed_containers(
    image: str, binary: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("TRIALOG_IMAGE", image)
    files = [REPOSITORY / "bin/deploy/compose.yaml"]
    if guest.IS_USED:
        files.append(Path(__file__).with_name("compose-guest.yaml"))
    servers = ",".join(f"127.0.0.1:{port}" for port in PORTS)
    with project(*files) as compose, guest.loopback(*PORTS):
        ledger = Ledger(servers)
        controller = json.loads(run(binary, "status", "--json", "-b", servers))["active_controller"]
        with ledger.load():
            run(*compose, "kill", f"trialog-{controller}")
        with ledger.load():
            run(*compose, "kill")
            # Only the volumes remain.
            run(*compose, "up", "--wait", "--force-recreate")
        eventually(lambda: succeeds(binary, "status", "-b", servers))


@contextmanager
def project(*files: Path) -> Iterator[list[str]]:
    """Starts the services, and yields the command that controls them."""
    has_plugin = succeeds("docker", "compose", "version")
    compose = ["docker", "compose"] if has_plugin else ["docker-compose"]
    # Under the file's own name, `down` would delete the volumes of a developer's cluster.
    compose += [f"--project-name=trialog-{uuid.uuid4().hex[:8]}"]
    compose += [f"--file={file}" for file in files]
    try:
        run(*compose, "up", "--wait")
        yield compose
    finally:
        run(*compose, "logs", code=None)
        run(*compose, "down", "--volumes", "--timeout=0")
