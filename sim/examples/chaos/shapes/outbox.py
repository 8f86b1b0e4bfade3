"""Relays an outbox. Mistake: it marks rows as sent while they are in the producer's queue."""

import os
import sqlite3
import uuid

from common import FIXED, producer, stopping

database = sqlite3.connect(f"shop-{os.environ['TRIALOG_SEED']}.db", timeout=60)
database.execute("create table if not exists orders (id integer primary key, sent integer)")
# With one request at a time, a kill finds the records of other partitions in the queue.
events = producer({"linger.ms": 300, "max.in.flight": 1})
while not stopping.wait(0.5):
    # This stands in for the service that writes the outbox.
    with database:
        database.executemany("insert into orders (sent) values (?)", [(False,)] * 5)
    rows = database.execute("select id from orders where not sent").fetchall()
    for (order,) in rows:
        events.produce("orders", key=str(order), headers={"trace": uuid.uuid4().hex})
    if FIXED:
        events.flush()
    with database:
        database.executemany("update orders set sent = true where id = ?", rows)
events.flush()
