"""The `cluster` argument of the object API."""

import inspect
import random
from collections.abc import Callable, Sequence
from datetime import UTC, datetime
from functools import partial, wraps
from typing import Any, Protocol, cast

from swarmlab import api
from swarmlab.api.signatures import read_signature
from swarmlab.plugin.names import ServiceName, record_name, to_only_service
from swarmlab.plugin.objects import NodeView, ServiceView, TaskView
from swarmlab.plugin.views import ClusterView


class ClusterReader(Protocol):
    """Reads one `ClusterView` as the node, service and task objects of the object API."""

    @property
    def view(self) -> ClusterView: ...

    def find_latest(self) -> ClusterReader: ...

    def list_nodes(self, *, only_ready: bool) -> list[NodeView]: ...

    def list_services(self) -> list[ServiceView]: ...

    def list_tasks(self) -> list[TaskView]: ...

    def list_movable(self) -> list[TaskView]: ...

    def find_named_node(self, name: str) -> NodeView | None: ...

    def find_ids(self, service: str) -> Sequence[api.ServiceId]: ...

    def find_service(self, service: api.ServiceId) -> ServiceView: ...

    def read_time(self) -> api.Instant: ...


class PlainCluster:
    """The cluster as lists of objects: the `cluster` argument of the object API. Since plugin API 1.2."""

    __missing_member__ = "the cluster has no attribute"
    __shown_members__ = (
        "nodes, all_nodes, services, tasks, movable_tasks, node(name), service(name), now, now_seconds, rng, view"
    )

    def __init__(self, reader: ClusterReader) -> None:
        self._first = reader

    @property
    def _reader(self) -> ClusterReader:
        return self._first.find_latest()

    def __repr__(self) -> str:
        return f"<cluster of {len(self.nodes)} ready nodes, {len(self.services)} services and {len(self.tasks)} tasks>"

    @property
    def nodes(self) -> list[NodeView]:
        """Schedulable nodes, sorted by id."""
        return self._reader.list_nodes(only_ready=True)

    @property
    def all_nodes(self) -> list[NodeView]:
        """All nodes, including those that are down, paused or drained."""
        return self._reader.list_nodes(only_ready=False)

    @property
    def services(self) -> list[ServiceView]:
        """All services, sorted by id."""
        return self._reader.list_services()

    @property
    def tasks(self) -> list[TaskView]:
        """Active tasks of all nodes."""
        return self._reader.list_tasks()

    @property
    def movable_tasks(self) -> list[TaskView]:
        """Tasks that may move now, newest first."""
        return self._reader.list_movable()

    def node(self, name: str) -> NodeView | None:
        """Return the node with this name or id, or `None`."""
        record_name("node", name)
        return self._reader.find_named_node(name)

    def service(self, name: str) -> ServiceView | None:
        """Return the service with this name or id, or `None`. Raises InvalidSpec if the name is ambiguous."""
        if isinstance(name, ServiceName) and not name.id:
            return cast("ServiceView", name._find(name.id))  # A name without an id is a task kind, not a service.
        found = self._reader.find_ids(name)
        return self._reader.find_service(to_only_service(name, found)) if found else None

    @property
    def now_seconds(self) -> float:
        """Current Unix time in seconds, which is virtual in a simulation. Since plugin API 1.3."""
        return self._reader.read_time() / api.SECOND

    @property
    def now(self) -> datetime:
        """Current time as a `datetime` in UTC. Since plugin API 1.3."""
        return datetime.fromtimestamp(self.now_seconds, UTC)

    @property
    def rng(self) -> random.Random:
        """Seeded `random.Random`, for reproducible runs."""
        return self.view.rng

    @property
    def view(self) -> ClusterView:
        """The same cluster as a `ClusterView` of the vectorized API."""
        return self._reader.view

    def _call_rebalancer(self, call: Callable[[], Any]) -> Any:
        """Run a rebalance function through `call`, and return its result.

        The fake cluster of unit tests overrides this method to apply each yielded move, as the plugin host does in a
        real run.
        """
        return call()


def with_followed_moves[F: Callable[..., Any]](function: F) -> F:
    """Wrap a rebalance function so that each call goes through `_call_rebalancer` of its `cluster` argument.

    A unit test that calls the function directly then sees each yielded move in its fake cluster. A function without a
    `cluster` parameter is returned unchanged.
    """
    if not inspect.isfunction(function) or "cluster" not in read_signature(function).parameters:
        return function
    # The plugin loader rejects async functions, and must still recognize them.
    if inspect.iscoroutinefunction(function) or inspect.isasyncgenfunction(function):
        return function

    @wraps(function)
    def call(*arguments: Any, **named: Any) -> Any:
        run = partial(function, *arguments, **named)
        clusters = [each for each in (*arguments, *named.values()) if isinstance(each, PlainCluster)]
        return clusters[0]._call_rebalancer(run) if clusters else run()

    return cast("F", call)
