"""Compares the counter of counter.py with the number of fed ids, which arrive on stdin."""

import sqlite3
import sys

fed = len(sys.stdin.readlines())
[(counted,)] = sqlite3.connect(sys.argv[1]).execute("select orders from counter")
print(f"counted {counted} of {fed} orders")
sys.exit(counted != fed)
