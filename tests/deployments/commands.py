"""Runs programs, with timeouts that suit a busy emulator."""

import subprocess
import time
from collections.abc import Callable
from pathlib import Path

from support import until

TIMEOUT = 900


def run(*command: str | Path, code: int | None = 0) -> str:
    """Returns stdout. With `code=None`, any exit code is accepted."""
    result = execute(*command)
    assert code in (None, result.returncode), f"{command} exited with {result.returncode}"
    return result.stdout.strip()


def succeeds(*command: str | Path) -> bool:
    return execute(*command).returncode == 0


def shell(script: str, code: int | None = 0) -> str:
    return run("bash", "-eo", "pipefail", "-c", script, code=code)


def eventually(condition: Callable[[], object]) -> None:
    until(condition, TIMEOUT, pause=4)


def execute(*command: str | Path) -> subprocess.CompletedProcess[str]:
    """Prints a transcript, which pytest shows for a failed test."""
    print(time.strftime("%T"), *command, flush=True)
    result = subprocess.run(command, input="", stdout=subprocess.PIPE, text=True, timeout=TIMEOUT)
    print(result.stdout, flush=True)
    return result
