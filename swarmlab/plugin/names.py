"""Resolves the service names and label keys that plugin authors type, such as "web" for "shop_web".

A name that matches nothing is not an error, since the service or node may be created later. The name is recorded, and
the plugin host reports the names that never existed as probable typos.
"""

from collections.abc import Callable, Iterable, Mapping, Sequence
from contextvars import ContextVar
from typing import TYPE_CHECKING, Any, Literal

from swarmlab import api
from swarmlab.api.label_keys import to_label_key as to_label_key
from swarmlab.api.service_labels import STACK_LABEL, WORKLOAD
from swarmlab.plugin.groups import Group

#: What a recorded name refers to. An entry of the kind "remark" holds a whole sentence for the author instead of a
#: name.
NameKind = Literal["service", "service label", "kind of task", "node", "node label", "resource", "remark"]
#: Maximum number of names that are recorded for one plugin.
MAX_NAMES = 200
#: The (kind, name) pairs that the currently running plugin has used; None if names are not being recorded.
USED_NAMES: ContextVar[set[tuple[NameKind, str]] | None] = ContextVar("used names", default=None)


def record_name(kind: NameKind, name: object) -> None:
    """Record that the running plugin has used this name, so that the host can report it if it never exists."""
    used = USED_NAMES.get()
    if used is not None and type(name) is str and name and len(used) < MAX_NAMES:
        used.add((kind, name[:100]))


def record_remark(text: str) -> None:
    """Record a sentence of advice for the author of the running plugin."""
    if (used := USED_NAMES.get()) is not None and len(used) < MAX_NAMES:
        used.add(("remark", text))


def find_stack(labels: Mapping[str, str]) -> str:
    """Return the stack or Kubernetes namespace of a service with these labels; empty if it has none."""
    return labels.get(STACK_LABEL) or labels.get(WORKLOAD, "").partition("/")[0]


def to_short_name(name: str, labels: Mapping[str, str]) -> str:
    """Return the name of a service within its stack: "web" for "shop_web"."""
    return name.removeprefix(f"{stack}_") if (stack := find_stack(labels)) else name


def list_service_names(group: Group) -> tuple[str, str, str]:
    """Return the three names by which a term may refer to the group's service: id, full name and short name."""
    return group.service, group.service_name, to_short_name(group.service_name, group.labels)


class ServiceIndex:
    """Finds services by id, by name, or by the name within their stack. Each entry is (id, name, labels)."""

    def __init__(self, services: Iterable[tuple[api.ServiceId, str, Mapping[str, str]]]) -> None:
        self._exact: dict[str, api.ServiceId] = {}
        self._short: dict[str, list[api.ServiceId]] = {}
        for service, name, labels in services:
            self._exact[service] = service
            self._exact.setdefault(name, service)
            self._short.setdefault(to_short_name(name, labels), []).append(service)

    def find(self, name: str, stack: str = "") -> tuple[api.ServiceId, ...]:
        """Return the ids of the services that match a name.

        An exact id or full name wins, then the service with that short name in `stack`, then all services with that
        short name in any stack.
        """
        name = to_argument(name)
        found = self._exact.get(name) or self._exact.get(f"{stack}_{name}")
        if not found and name not in self._short:
            record_name("service", name)
        return (found,) if found else tuple(self._short.get(name, ()))


def to_only_service(name: str, found: Sequence[str]) -> api.ServiceId:
    """Return the single service in `found`, or `name` if `found` is empty. Raises InvalidSpec for several."""
    if len(found) > 1:
        raise api.InvalidSpec(f"{len(found)} stacks have a service {name}, wanted: its full name, STACK_{name}")
    return api.ServiceId(found[0] if found else name)


class ServiceName(str):
    """The name of a service within its stack, "web". It also equals the full name, "shop_web", and the id."""

    #: Service id; empty for a task kind.
    id: api.ServiceId
    #: Name including the stack, such as "shop_web".
    full_name: str
    _find: Callable[[api.ServiceId], object]

    @classmethod
    def of(
        cls, service: api.ServiceId, name: str, labels: Mapping[str, str], find: Callable[[api.ServiceId], object]
    ) -> ServiceName:
        """Create a service's name. Other attributes, such as `replicas`, are read from `find(service)`."""
        short = cls(to_short_name(name, labels))
        short.id, short.full_name, short._find = service, name, find
        return short

    def __eq__(self, other: object) -> bool:
        if isinstance(other, ServiceName):
            return self.full_name == other.full_name
        if not isinstance(other, str):
            return NotImplemented
        if str.__eq__(self, other) or other in (self.full_name, self.id):
            return True
        record_name("service" if self.id else "kind of task", other)
        return False

    def __ne__(self, other: object) -> bool:
        return not self == other

    __hash__ = str.__hash__

    def __reduce__(self) -> tuple[type[str], tuple[str]]:
        return str, (str(self),)

    if not TYPE_CHECKING:

        def __getattr__(self, member):
            return object.__getattribute__(self if member.startswith("_") else self._find(self.id), member)


def to_argument(value: Any) -> Any:
    """Return the id of a `ServiceName`, since its short name may be ambiguous. Other values are unchanged."""
    return value.id if isinstance(value, ServiceName) else value


class TaskLabels(dict[str, str]):
    """Read-only labels that record each lookup of a missing key, so that the host can report typos.

    They are read-only because later hook calls receive the same object.
    """

    def _refuse(self, *_: Any, **__: Any) -> Any:
        raise TypeError("labels cannot be changed; dict(labels) is a copy that can")

    __setitem__ = __delitem__ = __ior__ = clear = pop = popitem = setdefault = update = _refuse

    def __reduce__(self) -> tuple[type[dict[str, str]], tuple[dict[str, str]]]:
        return dict, (dict(self),)

    def _find(self, key: str) -> str | None:
        record_name("service label", key)
        return None

    def get(self, key: str, default: Any = None) -> Any:
        found = dict.get(self, key)
        return default if found is None and (found := self._find(key)) is None else found

    def __contains__(self, key: Any) -> bool:
        return self.get(key) is not None

    def __missing__(self, key: str) -> str:
        if (found := self._find(key)) is None:
            raise KeyError(key)
        return found


class NodeLabels(TaskLabels):
    """Read-only node labels that record each lookup of a missing key.

    They also accept a key in the notation of constraints (`node.labels.zone`) or of Kubernetes.
    """

    def _find(self, key: str) -> str | None:
        record_name("node label", key)
        return dict.get(self, to_label_key(key)) if isinstance(key, str) else None
