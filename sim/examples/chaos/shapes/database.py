"""Stores each order in SQLite. Mistake: no constraint rejects an order that it has already."""

import os
import sqlite3
import time

from common import FIXED, Orders, number

database = sqlite3.connect(f"shop-{os.environ['TRIALOG_SEED']}.db", timeout=60)
database.execute(f"create table if not exists orders (id integer {'unique' if FIXED else ''})")
orders = Orders()
committed_at = 0.0
for batch in orders.batches():
    with database:
        rows = [(number(record),) for record in batch]
        database.executemany("insert or ignore into orders values (?)", rows)
    if time.monotonic() > committed_at + 3:
        orders.commit()
        committed_at = time.monotonic()
