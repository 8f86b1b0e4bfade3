"""Runs `trialog chaos --test-api`: a simulated cluster with the faults that the test arms."""

import json
import os
import time
import warnings
from collections.abc import Callable, Iterable, Mapping, Sequence
from dataclasses import dataclass, field
from typing import Any, Literal, NoReturn, TypedDict, Unpack

from trialog._api import Api
from trialog._cluster import Cluster, TrialogError
from trialog._fault import Fault, InconclusiveError
from trialog._properties import Properties, flags

# Above the default intervals of heartbeats and automatic commits.
_FAULT_TIMEOUT = 10.0
# An application's start counts too.
_APPLICATION_TIMEOUT = 60.0
_RECOVERY_POLL_INTERVAL = 0.5

Request = Literal["fetch", "write", "commit", "end-transaction", "heartbeat", "call", "mark"]
Ids = Iterable[str | bytes | int]


class Anchor(TypedDict, total=False):
    """Fields of a fault's `on` in a plan, and the seconds for which its `with` block waits."""

    topic: str
    id: str
    group: str
    dependency: str
    pattern: str
    instance: int
    nth: int
    moment: Literal["request", "response"]
    condition: Literal["at-work", "committed-without-result", "received-without-commit"]
    timeout: float


@dataclass(frozen=True)
class Finding:
    """A mistake of the application. `details` is the finding's object in JSON."""

    kind: str
    message: str
    advice: str
    details: Mapping[str, Any] = field(repr=False)


