"""The manager's end of the connection to a plugin process, through which that process reads the cluster."""

import itertools
import os
import signal
import socket
import time
from collections.abc import Callable, Mapping, Sequence
from contextlib import suppress
from operator import attrgetter
from typing import Any, NamedTuple

import msgspec
from msgspec.structs import replace

from swarmlab.framework.process.message_socket import MessageSocket, OversizedMessage
from swarmlab.framework.process.owned_process import OwnedProcess, StartProcess
from swarmlab.plugin import Group, MoveRules, NodeTable, Placement, Plan, PluginError
from swarmlab.plugin_host.calls.circuit_breaker import CallCancelled
from swarmlab.plugin_host.host_view import HostView
from swarmlab.plugin_host.processes.debuggers import without_debugger
from swarmlab.plugin_host.processes.plugin_wire import (
    BRANCHES,
    LADDER,
    READ_VERSION,
    RULES,
    SERVER,
    TABLES,
    TRACE,
    Answer,
    Call,
    CallError,
    LoadedPlugin,
    PluginConnection,
    RngState,
    members_of,
    types_of,
)
from swarmlab.plugin_host.queues.job_placer import ClusterPlacer, JobPlacer

#: Time limit in seconds for a new process to answer its first call. This time is not charged to any plugin.
START_SECONDS = 60.0
#: Seconds to wait for the exit code of a process that has closed its connection.
EXIT_CODE_SECONDS = 0.1
#: Seconds after a deadline until the process ends itself, if no manager is left to end it.
GRACE_SECONDS = 10.0
#: Maximum size of a message in bytes, so that a plugin process cannot exhaust the manager's memory.
MAX_MESSAGE_BYTES = 1 << 28
#: Source of unique numbers that identify strategies, plugins and connections.
NUMBERS = itertools.count(SERVER + 1)


class InvalidMessage(ConnectionError):
    """The plugin process sent a message that is malformed or too large."""


class RemotePlugin(NamedTuple):
    """The manager's record of a strategy or plugin in the plugin process, enough to recreate it after a restart."""

    number: int
    name: str
    #: A name, "./file.py" or "./file.py:Class".
    spec: str
    #: The encoded sources as they were first loaded. A restarted process imports these, even if the files changed.
    source: bytes
    #: Constructor parameters of a strategy; None for a plugin.
    parameters: Mapping[str, Any] | None = None
    #: `Strategy.deadline_seconds`
    deadline_seconds: float = 0.0
    #: Nanoseconds that the first import of a plugin took.
    import_time: int = 0


