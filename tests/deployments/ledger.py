"""Writes numbered records with librdkafka, and compares a topic with the acknowledgements."""

import os
import threading
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, contextmanager

from commands import TIMEOUT, eventually
from confluent_kafka import Consumer, KafkaError, Message, Producer, TopicPartition
from confluent_kafka.admin import AdminClient
from confluent_kafka.cimpl import NewTopic

TOPIC = "ledger"
PARTITIONS = 6


class Ledger:
    """Creates the topic, with the cluster's default replication factor."""

    def __init__(self, servers: str, properties: dict[str, str] | None = None) -> None:
        self.properties = {"bootstrap.servers": servers, "log_level": "2", **(properties or {})}
        # The acknowledged values of each partition, in order.
        self._acknowledged: list[list[bytes | None]] = [[] for _ in range(PARTITIONS)]
        self._errors: list[KafkaError] = []
        self._sent = 0
        self._max_latency = 0.0
        admin = AdminClient({**self.properties})
        admin.create_topics([NewTopic(TOPIC, PARTITIONS)], request_timeout=300)[TOPIC].result()

    @contextmanager
    def load(self) -> Iterator[None]:
        """Writes from before the block until after it, and then checks the topic."""
        stop = threading.Event()
        self._max_latency = 0
        with ThreadPoolExecutor() as pool:
            producer = pool.submit(self._produce, stop)
            try:
                before = self._count()
                eventually(lambda: self._count() > before or producer.done() or self._errors)
                yield
            finally:
                stop.set()
            producer.result()
        print(f"{self._count()} records; the slowest write took {self._max_latency:.1f} s")
        assert not self._errors
        assert self._count() == self._sent
        self.check()

    def round_trip(self) -> None:
        with self.load():
            pass

    def check(self) -> None:
        """The topic has each acknowledged record once, in order, and no other."""
        stored: list[list[bytes | None]] = [[] for _ in range(PARTITIONS)]
        ended = set[int | None]()
        options = {"group.id": TOPIC, "enable.auto.commit": False, "enable.partition.eof": True}
        with closing(Consumer({**self.properties, **options})) as consumer:
            consumer.assign([TopicPartition(TOPIC, index, 0) for index in range(PARTITIONS)])
            while len(ended) < PARTITIONS:
                record = consumer.poll(TIMEOUT)
                assert record is not None, "the consumer timed out"
                if error := record.error():
                    assert error.code() == KafkaError._PARTITION_EOF, error
                    ended.add(record.partition())
                else:
                    stored[record.partition() or 0].append(record.value())
        assert stored == self._acknowledged

    def _count(self) -> int:
        return sum(map(len, self._acknowledged))

    def _produce(self, stop: threading.Event) -> None:
        # librdkafka's threads spin while a broker is slow, which would starve an emulated one.
        os.nice(10)
        options = {"enable.idempotence": True, "message.timeout.ms": TIMEOUT * 1000}
        producer = Producer({**self.properties, **options})
        while not stop.wait(2):
            self._send(producer)
        self._send(producer)
        producer.flush(TIMEOUT)

    def _send(self, producer: Producer) -> None:
        for partition in list(range(PARTITIONS)) * 10:
            self._sent += 1
            value = f"{self._sent:0100}"
            producer.produce(TOPIC, value, partition=partition, on_delivery=self._on_delivery)
        producer.poll(0)

    def _on_delivery(self, error: KafkaError | None, record: Message) -> None:
        if error:
            self._errors.append(error)
        else:
            self._acknowledged[record.partition() or 0].append(record.value())
            self._max_latency = max(self._max_latency, record.latency() or 0)
