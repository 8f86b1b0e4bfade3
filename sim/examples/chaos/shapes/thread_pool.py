"""Processes orders on four threads. Mistake: it does not keep a key on one thread."""

import random
import time
from concurrent.futures import ThreadPoolExecutor

from common import FIXED, Orders, mark_processed, number


def process(order: int) -> None:
    time.sleep(random.uniform(0, 0.02))
    mark_processed(order)


orders, workers = Orders(), [ThreadPoolExecutor(1) for _ in range(4)]
for batch in orders.batches():
    results = []
    for record in batch:
        worker = workers[hash(record.key()) % len(workers)] if FIXED else random.choice(workers)
        results.append(worker.submit(process, number(record)))
    for result in results:
        result.result()
    orders.commit()