class SimulatedCluster(Cluster):
    """The cluster of `trialog chaos`, without random faults.

    The keyword arguments up to `out` are the options of that command with the same names.
    `topics` has the values of `--topic`, and `application` is its command, as a list of arguments.
    With `processed=True`, `findings` takes the ids of the results. Without `out`, the report is
    removed at `close`.

    Each method for a fault arms it at once. It then waits for the `nth` matching request of the
    application, which is every client that uses `bootstrap_servers`.
    """

    test_servers: str
    """The same brokers for the test's own clients, which trigger no fault and are not checked."""

    dependencies: dict[str, str]
    """By name, the HOST:PORT of the proxy that an application inside the test must use."""

    def __init__(
        self,
        nodes: int = 3,
        properties: Properties | None = None,
        *,
        topics: str | Sequence[str] = (),
        input: str | Sequence[str] = (),
        output: str | Sequence[str] = (),
        processed: bool = False,
        processed_command: str | None = None,
        check_command: str | None = None,
        join: bool = False,
        expect: Literal["at-least-once", "exactly-once"] | None = None,
        match: str | None = None,
        id_pattern: str | None = None,
        several_ids: bool = False,
        fan_out: bool = False,
        may_drop: str | None = None,
        ordered: bool = False,
        unique: bool = False,
        allow: str | Sequence[str] = (),
        feed: int | None = None,
        application: Sequence[str | os.PathLike[str]] = (),
        instances: int | None = None,
        restart: bool = False,
        dependencies: Mapping[str, str] | None = None,
        marks: str | Sequence[str] = (),
        recovery: str | None = None,
        seed: int | None = None,
        record_payloads: bool = False,
        out: str | os.PathLike[str] | None = None,
        client_properties: Properties | None = None,
        timeout: float = 60,
        binary: str | os.PathLike[str] | None = None,
    ) -> None:
        if client_properties or "listener.security.protocol.map" in (properties or {}):
            raise TrialogError("a simulated cluster has no TLS or SASL: test these without it")
        if isinstance(application, str):
            raise TypeError("application takes a list, such as [sys.executable, 'app.py']")
        if processed and not expect:
            raise TypeError('processed=True needs expect="exactly-once" or "at-least-once"')
        options: dict[str, object] = {
            "nodes": nodes,
            "topic": topics,
            "input": input,
            "output": output,
            "processed-by-test": processed,
            "processed-command": processed_command,
            "check-command": check_command,
            "join": join,
            "expect": expect,
            "match": match,
            "id-pattern": id_pattern,
            "several-ids": several_ids,
            "fan-out": fan_out,
            "may-drop": may_drop,
            "ordered": ordered,
            "unique": unique,
            "allow": allow,
            "feed": feed,
            "instances": instances,
            "restart": restart,
            "dependency": [f"{name}={address}" for name, address in (dependencies or {}).items()],
            "mark": marks,
            "recovery": recovery,
            "seed": seed,
            "record-payloads": record_payloads,
        }
        arguments = [flag for name, value in options.items() for flag in _flags(name, value)]
        arguments = ["chaos", "--test-api", *arguments, *flags("-X", properties)]
        self._application = [os.fspath(argument) for argument in application]
        self._out = out and os.path.abspath(out)
        self._takes_processed = processed
        self._has_rule = bool(output or processed or processed_command or check_command)
        self._has_verdict = False
        self._faults: list[Fault] = []
        self._start(arguments, "", timeout, binary)

    def lose_response(
        self,
        request: Literal["write", "commit", "end-transaction"],
        *,
        topic: str | None = None,
        id: str | None = None,
        group: str | None = None,
        nth: int = 1,
        timeout: float = _FAULT_TIMEOUT,
    ) -> Fault:
        """The request takes effect, but its connection is reset before the response."""
        on = {"request": request, "topic": topic, "id": id, "group": group, "nth": nth}
        return self._arm("lost-response", on, timeout)

    def cut_power(
        self,
        *,
        topic: str | None = None,
        id: str | None = None,
        nth: int = 1,
        timeout: float = _FAULT_TIMEOUT,
    ) -> Fault:
        """The leader that receives a write loses power before its followers have the records."""
        return self._arm("leader-power-cut", {"topic": topic, "id": id, "nth": nth}, timeout)

    def isolate_leader(
        self,
        *,
        topic: str | None = None,
        id: str | None = None,
        nth: int = 1,
        timeout: float = _FAULT_TIMEOUT,
    ) -> Fault:
        """The other nodes cannot reach the leader that receives a write, and replace it."""
        return self._arm("leader-isolation", {"topic": topic, "id": id, "nth": nth}, timeout)

    def crash_coordinator(
        self,
        request: Literal["commit", "end-transaction"] = "commit",
        *,
        group: str | None = None,
        nth: int = 1,
        timeout: float = _FAULT_TIMEOUT,
    ) -> Fault:
        """The broker that receives the request is killed, and the client gets no response."""
        on = {"request": request, "group": group, "nth": nth}
        return self._arm("coordinator-crash", on, timeout)

    def force_rebalance(
        self, *, group: str | None = None, timeout: float = _FAULT_TIMEOUT
    ) -> Fault:
        """The next member that sends a heartbeat is removed from its group."""
        return self._arm("forced-rebalance", {"group": group}, timeout)

    def lose_reply(self, **on: Unpack[Anchor]) -> Fault:
        """A dependency handles the call, but its connection is reset before the reply."""
        return self._disrupt("lost-reply", "call", None, on)

    def hold_call(self, *, duration: str = "5s", **on: Unpack[Anchor]) -> Fault:
        """The call reaches its dependency only after `duration`, even if the client has left."""
        return self._disrupt("held-call", "call", duration, on)

    def interrupt_dependency(self, *, duration: str = "3s", **on: Unpack[Anchor]) -> Fault:
        """From the call on, its dependency resets all connections and accepts no new one."""
        return self._disrupt("dependency-outage", "call", duration, on)

    def start_application(self) -> None:
        """Starts the instances of `application`, in this process's working directory.

        They run until the verdict, and `log()` has their output.
        """
        __tracebackhide__ = True
        self._require_open()
        self._api.call("POST", "/application")

    def kill_application(
        self, request: Request | None = None, *, duration: str = "1s", **on: Unpack[Anchor]
    ) -> Fault:
        """The instance that sends the request gets SIGKILL, and starts again after `duration`."""
        return self._disrupt("instance-kill", request, duration, on)

    def pause_application(
        self, request: Request | None = None, *, duration: str = "5s", **on: Unpack[Anchor]
    ) -> Fault:
        """The instance that sends the request is frozen, and loses its partitions."""
        return self._disrupt("instance-pause", request, duration, on)

    def restart_application(
        self, request: Request | None = None, *, duration: str = "1s", **on: Unpack[Anchor]
    ) -> Fault:
        """The instance that sends the request gets SIGTERM, and starts again after `duration`."""
        return self._disrupt("instance-restart", request, duration, on)

    def fault(self, entry: Mapping[str, object], *, timeout: float = _FAULT_TIMEOUT) -> Fault:
        """Arms any fault. `entry` has the form of a fault in a plan."""
        self._require_open()
        fault = Fault(self._api, entry, timeout)
        self._faults.append(fault)
        return fault

    def findings(self, processed: Ids | Callable[[], Ids] | None = None) -> list[Finding]:
        """Waits for the recovery, and returns the findings that `allow` does not name.

        `processed` has the id of each result, as often as it was stored. A function is called
        until the application has caught up, so one that runs by itself needs that form.

        Raises InconclusiveError if there are none, but the test has exercised too little. This
        ends the faults and the checks, so a further call has the same result. The cluster keeps
        serving, but resets the open connections once.
        """
        __tracebackhide__ = True
        self._require_open()
        body = None if self._has_verdict else self._results(processed)
        result = self._api.call("POST", "/verdict", body, is_long=True)
        self._has_verdict = True
        if result["verdict"] == "inconclusive":
            reasons = ". Also, ".join(result["lacking"])
            raise InconclusiveError(f"the test is inconclusive: {reasons}")
        # Every application that has received a record has this property.
        is_consumer = any(each["name"] == "offsets" for each in result["coverage"]["properties"])
        if result["verdict"] == "passed" and is_consumer and not self._has_rule:
            warnings.warn(
                "the test has no rule, so findings() misses a record that the application fetches "
                "and then loses or repeats. Give the marker input=, and output= or processed=True, "
                "or assert the application's results yourself",
                stacklevel=2,
            )
        return [
            Finding(finding["kind"], finding["message"], finding["advice"], finding)
            for finding in result["findings"]
            if not finding["allowed"]
        ]

    def kill(self, node: int) -> NoReturn:
        """Not in a simulated cluster."""
        raise _needs_processes("kill")

    def restart(self, node: int) -> NoReturn:
        """Not in a simulated cluster."""
        raise _needs_processes("restart")

    def pause(self, node: int) -> NoReturn:
        """Not in a simulated cluster."""
        raise _needs_processes("pause")

    def resume(self, node: int) -> NoReturn:
        """Not in a simulated cluster."""
        raise _needs_processes("resume")

    def _require_checks(self) -> None:
        """Rejects a test that has passed without the checks that it has set up."""
        __tracebackhide__ = True
        if self._has_verdict:
            return
        if self._has_rule:
            raise InconclusiveError(
                "the test has a rule, but never checked it: add `assert trialog.findings() == []`"
            )
        if not self._has_ended():
            for fault in self._faults:
                fault._require_no_wait()

    def _results(self, processed: Ids | Callable[[], Ids] | None) -> object:
        """The body of the request for the verdict."""
        __tracebackhide__ = True
        if self._takes_processed != (processed is not None):
            raise TypeError("findings() takes the processed ids if, and only if, processed=True")
        if processed is None:
            return None
        if callable(processed):
            while self._api.call("POST", "/recovery", _body(processed()))["state"] != "done":
                time.sleep(_RECOVERY_POLL_INTERVAL)
            return _body(processed())
        if self._application:
            raise TypeError("the application may still store results, so pass a function")
        return _body(processed)

    def _disrupt(
        self, kind: str, request: Request | None, duration: str | None, anchor: Anchor
    ) -> Fault:
        __tracebackhide__ = True
        on = {name: value for name, value in anchor.items() if name != "timeout"}
        entry = {"kind": kind, "duration": duration, "on": {"request": request, **on}}
        timeout = _APPLICATION_TIMEOUT if self._application else _FAULT_TIMEOUT
        return self.fault(entry, timeout=anchor.get("timeout", timeout))

    def _locate(self, arguments: list[str]) -> tuple[list[str], str]:
        """The application and the shell commands have the test's relative paths."""
        out = f"--out={self._out or self._directory}"
        return [*arguments, out, "--", *self._application], os.getcwd()

    def _arm(self, kind: str, on: Mapping[str, object], timeout: float) -> Fault:
        on = {name: value for name, value in on.items() if value is not None}
        return self.fault({"kind": kind, "on": on}, timeout=timeout)

    def _accept_greeting(self, line: str) -> bool:
        if not line.startswith("{"):
            return False
        greeting = json.loads(line)
        self.bootstrap_servers = greeting["bootstrap_servers"]
        self.test_servers = greeting["test_servers"]
        self.dependencies = greeting["dependencies"]
        self._command_environment["TRIALOG_BOOTSTRAP_SERVER"] = self.test_servers
        self._api = Api(greeting["url"], greeting["token"], self._timeout)
        return True


def _body(ids: Ids) -> object:
    return {"processed": [id.decode() if isinstance(id, bytes) else str(id) for id in ids]}


def _flags(name: str, value: object) -> list[str]:
    if value is None or isinstance(value, bool):
        return [f"--{name}"] if value else []
    values = value if isinstance(value, Sequence) and not isinstance(value, str) else [value]
    return [f"--{name}={value}" for value in values]


def _needs_processes(member: str) -> TrialogError:
    return TrialogError(
        f"{member}() needs real processes, and the nodes of a simulated cluster have none. Use "
        "cut_power(), isolate_leader(), crash_coordinator() or fault(), or remove simulated=True. "
        "For the application, see kill_application()"
    )
