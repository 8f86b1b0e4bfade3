"""The fixture with `simulated=True`: its faults and verdicts, with applications on librdkafka."""

import os
import signal
import subprocess
import sys
import time
from concurrent.futures import ThreadPoolExecutor

import pytest
from confluent_kafka import Consumer, KafkaException, Producer
from support import TIMEOUT, example, is_open, until
from trialog import InconclusiveError, SimulatedCluster, TrialogError

RULE = {"input": "orders", "output": "invoices", "expect": "exactly-once"}


class Billing:
    """Writes an invoice for each order, and starts again from its last commit after an error."""

    def __init__(self, servers, **producer):
        self.is_transactional = "transactional.id" in producer
        self.producer = Producer({"bootstrap.servers": servers, **producer})
        if self.is_transactional:
            self.producer.init_transactions(TIMEOUT)
        self.settings = {
            "bootstrap.servers": servers,
            "group.id": "billing",
            "auto.offset.reset": "earliest",
            "enable.auto.commit": False,
            "heartbeat.interval.ms": 500,
        }
        self.connect()

    def connect(self):
        self.consumer = Consumer(self.settings)
        self.consumer.subscribe(["orders"])

    def process_one(self, after_poll=lambda: None):
        order = self.consumer.poll(TIMEOUT)
        after_poll()
        try:
            self.write_invoice(order)
            self.commit(order)
        except KafkaException:
            if self.is_transactional:
                self.producer.abort_transaction(TIMEOUT)
            self.consumer.close()
            self.connect()
            self.process_one()

    def write_invoice(self, order):
        if self.is_transactional:
            self.producer.begin_transaction()
        self.producer.produce("invoices", key=order.key(), value="paid")
        assert self.producer.flush(TIMEOUT) == 0

    def commit(self, order):
        if self.is_transactional:
            offsets = self.consumer.position(self.consumer.assignment())
            group = self.consumer.consumer_group_metadata()
            self.producer.send_offsets_to_transaction(offsets, group, TIMEOUT)
            self.producer.commit_transaction(TIMEOUT)
        else:
            self.consumer.commit(order, asynchronous=False)


class RepeatsAfterATimeout(Billing):
    """Takes a commit without a quick response for a failed one, and processes the order again."""

    def connect(self):
        # The library's own retry must not come in time.
        self.settings |= {"reconnect.backoff.ms": 1000, "retry.backoff.ms": 1000}
        super().connect()

    def commit(self, order):
        deadline = time.monotonic() + 0.2
        super().commit(order)
        if time.monotonic() > deadline:
            self.write_invoice(order)


def at_request(method, *arguments):
    def run(cluster, app):
        with getattr(cluster, method)(*arguments):
            app.process_one()

    return run


def rebalance(cluster, app):
    app.process_one(cluster.force_rebalance().wait)


IDEMPOTENT = {"enable.idempotence": True}
# librdkafka can wait for ever for a group's coordinator that has left the metadata. It looks
# the coordinator up again when any connection closes.
TRANSACTIONAL = {"transactional.id": "billing", "connections.max.idle.ms": 3000}
CASES = [
    (at_request("lose_response", "write"), Billing, {}, {"duplicated", "repeated"}),
    (at_request("lose_response", "write"), Billing, IDEMPOTENT, set()),
    (at_request("lose_response", "commit"), RepeatsAfterATimeout, IDEMPOTENT, {"repeated"}),
    (at_request("lose_response", "commit"), Billing, IDEMPOTENT, set()),
    (at_request("lose_response", "end-transaction"), Billing, TRANSACTIONAL, set()),
    (at_request("cut_power"), Billing, {"acks": 1}, {"lost", "missing"}),
    (at_request("cut_power"), Billing, TRANSACTIONAL, set()),
    (at_request("isolate_leader"), Billing, {"acks": 1}, {"lost", "missing"}),
    (at_request("isolate_leader"), Billing, TRANSACTIONAL, set()),
    (at_request("crash_coordinator"), RepeatsAfterATimeout, IDEMPOTENT, {"repeated"}),
    (at_request("crash_coordinator"), Billing, TRANSACTIONAL, set()),
    (rebalance, Billing, IDEMPOTENT, {"repeated"}),
    (rebalance, Billing, TRANSACTIONAL, set()),
]


def kinds_of_findings(case):
    run, application, settings, _ = case
    with SimulatedCluster(**RULE) as cluster:
        cluster.run("produce", "orders", "--key", "order-1", stdin="3 apples\n")
        app = application(cluster.bootstrap_servers, **settings)
        run(cluster, app)
        findings = cluster.findings()
        app.consumer.close()
        return {finding.kind for finding in findings}


