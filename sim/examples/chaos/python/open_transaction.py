"""Mistake: a random transactional id.

A restart therefore cannot abort the transaction of the previous process.
"""

import uuid

from common import FIXED, INSTANCE, producer, stopping

transfers = producer(
    "transfers", {"transactional.id": f"transfers-{INSTANCE if FIXED else uuid.uuid4()}"}
)
transfers.init_transactions()
while not stopping.wait(0.3):
    transfers.begin_transaction()
    transfer = str(uuid.uuid4())
    for side in ["debit", "credit"]:
        transfers.produce("ledger", key=transfer, value=side)
    transfers.commit_transaction()
