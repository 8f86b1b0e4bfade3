"""Prints the input of protobuf.py."""

import base64
import json
import os
import struct

TAG = 1 << 3 | 1  # Field 1, of 64 bits.

for order in range(1000, 1000 + int(os.environ["TRIALOG_RECORDS"])):
    value = base64.b64encode(struct.pack("<BQ", TAG, order)).decode()
    print(json.dumps({"key": str(order), "value_base64": value}))
