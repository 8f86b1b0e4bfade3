"""Keeps its offsets in SQLite. Mistake: it saves those of a batch before it has processed it."""

import os
import sqlite3

from common import FIXED, SETTINGS, producer, stopping
from confluent_kafka import Consumer, Message, TopicPartition


def save(batch: list[Message]) -> None:
    rows = [(record.partition(), (record.offset() or 0) + 1) for record in batch]
    with database:
        database.executemany("replace into offsets values (?, ?)", rows)


database = sqlite3.connect(f"shop-{os.environ['TRIALOG_SEED']}.db", timeout=60)
database.execute("create table if not exists offsets (part integer primary key, next integer)")
saved = dict(database.execute("select part, next from offsets"))
orders = Consumer({**SETTINGS, "group.id": "shop", "enable.auto.commit": False})
partitions = orders.list_topics("orders").topics["orders"].partitions
orders.assign([TopicPartition("orders", index, saved.get(index, 0)) for index in partitions])
invoices = producer()
while not stopping.wait(0.5):
    batch = [record for record in iter(lambda: orders.poll(0), None) if not record.error()]
    if not FIXED:
        save(batch)
    for record in batch:
        invoices.produce("invoices", key=record.key(), value=record.value())
        invoices.flush()
    if FIXED:
        save(batch)
