"""kafka-python and librdkafka (confluent-kafka) write and read as alice with each SASL mechanism
and with a certificate.

Usage: security.py SASL_SSL_ADDRESS SSL_ADDRESS CA_FILE ALICE_PEM TOKEN_URL TOKEN PASSWORD.
Ends with an exception on the first failure.
"""

import sys

import confluent_kafka
import kafka
from kafka.net.sasl.oauth import AbstractTokenProvider

SASL_ADDRESS, SSL_ADDRESS, CA_FILE, ALICE_PEM, TOKEN_URL, TOKEN, PASSWORD = sys.argv[1:]
TOPIC = "secured"


class Token(AbstractTokenProvider):
    def token(self):
        return TOKEN


def with_kafka_python(mechanism, value):
    settings = dict(bootstrap_servers=SSL_ADDRESS, security_protocol="SSL", ssl_cafile=CA_FILE)
    if mechanism:
        settings.update(
            bootstrap_servers=SASL_ADDRESS, security_protocol="SASL_SSL", sasl_mechanism=mechanism
        )
        settings.update(
            sasl_plain_username="alice",
            sasl_plain_password=PASSWORD,
            sasl_oauth_token_provider=Token(),
        )
    else:
        settings.update(ssl_certfile=ALICE_PEM, ssl_keyfile=ALICE_PEM)
    producer = kafka.KafkaProducer(acks="all", **settings)
    offset = producer.send(TOPIC, value, partition=0).get(timeout=60).offset
    producer.close()
    consumer = kafka.KafkaConsumer(consumer_timeout_ms=60000, fetch_max_wait_ms=10, **settings)
    partition = kafka.TopicPartition(TOPIC, 0)
    consumer.assign([partition])
    consumer.seek(partition, offset)
    assert next(consumer).value == value
    consumer.close()


def with_librdkafka(mechanism, value):
    settings = {
        "bootstrap.servers": SASL_ADDRESS,
        "security.protocol": "SASL_SSL",
        "ssl.ca.location": CA_FILE,
    }
    if mechanism == "OAUTHBEARER":
        oauth = {
            "method": "oidc",
            "client.id": "alice",
            "client.secret": PASSWORD,
            "token.endpoint.url": TOKEN_URL,
        }
        settings.update(
            {"sasl.oauthbearer." + name: value for name, value in oauth.items()},
            **{"sasl.mechanism": mechanism},
        )
    elif mechanism:
        settings.update(
            {"sasl.mechanism": mechanism, "sasl.username": "alice", "sasl.password": PASSWORD}
        )
    else:
        settings.update({"bootstrap.servers": SSL_ADDRESS, "security.protocol": "SSL"})
        settings.update({"ssl.certificate.location": ALICE_PEM, "ssl.key.location": ALICE_PEM})
    reports = []
    producer = confluent_kafka.Producer(settings)
    producer.list_topics(TOPIC, timeout=60)
    producer.produce(
        TOPIC,
        value,
        partition=0,
        on_delivery=lambda error, message: reports.append((error, message.offset())),
    )
    producer.flush(60)
    [(error, offset)] = reports
    assert error is None, error
    consumer = confluent_kafka.Consumer(
        {**settings, "group.id": "secured", "enable.auto.commit": False, "fetch.wait.max.ms": 10}
    )
    consumer.list_topics(TOPIC, timeout=60)
    consumer.assign([confluent_kafka.TopicPartition(TOPIC, 0, offset)])
    assert consumer.poll(60).value() == value
    consumer.close()


for client in [with_kafka_python, with_librdkafka]:
    for mechanism in ["PLAIN", "SCRAM-SHA-256", "SCRAM-SHA-512", "OAUTHBEARER", None]:
        name = f"{client.__name__} {mechanism or 'certificate'}"
        client(mechanism, name.encode())
        print(name + ": ok", flush=True)