class ProcessConnection(PluginConnection):
    """The manager's connection to one running plugin process.

    The process may read the views that it was called with, until the outermost call ends.
    """

    ending_errors = (CallCancelled, KeyboardInterrupt)

    def __init__(self, start: StartProcess, seconds_left: Callable[[], float]) -> None:
        super().__init__()
        #: Whether the process has started and answered its first call.
        self.is_ready = False
        #: Number of nested calls.
        self.depth = 0
        #: {number: record} of the strategies and plugins that exist in the process.
        self.created: dict[int, RemotePlugin] = {}
        #: Numbers of the strategies and plugins whose state the process has saved for the running dry run.
        self.recorded: set[int] = set()
        #: Unique number that distinguishes this process from those before a restart.
        self.number = next(NUMBERS)
        #: Counts the messages received from calls that may have changed plugin state. While it is unchanged, a pure
        #: function reads the same values.
        self.activity = 0
        self._is_in_pure_call = False
        self._time_left = seconds_left
        #: {number: view or node table}
        self._objects: dict[int, Any] = {}
        self._object_numbers = itertools.count()
        #: Numbers of the views and node tables in the arguments that were encoded last.
        self._sent: list[int] = []
        #: {number of a view or node table: (call target, method, its position among the passed views and tables)} for
        #: the running calls.
        self._roles: dict[int, tuple[int, str, int]] = {}
        #: {(call target, method, position): the properties that earlier calls read from that argument}. Their values
        #: are prefetched for the next such call.
        self._past_reads: dict[tuple[int, str, int], dict[str, None]] = {}
        #: Groups and placements that were sent or received. Views cache by object identity, so `same` returns these.
        self._groups: dict[str, list[Group]] = {}
        self._placements: dict[Any, Placement] = {}
        try:
            with without_debugger():
                self._process = OwnedProcess(start)
        except OSError as error:
            raise PluginError("plugin process", "", f"cannot be started: {error.strerror}") from error
        self._messages = MessageSocket(self._process.connection)
        self.pid = self._process.pid
        #: Whether a message was sent to the process and it has not replied yet.
        self._is_busy = False

    def close(self, seconds: float) -> bool:
        """Give the process `seconds` to exit, and then kill it. Return whether it failed to exit in that time."""
        try:
            if not (seconds and self.is_ready and self._process.is_running):
                return False
            with suppress(OSError):  # The process may have ended.
                self._process.connection.shutdown(socket.SHUT_RDWR)
                if self._is_busy:
                    os.kill(self.pid, signal.SIGINT)
            return self._process.wait(seconds) is None
        finally:
            self._process.end()

    def wait_until_ready(self, sources: Mapping[str, bytes], seed: int | None = None) -> None:
        """Wait until a new process answers, and send it the frozen sources and the seed. Raises PluginError."""
        seconds_left, started_by = self._time_left, time.monotonic() + START_SECONDS
        self._time_left = lambda: started_by - time.monotonic()
        try:
            self.call(SERVER, "hello", (), None)
            if sources:
                self.call(SERVER, "freeze", ({os.fsencode(path): code for path, code in sources.items()},), None)
            if seed is not None:  # Sent as a string, since the seed may have more than 64 bits.
                self.call(SERVER, "seed_generators", (str(seed),), None)
        except (TimeoutError, EOFError, ConnectionError) as error:
            timed_out = isinstance(error, TimeoutError)
            why = f"no answer for {START_SECONDS:g} s" if timed_out else describe_end(self.wait())
            raise PluginError("plugin process", "", f"cannot be started: {why}") from error
        self._time_left, self.is_ready = seconds_left, True

    def wait(self) -> int | None:
        """Wait briefly for the process to exit after it closed the connection; return its exit code, or None."""
        return self._process.wait(EXIT_CODE_SECONDS)

    def create(self, remote: RemotePlugin) -> tuple[str, str, int]:
        """Create the strategy or plugin in the process. Return a strategy's (aim, formula, `rebalance_every`)."""
        if remote.parameters is None:
            self.load_plugin(remote.number, remote.spec, remote.source)
            return "", "", 0
        arguments = (remote.number, remote.spec, remote.source, remote.parameters)
        found: tuple[str, str, int] = self.call(SERVER, "create_strategy", arguments, tuple[str, str, int])
        self.created[remote.number] = remote
        return found

    def load_plugin(self, number: int, spec: str, source: bytes) -> LoadedPlugin:
        """Load a plugin in the process: from the encoded `source`, or from its file on disk if `source` is empty."""
        found: LoadedPlugin = self.call(SERVER, "load_plugin", (number, spec, source), LoadedPlugin)
        self.created[number] = RemotePlugin(number, found.name, spec, found.source)
        return found

    def record_state(self, number: int) -> None:
        """Make the process save the state of a strategy or plugin, so that it can be restored after a dry run."""
        self.call(SERVER, "record_state", (number,), None)
        self.recorded.add(number)

    def forget_plugins(self, numbers: Sequence[int]) -> list[RemotePlugin]:
        """Remove the records of the strategies and plugins that the process has unloaded, and return those records."""
        self._past_reads = {role: members for role, members in self._past_reads.items() if role[0] not in numbers}
        return [self.created.pop(number) for number in numbers if number in self.created]

    def forget(self) -> None:
        """Drop the views and groups of a call that ended."""
        self._objects.clear()
        self._roles.clear()
        self._groups.clear()
        self._placements.clear()

    def seconds_left(self) -> float:
        return max(self._time_left(), 0.0) + GRACE_SECONDS

    def write(self, message: bytes) -> None:
        self._is_busy = True
        self._messages.send(message, max(self._time_left(), 0.001))

    def call(self, target: int, name: str, arguments: Sequence[Any], result: Any) -> Any:
        before, self._is_in_pure_call = self._is_in_pure_call, name.endswith((LADDER, TRACE, READ_VERSION))
        try:
            return super().call(target, name, arguments, result)
        finally:
            self._is_in_pure_call = before

    def receive(self) -> Call | Answer | CallError:
        if not self._is_in_pure_call:
            self.activity += 1
        try:
            return super().receive()
        except msgspec.DecodeError as error:
            raise InvalidMessage(f"sent an invalid message to swarmlab: {error}") from None

    def read(self) -> bytes:
        try:
            message = self._messages.receive(self._time_left, MAX_MESSAGE_BYTES)
        except OversizedMessage as error:
            raise InvalidMessage(
                f"sent a result of {error.size:,} bytes, wanted: at most {MAX_MESSAGE_BYTES:,}"
            ) from None
        self._is_busy = False
        if message is None:
            raise EOFError
        return message

    def to_number(self, value: object) -> int:
        number = self._register(value)
        self._sent.append(number)
        return number

    def _register(self, value: object) -> int:
        number = next(self._object_numbers)
        self._objects[number] = value
        return number

    def values_for(self, target: int, name: str) -> Mapping[int, Mapping[str, msgspec.Raw]]:
        # Prefetch what earlier calls have read: each separate read costs a round trip, as much as the call itself.
        values = {}
        for place, number in enumerate(self._sent):
            role = self._roles[number] = target, name, place
            values[number] = {path: self.encode(self._read(number, path)) for path in self._past_reads.get(role, ())}
        self._sent.clear()
        return values

    def execute(self, call: Call) -> Any:
        """Execute the plugin process's read of a view, table or placer, with the members of the plugin API."""
        for number in call.released:
            self._objects.pop(number, None)
        if call.target not in self._objects:
            raise ValueError("this view is from an earlier call, and has expired; keep its values instead")
        target, name = self._objects[call.target], call.name
        if isinstance(target, JobPlacer):
            types, result = types_of(members_of(ClusterPlacer)[name][0])
            answer = getattr(target, name)(*self.decode(call.arguments, types))
            return self._register(answer) if result is NodeTable else answer
        if name in BRANCHES:
            return self._register(target.after(self.same(*self.decode(call.arguments, (BRANCHES[name],)))))
        if name.startswith(RULES):
            return self._read_rules(target.move_rules, name.removeprefix(RULES), call)
        if name == "rng":
            return target.rng.getstate()
        if name == "set_rng":
            return target.rng.setstate(*self.decode(call.arguments, (RngState,)))
        table, _, member = name.rpartition(".")
        own_class = NodeTable if isinstance(target, NodeTable) else HostView
        function, is_property = members_of(TABLES[table] if table else own_class)[member]
        found = self._read(call.target, name)
        if not is_property:
            return found(*map(self.same, self.decode(call.arguments, types_of(function)[0])))
        if call.target in self._roles:
            self._past_reads.setdefault(self._roles[call.target], {})[name] = None
        return found

    def _read_rules(self, rules: MoveRules, method: str, call: Call) -> Any:
        """Call a public method of the move rules; if `method` is empty, return (allowed, shared, trigger)."""
        if not method:
            return rules.allowed, rules.shared, rules.trigger
        types = types_of(members_of(MoveRules)[method][0])[0]
        return getattr(rules, method)(*self.decode(call.arguments, types))

    def _read(self, number: int, path: str) -> Any:
        """Return a member of a view or node table, or of one of the `TABLES` of a view."""
        return attrgetter(path)(self._objects[number])

    def same(self, value: Any) -> Any:
        """Intern groups and placements: return the equal object that was sent or received earlier, or else `value`."""
        match value:
            case Group():
                known = self._groups.setdefault(value.id, [])
                found = next((one for one in known if one is value or one == value), None)
                if found is None:
                    known.append(value)
                return found or value
            case Placement():
                key = value.group, value.nodes.tobytes(), value.counts.tobytes(), tuple(sorted(value.devices.items()))
                return self._placements.setdefault(key, value)
            case Plan():
                return replace(value, placements=tuple(map(self.same, value.placements)))
            case list() | tuple() if not hasattr(value, "_fields"):  # Named tuples contain no groups or placements.
                return type(value)(map(self.same, value))
        return value


def describe_end(code: int | None) -> str:
    """Return what an exit code says about the end of the process."""
    if code is None or code >= 0:
        return f"ended its process with exit code {code}"
    cause = ", perhaps because of its memory" if -code == signal.SIGKILL else ""
    return f"its process was killed by signal {-code} ({signal.strsignal(-code)}){cause}"
