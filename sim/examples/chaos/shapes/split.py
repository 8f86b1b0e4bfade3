"""Writes three items for each order. Mistake: it commits after the first."""

from common import FIXED, Orders, number, producer

orders, items = Orders(), producer()
for batch in orders.batches():
    for item in "abc":
        for record in batch:
            items.produce("items", key=f"{number(record)}-{item}")
        items.flush()
        if item == ("c" if FIXED else "a"):
            orders.commit()
