"""Controls the Helm release `trialog` in the namespace `logs`, which are the manual's names."""

import json
import os
import shlex
from collections.abc import Iterator
from contextlib import contextmanager
from functools import partial
from pathlib import Path

import guest
from commands import eventually, shell
from support import example

PATH = "bin/deploy/helm/trialog"
GUEST_VALUES = "-f " + shlex.quote(str(Path(__file__).with_name("kubernetes") / "values.yaml"))
SERVER = "trialog.logs.svc.cluster.local:9092"
LOGIN = Path("client.properties")


def kubectl(arguments: str, code: int | None = 0) -> str:
    return shell(f"kubectl -n logs {arguments}", code)


def trialog(arguments: str, code: int | None = 0) -> str:
    """Runs natively, because a login in an emulated pod can take longer than `status` waits."""
    return shell(f"./trialog {arguments} -b {SERVER} --command-config {LOGIN}", code)


def manual(start: str) -> str:
    return example("docs/kubernetes.md", start)


@contextmanager
def namespace(log_name: str) -> Iterator[None]:
    """Creates the namespace, and saves the logs before it deletes it."""
    kubectl("create namespace logs")
    kubectl("label namespace logs pod-security.kubernetes.io/enforce=restricted")
    LOGIN.write_text("")
    try:
        yield
    finally:
        log = shlex.quote(f"{os.environ['LOG_DIR']}/{log_name}.log")
        pods = "-l app.kubernetes.io/name=trialog"
        kubectl(f"events >{log}")
        kubectl(f"logs {pods} --all-containers --prefix --tail -1 >>{log}", code=None)
        shell(f"{shlex.join(guest.ssh())} journalctl -n 500 >>{log}")
        kubectl("delete namespace logs")


def upgrade(options: str) -> None:
    """Checks that the upgrade replaces every pod, one at a time."""
    before = started_pods()
    shell(f"helm upgrade trialog {PATH} -n logs --reuse-values {options}")

    def has_replaced(count: int) -> bool:
        started = started_pods()
        assert len(started) >= len(before) - 1, "two pods are down"
        return len(started - before) >= count

    for count in range(1, len(before) + 1):
        eventually(partial(has_replaced, count))
    await_healthy(len(before))


def started_pods() -> set[str]:
    """The UIDs of the pods that have passed their startup probe, and are not terminating.

    Readiness would not do: in a busy emulator, its probe times out on running pods.
    """
    columns = "U:metadata.uid,S:status.containerStatuses[0].started,D:metadata.deletionTimestamp"
    rows = map(str.split, kubectl(f"get pods -o 'custom-columns={columns}'").splitlines())
    return {uid for uid, started, deletion in rows if (started, deletion) == ("true", "<none>")}


def await_healthy(pods: int = 3) -> None:
    """Waits for that many brokers and three voters. No container may have crashed."""

    def is_healthy() -> bool:
        status = json.loads(trialog("status --json", code=None) or "{}")
        voters = [node["is_controller"] for node in status.get("nodes", [])]
        return (len(voters), sum(voters)) == (pods, 3) and not status["problems"]

    eventually(lambda: len(started_pods()) == pods)
    kubectl("wait pods --all --for condition=Ready --timeout 10m")
    eventually(is_healthy)
    assert set(kubectl("get pods -o jsonpath={..restartCount}").split()) == {"0"}
