"""Writes an invoice for each order to PostgreSQL, and skips the orders that its inbox has already.

Mistake: the two inserts are separate transactions. After a crash between them, the inbox has an
order that has no invoice.

Usage: invoices.py DATABASE_URL [--fixed]
"""

import sys
from contextlib import nullcontext

import psycopg
from orders import consume

FIXED = "--fixed" in sys.argv
# An error of the database ends the process, and its supervisor starts it again.
database = psycopg.connect(sys.argv[1], autocommit=True)


def invoice(order: str) -> None:
    with database.transaction() if FIXED else nullcontext():
        added = database.execute("INSERT INTO inbox VALUES (%s) ON CONFLICT DO NOTHING", [order])
        if added.rowcount:
            database.execute("INSERT INTO invoices VALUES (%s)", [order])


consume("invoices", invoice)
