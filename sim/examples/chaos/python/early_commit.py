"""Mistake: it commits a record before it has processed it."""

from contextlib import suppress

from common import FIXED, consumer, polled, process
from confluent_kafka import KafkaException

orders = consumer("billing")
for record in polled(orders):
    if FIXED:
        process(record)
    # After a failed commit, the group only repeats the record.
    with suppress(KafkaException):
        orders.commit(record, asynchronous=False)
    if not FIXED:
        process(record)
