"""The smallest words of the API: base classes, ids, instants and durations, labels, drivers."""

import random
from collections.abc import Iterable, Mapping
from typing import Any, ClassVar, Literal, NewType

import msgspec
from msgspec import field


class Value(msgspec.Struct, frozen=True, gc=False, omit_defaults=True):
    """Base class of immutable values.

    `msgspec.structs.replace` returns a changed copy that shares all other fields. Values contain only other values,
    numbers, texts and tuples, never cycles, so the garbage collector does not track them.
    """


class RedactedValue(Value, frozen=True):
    """A value with secrets. Its `repr`, and so every log and traceback, shows only their length."""

    #: Names of the secret fields.
    hidden: ClassVar[frozenset[str]] = frozenset()

    def __repr__(self) -> str:
        return f"{type(self).__name__}({', '.join(f'{name}={value!r}' for name, value in self.__rich_repr__())})"

    def __rich_repr__(self) -> list[tuple[str, Any]]:
        shown: list[tuple[str, Any]] = []
        for name in self.__struct_fields__:
            value = getattr(self, name)
            shown.append((name, _Redacted(len(value)) if name in self.hidden and value else value))
        return shown


class _Redacted:
    """Placeholder for a secret, with its length."""

    def __init__(self, length: int) -> None:
        self._length = length

    def __repr__(self) -> str:
        return f"<hidden, {self._length} long>"


#: Codes for tasks without a node: the filter that refused most nodes, or another reason. "plugin": a plugin refused the
#: nodes, affinity included. "queued": the scheduler has not tried to place the task yet. "turn": its job
#: waits in a queue.
PendingCode = Literal[
    "ready",
    "resources",
    "drivers",
    "network",
    "constraints",
    "platform",
    "host-ports",
    "max-replicas",
    "volumes",
    "data",
    "plugin",
    "gang",
    "strategy",
    "queued",
    "turn",
]
#: Codes for moves that are not made. "policy": the service's labels or mode forbid it. "recent": the task is new, or
#: its slot was moved recently. "target": the node is gone, accepts no tasks, or is flapping. "placement": the strategy
#: that places tasks would move it back. "rule": a hard term, a rule of another pod, or a plugin's filter or limit.
MoveCode = Literal["policy", "volume", "recent", "budget", "room", "target", "update", "placement", "rule", "other"]
#: Codes for published ports that refuse or delay clients on a node; `swarmlab.api.relay` has their texts.
PortCode = Literal[
    "no-task",
    "not-listening",
    "other-relay",
    "certificate",
    "files",
    "slow",
    "held",
    "not-allowed",
    "restarts",
    "no-relay",
    "other",
]
#: Causes of the troubles of networks; `swarmlab.scheduling.facts.network_troubles` has their texts.
NetworkCause = Literal["blocked", "too-large", "overlap", "failed", "nearly-full"]
ReasonCode = PendingCode | MoveCode | PortCode


class Reason(Value, frozen=True):
    """Why a task waits, a move is not made, or a port fails. `str` returns the text for users."""

    #: Label of metrics.
    code: ReasonCode
    #: The text, with "{}" for each of `values`.
    text: str
    values: tuple[Any, ...] = ()

    def __str__(self) -> str:
        return self.text.format(*self.values) if self.values else self.text


def to_reason(why: Reason | str) -> Reason:
    """Return a text as a reason, for example one of a plugin or of an operator. Its code is "other"."""
    return why if isinstance(why, Reason) else Reason("other", why)


#: Id of a node, a string.
NodeId = NewType("NodeId", str)
#: Id of a service, a string.
ServiceId = NewType("ServiceId", str)
#: Id of a task, a string.
TaskId = NewType("TaskId", str)
NetworkId = NewType("NetworkId", str)
ClusterId = NewType("ClusterId", str)
SecretId = NewType("SecretId", str)
ConfigId = NewType("ConfigId", str)
VolumeId = NewType("VolumeId", str)
ExtensionId = NewType("ExtensionId", str)
ResourceId = NewType("ResourceId", str)

