"""Writes each order to two topics. Mistake: it commits after the first."""

from common import FIXED, Orders, producer

orders, results = Orders(), producer()
for batch in orders.batches():
    for topic in ["invoices", "audit"]:
        for record in batch:
            results.produce(topic, key=record.key(), value=record.value())
        results.flush()
        if topic == ("audit" if FIXED else "invoices"):
            orders.commit()
