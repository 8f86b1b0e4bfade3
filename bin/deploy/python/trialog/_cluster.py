"""Runs `trialog dev -n`, which owns the nodes and their data, and sends it commands."""

import contextlib
import importlib.metadata
import json
import os
import re
import select
import selectors
import shutil
import subprocess
import tempfile
import warnings
import weakref
from pathlib import Path
from typing import IO, TYPE_CHECKING, Self

from trialog._properties import Properties, command_config, flags

_GREETING = "bootstrap.servers="
_SIMULATED_MEMBERS = (
    "lose_response",
    "cut_power",
    "isolate_leader",
    "crash_coordinator",
    "force_rebalance",
    "fault",
    "findings",
    "start_application",
    "kill_application",
    "pause_application",
    "restart_application",
    "dependencies",
    "lose_reply",
    "hold_call",
    "interrupt_dependency",
)
# The stdin of each cluster. A cluster ends when the last process closes that pipe.
_stdins: weakref.WeakSet[IO[bytes]] = weakref.WeakSet()


class TrialogError(Exception):
    """A cluster did not start, or a command failed."""


def binary_path() -> Path:
    """The `trialog` executable of this package, which need not be on the PATH."""
    # `pip install --target` moves it here, and records a path outside the target.
    paths = [Path(__file__).parent.parent / "bin" / "trialog"]
    with contextlib.suppress(importlib.metadata.PackageNotFoundError):
        files = importlib.metadata.files("trialog") or []
        paths += [Path(str(file.locate())) for file in files if file.name == "trialog"]
    for path in paths:
        if path.is_file():
            return path.resolve()
    raise TrialogError("the trialog executable is missing: reinstall the wheel, or pass binary=")


