"""Runs containers on the Docker engine, and removes them with their volumes."""

from collections.abc import Iterator
from contextlib import contextmanager

from commands import eventually, run


@contextmanager
def healthy_container(*arguments: str) -> Iterator[str]:
    """Takes the arguments of `docker run`, and waits for the image's own health check."""
    container = run("docker", "run", "--detach", "--pull=never", *arguments)
    try:
        eventually(lambda: state(container, "Health.Status") != "starting")
        assert state(container, "Health.Status") == "healthy"
        yield container
    finally:
        run("docker", "logs", container, code=None)
        run("docker", "rm", "--force", "--volumes", container)


def state(container: str, field: str) -> str:
    return run("docker", "inspect", "--format", "{{.State." + field + "}}", container)


def stop_cleanly(container: str) -> None:
    run("docker", "stop", "-t", "120", container)
    assert state(container, "ExitCode") == "0"
