"""Names as authors type them: of services within their stacks, and of labels.

A name that matches nothing is no error, since its service or node may come later. It is recorded, and the host reports
those that never existed.
"""

from collections.abc import Callable, Iterable, Mapping, Sequence
from contextvars import ContextVar
from typing import TYPE_CHECKING, Any, Literal

from swarmlab import api
from swarmlab.api.label_keys import to_label_key as to_label_key
from swarmlab.api.service_labels import STACK_LABEL, WORKLOAD
from swarmlab.plugin.groups import Group

#: A "remark" is no name, but a whole note.
NameKind = Literal["service", "service label", "kind of task", "node", "node label", "resource", "remark"]
#: Most names that are recorded for one plugin.
MAX_NAMES = 200
#: The names that the running plugin has used.
USED_NAMES: ContextVar[set[tuple[NameKind, str]] | None] = ContextVar("used names", default=None)


def record_name(kind: NameKind, name: object) -> None:
    """Record that the running plugin has used this name."""
    used = USED_NAMES.get()
    if used is not None and type(name) is str and name and len(used) < MAX_NAMES:
        used.add((kind, name[:100]))


def record_remark(text: str) -> None:
    """Record a note about the running plugin."""
    if (used := USED_NAMES.get()) is not None and len(used) < MAX_NAMES:
        used.add(("remark", text))


def find_stack(labels: Mapping[str, str]) -> str:
    """Return the stack of a service with these labels, or its namespace of Kubernetes; empty if it has none."""
    return labels.get(STACK_LABEL) or labels.get(WORKLOAD, "").partition("/")[0]


def to_short_name(name: str, labels: Mapping[str, str]) -> str:
    """Return the name of a service within its stack: "web" for "shop_web"."""
    return name.removeprefix(f"{stack}_") if (stack := find_stack(labels)) else name


def list_service_names(group: Group) -> tuple[str, str, str]:
    """Return all that a term may call the service of a group: its id, its full name, and that within its stack."""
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
        """Return the service with exactly that name, else the one in `stack`, else those of any stack."""
        name = to_argument(name)
        found = self._exact.get(name) or self._exact.get(f"{stack}_{name}")
        if not found and name not in self._short:
            record_name("service", name)
        return (found,) if found else tuple(self._short.get(name, ()))


def to_only_service(name: str, found: Sequence[str]) -> api.ServiceId:
    """Return the only service that was found for a name; the name itself if none was. Raises InvalidSpec."""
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
        """Return the name of a service. `find` returns the service, whose members the name has, too."""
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
    """Return the id for a `ServiceName`, whose text may fit several services; any other value as it is."""
    return value.id if isinstance(value, ServiceName) else value


class TaskLabels(dict[str, str]):
    """Labels that record the keys which they lack. Later calls get the same object, so it cannot be changed."""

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
    """The same for a node. They also take the keys of constraints and of Kubernetes."""

    def _find(self, key: str) -> str | None:
        record_name("node label", key)
        return dict.get(self, to_label_key(key)) if isinstance(key, str) else None