class Cluster:
    """Running nodes with the ids 1 to `nodes`, on free ports of 127.0.0.1.

    The constructor returns once all nodes serve clients. They run until `close`, or until this
    process ends in any way. `properties` are broker properties. `timeout` limits the start and
    each command, in seconds. `client_properties` are the TLS and SASL settings of the commands; on
    a SASL_PLAINTEXT listener, they default to the brokers' own login.

    A forked child can use the cluster, but only the process that started it ends it.
    """

    bootstrap_servers: str
    """The nodes' addresses in the order of their ids, separated by commas."""

    def __init__(
        self,
        nodes: int = 1,
        properties: Properties | None = None,
        *,
        client_properties: Properties | None = None,
        timeout: float = 60,
        binary: str | os.PathLike[str] | None = None,
    ) -> None:
        arguments = ["dev", f"--nodes={nodes}", "--port=0", "--until-stdin-closes"]
        arguments += flags("--override", properties)
        self._start(arguments, command_config(properties or {}, client_properties), timeout, binary)

    if not TYPE_CHECKING:

        def __getattr__(self, name):
            hint = ": it needs pytest.mark.trialog(simulated=True), or a SimulatedCluster"
            message = f"{type(self).__name__!r} object has no attribute {name!r}"
            raise AttributeError(message + hint * (name in _SIMULATED_MEMBERS))

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *exception: object) -> None:
        self.close()

    def close(self) -> None:
        """Kills the nodes and removes their data. Does nothing again, or in a forked child."""
        if os.getpid() == self._owner:
            self._resources.close()

    def kill(self, node: int) -> None:
        """Kills a node with SIGKILL. It stays down until `restart`."""
        self.run("dev", "kill", str(node))

    def restart(self, node: int) -> None:
        """Starts a node with its data and address, after a clean stop if it runs.

        Waits until it serves clients, but at most 30 s. While most nodes are down it cannot, so
        the call then returns at once.
        """
        self.run("dev", "restart", str(node))

    def pause(self, node: int) -> None:
        """Freezes a node until `resume`. Its connections stay open."""
        self.run("dev", "pause", str(node))

    def resume(self, node: int) -> None:
        """Unfreezes a node."""
        self.run("dev", "resume", str(node))

    def create_topic(
        self, topic: str, partitions: int = 1, properties: Properties | None = None
    ) -> None:
        """Creates a topic, by default with a replica on each of up to three nodes."""
        options = [f"--partitions={partitions}", *flags("--config", properties)]
        self.run("topic", "create", *options, "--", topic)

    def leader(self, topic: str, partition: int = 0) -> int:
        """The id of a partition's leader. After a fault, it takes seconds to change."""
        description = json.loads(self.run("topic", "describe", "--json", "--", topic))
        for state in description["partitions"]:
            if state["partition"] == partition and state["leader"] is not None:
                return int(state["leader"])
        raise TrialogError(f"{topic}-{partition} does not exist, or has no leader")

    def run(self, *arguments: str, stdin: str = "") -> str:
        """Runs a `trialog` command against this cluster, and returns its stdout."""
        # Without its cluster, a command would connect to the default port.
        self._require_open()
        command = " ".join(["trialog", *arguments])
        try:
            result = subprocess.run(
                [str(self._binary), *arguments],
                cwd=self._directory,
                env={**_environment(), **self._command_environment},
                input=stdin,
                capture_output=True,
                encoding="utf-8",
                errors="backslashreplace",
                timeout=self._timeout,
            )
        except subprocess.TimeoutExpired as error:
            raise TrialogError(f"`{command}` did not finish in {self._timeout} s") from error
        if result.returncode != 0:
            output = result.stdout + result.stderr
            raise TrialogError(f"`{command}` exited with {result.returncode}:\n{output}")
        return result.stdout

    def log(self) -> str:
        """What all nodes have logged so far."""
        if self._final_log is not None:
            return self._final_log
        # The writer shares the file position, so this must not seek.
        file = self._log.fileno()
        return os.pread(file, os.fstat(file).st_size, 0).decode(errors="replace")

    def _start(
        self,
        arguments: list[str],
        client_config: str,
        timeout: float,
        binary: str | os.PathLike[str] | None,
    ) -> None:
        self._binary = Path(binary).resolve() if binary else binary_path()
        self._timeout = timeout
        self._owner = os.getpid()
        self._final_log: str | None = None
        with contextlib.ExitStack() as resources:
            # Commands find their cluster by the working directory.
            self._directory = tempfile.mkdtemp(prefix="trialog-control-")
            resources.callback(weakref.finalize(self, _remove, self._directory, self._owner))
            config = Path(self._directory, "client.properties")
            config.write_text(client_config, encoding="utf-8")
            self._command_environment = {"TRIALOG_COMMAND_CONFIG": str(config)}
            # Unlike a pipe, a file needs no reader.
            self._log = resources.enter_context(tempfile.TemporaryFile())
            arguments, working_directory = self._locate(arguments)
            self._process = subprocess.Popen(
                [str(self._binary), *arguments],
                cwd=working_directory,
                env=_environment(),
                stdin=subprocess.PIPE,
                stdout=subprocess.PIPE,
                stderr=self._log,
                # It must survive a kill of the caller's process group, to remove the data.
                start_new_session=True,
            )
            resources.callback(self._stop)
            assert self._process.stdin
            _stdins.add(self._process.stdin)
            if not self._accept_greeting(self._await_greeting()):
                raise TrialogError(f"the cluster did not start:\n{self.log()}")
            for warning in sorted(set(re.findall("unknown property .*", self.log()))):
                warnings.warn(warning, stacklevel=3)
            self._resources = resources.pop_all()

    def _locate(self, arguments: list[str]) -> tuple[list[str], str]:
        """The final arguments and the working directory, once `_directory` exists."""
        return arguments, self._directory

    def _accept_greeting(self, line: str) -> bool:
        self.bootstrap_servers = line.removeprefix(_GREETING).strip()
        return line.startswith(_GREETING)

    def _require_open(self) -> None:
        if self._has_ended():
            raise TrialogError("the cluster is closed")

    def _has_ended(self) -> bool:
        """A forked child cannot wait for the process, but sees the end of its pipe."""
        assert self._process.stdout
        if self._process.stdout.closed:
            return True
        pipe = select.poll()
        pipe.register(self._process.stdout, select.POLLHUP)
        return bool(pipe.poll(0))

    def _await_greeting(self) -> str:
        assert self._process.stdout
        with selectors.DefaultSelector() as selector:
            selector.register(self._process.stdout, selectors.EVENT_READ)
            if not selector.select(self._timeout):
                raise TrialogError(f"the cluster did not start in {self._timeout} s:\n{self.log()}")
        line: str = self._process.stdout.readline().decode()
        return line

    def _stop(self) -> None:
        try:
            # This closes stdin.
            self._process.communicate(timeout=30)
        except subprocess.TimeoutExpired:
            # The nodes die with their parent.
            self._process.kill()
            self._process.communicate()
        self._final_log = self.log()


def _remove(directory: str, owner: int) -> None:
    """This also runs at the exit of a forked child."""
    if os.getpid() == owner:
        shutil.rmtree(directory, ignore_errors=True)


def _environment() -> dict[str, str]:
    """Omits the variables that would reconfigure the nodes, or send commands to another cluster."""
    prefixes = ("KAFKA_", "TRIALOG_", "CLUSTER_ID", "STORAGE_FORMAT_ARGS")
    return {name: value for name, value in os.environ.items() if not name.startswith(prefixes)}


def _close_inherited_stdins() -> None:
    """A forked worker must not keep its parent's clusters alive."""
    for stdin in _stdins:
        stdin.close()


os.register_at_fork(after_in_child=_close_inherited_stdins)
