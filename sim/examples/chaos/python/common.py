"""The parts that the Python examples share.

Each has one mistake, unless it is started with --fixed.
"""

import os
import signal
import sys
import threading

from confluent_kafka import Consumer, KafkaError, Producer

FIXED = "--fixed" in sys.argv
INSTANCE = os.environ.get("TRIALOG_INSTANCE", "1")
stopping = threading.Event()
signal.signal(signal.SIGTERM, lambda *_: stopping.set())


def settings(client_id):
    return {
        "bootstrap.servers": os.environ["KAFKA_BOOTSTRAP_SERVERS"],
        "client.id": client_id,
        "log_level": 2,
    }


def producer(client_id, overrides):
    return Producer(settings(client_id) | overrides)


def consumer(group, overrides=None):
    defaults = {"group.id": group, "enable.auto.commit": False, "auto.offset.reset": "earliest"}
    # If librdkafka loses its connection during the Metadata request before its first join, it waits
    # for this refresh, by default 5 minutes.
    defaults["topic.metadata.refresh.interval.ms"] = 10_000
    client = Consumer(settings(group) | defaults | (overrides or {}))
    client.subscribe(["orders"])
    return client


def polled(client):
    """Yields records until SIGTERM."""
    while not stopping.is_set():
        record = client.poll(0.2)
        if record is not None and not record.error():
            yield record
        elif record is not None and record.error().code() == KafkaError.NOT_COORDINATOR:
            # librdkafka has failed to fetch the group's offsets, and does not try again.
            client.assign(client.assignment())
    client.close()


def process(record):
    with open("processed.txt", "ab") as file:
        file.write(record.key() + b"\n")
