"""The classes of the objects that object API functions receive. They read the cluster through the call's reader.

A *stand-in* is a task that is not stored on a node: one that is being placed, or a hypothetical one in a cost function.
Reading an attribute that is unknown for a stand-in raises an error.
"""

from collections.abc import Callable
from enum import IntEnum
from functools import lru_cache, partial
from operator import attrgetter
from typing import Any, NoReturn

from swarmlab import api
from swarmlab.api.images import NO_IMAGE, without_digest
from swarmlab.api.service_labels import WORKLOAD
from swarmlab.plugin.names import record_name, record_remark
from swarmlab.plugin.objects import NodeView, ServiceView, TaskView

_NO_ID = "it reads task.id of a task that is being placed, which is empty until the task has its node"
_NO_NAME = "it reads task.name of a replica that is being placed, which has no slot yet; use task.service"
_HAS_WAITED = "it reads age_seconds of a task that was pending, which includes that wait; uptime_seconds does not"
#: Reading a task's age produces a note only if the task was pending for longer than this, and than 1/10 of its age.
MIN_NOTED_WAIT = 10 * api.SECOND


def _with_members[C: type](**members: Callable[[Any], object]) -> Callable[[C], C]:
    """Return a decorator that replaces fields of a class by these properties."""

    def replace_fields(cls: C) -> C:
        for name, read in members.items():
            setattr(cls, name, property(read))
        return cls

    return replace_fields


def _lacking[C: type](why: str, *names: str) -> Callable[[C], C]:
    """Return a class decorator after which reading an attribute of `names` raises "NAME is unknown for WHY"."""

    def to_member(name: str) -> Callable[[Any], NoReturn]:
        return lambda _: _refuse(name, why)

    return _with_members(**{name: to_member(name) for name in names})


def _refuse(member: str, why: str) -> NoReturn:
    raise api.InvalidSpec(f"`{member}` is unknown for {why}")


def _read_age(bound: Any) -> int:
    age: int = bound._stored.age + bound._reader.read_time() - bound._seen_at
    return age


def _read_running(member: str, task: Any) -> int:
    since: int = getattr(task._stored, member) + task._reader.read_time() - task._seen_at
    return since if task._stored.state == api.TaskState.RUNNING else 0


