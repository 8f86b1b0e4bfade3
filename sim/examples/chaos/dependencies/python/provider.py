"""An HTTP service that stands in for a payment provider or a carrier. It prints its address.

Each URL is a list of its own. POST appends the body, unless that list has had the request's
Idempotency-Key. GET returns one entry on each line, and DELETE clears the list.
"""

import threading
from collections import defaultdict
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from typing import override
from uuid import uuid4

lists: defaultdict[str, dict[str, bytes]] = defaultdict(dict)
lock = threading.Lock()


class Provider(BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"
    disable_nagle_algorithm = True

    def do_POST(self) -> None:
        length = int(self.headers["Content-Length"])
        entry = self.rfile.read(length)
        # A client may have gone between its headers and its body.
        if len(entry) == length:
            with lock:
                lists[self.path].setdefault(self.headers["Idempotency-Key"] or uuid4().hex, entry)
            self.respond(b"")

    def do_GET(self) -> None:
        with lock:
            body = b"".join(entry + b"\n" for entry in lists[self.path].values())
        self.respond(body)

    def do_DELETE(self) -> None:
        with lock:
            lists.pop(self.path, None)
        self.respond(b"")

    def respond(self, body: bytes) -> None:
        self.send_response(200)
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)

    @override
    def handle(self) -> None:
        try:
            super().handle()
        except ConnectionError:
            pass  # The faults reset connections.

    @override
    def log_message(self, format: str, *args: object) -> None:
        pass


server = ThreadingHTTPServer(("127.0.0.1", 0), Provider)
print(f"127.0.0.1:{server.server_port}", flush=True)
server.serve_forever()
