"""Calls between a manager and its plugin process. The annotations of the plugin API are the types of the protocol.

Both ends make calls, and answer those of the other end while they wait: a strategy that runs in the process reads its
view from the manager.
"""

import inspect
from abc import ABC, abstractmethod
from collections.abc import Callable, Mapping, Sequence
from functools import cache
from typing import Any, get_args, get_type_hints

import msgspec
import numpy as np

from swarmlab import api
from swarmlab.plugin import (
    API,
    ClusterView,
    Move,
    Moves,
    NodeTable,
    Option,
    Placement,
    Plan,
    TaskTable,
    hookspecs,
    read_only,
)
from swarmlab.plugin.names import NameKind, record_name, record_remark
from swarmlab.plugin_host.calls.circuit_breaker import CallCancelled, InvalidResult
from swarmlab.plugin_host.calls.muting import IS_MUTED
from swarmlab.plugin_host.calls.tracebacks import format_traceback, with_traceback
from swarmlab.plugin_host.discovery.uncalled_hooks import HookUsage
from swarmlab.plugin_host.processes.checkout import Checkout
from swarmlab.plugin_host.queues.job_placer import JobPlacer
from swarmlab.plugin_host.queues.pool import PoolLoop
from swarmlab.plugin_host.queues.queue_runner import QueueRunner

#: msgpack extension type codes: for a NumPy array of numbers, and for one of strings.
_NUMBERS, _TEXTS = 1, 2
#: The `Call.target` of calls to the plugin server itself, such as those that load and create plugins.
SERVER = 0
#: Maximum size in bytes of a request to the fork server.
MAX_REQUEST_BYTES = 1 << 16
#: Exceptions of a plugin that keep their class across the connection, since swarmlab handles them.
HANDLED_ERRORS = (MemoryError, api.MetricUnavailable, api.NotFound)
#: Name of the call that runs `PoolLoop.advance` for a queue.
ADVANCE_POOL = "advance_pool"
#: Suffix of a call name that requests precomputed results (`compute_ladder`), as in "swarmlab_score ladder".
LADDER = " ladder"
#: Suffix of a call name that requests the score of a single node (`score_node`).
ONE_NODE = " node"
#: Suffixes of call names for the methods of a function's `FormulaTracer`. Like `LADDER` calls, these calls change no
#: state that a pure function reads.
TRACE, READ_VERSION = " trace", " read_version"
#: State of a `random.Random`.
RngState = tuple[int, tuple[int, ...], float | None]
#: Prefix of the names of calls that read `ClusterView.move_rules`.
RULES = "move_rules."
#: Private members of views and tables that the plugin process may call: bulk reads that replace many single reads in
#: loops, and the reads that the object API is built on.
_BULK_READS = (
    "_find_equal_targets",
    "_foresee_targets",
    "_confirm_targets",
    "_list_task_counts",
    "_serials",
    "_find_services",
    "_list_node_tasks",
    "_list_movable",
    "_list_service_changes",
    "_mark_lasting",
)
#: {attribute of a view that holds a table: the table's class}. A call named "nodes.ids" reads `view.nodes.ids`.
TABLES: Mapping[str, type] = {"nodes": NodeTable, "tasks": TaskTable, "stored_tasks": TaskTable}
#: {call name for `ClusterView.after`: the type of its argument}
BRANCHES: Mapping[str, type[Any]] = {
    "after_plan": Plan,
    "after_placement": Placement,
    "after_moves": Moves,
    "after_move": Move,
}


class WrongResult(RuntimeError):
    """A result that cannot be decoded as its type."""


class Call(msgspec.Struct, tag="call", array_like=True, frozen=True):
    """A call of a method, or a read of a property."""

    #: The number that identifies the called object: the server, a strategy, a plugin, a view or a table.
    target: int
    name: str
    arguments: msgspec.Raw
    #: Real seconds after which the plugin process kills itself, in case the manager has died; 0: no limit.
    seconds: float = 0.0
    #: Numbers of the receiver's objects that the caller no longer uses, so the receiver can free them.
    released: tuple[int, ...] = ()
    #: Prefetched values that the call will probably read: {number of a view or node table: {member: value}}.
    values: Mapping[int, Mapping[str, msgspec.Raw]] = {}
    #: Whether the plugin's printed output is suppressed during the call; see `call_muted`.
    is_muted: bool = False
    #: The caller's version of the plugin API. An upgrade can start a newer plugin process under a running manager.
    api: tuple[int, int] = API