def test_each_fault_tells_a_faulty_application_from_a_correct_one():
    # The cases mostly wait, so they run side by side.
    with ThreadPoolExecutor(len(CASES)) as pool:
        assert list(pool.map(kinds_of_findings, CASES)) == [kinds for *_, kinds in CASES]


def test_the_example_of_the_manual(tmp_path):
    text = example("docs/faults-in-tests.md", "import pytest")
    (tmp_path / "test_example.py").write_text(text)
    command = [sys.executable, "-m", "pytest", "--strict-markers", "-Werror"]
    assert subprocess.run(command, cwd=tmp_path, timeout=TIMEOUT).returncode == 0


@pytest.mark.trialog(simulated=True, topics=["orders:1"])
def test_mistakes_are_reported_and_the_cluster_outlasts_its_verdict(trialog):
    producer = Producer({"bootstrap.servers": trialog.bootstrap_servers})
    never = r"lose the response to the .*commit.* sent: a write to orders \(1x\)$"
    with pytest.raises(InconclusiveError, match=never), trialog.lose_response("commit", timeout=0):
        producer.produce("orders", "first")
        assert producer.flush(TIMEOUT) == 0
    with pytest.raises(KeyError), trialog.cut_power():
        # Only the application's requests trigger a fault.
        trialog.run("produce", "orders", stdin="second\n")
        raise KeyError
    with pytest.raises(TrialogError, match="can wait only for"):
        trialog.lose_response("fetch")
    for member in (trialog.kill, trialog.restart, trialog.pause, trialog.resume):
        with pytest.raises(TrialogError, match="needs real processes"):
            member(1)
    trialog.create_topic("more")
    assert trialog.leader("orders") in (1, 2, 3)
    for _ in range(2):
        with pytest.raises(InconclusiveError, match="no fault was injected"):
            trialog.findings()
    with pytest.raises(TrialogError, match="arm each fault before it"):
        trialog.cut_power()
    producer.produce("orders", "third")
    assert producer.flush(TIMEOUT) == 0
    assert trialog.run("consume", "orders", "--exit") == "first\nsecond\nthird\n"
    trialog.close()
    with pytest.raises(TrialogError, match="is closed"):
        trialog.findings()


def test_a_test_that_checks_less_than_it_seems_to_is_reported(tmp_path):
    script = """
from pytest import mark
rule = mark.trialog(simulated=True, input="orders", output="invoices")
@rule
def test_no_verdict(trialog): pass
@rule
def test_own_failure(trialog): assert False
@mark.trialog(simulated=True)
def test_no_wait(trialog): trialog.cut_power()
@mark.trialog(simulated=True)
def test_no_fault(trialog): pass
@mark.trialog(expect="exactly-once")
def test_not_simulated(trialog): pass
"""
    (tmp_path / "test_careless.py").write_text(script)
    command = [sys.executable, "-m", "pytest"]
    run = subprocess.run(command, cwd=tmp_path, timeout=TIMEOUT, stdout=subprocess.PIPE, text=True)
    for text in (
        "InconclusiveError: the test has a rule, but never checked it",
        "InconclusiveError: the test ended before its fault came",
        "takes expect only with simulated=True",
        "1 failed, 3 passed, 3 errors",
    ):
        assert text in run.stdout


@pytest.mark.trialog(simulated=True, topics=["orders", "invoices"])
def test_the_pass_of_a_consumer_without_a_rule_has_a_warning(trialog):
    trialog.run("produce", "orders", stdin="3 apples\n")
    app = Billing(trialog.bootstrap_servers)
    with trialog.lose_response("commit"):
        app.process_one()
    app.consumer.close()
    with pytest.warns(UserWarning, match="the test has no rule"):
        assert trialog.findings() == []


def test_a_cluster_of_processes_names_the_marker_for_faults(trialog):
    with pytest.raises(AttributeError, match="simulated=True"):
        trialog.lose_response("commit")


def test_a_killed_test_run_leaves_no_cluster_and_no_recording(tmp_path, monkeypatch):
    script = """
import trialog
cluster = trialog.SimulatedCluster(out="runs")
print(cluster.bootstrap_servers.split(",")[0], flush=True)
input()
"""
    monkeypatch.setenv("TMPDIR", str(tmp_path))
    options = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE, "text": True, "cwd": tmp_path}
    with subprocess.Popen([sys.executable, "-c", script], start_new_session=True, **options) as run:
        server = run.stdout.readline()
        [recordings] = tmp_path.glob("runs/*")
        os.killpg(run.pid, signal.SIGKILL)
        until(lambda: not recordings.exists() and not is_open(server))
