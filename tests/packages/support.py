"""What the tests of a release's files share."""

import os
import re
import time
from pathlib import Path

REPOSITORY = Path(__file__).parents[2]
TIMEOUT = 100


def release_file(pattern):
    files = list(Path(os.environ["RELEASE_DIR"]).glob(pattern))
    assert len(files) == 1, f"the release must have exactly one {pattern}, but has {files}"
    return files[0]


def until(condition):
    deadline = time.monotonic() + TIMEOUT
    while not condition():
        assert time.monotonic() < deadline, "timed out"
        time.sleep(0.05)


def example(page, start):
    """The code block of a page that begins with `start`."""
    blocks = re.findall(r"```\w+\n(.*?)```", (REPOSITORY / page).read_text(), re.DOTALL)
    [block] = [block for block in blocks if block.startswith(start)]
    return block
