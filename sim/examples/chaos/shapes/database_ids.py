"""Prints the orders that database.py has stored."""

import sqlite3

for (order,) in sqlite3.connect("shop.db").execute("select id from orders"):
    print(order)
