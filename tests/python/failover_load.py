"""librdkafka's load for tests/chores/bench-failover, which describes the output.

Usage: failover_load.py BOOTSTRAP PARTITIONS RATE
"""

import itertools
import os
import select
import sys
import threading
import time

from confluent_kafka import Consumer, Producer

NAME = b"librdkafka"
bootstrap, partitions, rate = sys.argv[1], int(sys.argv[2]), int(sys.argv[3])


def now_ms():
    return int(time.time() * 1000)


def report(operation, error, record):
    if error:
        print(operation, error, file=sys.stderr, flush=True)
        os._exit(1)
    if record.key() == NAME:
        number, sent_ms = record.value().decode().split()
        os.write(
            1,
            f"{operation} {sent_ms} {now_ms()} "
            f"{record.topic()} {number} {record.offset()}\n".encode(),
        )


def consume():
    consumer = Consumer(
        {"bootstrap.servers": bootstrap, "group.id": NAME.decode(), "auto.offset.reset": "earliest"}
    )
    consumer.subscribe(["wide", "single"])
    while True:
        record = consumer.poll()
        report("consume", record.error(), record)


def send(topic, partition, number):
    producer.produce(
        topic,
        f"{number} {now_ms()}",
        NAME,
        partition,
        on_delivery=lambda error, record: report("produce", error, record),
    )


threading.Thread(target=consume).start()
producer = Producer({"bootstrap.servers": bootstrap, "enable.idempotence": True})
# Each record is a request, of which an idempotent producer has five in flight. A high rate measures
# its backlog.
for number in itertools.count(1):
    if select.select([sys.stdin], [], [], 1 / rate)[0]:
        break
    send("wide", number % partitions, number)
    if number % 10 == 0:
        send("single", number % 3, -number)
    producer.poll(0)
producer.flush()
os.write(1, b"flushed\n")
