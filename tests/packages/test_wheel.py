"""The installed wheel: its API, its fixture, and the lifetime of its processes."""

import importlib.metadata
import os
import signal
import socket
import subprocess
import sys
from concurrent.futures import ThreadPoolExecutor, wait

import pytest
from support import TIMEOUT, example, until
from trialog import Cluster, TrialogError


def address(server):
    host, port = server.split(":")
    return host, int(port)


def is_open(server):
    with socket.socket() as client:
        return client.connect_ex(address(server)) == 0


def test_the_example_of_the_manual(tmp_path):
    (tmp_path / "test_example.py").write_text(example("docs/test-suites.md", "import pytest"))
    command = [sys.executable, "-m", "pytest", "--strict-markers", "-Werror"]
    assert subprocess.run(command, cwd=tmp_path, timeout=TIMEOUT).returncode == 0


def test_a_node_keeps_its_records_and_its_port_through_faults(trialog):
    server = trialog.bootstrap_servers
    trialog.run("produce", "t", stdin="kept\n")
    trialog.pause(1)
    with ThreadPoolExecutor() as pool:
        consumed = pool.submit(trialog.run, "consume", "t", "-e")
        assert not wait([consumed], timeout=0.3).done
        trialog.resume(1)
        assert consumed.result() == "kept\n"
    trialog.kill(1)
    assert not is_open(server)
    # Another cluster would need this lock to take the port.
    with socket.socket(type=socket.SOCK_DGRAM) as lock, pytest.raises(OSError, match="in use"):
        lock.bind(address(server))
    trialog.restart(1)
    assert trialog.run("consume", "t", "-e") == "kept\n"


def test_parallel_clusters_are_separate_and_outlive_their_threads(trialog, monkeypatch):
    monkeypatch.setenv("TRIALOG_BOOTSTRAP_SERVER", trialog.bootstrap_servers)
    monkeypatch.setenv("KAFKA_NUM_PARTITIONS", "invalid")
    with ThreadPoolExecutor() as pool:
        clusters = list(pool.map(Cluster, [1] * 3))
    for cluster in clusters:
        with cluster:
            cluster.run("produce", "t", stdin="mine\n")
            assert cluster.run("consume", "t", "-e") == "mine\n"
        assert not is_open(cluster.bootstrap_servers)
        assert "Ready" in cluster.log()


def test_a_killed_test_run_leaves_no_node_and_no_data(tmp_path, monkeypatch):
    # The forked child survives the kill, until its stdin closes.
    script = """
import os, trialog
cluster = trialog.Cluster()
cluster.pause(1)
if os.fork() == 0:
    os.setsid()
    print(cluster.bootstrap_servers, flush=True)
os.read(0, 1)
os._exit(0)
"""
    monkeypatch.setenv("TMPDIR", str(tmp_path))
    pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE, "text": True}
    with subprocess.Popen([sys.executable, "-c", script], start_new_session=True, **pipes) as run:
        server = run.stdout.readline()
        [data] = tmp_path.glob("trialog-dev-*")
        assert is_open(server)
        os.killpg(run.pid, signal.SIGKILL)
        until(lambda: not data.exists())
        assert not is_open(server)


def test_mistakes_are_reported():
    with pytest.raises(TrialogError, match="num.partitions"):
        Cluster(properties={"num.partitions": "many"})
    with pytest.warns(UserWarning, match="unknown property num.partition "):
        cluster = Cluster(properties={"num.partition": 2, "auto.create.topics.enable": False})
    with cluster:
        with pytest.raises(TrialogError, match="there is no node 2"):
            cluster.kill(2)
        with pytest.raises(TrialogError, match="does not exist"):
            cluster.run("produce", "t", stdin="x\n")
    with pytest.raises(TrialogError, match="is closed"):
        cluster.create_topic("t")


def test_it_has_its_types_and_licences():
    names = {file.name for file in importlib.metadata.files("trialog")}
    assert {"py.typed", "LICENSE", "THIRD-PARTY-NOTICES.txt"} <= names
