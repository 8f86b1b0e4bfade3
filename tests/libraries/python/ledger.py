"""The workload and the ledger that the Python applications share."""

import itertools
import os
import sys
import time
from collections.abc import Iterator

SERVERS = os.environ["KAFKA_BOOTSTRAP_SERVERS"]
ROLE, SETTINGS = sys.argv[1:3]


def records() -> Iterator[tuple[bytes, bytes]]:
    """The key and the id of each record to send."""
    end = time.monotonic() + int(sys.argv[3])
    for number in itertools.takewhile(lambda _: time.monotonic() < end, itertools.count()):
        yield b"%d" % (number % 8), b"%d" % number
        if number % 5 == 4:
            time.sleep(0.1)


def note(line: bytes) -> None:
    os.write(sys.stdout.fileno(), line + b"\n")


def report(record_id: bytes, error: object) -> None:
    note(record_id + (b" ok" if error is None else b" failed %r" % error))


def process(record_id: bytes) -> None:
    time.sleep(0.1)
    note(record_id)
