"""kafka-python's consumers share a topic in a group, commit, and resume from the committed offsets.

Usage: groups.py BOOTSTRAP. Ends with an exception on the first difference.
"""

import sys
import time
from concurrent.futures import ThreadPoolExecutor

from kafka import KafkaAdminClient, KafkaConsumer, KafkaProducer, TopicPartition
from kafka.admin import NewTopic
from kafka.errors import CommitFailedError, RebalanceInProgressError

PARTITIONS = 4
TIMEOUT_S = 100


def produce(bootstrap, numbers):
    producer = KafkaProducer(bootstrap_servers=bootstrap, acks="all")
    for n in numbers:
        producer.send("t", value=b"%d" % n, partition=n % PARTITIONS)
    producer.flush(60)
    producer.close()


def member(bootstrap):
    consumer = KafkaConsumer(
        "t",
        bootstrap_servers=bootstrap,
        group_id="g",
        auto_offset_reset="earliest",
        enable_auto_commit=False,
    )
    # kafka-python 3.0 drops its assignment if new metadata makes it rejoin and poll() times out
    # during that join: need_rejoin() is false by the next poll. So it gets the metadata before it
    # joins.
    deadline = time.monotonic() + TIMEOUT_S
    while len(consumer.partitions_for_topic("t")) < PARTITIONS:
        assert time.monotonic() < deadline, "timed out waiting for the metadata of t"
        time.sleep(0.1)
    return consumer


def commit(consumer):
    """False if a rebalance rejected the commit: the consumer must poll and retry."""
    try:
        consumer.commit()
    except CommitFailedError, RebalanceInProgressError:
        return False
    return True


def read(members, wanted):
    """Polls until the members have equal shares and have read and committed `wanted` records."""
    seen, deadline = [], time.monotonic() + TIMEOUT_S
    # A join completes only inside poll(), so all members poll at the same time.
    with ThreadPoolExecutor(len(members)) as threads:
        while True:
            for polled in threads.map(lambda consumer: consumer.poll(timeout_ms=1000), members):
                seen.extend(int(record.value) for records in polled.values() for record in records)
            shares = [len(consumer.assignment()) for consumer in members]
            if (
                set(shares) == {PARTITIONS // len(members)}
                and all(map(commit, members))
                and len(seen) >= wanted
            ):
                return sorted(seen)
            assert time.monotonic() < deadline, (
                f"read {len(seen)} of {wanted} records with shares {shares}"
            )


def main():
    bootstrap = sys.argv[1]
    admin = KafkaAdminClient(bootstrap_servers=bootstrap)
    admin.create_topics([NewTopic(name="t", num_partitions=PARTITIONS, replication_factor=1)])
    pair = [member(bootstrap), member(bootstrap)]
    read(pair, 0)
    produce(bootstrap, range(400))
    assert read(pair, 400) == list(range(400)), "each record once"
    for consumer in pair:
        consumer.close()
    produce(bootstrap, range(400, 440))
    alone = member(bootstrap)
    assert read([alone], 40) == list(range(400, 440)), "from where the others left off"
    assert alone.committed(TopicPartition("t", 0)) == 110
    alone.close()


main()
