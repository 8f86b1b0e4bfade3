"""Runs `trialog chaos --test-api`: a simulated cluster with the faults that the test arms."""

import json
import os
import warnings
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from typing import Any, Literal, NoReturn

from trialog._api import Api
from trialog._cluster import Cluster, TrialogError
from trialog._fault import Fault, InconclusiveError
from trialog._properties import Properties, flags

# Above the default intervals of heartbeats and automatic commits.
_FAULT_TIMEOUT = 10.0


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
    `topics` has the values of `--topic`. Without `out`, the report is removed at `close`.

    Each method for a fault arms it at once. It then waits for the `nth` matching request of the
    application, which is every client that uses `bootstrap_servers`.
    """

    test_servers: str
    """The same brokers for the test's own clients, which trigger no fault and are not checked."""

    def __init__(
        self,
        nodes: int = 3,
        properties: Properties | None = None,
        *,
        topics: str | Sequence[str] = (),
        input: str | Sequence[str] = (),
        output: str | Sequence[str] = (),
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
        options: dict[str, object] = {
            "nodes": nodes,
            "topic": topics,
            "input": input,
            "output": output,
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
            "recovery": recovery,
            "seed": seed,
            "record-payloads": record_payloads,
            "out": out and os.path.abspath(out),
        }
        arguments = [flag for name, value in options.items() for flag in _flags(name, value)]
        arguments = ["chaos", "--test-api", *arguments, *flags("-X", properties)]
        self._has_rule = bool(output)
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

    def fault(self, entry: Mapping[str, object], *, timeout: float = _FAULT_TIMEOUT) -> Fault:
        """Arms any fault of the cluster. `entry` has the form of a fault in a plan."""
        self._require_open()
        fault = Fault(self._api, entry, timeout)
        self._faults.append(fault)
        return fault

    def findings(self) -> list[Finding]:
        """Waits for the recovery, and returns the findings that `allow` does not name.

        Raises InconclusiveError if there are none, but the test has exercised too little. This
        ends the faults and the checks, so a further call has the same result. The cluster keeps
        serving, but resets the open connections once.
        """
        __tracebackhide__ = True
        self._require_open()
        result = self._api.call("POST", "/verdict", is_long=True)
        self._has_verdict = True
        if result["verdict"] == "inconclusive":
            reasons = ". Also, ".join(result["lacking"])
            raise InconclusiveError(f"the test is inconclusive: {reasons}")
        # Every application that has received a record has this property.
        is_consumer = any(each["name"] == "offsets" for each in result["coverage"]["properties"])
        if result["verdict"] == "passed" and is_consumer and not self._has_rule:
            warnings.warn(
                "the test has no rule, so findings() misses a record that the application fetches "
                "and then loses or repeats. Give the marker input= and output=, or assert the "
                "application's results yourself",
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

    def _arm(self, kind: str, on: Mapping[str, object], timeout: float) -> Fault:
        on = {name: value for name, value in on.items() if value is not None}
        return self.fault({"kind": kind, "on": on}, timeout=timeout)

    def _accept_greeting(self, line: str) -> bool:
        if not line.startswith("{"):
            return False
        greeting = json.loads(line)
        self.bootstrap_servers = greeting["bootstrap_servers"]
        self.test_servers = greeting["test_servers"]
        self._command_environment["TRIALOG_BOOTSTRAP_SERVER"] = self.test_servers
        self._api = Api(greeting["url"], greeting["token"], self._timeout)
        return True


def _flags(name: str, value: object) -> list[str]:
    if value is None or isinstance(value, bool):
        return [f"--{name}"] if value else []
    values = value if isinstance(value, Sequence) and not isinstance(value, str) else [value]
    return [f"--{name}={value}" for value in values]


def _needs_processes(member: str) -> TrialogError:
    return TrialogError(
        f"{member}() needs real processes, and the nodes of a simulated cluster have none. Use "
        "cut_power(), isolate_leader(), crash_coordinator() or fault(), or remove simulated=True"
    )
