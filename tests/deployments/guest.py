"""The guest of `with-guest`. With this machine's Docker engine there is none."""

import os
import subprocess
from collections.abc import Iterator
from contextlib import contextmanager

from commands import eventually, run

IS_USED = "GUEST_SSH_CONFIG" in os.environ
# Where clients reach a port that is published on all interfaces.
ADDRESS = os.environ.get("GUEST_ADDRESS", "127.0.0.1")


def shell(script: str, code: int | None = 0) -> str:
    return run(*ssh(), f"set -e; cd files; {script}", code=code)


def reboot() -> None:
    boot_id = "cat /proc/sys/kernel/random/boot_id"
    before = shell(boot_id)
    shell("systemctl reboot", code=None)
    eventually(lambda: shell(boot_id, code=None) not in ("", before))


@contextmanager
def loopback(*ports: int) -> Iterator[None]:
    """Lets clients reach these ports of the guest's 127.0.0.1 at their own."""
    if not IS_USED:
        yield
        return
    forwards = [f"-L{port}:127.0.0.1:{port}" for port in ports]
    command = [*ssh("-oExitOnForwardFailure=yes", *forwards), "echo ready; cat"]
    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE) as process:
        try:
            assert process.stdout and process.stdout.readline() == b"ready\n"
            yield
        finally:
            process.terminate()


def ssh(*options: str) -> list[str]:
    return ["ssh", "-F", os.environ["GUEST_SSH_CONFIG"], *options, "guest"]
