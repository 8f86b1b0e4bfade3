"""Mistake: the output is in a transaction, but the offsets are committed after it.

Any error ends the process, for a supervisor to restart.
"""

import faulthandler
import os
import sys

from common import FIXED, INSTANCE, consumer, polled, producer
from confluent_kafka import TopicPartition

# If its coordinator leaves the metadata during a call, librdkafka may neither finish that call nor
# close the producer. send_offsets_to_transaction even ignores its timeout (librdkafka #5456), so a
# watchdog ends the process.
TIMEOUT_S = 20


def exit_at_once(*error):
    sys.__excepthook__(*error)
    os._exit(1)


sys.excepthook = exit_at_once
invoices = producer("invoices", {"transactional.id": f"invoices-{INSTANCE}"})
invoices.init_transactions(TIMEOUT_S)
orders = consumer("invoicing")
for record in polled(orders):
    faulthandler.dump_traceback_later(TIMEOUT_S, exit=True)
    invoices.begin_transaction()
    invoices.produce("invoices", key=record.key(), value=record.value())
    if FIXED:
        offset = TopicPartition(record.topic(), record.partition(), record.offset() + 1)
        invoices.send_offsets_to_transaction([offset], orders.consumer_group_metadata())
    invoices.commit_transaction()
    faulthandler.cancel_dump_traceback_later()
    if not FIXED:
        orders.commit(record, asynchronous=False)
