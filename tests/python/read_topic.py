"""read_topic.py BOOTSTRAP TOPIC RECORDS: reads a topic with librdkafka at its defaults.

Prints the seconds from the assignment to the last record, for `tests/chore bench transfer`.
"""

import sys
import time

from confluent_kafka import OFFSET_BEGINNING, Consumer, TopicPartition

bootstrap, topic, remaining = sys.argv[1], sys.argv[2], int(sys.argv[3])
consumer = Consumer({"bootstrap.servers": bootstrap, "group.id": "librdkafka"})
partitions = consumer.list_topics(topic).topics[topic].partitions
started = time.monotonic()
consumer.assign([TopicPartition(topic, index, OFFSET_BEGINNING) for index in partitions])
while remaining:
    records = consumer.consume(min(remaining, 1000))
    for record in records:
        if record.error():
            sys.exit(str(record.error()))
    remaining -= len(records)
print(time.monotonic() - started)
consumer.close()
