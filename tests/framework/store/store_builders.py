"""Objects and proposers that the tests of the store share."""

from collections.abc import Callable
from typing import Any

import msgspec

from swarmlab.api import (
    KINDS,
    Action,
    Annotations,
    Changes,
    Cluster,
    ClusterSpec,
    Config,
    ConfigSpec,
    Create,
    Delete,
    Extension,
    Instant,
    Network,
    NetworkSpec,
    Node,
    NodeDescription,
    Resource,
    Secret,
    SecretSpec,
    Service,
    ServiceSpec,
    StoreObject,
    Task,
    Update,
    Volume,
    VolumeSpec,
)
from swarmlab.framework.store import EMPTY, Applied, Entry, ProposalResult, Snapshot, Store, apply

replace = msgspec.structs.replace
NOW = Instant(1_000)

_SPECS = {
    Service: ServiceSpec,
    Network: NetworkSpec,
    Secret: SecretSpec,
    Config: ConfigSpec,
    Volume: VolumeSpec,
    Cluster: ClusterSpec,
}


def named(kind: type[Any], key: str, name: str) -> Any:
    """Return an object of this kind, id and name: a node's host name, a task's own name."""
    if kind is Node:
        return Node(id=key, description=NodeDescription(hostname=name))
    if kind is Resource:
        return Resource(id=key, annotations=Annotations(name=name), kind="tool")
    if kind in (Task, Extension):
        return kind(id=key, annotations=Annotations(name=name))
    return kind(id=key, spec=_SPECS[kind](annotations=Annotations(name=name)))


def a_service(key: str, name: str = "") -> Service:
    return named(Service, key, name or key)


def a_task(key: str, service: str = "", slot: int = 0, node: str = "", **fields: Any) -> Task:
    return Task(id=key, service_id=service, slot=slot, node_id=node, **fields)


def create(*objects: StoreObject) -> list[list[Action]]:
    """Return one group per object."""
    return [[Create(obj)] for obj in objects]


def update(*objects: StoreObject) -> list[list[Action]]:
    """Return one group per object."""
    return [[Update(obj)] for obj in objects]


def delete(*objects: StoreObject) -> list[list[Action]]:
    """Return one group per object."""
    return [[Delete(type(obj), obj.id)] for obj in objects]


def apply_groups(view: Snapshot, groups: list[list[Action]], now: int = NOW) -> Snapshot:
    """Return the snapshot after the groups. Fail if one is rejected."""
    applied = apply(view, groups, Instant(now), view.version + 1)
    assert not applied.refused, applied.refused
    return applied.snapshot


def try_groups(view: Snapshot, groups: list[list[Action]], now: int = NOW) -> Applied:
    return apply(view, groups, Instant(now), view.version + 1)


def a_view(*objects: StoreObject) -> Snapshot:
    """Return a snapshot with these objects. Extensions are created first, since resources need them."""
    first = sorted(objects, key=lambda obj: not isinstance(obj, Extension))
    return apply_groups(EMPTY, create(*first))


def contents(view: Snapshot) -> dict[type[Any], tuple[Any, ...]]:
    """Return all objects of a snapshot by kind."""
    return {kind: view.all(kind) for kind in KINDS}


class HeldProposer:
    """A proposer that answers only when the test calls `commit` or `fail`."""

    def __init__(self, limit: int | None = None) -> None:
        self.max_entry_bytes = limit
        self.waiting: list[tuple[Entry, Callable[[Exception | None], None]]] = []
        #: Versions of the committed entries.
        self.committed: list[int] = []

    def propose(self, entry: Entry, done: Callable[[Exception | None], None]) -> None:
        self.waiting.append((entry, done))

    def commit(self, count: int = 1) -> None:
        """Commit the next entries."""
        for _ in range(count):
            entry, done = self.waiting.pop(0)
            self.committed.append(entry.version)
            done(None)

    def fail(self, error: Exception, place: int = 0) -> None:
        """Fail an entry and all later ones, as a proposer must."""
        failed, self.waiting = self.waiting[place:], self.waiting[:place]
        for _, done in failed:
            done(error)


class RecordingStore:
    """A store that records its commits and the results of its proposals."""

    def __init__(self, proposer: Any, view: Snapshot = EMPTY, **options: Any) -> None:
        self.commits: list[Any] = []
        self.results: list[tuple[str, ProposalResult]] = []
        #: In order: ("commit", version), and (name of the proposal, version or class of the error).
        self.events: list[tuple[str, Any]] = []
        self.store = Store(proposer, lambda: NOW, view, self._committed, **options)

    def propose(self, name: str, groups: list[list[Action]]) -> None:
        def done(result: ProposalResult) -> None:
            self.results.append((name, result))
            self.events.append((name, type(result.error).__name__ if result.error else result.version))

        self.store.propose(Changes(tuple(map(tuple, groups))), done)

    def result(self, name: str) -> ProposalResult:
        """Return the only result of the proposal with this name."""
        (found,) = [result for proposal, result in self.results if proposal == name]
        return found

    def _committed(self, committed: Any) -> None:
        self.commits.append(committed)
        self.events.append(("commit", committed.view.version))
