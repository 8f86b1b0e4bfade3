"""Mistake: the output is in a transaction, but the offsets are committed after it. Any error ends the process, for a supervisor to restart."""
from confluent_kafka import TopicPartition

from common import FIXED, INSTANCE, consumer, polled, producer

invoices = producer("invoices", {"transactional.id": f"invoices-{INSTANCE}"})
invoices.init_transactions()
orders = consumer("invoicing")
for record in polled(orders):
    invoices.begin_transaction()
    invoices.produce("invoices", key=record.key(), value=record.value())
    if FIXED:
        offset = TopicPartition(record.topic(), record.partition(), record.offset() + 1)
        invoices.send_offsets_to_transaction([offset], orders.consumer_group_metadata())
    invoices.commit_transaction()
    if not FIXED:
        orders.commit(record, asynchronous=False)