class Answer(msgspec.Struct, tag="answer", array_like=True, frozen=True):
    """Result of the last call."""

    value: msgspec.Raw
    #: (kind, name) of the services, nodes and labels that the plugin has named, for typo warnings; see `record_name`.
    names: tuple[tuple[NameKind, str], ...] = ()
    #: Warnings for the plugin's author that were recorded during the call; see `record_remark`.
    remarks: tuple[str, ...] = ()


class CallError(msgspec.Struct, tag="failure", array_like=True, frozen=True):
    """Exception that the last call raised."""

    #: Name of the exception's class; empty if `message` already contains it.
    kind: str
    message: str
    #: The attributes of a PluginError; empty for other exceptions. `near` lists similar names.
    plugin: str = ""
    hook: str = ""
    near: tuple[str, ...] = ()
    #: The formatted traceback of the plugin author's frames; may be empty.
    traceback: str = ""


class LoadedStrategy(api.Value, frozen=True, kw_only=True):
    """Description of a strategy class in the plugin process, from which the manager builds a proxy class."""

    name: str
    #: Name of the class.
    title: str
    summary: str
    aim: str
    api: tuple[int, int]
    deadline_seconds: float
    is_stateless: bool = False
    places_in_order: bool = False
    places_singly: bool = False
    is_node_local: bool = False
    sorts_once: bool = False
    removes_in_order: bool = False
    plans_priorities: bool = False
    trades_preferences: bool = False
    pod_spreading: str = ""
    #: {parameter of the constructor: default}
    parameters: Mapping[str, bool | int | float | str]
    #: {method of `Strategy` that the class overrides: its file and line, for error messages}
    methods: Mapping[str, str]
    #: Names of the methods that use the object API.
    plain: tuple[str, ...] = ()
    origin: str
    #: The strategy's file and the modules beside it, as `use_source` encodes them; empty for an installed strategy.
    source: bytes = b""
    usage: HookUsage = HookUsage()
    real_inputs: tuple[str, ...] = ()


class LoadedPlugin(api.Value, frozen=True, kw_only=True):
    """Description of a plugin in the plugin process, from which the manager builds a proxy object."""

    name: str
    api: tuple[int, int]
    #: {hook: (argument names, `HookFunction.rank`, file and line) of each of its implementations}
    hooks: Mapping[str, tuple[tuple[tuple[str, ...], int, str], ...]]
    #: Call names of the implementations that use the object API.
    plain: tuple[str, ...] = ()
    rebalance_every: int = 0
    aim: str = ""
    options: tuple[Option, ...] = ()
    is_stateless: bool = False
    is_static: bool = False
    is_simulation_only: bool = False
    is_site_model: bool = False
    has_only_soft_terms: bool = False
    missing_results: tuple[str, ...] = ()
    source: bytes = b""
    usage: HookUsage = HookUsage()
    real_inputs: tuple[str, ...] = ()


class InstalledPlugins(api.Value, frozen=True, kw_only=True):
    """The strategies and plugins that installed third-party packages register."""

    strategies: tuple[LoadedStrategy, ...] = ()
    #: {plugin: its entry point}
    plugins: Mapping[str, str] = msgspec.field(default_factory=dict)
    #: {entry point or name: error}
    broken: Mapping[str, str] = msgspec.field(default_factory=dict)


class ForkRequest(api.Value, frozen=True, kw_only=True, tag="fork"):
    """Request to fork a plugin server. Two sockets come with the message: for the reply, and for the new server."""

    #: Working directory.
    directory: str
    #: Memory limit of the new server in bytes; 0: the default.
    memory: int
    #: The files that the sandboxed server may read; None: the server is not sandboxed.
    files: tuple[str, ...] | None = None
    checkout: Checkout | None = None
    #: Start another fork server instead, which preloads libraries. A third descriptor holds its `LibraryImports`.
    preloads: bool = False


class LibraryImports(api.Value, frozen=True, kw_only=True):
    """The shared libraries that a plugin server has imported, and all that is needed to import them again."""

    #: Module names, in import order.
    modules: tuple[str, ...]
    #: `sys.path` and the environment variables after the imports.
    path: tuple[bytes, ...]
    environment: Mapping[bytes, bytes]


class WaitRequest(api.Value, frozen=True, kw_only=True, tag="wait"):
    """Request for a plugin server's exit code; `kill` also kills it.

    The fork server answers at once instead of waiting, since all runs share it.
    """

    process: int
    kill: bool = False


