"""Prints what librdkafka reports to an application when the broker is at its limits.

The limits allow one id of each kind.

Usage: state_limits.py BOOTSTRAP. The topic t has one partition.
"""

import sys

from confluent_kafka import Consumer, KafkaException, Producer, TopicPartition

COMMON = {"bootstrap.servers": sys.argv[1], "log_level": 0}
TIMEOUT = 60


def deliver(producer):
    errors = []
    producer.produce("t", b"a", on_delivery=lambda error, _: errors.append(error))
    producer.flush(TIMEOUT)
    return errors[0]


def attempt(call):
    try:
        call()
    except KafkaException as exception:
        return exception.args[0]


def report(what, error):
    print(f"{what}: {error.str() if error else 'ok'}")


def commit(group):
    consumer = Consumer({**COMMON, "group.id": group})
    error = attempt(
        lambda: consumer.commit(offsets=[TopicPartition("t", 0, 0)], asynchronous=False)
    )
    consumer.close()
    return error


def consume(group, protocol):
    consumer = Consumer({**COMMON, "group.id": group, "group.protocol": protocol})
    consumer.subscribe(["t"])
    error = consumer.poll(TIMEOUT).error()
    consumer.close()
    return error


def init(transactional_id, timeout):
    producer = Producer({**COMMON, "transactional.id": transactional_id})
    return attempt(lambda: producer.init_transactions(timeout))


known, new = (Producer({**COMMON, "enable.idempotence": True}) for _ in range(2))
report("first producer", deliver(known))
report("new producer", deliver(new))
report("known producer", deliver(known))

report("first group", commit("known"))
report("new group, commit", commit("new"))
for protocol in ["classic", "consumer"]:
    report(f"new group, {protocol}", consume("new", protocol))
report("known group", consume("known", "classic"))

report("first transactional id", init("known", TIMEOUT))
# librdkafka retries until the timeout, and then returns the broker's error.
report("new transactional id", init("new", 5))
report("known transactional id", init("known", TIMEOUT))
