"""The arguments of the object API for unit tests. They are the objects that a real cluster passes to a hook."""

import inspect
from collections.abc import Callable, Iterator, Mapping, Sequence
from itertools import islice
from numbers import Real
from typing import Any

from msgspec.structs import replace

from swarmlab import api
from swarmlab.api.dispatcher import UNMEASURED
from swarmlab.framework.store import Snapshot
from swarmlab.plugin import WINDOW, NodeView, PlainCluster, ServiceView, TaskView, Trigger
from swarmlab.plugin_host.discovery.loading import DEFAULT_PLUGINS
from swarmlab.plugin_host.host import Host
from swarmlab.plugin_host.plain.plain_calls import follow_yields
from swarmlab.plugin_host.plain.plain_objects import PlainObjects
from swarmlab.plugin_host.plain.view_reader import ViewReader
from swarmlab.plugin_host.usage_history import UsageHistory, slot_key
from swarmlab.scheduling.rebalancer.guards.move_checks import MoveChecks
from swarmlab.scheduling.rebalancer.guards.proposer_rules import ProposerRules, create_view
from swarmlab.scheduling.rebalancer.guards.rules import VettingContext
from swarmlab.scheduling.rebalancer.guards.score_guard import ScoreGuard
from swarmlab.scheduling.rebalancer.state import RebalancerState
from swarmlab.scheduling.scheduler.columns.demand import reservation_of
from swarmlab.testing.builders import CPU, a_task, a_view
from swarmlab.testing.clock import START
from swarmlab.testing.desk import SchedulerHarness


class FakeCluster(PlainCluster):
    """The result of `a_cluster`: a `cluster` argument that also provides the other arguments of a hook."""

    _first: ViewReader
    #: Whether the code of a rebalancer is running.
    _is_called = False

    def new_task(self, service: str) -> TaskView:
        """Return the next task of a service, as a filter or a score gets it. Raises NotFound."""
        return self._first.bind_next_task(self.view.group_of(self.get_service(service).id))

    def get_node(self, name: str) -> NodeView:
        """Return `node(name)`. Raises NotFound instead of returning None."""
        if (found := self.node(name)) is None:
            raise api.NotFound(f"node {name} not found, wanted: one of {[each.name for each in self.all_nodes]}")
        return found

    def get_service(self, name: str) -> ServiceView:
        """Return `service(name)`. Raises NotFound instead of returning None."""
        if (found := self.service(name)) is None:
            raise api.NotFound(f"service {name} not found, wanted: one of {[each.name for each in self.services]}")
        return found

    def _call_rebalancer(self, call: Callable[[], Any]) -> Any:
        if self._is_called:  # As in a real cluster, only the result of the outermost call counts.
            return call()
        result = self._run(call)
        return follow_yields(self._first, self._resume(result)) if inspect.isgenerator(result) else result

    def _run(self, call: Callable[[], Any]) -> Any:
        self._is_called = True
        try:
            return call()
        finally:
            self._is_called = False

    def _resume(self, results: Iterator[object]) -> Iterator[object]:
        while taken := self._run(lambda: [*islice(results, 1)]):
            yield from taken


