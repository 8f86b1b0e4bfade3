"""Prints the orders that database.py has stored."""

import sqlite3
import sys

for (order,) in sqlite3.connect(sys.argv[1]).execute("select id from orders"):
    print(order)