_MESSAGES: msgspec.msgpack.Decoder[Call | Answer | CallError] = msgspec.msgpack.Decoder(Call | Answer | CallError)
_ENCODER = msgspec.msgpack.Encoder()


@cache
def types_of(function: Callable[..., Any]) -> tuple[tuple[Any, ...], Any]:
    """Return the types of a function's arguments, without `self`, and of its result."""
    hints = get_type_hints(function)
    names = [name for name in inspect.signature(function).parameters if name != "self"]
    result = hints.get("return", Any)
    # All forms of moves are sent as `Moves`.
    return tuple(hints.get(name, Any) for name in names), Moves if Moves in get_args(result) else result


def to_call_name(hook: str, position: int) -> str:
    """Return the call name of a plugin's n-th implementation of a hook: "hook", then "hook#1", "hook#2", ..."""
    return f"{hook}#{position}" if position else hook


def to_hook_name(call: str) -> str:
    """Return the hook name in a call name: "swarmlab_score#1" gives "swarmlab_score"."""
    return call.partition("#")[0]


def hook_signature(hook: str) -> Callable[..., Any]:
    """Return the function whose annotations give the wire types for a call of the hook.

    For a queue that is `QueueRunner.run_turn`, since the `Turn` object never leaves the plugin process.
    """
    own: dict[str, Callable[..., Any]] = {"swarmlab_schedule": QueueRunner.run_turn, ADVANCE_POOL: PoolLoop.advance}
    found: Callable[..., Any] = own.get(hook) or getattr(hookspecs, hook)
    return found


@cache
def members_of(cls: type) -> Mapping[str, tuple[Callable[..., Any], bool]]:
    """Return {name: (function, whether it is a property)} of the public members of a class of the plugin API."""
    found = {}
    for name in dir(cls):
        member = inspect.getattr_static(cls, name)
        function = member.fget if isinstance(member, property) else member
        if (not name.startswith("_") or name in _BULK_READS) and inspect.isfunction(function):
            found[name] = function, isinstance(member, property)
    return found


