"""Mistake: it starts at the log's end, and commits so rarely that a restart finds no offset."""

from contextlib import suppress

from common import FIXED, consumer, polled, process
from confluent_kafka import KafkaException

orders = consumer(
    "shipping",
    {
        "auto.offset.reset": "earliest" if FIXED else "latest",
        "enable.auto.commit": True,
        "auto.commit.interval.ms": 1_000 if FIXED else 10_000,
        "enable.auto.offset.store": False,
    },
)
for record in polled(orders):
    process(record)
    with suppress(KafkaException):
        orders.store_offsets(record)
