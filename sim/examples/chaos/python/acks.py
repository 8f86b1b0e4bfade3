"""Mistake: acks=1, for a lower latency."""

import itertools

from common import FIXED, producer, stopping

orders = producer("checkout", {"enable.idempotence": True} if FIXED else {"acks": 1})
for number in itertools.count():
    orders.produce("orders", key=str(number), value="one apple")
    orders.poll(0)
    if stopping.wait(0.1):
        break
orders.flush()
