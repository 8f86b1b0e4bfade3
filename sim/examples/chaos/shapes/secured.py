"""Logs in with SCRAM over TLS. Mistake: it retries without idempotence."""

import os
import uuid

from common import FIXED, producer, stopping

orders = producer(
    {
        "security.protocol": "SASL_SSL",
        "ssl.ca.location": os.environ["TRIALOG_CA_FILE"],
        "sasl.mechanism": "SCRAM-SHA-512",
        "sasl.username": "shop",
        "sasl.password": "example",
        "enable.idempotence": FIXED,
    }
)
while not stopping.wait(0.3):
    orders.produce("orders", key=str(uuid.uuid4()), value="one apple")
    orders.poll(0)
orders.flush()
