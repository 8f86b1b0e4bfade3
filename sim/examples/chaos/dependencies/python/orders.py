"""The consumer that the Python examples share."""

import os
import signal
import threading
from collections.abc import Callable

from confluent_kafka import Consumer


def consume(group: str, handle: Callable[[str], None]) -> None:
    """Passes the id of each order to `handle`, at least once, until SIGTERM."""
    stopping = threading.Event()
    signal.signal(signal.SIGTERM, lambda *_: stopping.set())
    consumer = Consumer(
        {
            "bootstrap.servers": os.environ["KAFKA_BOOTSTRAP_SERVERS"],
            "client.id": group,
            "group.id": group,
            "auto.offset.reset": "earliest",
            "auto.commit.interval.ms": 1000,
            "enable.auto.offset.store": False,
        }
    )
    consumer.subscribe(["orders"])
    try:
        while not stopping.is_set():
            record = consumer.poll(0.5)
            if record is not None and not record.error():
                handle((record.key() or b"").decode())
                consumer.store_offsets(record)
    finally:
        consumer.close()
