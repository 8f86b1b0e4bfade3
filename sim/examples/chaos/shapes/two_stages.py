"""Copies orders to `checked`, and on to `invoices`. Mistake: the second stage commits first."""

import time
from threading import Thread

from common import FIXED, Orders, producer


def copy(group: str, source: str, target: str, commits_first: bool) -> None:
    orders, output = Orders(source, group), producer()
    for batch in orders.batches():
        if commits_first:
            orders.commit()
            time.sleep(2)
        for record in batch:
            output.produce(target, key=record.key(), value=record.value())
        output.flush()
        orders.commit()


Thread(target=copy, args=("checking", "orders", "checked", False)).start()
copy("billing", "checked", "invoices", not FIXED)
