"""Forwards the odd orders. Mistake: it commits at a dropped one, ahead of the rest of its batch."""

from common import FIXED, Orders, number, producer

orders, invoices = Orders(), producer()
for batch in orders.batches():
    for record in batch:
        if number(record) % 2:
            invoices.produce("invoices", key=record.key(), value=record.value())
        elif not FIXED:
            orders.commit()
    invoices.flush()
    orders.commit()
