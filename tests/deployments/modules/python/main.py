"""Starts an image with Python's module, prints its address, and stops it when stdin closes."""

import sys

from testcontainers.kafka import KafkaContainer  # type: ignore[import-not-found]

container = KafkaContainer(sys.argv[1])
try:
    container.start(timeout=300)
    print(container.get_bootstrap_server(), flush=True)
    sys.stdin.read()
finally:
    container.stop()
