"""Counts the orders in SQLite. Mistake: it counts an order again when the group repeats it."""

import os
import sqlite3
import time

from common import FIXED, Orders, number

database = sqlite3.connect(f"shop-{os.environ['TRIALOG_SEED']}.db", timeout=60)
database.execute("create table if not exists seen (id integer primary key)")
database.execute("create table if not exists counter as select 0 as orders")
orders = Orders()
committed_at = 0.0
for batch in orders.batches():
    with database:
        rows = [(number(record),) for record in batch]
        new = database.executemany("insert or ignore into seen values (?)", rows).rowcount
        database.execute("update counter set orders = orders + ?", [new if FIXED else len(rows)])
    if FIXED or time.monotonic() > committed_at + 3:
        orders.commit()
        committed_at = time.monotonic()