def a_cluster(
    *objects: api.StoreObject,
    running: Mapping[str, Sequence[str]] | None = None,
    usage: Mapping[str, Mapping[str, float]] | None = None,
    uptime_seconds: float = 3600,
) -> FakeCluster:
    """Return a cluster for a unit test, from the results of `a_node` and `a_service`.

    It follows each move that a rebalancer yields. Its attribute `view` is the argument of the vectorized API.

    Args:
        objects: Results of `a_node`, `a_service` and `a_task`.
        running: {service: the node of each running replica}. The service gets at least that many replicas.
        usage: {service, or one replica such as "web.2": {"cpus": cores, "memory": bytes}}, as measured for each task.
        uptime_seconds: How long ago all objects were created, and the tasks began to run.

    Raises:
        NotFound: `running` or `usage` names something that `objects` lacks.
        InvalidSpec: A node lacks the generic resources of its replicas, or `usage` has other amounts.
    """
    stored = [_with_plain_name(each) if isinstance(each, api.Node) else each for each in objects]
    services = {api.name_of(each): each for each in stored if isinstance(each, api.Service)}
    nodes = {name: each.id for each in stored if isinstance(each, api.Node) for name in (each.id, api.node_name(each))}
    for name, places in (running or {}).items():
        if name not in services:
            raise api.NotFound(f"running has the service {name}, wanted: one of {[*services]}")
        if isinstance(places, str) or not nodes.keys() >= set(places):
            raise api.NotFound(f"running has {places!r} for {name}, wanted: a list of the nodes {[*nodes]}")
        stored.remove(services[name])
        stored += _with_replicas(services[name], [nodes[each] for each in places])
    now = api.after(START, api.seconds(uptime_seconds))
    context = VettingContext(_start_tasks(stored), RebalancerState(), Trigger("manual"), (), now)
    checks, host = MoveChecks(context), Host.load("spread", DEFAULT_PLUGINS, strict=True)
    host.usage_history = _to_history(usage, context.snapshot, now) if usage else None
    view = create_view(context, host, checks.rules)
    guard = ScoreGuard(view, context)
    guard.proposer = "unit test"
    rules = ProposerRules(context, checks, {}, guard)
    view.set_move_rules(rules, rules.find_targets)
    return FakeCluster(ViewReader(PlainObjects[ViewReader](), view))


def _to_history(usage: Mapping[str, Mapping[str, float]], snapshot: Snapshot, now: api.Instant) -> UsageHistory:
    """Return samples of a constant usage. The entry of a replica overrides that of its service."""
    names: dict[str, tuple[str, str]] = {}
    for task in snapshot.tasks():
        names[slot_key(task)] = task.service_annotations.name, f"{task.service_annotations.name}.{task.slot}"
    known = sorted({name for own in names.values() for name in own})
    for name, amounts in usage.items():
        if name not in known:
            raise api.NotFound(f"usage has {name!r}, wanted: a service with running replicas or a replica, of {known}")
        is_mapping = isinstance(amounts, Mapping) and amounts.keys() <= {"cpus", "memory"}
        if not (is_mapping and all(isinstance(each, Real) and not each < 0 for each in amounts.values())):
            raise api.InvalidSpec(f'usage has {amounts!r} for {name}, wanted: {{"cpus": cores, "memory": bytes}}')
    cpus, memory = list[int](), list[int]()
    for service, replica in names.values():
        own = {**usage.get(service, {}), **usage.get(replica, {})}
        cpus.append(round(own["cpus"] * CPU) if "cpus" in own else UNMEASURED)
        memory.append(round(own.get("memory", UNMEASURED)))
    history = UsageHistory()
    for at in range(now - WINDOW, now + 1, history.interval):
        history.add(api.Instant(at), [*names], (cpus, memory))
    return history


def _with_plain_name(node: api.Node) -> api.Node:
    """Return the node without the default hostname of `a_node`, so that its name is the one in the test."""
    if node.description is None or node.description.hostname != f"host-{node.id}":
        return node
    return replace(node, description=replace(node.description, hostname=node.id))


def _with_replicas(service: api.Service, nodes: Sequence[str]) -> Iterator[api.StoreObject]:
    if (replicated := service.spec.replicated) and replicated.replicas < len(nodes):
        service = replace(service, spec=replace(service.spec, replicated=api.ReplicatedService(len(nodes))))
    yield service
    for slot, node in enumerate(nodes, 1):
        yield a_task(f"{service.id}.{slot:02}", service, node=node, slot=slot if replicated else 0)


def _start_tasks(objects: Sequence[api.StoreObject]) -> Snapshot:
    """Let the pending tasks that have a node run there. The scheduler assigns their generic resources."""
    harness, started = (
        SchedulerHarness([each for each in objects if not isinstance(each, api.Task) or each.node_id]),
        [],
    )
    for each in objects:
        if isinstance(each, api.Task) and each.node_id and each.status.state is api.TaskState.PENDING:
            task = harness.view.task(each.id) or each
            need = reservation_of(task.spec)
            if task.status.state is api.TaskState.PENDING and (need.generic or need.devices):
                raise api.InvalidSpec(f"{task.id} cannot run on {task.node_id}: {task.status.err}")
            status = api.TaskStatus(state=api.TaskState.RUNNING, timestamp=START)
            each = replace(each, status=status, assigned_generic_resources=task.assigned_generic_resources)
        started.append(each)
    return a_view(*started)
