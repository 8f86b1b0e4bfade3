"""rate_load.py CA_FILE VALUES_FILE: the load of librdkafka for a benchmark.

tests/benches/bench/datapath/rates.rs describes the input and the output.
"""

import itertools
import math
import os
import sys
import threading
import time
from dataclasses import dataclass
from pathlib import Path

from confluent_kafka import Consumer, KafkaError, Message, Producer, TopicPartition

SECOND_NS = 1_000_000_000
DRAIN_NS = 2 * SECOND_NS


@dataclass(frozen=True)
class Schedule:
    """The times of a run, on the clock of `time.monotonic_ns`."""

    start: int
    measured_from: int
    end: int
    per_second: int


def fail(error: KafkaError | None, _record: Message | None = None) -> None:
    print(error, file=sys.stderr, flush=True)
    os._exit(1)


def produce(producer: Producer, topic: str, values: list[bytes], schedule: Schedule) -> None:
    """The key of a record is its planned time."""
    now = time.monotonic_ns()
    for number, value in enumerate(itertools.cycle(values)):
        planned = schedule.start + number * SECOND_NS // schedule.per_second
        if planned > now:
            producer.poll(0)
            time.sleep(0.001)
        while planned > (now := time.monotonic_ns()):
            time.sleep((planned - now) / SECOND_NS)
        if planned >= schedule.end or now >= schedule.end + DRAIN_NS:
            return
        while True:
            try:
                producer.produce(topic, value, planned.to_bytes(8))
                break
            except BufferError:
                producer.poll(0.001)


def consume(consumer: Consumer, schedule: Schedule) -> None:
    expected = (schedule.end - schedule.measured_from) * schedule.per_second // SECOND_NS
    latencies_ms: list[float] = []
    is_measuring = False
    now = time.monotonic_ns()
    while len(latencies_ms) < expected and now < schedule.end + DRAIN_NS:
        # `consume` waits until it has all the records that it may return.
        first = consumer.poll(0.1)
        records = [first, *consumer.consume(1000, 0)] if first is not None else []
        now = time.monotonic_ns()
        if not is_measuring and now >= schedule.measured_from:
            is_measuring = True
            print("measuring", flush=True)
        for record in records:
            if record.error():
                fail(record.error())
            planned = int.from_bytes(record.key() or b"")
            if planned >= schedule.measured_from:
                latencies_ms.append((now - planned) / 1e6)
    count = len(latencies_ms)
    latencies_ms = sorted(latencies_ms) + [math.inf] * (expected - count)
    print(
        "result",
        count,
        *(latencies_ms[expected * percent // 100] for percent in (50, 99)),
        flush=True,
    )


def run(
    settings: dict[str, str],
    topic: str,
    values: list[bytes],
    per_second: int,
    warm_up_ms: int,
    measured_ms: int,
) -> None:
    producer = Producer(
        {
            **settings,
            "compression.type": "zstd",
            "delivery.report.only.error": True,
            "on_delivery": fail,
        }
    )
    consumer = Consumer({**settings, "group.id": topic, "enable.auto.commit": False})
    partitions = [
        TopicPartition(topic, index)
        for index in producer.list_topics(topic).topics[topic].partitions
    ]
    consumer.assign(
        [
            TopicPartition(topic, it.partition, consumer.get_watermark_offsets(it)[1])
            for it in partitions
        ]
    )
    start = time.monotonic_ns()
    measured_from = start + warm_up_ms * 1_000_000
    schedule = Schedule(start, measured_from, measured_from + measured_ms * 1_000_000, per_second)
    sender = threading.Thread(target=produce, args=(producer, topic, values, schedule))
    sender.start()
    consume(consumer, schedule)
    sender.join()
    producer.flush()
    consumer.close()
    print("closed", flush=True)


def main() -> None:
    values = Path(sys.argv[2]).read_bytes().splitlines()
    for line in sys.stdin:
        bootstrap, topic, *numbers = line.split()
        settings = {
            "bootstrap.servers": bootstrap,
            "security.protocol": "SSL",
            "ssl.ca.location": sys.argv[1],
        }
        run(settings, topic, values, *map(int, numbers))


main()