def _read_task_age(task: Any) -> int:
    age, stored = _read_age(task), task._stored
    if stored.node_id and stored.age - stored.uptime > max(MIN_NOTED_WAIT, age // 10):
        record_remark(_HAS_WAITED)
    return age


def _read_limits(task: Any) -> object:
    if any(key.startswith((WORKLOAD, "swarmlab.kube.")) for key in task.labels):
        record_remark("it reads the limits of a Kubernetes pod, which are not available, and gets 0")
    return task._stored.limits


def _has_slots(task: Any) -> bool:
    return bool(task._stored.service) and not task._reader.find_service(task._stored.service).mode.startswith("global")


def _read_slot(task: Any) -> int:
    if _has_slots(task):
        _report(task, "slot", "a replica that is being placed: all get their nodes together")
    return 0


def _read_volumes(task: Any) -> tuple[()]:
    _report(task, "local_volumes", "a task that is being placed")
    return ()


def _report(task: Any, member: str, why: str) -> None:
    """Raise an error for an attribute that a new task lacks; for a real task with a node, only add a note.

    A rule about running tasks also sees newly placed ones in `node.tasks`, and must not fail because of them.
    """
    if not task.node_id or isinstance(task, AssumedTask):
        _refuse(member, why)
    record_remark(f"it reads `{member}` of a new task in node.tasks, which is unknown for {why}")


def _read_name(task: Any) -> str:
    if _has_slots(task):
        record_remark(_NO_NAME)
    name: str = task.service
    return name


def _read_image(bound: Any) -> str:
    if (image := without_digest(bound._stored.image)) == NO_IMAGE:
        record_remark(f"it reads an image that the workload does not name, and gets {NO_IMAGE!r}")
    return image


def _read_id(_: Any) -> str:
    record_remark(_NO_ID)
    return ""


class _NamedObject:
    """Mixin for objects that compare by id, and also equal their name: `node == "w1"` works.

    A task also equals the name of its service.
    """

    __slots__ = ()
    _reader = property(attrgetter("_objects.reader"))

    def _identify(self: Any) -> tuple[str, str]:
        return self.name, self.id

    def __eq__(self: Any, other: Any) -> bool:
        name, own = self._identify()
        if isinstance(other, str):
            if isinstance(self, NodeView):
                record_name("node", other)
            return other in (name, own or name, getattr(self, "service", name))
        if not isinstance(other, _NamedObject):
            return NotImplemented  # Let a node probe on the other side detect the comparison.
        return self is other or (type(self) is type(other) and bool(own) and own == other._identify()[1])

    def __ne__(self, other: object) -> bool:
        return not self == other

    def __lt__(self, other: _NamedObject) -> bool:
        return self._identify() < other._identify()

    def __hash__(self) -> int:
        return str.__hash__(self._identify()[0])

    def __format__(self, spec: str) -> str:
        return format(self._identify()[0], spec)


@_with_members(age=_read_age, suspect=lambda node: node._reader.table.suspect.item(node._at))
class BoundNode(_NamedObject, NodeView, frozen=True):
    """A node as object API functions see it. The object is reused until any node changes."""

    @property
    def tasks(self: Any) -> list[TaskView]:
        known: list[TaskView] | None = self._objects.reader.node_tasks.get(self._at)
        return super().tasks if known is None else known.copy()


@_with_members(image=_read_image)
class BoundService(_NamedObject, ServiceView, frozen=True, dict=True, gc=True):
    """A service as object API functions see it."""


@_lacking("tasks without a service", "replicas", "mode")
class BoundKind(BoundService, frozen=True):
    """The pseudo-service that object API functions see for tasks without a service, one per kind of task."""

    def __repr__(self) -> str:
        return f"<tasks of the kind {self.name}, labels {dict(self.labels)}>"

    @property
    def tasks(self) -> list[TaskView]:
        return [task for task in self._reader.list_tasks() if task.service == self.name]


@_with_members(age=_read_task_age, limits=_read_limits, image=_read_image)
@_with_members(run_time=partial(_read_running, "run_time"), uptime=partial(_read_running, "uptime"))
class BoundTask(_NamedObject, TaskView, frozen=True, dict=True, gc=True):
    """A stored task as object API functions see it. The object is reused until a task on its node changes."""

    @property
    def active(self) -> bool:
        return True

    @property
    def node(self: Any) -> NodeView:
        known: NodeView | None = self._objects.reader.task_nodes.get(self.node_id)
        return super().node if known is None else known


@_with_members(slot=_read_slot, name=_read_name, id=_read_id, local_volumes=_read_volumes)
class PlacedTask(BoundTask, frozen=True):
    """A task that is not stored yet: it is being placed, or was placed earlier in the running decision."""

    def _identify(self) -> tuple[str, str]:
        return self.service, ""

    def __repr__(self) -> str:
        node = self.node.name if self.node_id else "no node yet"
        return f"<task {self.service} on {node}, {self.cpus:g} cores and {self.memory_gib:g} GiB>"


@_lacking("a hypothetical task of a cost function", "age", "run_time", "uptime")
@_with_members(node_id=attrgetter("_reader.node_id"))
class AssumedTask(PlacedTask, frozen=True):
    """A hypothetical task on a node that a cost function evaluates. One object is reused for all candidates."""


class _EnumWord(str):
    """A state or role as the lowercase string that Docker prints, such as "manager". It also equals its enum member."""

    member: IntEnum
    name: str

    def __eq__(self, other: object) -> bool:
        return self.member.name == other.upper() if isinstance(other, str) else self.member == other

    def __ne__(self, other: object) -> bool:
        return not self == other

    __hash__ = str.__hash__


@lru_cache(typed=True)
def to_word(member: IntEnum) -> str:
    """Return a state or role as a lowercase string that still compares equal to the enum member."""
    word = _EnumWord(member.name.lower())
    word.member, word.name = member, member.name
    return word
