"""One armed fault of a simulated cluster."""

import contextlib
import time
from collections.abc import Mapping

from trialog._api import Api
from trialog._cluster import TrialogError

_POLL_INTERVAL = 0.02


class InconclusiveError(TrialogError):
    """A fault never came, or the test has exercised too little for a verdict."""


class Fault:
    """A fault that waits for its request. The end of its `with` block calls `wait`."""

    def __init__(self, api: Api, entry: Mapping[str, object], timeout: float) -> None:
        __tracebackhide__ = True
        self._api = api
        self._timeout = timeout
        self._path = f"/faults/{api.call('POST', '/faults', dict(entry))['id']}"
        # A test goes on during an outage. But these faults take effect only at their end.
        is_delayed = entry["kind"] in ("forced-rebalance", "lost-response")
        self._pending = ("waiting", "injected") if is_delayed else ("waiting",)

    def __enter__(self) -> Fault:
        return self

    def __exit__(self, kind: type[BaseException] | None, *exception: object) -> None:
        __tracebackhide__ = True
        if kind is None:
            self.wait()
            return
        # The block's own exception explains more than any of ours.
        with contextlib.suppress(TrialogError):
            self._api.call("DELETE", self._path)

    def wait(self) -> str:
        """Waits until the fault is injected, and describes it.

        A client may send the request later from a thread of its own, as for a heartbeat or an
        automatic commit. After the fault's timeout, this disarms it and raises InconclusiveError.
        """
        __tracebackhide__ = True
        deadline = time.monotonic() + self._timeout
        while (fault := self._api.call("GET", self._path))["state"] in self._pending:
            if fault["failure"] or time.monotonic() >= deadline:
                break
            time.sleep(_POLL_INTERVAL)
        # This changes nothing if the fault has come.
        fault = self._api.call("DELETE", self._path)
        if fault["state"] == "disarmed" and fault["failure"]:
            raise TrialogError(f"the run ended before its fault came: {fault['failure']}")
        if fault["state"] == "disarmed":
            seen = ", ".join(f"{name} ({count}x)" for name, count in fault["seen"].items())
            seen = seen or "no fetch, write, commit or heartbeat"
            raise InconclusiveError(
                f"the fault never came, even in {self._timeout:g} s of waiting: "
                f"{fault['description']}. Since it was armed, the application has sent: {seen}"
            )
        return str(fault["injected"])

    def _require_no_wait(self) -> None:
        __tracebackhide__ = True
        fault = self._api.call("GET", self._path)
        if fault["state"] == "waiting":
            raise InconclusiveError(
                f"the test ended before its fault came: {fault['description']}. Arm it in a `with` "
                "block, or call its wait()"
            )
