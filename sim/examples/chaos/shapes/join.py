"""Ships an order once it is paid. Mistake: a record waits for its partner only in memory."""

import os
import sqlite3

from common import FIXED, Orders, number, producer

path = f"shop-{os.environ['TRIALOG_SEED']}.db" if FIXED else ":memory:"
database = sqlite3.connect(path, timeout=60)
database.execute("create table if not exists arrived (id integer, topic text, unique (id, topic))")
inputs, shipments = Orders("orders,payments"), producer()
for batch in inputs.batches():
    with database:
        rows = [(number(record), record.topic()) for record in batch]
        database.executemany("insert or ignore into arrived values (?, ?)", rows)
    for order in {order for order, _ in rows}:
        [(topics,)] = database.execute("select count(*) from arrived where id = ?", [order])
        if topics == 2:
            shipments.produce("shipments", key=str(order))
    shipments.flush()
    inputs.commit()
