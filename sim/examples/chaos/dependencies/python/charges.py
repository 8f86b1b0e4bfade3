"""Charges each order over HTTP, and retries until the payment provider has confirmed the charge.

Mistake: the request has no idempotency key.

Usage: charges.py URL [--fixed]
"""

import sys
import time
from http.client import HTTPException
from urllib.request import Request, urlopen

from orders import consume

FIXED = "--fixed" in sys.argv


def charge(order: str) -> None:
    request = Request(sys.argv[1], data=order.encode())
    if FIXED:
        request.add_header("Idempotency-Key", f"order-{order}")
    while True:
        try:
            with urlopen(request, timeout=10):
                return
        except (OSError, HTTPException) as error:
            print(f"retrying order {order}: {error}", file=sys.stderr)
            time.sleep(0.2)


consume("charges", charge)
