"""The fixture with an HTTP service that posts payments, and an application that it can kill."""

import sys
import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

import pytest
from trialog import SimulatedCluster, TrialogError

APPLICATION = """
import contextlib, http.client, sys
from confluent_kafka import Consumer, KafkaException

def post(address, payment):
    while True:
        connection = http.client.HTTPConnection(address, timeout=100)
        with contextlib.closing(connection), contextlib.suppress(OSError):
            connection.request("POST", "/postings/" + payment.key().decode())
            return connection.getresponse().read()

def run(servers, address, count):
    group = {"group.id": "ledger", "auto.offset.reset": "earliest", "enable.auto.commit": False}
    consumer = Consumer({"bootstrap.servers": servers, "heartbeat.interval.ms": 500, **group})
    consumer.subscribe(["payments"])
    while count:
        if (payment := consumer.poll(1)) and not payment.error():
            post(address, payment)
            with contextlib.suppress(KafkaException):
                consumer.commit(payment, asynchronous=False)
            count -= 1
    consumer.close()

if __name__ == "__main__":
    run(*sys.argv[1:], -1)
"""
RULE = {"topics": "payments:1", "input": "payments", "processed": True, "expect": "exactly-once"}
PAYMENTS = ["payment-1", "payment-2", "payment-3"]


@contextmanager
def ledger(is_idempotent, **options):
    """A cluster with three payments, and the list of the service's postings."""
    postings = []

    class Handler(BaseHTTPRequestHandler):
        def do_POST(self):
            payment = self.path.removeprefix("/postings/")
            if not (is_idempotent and payment in postings):
                postings.append(payment)
            self.send_response_only(204)
            self.end_headers()

    with ThreadingHTTPServer(("127.0.0.1", 0), Handler) as service:
        threading.Thread(target=service.serve_forever, daemon=True).start()
        dependencies = {"ledger": f"127.0.0.1:{service.server_port}"}
        with SimulatedCluster(1, dependencies=dependencies, **RULE, **options) as cluster:
            for payment in PAYMENTS:
                cluster.run("produce", "payments", "--key", payment, stdin="30 EUR\n")
            yield cluster, postings
        service.shutdown()


def lose_each_reply(is_idempotent):
    application = {"__name__": "application"}
    exec(APPLICATION, application)  # noqa: S102
    with ledger(is_idempotent) as (cluster, postings):
        faults = [cluster.lose_reply(pattern=payment) for payment in PAYMENTS]
        application["run"](cluster.bootstrap_servers, cluster.dependencies["ledger"], 3)
        for fault in faults:
            fault.wait()
        return len(postings), [finding.kind for finding in cluster.findings(postings)]


def kill_after_a_posting(is_idempotent):
    command = [sys.executable, "-c", APPLICATION, "{bootstrap}", "{ledger}"]
    with ledger(is_idempotent, application=command) as (cluster, postings):
        with cluster.kill_application(pattern="payment-3", moment="response"):
            cluster.start_application()
        with pytest.raises(TypeError, match="pass a function"):
            cluster.findings(postings)
        kinds = [finding.kind for finding in cluster.findings(postings.copy)]
        return len(postings), kinds


def test_a_second_posting_fails_the_test():
    cases = {
        (lose_each_reply, False): (6, ["repeated"]),
        (lose_each_reply, True): (3, []),
        (kill_after_a_posting, False): (4, ["repeated"]),
        (kill_after_a_posting, True): (3, []),
    }
    # The cases mostly wait, so they run side by side.
    with ThreadPoolExecutor(len(cases)) as pool:
        assert list(pool.map(lambda case: case[0](case[1]), cases)) == list(cases.values())


@pytest.mark.trialog(1, simulated=True, application=["./absent"])
def test_a_wrong_setup_is_named(trialog):
    with pytest.raises(TrialogError, match=r"cannot run \./absent"):
        trialog.start_application()
    with pytest.raises(TypeError, match="processed=True"):
        trialog.findings(PAYMENTS)
    with pytest.raises(TypeError, match="needs expect="):
        SimulatedCluster(input="payments", processed=True)


@pytest.mark.trialog(1, simulated=True, application=["false"])
def test_an_application_that_fails_ends_the_wait_for_its_fault(trialog):
    with pytest.raises(TrialogError, match="the command ended with"), trialog.kill_application():
        trialog.start_application()
    assert [finding.kind for finding in trialog.findings()] == ["command-failed"]
