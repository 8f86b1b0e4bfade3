"""Rejects every third order. Mistake: it does not wait for the producer of the dead letters."""

from common import FIXED, Orders, number, producer

orders, invoices, rejects = Orders(), producer(), producer({"linger.ms": 1000})
for batch in orders.batches():
    for record in batch:
        client, topic = (invoices, "invoices") if number(record) % 3 else (rejects, "rejects")
        client.produce(topic, key=record.key(), value=record.value())
    invoices.flush()
    if FIXED:
        rejects.flush()
    orders.commit()
rejects.flush()
