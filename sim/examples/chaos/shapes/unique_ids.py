"""Numbers its orders. Mistake: it saves the counter after the send, and not before."""

from pathlib import Path

from common import FIXED, producer, stopping

COUNTER = Path("counter")


def save(order: int) -> None:
    new = COUNTER.with_suffix(".new")
    new.write_text(str(order))
    new.replace(COUNTER)


orders = producer()
order = int(COUNTER.read_text()) if COUNTER.exists() else 0
while not stopping.wait(0.3):
    order += 1
    if FIXED:
        save(order)
    orders.produce("orders", key=str(order), value="one apple")
    orders.flush()
    if not FIXED:
        save(order)
