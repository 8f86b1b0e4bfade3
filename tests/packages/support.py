"""What the tests of a release's files share."""

import os
import re
import socket
import time
from collections.abc import Callable
from pathlib import Path

REPOSITORY = Path(__file__).parents[2]
TIMEOUT = 100


def release_file(pattern: str) -> Path:
    files = list(Path(os.environ["RELEASE_DIR"]).glob(pattern))
    assert len(files) == 1, f"the release must have exactly one {pattern}, but has {files}"
    return files[0]


def until(condition: Callable[[], object], timeout: float = TIMEOUT, pause: float = 0.05) -> None:
    deadline = time.monotonic() + timeout
    while not condition():
        assert time.monotonic() < deadline, "timed out"
        time.sleep(pause)


def address(server: str) -> tuple[str, int]:
    host, port = server.split(":")
    return host, int(port)


def is_open(server: str) -> bool:
    with socket.socket() as client:
        return client.connect_ex(address(server)) == 0


def example(page: str, start: str) -> str:
    """The code block of a page that begins with `start`."""
    blocks: list[str] = re.findall(r"```\w+\n(.*?)```", (REPOSITORY / page).read_text(), re.DOTALL)
    [block] = [block for block in blocks if block.startswith(start)]
    return block
