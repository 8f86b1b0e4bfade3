"""The parts that these examples share. Each has one mistake, unless it is started with --fixed."""

import os
import signal
import sys
import threading
from collections.abc import Iterator
from contextlib import suppress

from confluent_kafka import Consumer, KafkaError, KafkaException, Message, Producer

Settings = dict[str, str | int | float | bool]

FIXED = "--fixed" in sys.argv
SETTINGS: Settings = {
    "bootstrap.servers": os.environ["KAFKA_BOOTSTRAP_SERVERS"],
    "log_level": 2,
    # A consumer that loses its connection just before its first join waits for this refresh.
    "topic.metadata.refresh.interval.ms": 10_000,
}
stopping = threading.Event()
signal.signal(signal.SIGTERM, lambda *_: stopping.set())


def exit_on_error(error: object, _: Message) -> None:
    if error:
        sys.exit(f"a send has failed: {error}")


def producer(overrides: Settings | None = None) -> Producer:
    defaults = {"enable.idempotence": True, "on_delivery": exit_on_error}
    return Producer({**SETTINGS, **defaults, **(overrides or {})})


class Orders:
    """A consumer of orders, or of other topics, separated by commas."""

    def __init__(self, topics: str = "orders", name: str = "shop") -> None:
        group = {"group.id": name, "enable.auto.commit": False, "auto.offset.reset": "earliest"}
        self._consumer = Consumer({**SETTINGS, **group})
        self._consumer.subscribe(topics.split(","))

    def batches(self) -> Iterator[list[Message]]:
        """Yields the records of each half second, until SIGTERM."""
        while not stopping.wait(0.5):
            polled = list(iter(lambda: self._consumer.poll(0), None))
            errors = [error.code() for record in polled if (error := record.error())]
            if KafkaError.NOT_COORDINATOR in errors:
                # librdkafka has failed to fetch the group's offsets, and does not try again.
                self._consumer.assign(self._consumer.assignment())
            if batch := [record for record in polled if not record.error()]:
                yield batch
        self._consumer.close()

    def commit(self) -> None:
        """Commits all records so far. After a failure, the group only repeats them."""
        with suppress(KafkaException):
            self._consumer.commit(asynchronous=False)


def number(record: Message) -> int:
    return int(record.value() or b"")


def mark_processed(order: int) -> None:
    with open("processed.txt", "a") as file:
        file.write(f"{order}\n")
