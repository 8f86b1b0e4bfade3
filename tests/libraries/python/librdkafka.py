"""The applications on librdkafka, and the reader that lists what a topic has at the end."""

import itertools

import ledger
from confluent_kafka import Consumer, KafkaError, Producer, TopicPartition

COMMON: dict[str, object] = {"bootstrap.servers": ledger.SERVERS}
SAFEST_CONSUMER: dict[str, object] = {
    "auto.offset.reset": "earliest",
    "enable.auto.offset.store": False,
    "topic.metadata.refresh.interval.ms": 10_000,
}


def produce() -> None:
    producer = Producer(COMMON | {"enable.idempotence": ledger.SETTINGS == "safest"})
    for key, value in ledger.records():
        producer.produce(
            "orders",
            value,
            key,
            on_delivery=lambda error, sent: ledger.report(sent.value() or b"", error),
        )
        producer.poll(0)
    producer.flush()


def consume() -> None:
    settings = {} if ledger.SETTINGS == "defaults" else SAFEST_CONSUMER
    consumer = Consumer(COMMON | {"group.id": "billing"} | settings)
    consumer.subscribe(["orders"])
    for polls in itertools.count(1):
        record = consumer.poll(0.2)
        error = None if record is None else record.error()
        if settings and error and error.code() == KafkaError.NOT_COORDINATOR:
            consumer.assign(consumer.assignment())
        if record is not None and not error:
            ledger.process(record.value() or b"")
            if settings:
                consumer.store_offsets(record)
        if ledger.SETTINGS == "pause-resume":
            # Back pressure: it pauses when it is overloaded, and resumes whenever it is not.
            if polls == 45:
                consumer.pause(consumer.assignment())
            elif polls >= 50 and polls % 25 == 0:
                consumer.resume(consumer.assignment())


def read_back() -> None:
    settings = {"client.id": "audit", "group.id": "audit", "enable.auto.commit": False}
    consumer = Consumer(COMMON | settings | {"enable.partition.eof": True})
    unread = {0, 1, 2}
    consumer.assign([TopicPartition("orders", index, 0) for index in unread])
    while unread:
        record = consumer.poll()
        assert record is not None
        error = record.error()
        if error is None:
            ledger.note(record.value() or b"")
        elif error.code() == KafkaError._PARTITION_EOF:
            unread.discard(record.partition())
    consumer.close()


{"produce": produce, "consume": consume, "read-back": read_back}[ledger.ROLE]()