_DIGITS = "0123456789abcdefghijklmnopqrstuvwxyz"
#: All numbers with two digits. Each new task needs an id, and pairs take half the time.
_PAIRS = [first + second for first in _DIGITS for second in _DIGITS]
#: Length of an id in characters.
ID_LENGTH = 25


def base36(number: int) -> str:
    """Return a number >= 0 in base 36, in lower case and without leading zeros."""
    text = ""
    while number:
        number, pair = divmod(number, 36 * 36)
        text = _PAIRS[pair] + text
    return text.lstrip("0") or "0"


class OrderedIds(random.Random):
    """Source for `new_id` whose ids begin, and so sort, as `models` do. All other bits come from `entropy`."""

    #: Half of a short id, so that those differ too.
    PREFIX_LENGTH = 6

    def __init__(self, models: Iterable[str], entropy: random.Random) -> None:
        super().__init__(0)
        self._models, self._entropy = iter(models), entropy

    def random(self) -> float:
        return self._entropy.random()

    def getrandbits(self, k: int, /) -> int:
        return self._entropy.getrandbits(k)

    def pop_prefix(self) -> str:
        """Return the beginning of the next id; empty after the last model."""
        return next(self._models, "")[: self.PREFIX_LENGTH]


def new_id(entropy: random.Random) -> str:
    """Return a random id: 25 characters of base 36, about 129 bits.

    17 random bytes with the top bit set have at least 27 digits. The first digit is dropped, since it is not uniformly
    distributed. Source: SwarmKit `identity/randomid.go`.
    """
    prefix = entropy.pop_prefix() if isinstance(entropy, OrderedIds) else ""
    return prefix + base36(entropy.getrandbits(136) | 1 << 135)[1 + len(prefix) : 1 + ID_LENGTH]


#: Nanoseconds since 1970-01-01 UTC; in a simulation, since its start plus an epoch.
Instant = NewType("Instant", int)
#: Nanoseconds.
Duration = NewType("Duration", int)

MICROSECOND = Duration(1_000)
#: One millisecond in nanoseconds.
MILLISECOND = Duration(1_000_000)
#: One second in nanoseconds.
SECOND = Duration(1_000_000_000)
#: One minute in nanoseconds.
MINUTE = Duration(60 * SECOND)
#: One hour in nanoseconds.
HOUR = Duration(60 * MINUTE)


def after(instant: Instant, span: Duration | int) -> Instant:
    """Return the instant `span` nanoseconds later."""
    return Instant(instant + span)


def between(start: Instant, end: Instant) -> Duration:
    """Return the duration from `start` to `end`; negative if `end` is earlier."""
    return Duration(end - start)


def seconds(count: float) -> Duration:
    """Return a number of seconds as a duration, rounded to nanoseconds."""
    return Duration(round(count * SECOND))


class Version(Value, frozen=True):
    """A version of the store. Each object has the version that wrote it last."""

    #: Compared by updates, so that none overwrites a change that it has not read.
    index: int = 0


class IndexEntry(Value, frozen=True):
    """A custom index of an object, as a pair of key and value."""

    key: str = ""
    val: str = ""


class Annotations(Value, frozen=True):
    """The name, labels and custom indexes that a user sets."""

    #: Unique within a kind, except for nodes and tasks.
    name: str = ""
    labels: Mapping[str, str] = field(default_factory=dict)
    #: Searchable by exact value or prefix.
    indices: tuple[IndexEntry, ...] = ()


class AnyValue(Value, frozen=True):
    """A typed payload that swarmlab stores but does not read (`google.protobuf.Any`)."""

    type_url: str = ""
    value: bytes = b""


class Driver(Value, frozen=True):
    """Name and options of a driver."""

    #: Empty: the default driver.
    name: str = ""
    options: Mapping[str, str] = field(default_factory=dict)