class PluginConnection(ABC):
    """One end of the connection between manager and plugin process.

    Subclasses define the transport, and which objects the other end may call.
    """

    #: Exceptions that propagate out of `serve`, instead of being sent to the other end as the call's error.
    ending_errors: tuple[type[BaseException], ...] = (CallCancelled,)

    def __init__(self) -> None:
        self._encoder = msgspec.msgpack.Encoder(enc_hook=self._encode_object)
        self._decoders: dict[Any, msgspec.msgpack.Decoder[Any]] = {}
        #: Numbers of the other end's objects that are no longer used here. They are sent with the next call.
        self.released: list[int] = []

    @abstractmethod
    def write(self, message: bytes) -> None: ...

    @abstractmethod
    def read(self) -> bytes:
        """Return the next message."""

    @abstractmethod
    def to_number(self, value: object) -> int:
        """Return the number by which a view, node table or placer is sent over the connection."""

    def from_number(self, kind: type, number: int) -> object:
        """Return a proxy for the manager's view or node table with that number. Only the plugin process has proxies."""
        raise TypeError(f"{kind.__name__} {number} was sent to its owner")

    @abstractmethod
    def execute(self, call: Call) -> Any:
        """Execute a call that the other end has sent, and return its result."""

    def seconds_left(self) -> float:
        """Return the time limit in seconds that is sent with a call; 0: no limit."""
        return 0.0

    def values_for(self, target: int, name: str) -> Mapping[int, Mapping[str, msgspec.Raw]]:  # noqa: ARG002
        """Return the prefetched values to send with a call: {number of a view or node table: {member: value}}."""
        return {}

    def list_used_names(self) -> tuple[tuple[NameKind, str], ...]:
        """Return (kind, name) of the names and remarks that the running call has recorded, to send with its answer."""
        return ()

    def encode(self, value: Any) -> msgspec.Raw:
        return msgspec.Raw(self._encoder.encode(value))

    def call(self, target: int, name: str, arguments: Sequence[Any], result: Any) -> Any:
        """Call the other end and return its result, decoded as the type `result`.

        Raises:
            SwarmlabError, RuntimeError: The call raised an exception, or its result has another type.
        """
        released, self.released = tuple(self.released), []
        data = self.encode(arguments)
        self._send(
            Call(target, name, data, self.seconds_left(), released, self.values_for(target, name), IS_MUTED.get(), API)
        )
        while True:
            match self.receive():
                case Call() as call:
                    self.serve(call)
                case Answer(value, names, remarks):
                    for text in remarks:
                        record_remark(text)
                    for kind, used in names:
                        record_name(kind, used)
                    return self._to_result(value, result)
                case CallError() as failure:
                    raise with_traceback(self.to_exception(failure), failure.traceback)

    def _to_result(self, data: msgspec.Raw, kind: Any) -> Any:
        try:
            return self.decode(data, kind)
        except msgspec.ValidationError as error:
            untyped = self.decode(data, Any)
            if type(untyped) in (dict, list):
                raise WrongResult(f"gave a result of a wrong type: {error}") from None
            return untyped  # The host's validation then reports the expected type.

    def serve(self, call: Call) -> None:
        """Execute a call of the other end and send the result, or the exception."""
        try:
            answer: Answer | CallError = self._to_answer(self.execute(call))
        except self.ending_errors:
            raise
        except BaseException as error:  # sys.exit() of a plugin is an error of this call only.
            answer = self.to_failure(error)
        self._send(answer)

    def _to_answer(self, result: Any) -> Answer:
        used = self.list_used_names()
        names = tuple((kind, name) for kind, name in used if kind != "remark")
        try:
            return Answer(self.encode(result), names, tuple(text for kind, text in used if kind == "remark"))
        except (NotImplementedError, OverflowError, TypeError) as error:
            raise InvalidResult(f"gave a result of a wrong type: {error}") from None

    def to_failure(self, error: BaseException) -> CallError:
        """Convert an exception to a `CallError`, from which the other end raises an equivalent exception."""
        if isinstance(error, api.PluginError):
            near = error.near if isinstance(error, api.UnknownPlugin) else ()
            return CallError(
                type(error).__name__, error.message, error.plugin, error.hook, near, format_traceback(error)
            )
        if isinstance(error, msgspec.ValidationError):
            return CallError("TypeError", f"an argument has a wrong type: {error}")
        message = str(error.args[0]) if isinstance(error, KeyError) and error.args else str(error)
        return CallError(type(error).__name__, message)

    def to_exception(self, failure: CallError) -> Exception:
        """Return the exception for a failed call of the other end."""
        if failure.kind == "UnknownPlugin":
            return api.UnknownPlugin(failure.plugin, failure.message, failure.near)
        if failure.plugin:
            return api.PluginError(failure.plugin, failure.hook, failure.message)
        return next((kind for kind in HANDLED_ERRORS if kind.__name__ == failure.kind), RuntimeError)(failure.message)

    def receive(self) -> Call | Answer | CallError:
        return _MESSAGES.decode(self.read())

    def decode(self, data: msgspec.Raw, kind: Any) -> Any:
        """Decode `data` as the type `kind`. A tuple of types decodes a tuple with one value of each type."""
        decoder = self._decoders.get(kind)
        if decoder is None:
            hooks: Any = {"dec_hook": self._decode_object, "ext_hook": _decode_array}
            try:
                decoder = msgspec.msgpack.Decoder(tuple[kind] if isinstance(kind, tuple) else kind, **hooks)
            except TypeError:  # msgspec cannot decode a union of array types.
                decoder = msgspec.msgpack.Decoder(**hooks)
            self._decoders[kind] = decoder
        return decoder.decode(data)

    def _send(self, message: Call | Answer | CallError) -> None:
        self.write(_ENCODER.encode(message))

    def _encode_object(self, value: Any) -> Any:
        if isinstance(value, np.ndarray):
            if value.dtype == np.object_:
                return msgspec.msgpack.Ext(_TEXTS, _ENCODER.encode(value.tolist()))
            return msgspec.msgpack.Ext(_NUMBERS, _ENCODER.encode((value.dtype.str, value.shape, value.tobytes())))
        if isinstance(value, ClusterView | NodeTable | JobPlacer):
            return self.to_number(value)
        if isinstance(value, np.generic):
            return value.item()
        if isinstance(value, str):
            return str(value)
        if isinstance(value, Mapping):
            return dict(value)
        if isinstance(value, Sequence):
            return list(value)
        raise NotImplementedError(f"{type(value).__name__} cannot be sent")

    def _decode_object(self, kind: type, value: Any) -> Any:
        return self.from_number(kind, value) if kind in (ClusterView, NodeTable, JobPlacer) else value


def _decode_array(code: int, data: memoryview) -> Any:
    if code == _TEXTS:
        return read_only(np.array(msgspec.msgpack.decode(data), np.object_))
    kind, shape, content = msgspec.msgpack.decode(data)
    return np.frombuffer(content, kind).reshape(shape)
