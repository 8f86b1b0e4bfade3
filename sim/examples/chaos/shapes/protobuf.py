"""Decodes `message Order { fixed64 id = 1; }`. Mistake: it commits before it processes."""

import struct

from common import FIXED, Orders, mark_processed

orders = Orders()
for batch in orders.batches():
    if not FIXED:
        orders.commit()
    for record in batch:
        _tag, order = struct.unpack("<BQ", record.value() or b"")
        mark_processed(order)
    if FIXED:
        orders.commit()
