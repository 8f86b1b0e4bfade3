"""Writes the versions of three accounts. Mistake: it spreads a key over a pool of producers."""

from common import FIXED, producer, stopping

pool = [producer({"client.id": f"accounts-{index}", "linger.ms": 300}) for index in range(2)]
version = 0
while not stopping.wait(0.03):
    version += 1
    account = version % 3
    client = pool[(account if FIXED else version) % len(pool)]
    client.produce("accounts", key=f"account-{account}", value=f"version {version}")
    client.poll(0)
for client in pool:
    client.flush()
