"""Mistake: it starts at the end of the log, and commits so rarely that a restart finds no offset."""
from contextlib import suppress

from confluent_kafka import KafkaException

from common import FIXED, consumer, polled, process

orders = consumer("shipping", {
    "auto.offset.reset": "earliest" if FIXED else "latest",
    "enable.auto.commit": True,
    "auto.commit.interval.ms": 1_000 if FIXED else 10_000,
    "enable.auto.offset.store": False,
})
for record in polled(orders):
    process(record)
    with suppress(KafkaException):
        orders.store_offsets(record)
