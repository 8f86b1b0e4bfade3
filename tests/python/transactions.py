"""kafka-python's transactional producer: commits, aborts, commits offsets and is fenced.

Usage: transactions.py BOOTSTRAP, with an empty topic "t".
Ends with an exception on the first difference.
"""

import sys

from kafka import KafkaConsumer, KafkaProducer, TopicPartition
from kafka.errors import KafkaError
from kafka.structs import OffsetAndMetadata

BOOTSTRAP = sys.argv[1]
PARTITION = TopicPartition("t", 0)


def start():
    producer = KafkaProducer(bootstrap_servers=BOOTSTRAP, transactional_id="python")
    producer.init_transactions()
    return producer


def write(producer, value, offset):
    producer.begin_transaction()
    producer.send("t", value=value, partition=0).get(timeout=60)
    producer.send_offsets_to_transaction({PARTITION: OffsetAndMetadata(offset, "", -1)}, "group")


zombie = start()
write(zombie, b"committed", 1)
zombie.commit_transaction()
write(zombie, b"aborted", 2)
zombie.abort_transaction()
write(zombie, b"fenced", 3)

successor = start()
try:
    zombie.commit_transaction()
except KafkaError:
    pass
else:
    raise AssertionError("a fenced producer has committed")
write(successor, b"last", 4)
successor.commit_transaction()

consumer = KafkaConsumer(
    bootstrap_servers=BOOTSTRAP,
    group_id="group",
    enable_auto_commit=False,
    isolation_level="read_committed",
)
consumer.assign([PARTITION])
consumer.seek(PARTITION, 0)
values = [next(consumer).value for _ in range(2)]
assert values == [b"committed", b"last"], values
print("read", *(value.decode() for value in values))
