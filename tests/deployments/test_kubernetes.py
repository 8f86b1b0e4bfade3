"""The Helm chart on a kubelet, with the commands of the manual."""

import json
import os
from collections.abc import Iterator
from pathlib import Path

import chart
import guest
import pytest
from chart import kubectl, manual, trialog
from commands import eventually, run, shell
from ledger import Ledger
from support import REPOSITORY


@pytest.fixture(scope="module", autouse=True)
def directory(binary: Path, tmp_path_factory: pytest.TempPathFactory) -> Iterator[None]:
    """The manual's commands write keys, and expect the chart at a relative path."""
    with pytest.MonkeyPatch.context() as patch:
        patch.chdir(tmp_path_factory.mktemp("manual"))
        Path("bin").symlink_to(REPOSITORY / "bin")
        Path("trialog").symlink_to(binary)
        yield


@pytest.fixture(scope="class")
def ledger() -> Iterator[Ledger]:
    """Installs the chart with TLS and SCRAM."""
    install = manual("openssl req").replace("kubectl create namespace logs\n", "")
    install = install.replace("registry.example.com/trialog", f"trialog {chart.GUEST_VALUES}")
    with chart.namespace("secured"):
        *commands, status = install.splitlines()
        shell("\n".join(commands))
        eventually(lambda: "Status: healthy" in shell(status, code=None))
        password = kubectl("get secret trialog-admin -o jsonpath={.data.password} | base64 -d")
        login = {
            "security.protocol": "SASL_SSL",
            "ssl.ca.location": "ca.crt",
            "sasl.mechanism": "SCRAM-SHA-512",
            "sasl.username": "admin",
            "sasl.password": password,
        }
        chart.LOGIN.write_text("".join(f"{name}={value}\n" for name, value in login.items()))
        chart.await_healthy()
        yield Ledger(chart.SERVER, login)


class TestASecuredCluster:
    """The tests share one installation, and each leaves it with three healthy pods."""

    def test_a_changed_property_restarts_one_pod_at_a_time(self, ledger: Ledger) -> None:
        with ledger.load():
            chart.upgrade(r"--set 'config.num\.partitions=2'")
        assert "2 partitions" in trialog("topic create defaults")

    def test_a_deleted_pod_returns_and_blocks_evictions_until_then(self, ledger: Ledger) -> None:
        drain = "drain guest --dry-run=server --timeout 3s"
        drain += " --pod-selector apps.kubernetes.io/pod-index=2 2>&1"
        with ledger.load():
            kubectl(drain)
            kubectl("delete pod trialog-1")
            assert "disruption budget" in kubectl(drain, code=1)
            chart.await_healthy()

    def test_the_first_pod_joins_with_an_empty_volume(self, ledger: Ledger) -> None:
        with ledger.load():
            kubectl("delete pvc/data-trialog-0 pod/trialog-0")
            chart.await_healthy()
        assert "joining its cluster" in kubectl("logs trialog-0 -c format")

    def test_scaling_restarts_no_pod(self, ledger: Ledger) -> None:
        before = chart.started_pods()
        with ledger.load():
            shell(manual(f"helm upgrade trialog {chart.PATH} -n logs --reuse-values --set"))
            chart.await_healthy(5)
            trialog("cluster rebalance --yes --timeout 5m")
            status = json.loads(trialog("status --json", code=None))
            assert all(node["replicas_in_sync"] for node in status["nodes"])
            removal = manual("kubectl -n logs exec trialog-0 -- /trialog cluster drain")
            shell(removal.replace("/trialog cluster", "/trialog cluster --timeout 5m"))
            chart.await_healthy()
        assert chart.started_pods() == before

    def test_the_recovery_pod_reads_the_volume(self, ledger: Ledger) -> None:
        *create, logs, delete = manual("kubectl -n logs delete statefulset").splitlines()
        before = chart.started_pods()
        with ledger.load():
            shell("\n".join(create))
            phase = "get pod trialog-1-recover -o jsonpath={.status.phase}"
            eventually(lambda: kubectl(phase) != "Pending")
            assert "No partition is damaged" in shell(logs)
            shell(delete)
            shell(manual(f"helm upgrade trialog {chart.PATH} -n logs --reuse-values\n"))
            chart.await_healthy()
        assert len(chart.started_pods() & before) == 2
        revisions = kubectl("get pods -o jsonpath={..labels.controller-revision-hash}")
        assert len(set(revisions.split())) == 1, "a rolling restart follows"


def test_an_upgrade_from_the_previous_release(binary: Path, version: str) -> None:
    previous = f"'{os.environ['PREVIOUS_SOURCE']}/{chart.PATH}'"
    running_version = "exec trialog-0 -- /trialog --version"
    external = f"enabled=true type=NodePort port=30000 allowAnonymous=true host={guest.ADDRESS}"
    guest.shell("ctr --namespace k8s.io images import previous/*.docker.tar")
    with chart.namespace("upgraded"):
        shell(f"helm install trialog {previous} -n logs {chart.GUEST_VALUES}")
        chart.await_healthy()
        assert kubectl(running_version) != f"trialog {version}"
        ledger = Ledger(chart.SERVER)
        with ledger.load():
            chart.upgrade(" ".join(f"--set external.{value}" for value in external.split()))
        assert kubectl(running_version) == f"trialog {version}"

        node_port = f"{guest.ADDRESS}:30000"
        last_pod = f"{guest.ADDRESS}:30003"
        eventually(lambda: last_pod in run(binary, "status", "-b", node_port, code=None))
        ledger.properties["bootstrap.servers"] = node_port
        ledger.round_trip()
