"""The installed wheel: its API, its fixture, and the lifetime of its processes."""

import importlib.metadata
import os
import signal
import socket
import subprocess
import sys
import time
from concurrent.futures import ThreadPoolExecutor, wait

import pytest
from support import TIMEOUT, address, example, is_open, release_file, until
from trialog import Cluster, TrialogError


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


def test_commands_log_in_to_a_sasl_listener():
    names = {}
    exec(example("docs/test-suites.md", "SASL = "), names)
    # The timeout is below the 30 s after which a start stops waiting for its nodes.
    with Cluster(3, names["SASL"], timeout=25) as cluster:
        cluster.create_topic("t")
        cluster.run("produce", "t", stdin="secret\n")
        cluster.restart(cluster.leader("t"))
        assert cluster.run("consume", "t", "-e") == "secret\n"
    anonymous = Cluster(1, names["SASL"], client_properties={})
    with anonymous, pytest.raises(TrialogError, match="requires a SASL login"):
        anonymous.create_topic("t")


def test_a_forked_child_uses_the_cluster_and_leaves_it_running():
    script = """
import os, sys, trialog
with trialog.Cluster() as cluster:
    if os.fork() == 0:
        cluster.run("produce", "t", stdin="child")
        sys.exit()
    os.wait()
    print(cluster.run("consume", "t", "-e"), end="")
"""
    assert subprocess.check_output([sys.executable, "-c", script], timeout=TIMEOUT) == b"child\n"


def test_an_installation_in_a_target_folder_finds_its_binary(tmp_path):
    install = ["-m", "pip", "install", "-q", "--no-index", "--target", tmp_path]
    subprocess.run([sys.executable, *install, release_file("*.whl")], check=True, timeout=TIMEOUT)
    script = "import trialog; trialog.Cluster().close(); print(trialog.binary_path(), end='')"
    path = subprocess.check_output([sys.executable, "-Sc", script], cwd=tmp_path, timeout=TIMEOUT)
    assert (tmp_path / "bin/trialog").samefile(path.decode())


@pytest.mark.trialog(nodes=3)
def test_a_cluster_returns_quickly_after_all_nodes_were_killed(trialog):
    trialog.run("produce", "t", stdin="kept\n")
    for node in (1, 2, 3):
        trialog.kill(node)
    started = time.monotonic()
    for node in (1, 2, 3):
        trialog.restart(node)
    # A wait for the first node alone would take 30 s. The margin is for a busy machine.
    assert time.monotonic() - started < 25
    assert trialog.run("consume", "t", "-e") == "kept\n"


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
