"""Manager meter: the component that collects the metrics of a manager, and counts the objects in its store."""

from collections import Counter, OrderedDict, deque
from collections.abc import Callable, Iterable, Mapping, Sequence
from typing import Any, NamedTuple

from swarmlab import api
from swarmlab.control_plane.manager.meter.latest_usage import LatestUsage
from swarmlab.control_plane.manager.meter.network_trouble_cache import NetworkTroubleCache, trouble_gauges
from swarmlab.control_plane.manager.meter.node_loads import NodeLoads
from swarmlab.framework.component import Effect, Event
from swarmlab.framework.metrics.arm_sample import live_arm_labels
from swarmlab.framework.metrics.catalogue import HOOKS
from swarmlab.framework.metrics.registry import Distribution, Labels, MetricRegistry, MetricsSnapshot
from swarmlab.framework.store import BecameLeader, Committed, Snapshot
from swarmlab.plugin_host.host import Host
from swarmlab.scheduling.facts.pending_causes import DATA, waits_for_data
from swarmlab.scheduling.facts.service_data import ServiceData
from swarmlab.scheduling.facts.task_states import is_excluded
from swarmlab.scheduling.rebalancer import Rebalancer
from swarmlab.scheduling.rebalancer.state import MoveBudget
from swarmlab.scheduling.scheduler import Scheduler
from swarmlab.scheduling.scheduler.views.usable_nodes import find_unusable_nodes

_ASSIGNED, _RUNNING = api.TaskState.ASSIGNED, api.TaskState.RUNNING
_COMPLETE = api.TaskState.COMPLETE
_FAILED = (api.TaskState.FAILED, api.TaskState.REJECTED)
#: The clocks of nodes are compared by their last heartbeats.
HEARTBEATS = 3
#: {kind of object: gauge of its number}
_COUNTED: dict[type[api.StoreObject], str] = {
    api.Network: "swarmlab_networks",
    api.Secret: "swarmlab_secrets",
    api.Config: "swarmlab_configs",
}


class _ServiceCounts(NamedTuple):
    name: str
    #: Desired replicas; None for a service that is not replicated: all its active tasks.
    replicas: int | None


class StoreCounters:
    """Numbers of the objects in the store during one leader term. `registry`, which counts events, outlives it."""

    def __init__(self, registry: MetricRegistry, view: Snapshot) -> None:
        self._registry = registry
        self._view = view
        self._tasks: Counter[api.TaskState] = Counter()
        #: Active tasks of each service that have not ended, and those that run.
        self._wanted: Counter[api.ServiceId] = Counter()
        self._running: Counter[api.ServiceId] = Counter()
        self._nodes: Counter[api.NodeState] = Counter(node.status.state for node in view.nodes())
        self.services: dict[api.ServiceId, _ServiceCounts] = {}
        self._networks = NetworkTroubleCache(view)
        for service in view.services():
            self._add_service(service)
        for task in view.tasks():
            self._count_task(task, 1)

    def apply_commit(self, view: Snapshot, changes: Sequence[api.Change], now: api.Instant) -> None:
        """Count one commit. Equal updates of many tasks, which follow each other, are counted at once."""
        self._view = view
        self._networks.apply_commit(view, changes)
        #: The first of the tasks with equal updates, old and new, and their number so far.
        first: tuple[api.Task, api.Task] | None = None
        alike = 0
        # Its fields, as locals: the loop runs 10,000 times for a large service.
        was = is_now = api.TaskStatus()
        old_wanted = new_wanted = api.TaskState.NEW
        service, created = api.ServiceId(""), None
        for change in changes:
            new, old = change.object, change.old
            if type(new) is not api.Task or type(old) is not api.Task or change.kind is api.ChangeKind.REMOVED:
                self._count_change(change)
                continue
            before, after = old.status, new.status
            if (
                first is not None
                and (after is is_now or (after.state is is_now.state and after.err == is_now.err))
                and (before is was or (before.state is was.state and before.err == was.err))
                and after.cause == is_now.cause
                and before.cause == was.cause
                and new.desired_state is new_wanted
                and old.desired_state is old_wanted
                and new.service_id == service
                and new.meta.created_at == created
            ):
                alike += 1
                continue
            if first is not None:
                self._count_update(*first, alike, now)
            first, alike = (old, new), 1
            was, is_now, old_wanted, new_wanted = before, after, old.desired_state, new.desired_state
            service, created = new.service_id, new.meta.created_at
        if first is not None:
            self._count_update(*first, alike, now)

    def _count_change(self, change: api.Change) -> None:
        """Count any change except the update of a task."""
        new, old = change.object, change.old
        removed = change.kind is api.ChangeKind.REMOVED
        if isinstance(new, api.Task):
            self._count_task(new, -1 if removed else 1)
        elif isinstance(new, api.Node):
            if isinstance(old, api.Node) or removed:
                self._nodes[old.status.state if isinstance(old, api.Node) else new.status.state] -= 1
            if not removed:
                self._nodes[new.status.state] += 1
        elif isinstance(new, api.Service):
            if removed:
                # Its tasks may exist a little longer. Their counters then fall to 0.
                gone = self.services.pop(new.id)
                self._registry.remove("swarmlab_service_failures_total", gone.name)
            else:
                self._add_service(new)

    def _add_service(self, service: api.Service) -> None:
        replicated = service.spec.replicated
        name = api.name_of(service)
        self.services[service.id] = _ServiceCounts(name, replicated.replicas if replicated is not None else None)
        self._registry.initialize("swarmlab_service_failures_total", name)

    def _count_task(self, task: api.Task, number: int) -> None:
        state = task.status.state
        self._tasks[state] += number
        if state <= _RUNNING and task.desired_state <= _COMPLETE and task.service_id and not is_excluded(task):
            self._wanted[task.service_id] += number
            if state == _RUNNING:
                self._running[task.service_id] += number

    def _count_update(self, old: api.Task, new: api.Task, number: int, now: api.Instant) -> None:
        """Count `number` tasks that changed from `old` to `new`, or equally."""
        self._count_task(old, -number)
        self._count_task(new, number)
        before, state, since = old.status.state, new.status.state, new.meta.created_at
        if before == state:
            return
        if since is not None and before < _ASSIGNED <= state <= _RUNNING and not is_excluded(old):
            self._registry.observe("swarmlab_scheduler_wait_duration_seconds", (now - since) / 1e9, number=number)
        if since is not None and state == _RUNNING:
            self._registry.observe("swarmlab_task_start_duration_seconds", (now - since) / 1e9, number=number)
        if state in _FAILED and new.service_id in self.services:
            self._registry.increment("swarmlab_service_failures_total", number, self.services[new.service_id].name)

    def write_gauges(self) -> None:
        """Write the gauges."""
        registry, services = self._registry, self.services
        registry.set_gauges("swarmlab_tasks", {("running",): 0, ("pending",): 0, **_by_state(self._tasks)})
        registry.set_gauges("swarmlab_nodes", _by_state(self._nodes))
        registry.set_gauge("swarmlab_services", len(services))
        for kind, name in _COUNTED.items():
            if self._view.count(kind) or registry.has(name):
                registry.set_gauge(name, self._view.count(kind))
        if (troubles := self._networks.troubles()) or registry.has("swarmlab_network_troubles"):
            registry.set_gauges("swarmlab_network_troubles", trouble_gauges(troubles))
        registry.set_gauges(
            "swarmlab_service_replicas_desired",
            {
                (service.name,): self._wanted[key] if service.replicas is None else service.replicas
                for key, service in services.items()
            },
        )
        registry.set_gauges(
            "swarmlab_service_replicas_running",
            {(service.name,): self._running[key] for key, service in services.items()},
        )
        for counter in (self._wanted, self._running):
            for key in [key for key, count in counter.items() if not count]:
                del counter[key]


def _by_state(states: Counter[api.TaskState] | Counter[api.NodeState]) -> dict[tuple[str, ...], float]:
    """Return {(state,): count} without the states that have no object."""
    return {(state.name.lower(),): count for state, count in sorted(states.items()) if count}


def _count_data_waits(view: Snapshot, pending: Iterable[api.Task]) -> dict[Labels, float]:
    """Return {(service, volume or folder, host name): replicas that wait}. The name is empty for data given up."""
    found: dict[Labels, float] = {}
    for task in filter(waits_for_data, pending):
        service = view.service(task.service_id)
        if service is not None and (home := ServiceData(view, service, service.spec).find_home(task.slot)):
            node = view.node(home.node)
            labels = api.name_of(service), home.name, api.node_name(node) if node is not None else ""
            found[labels] = found.get(labels, 0) + 1
    return found


#: Limits: slots whose former nodes are stored, and plans whose triggers are.
SLOTS, PLANS = 10_000, 100
_HOOKS = {f"swarmlab_{hook}": hook for hook in HOOKS} | {hook: hook for hook in HOOKS}
#: Hooks that are called only for explanations. Their duration is no part of a decision.
_FOR_EXPLANATIONS = ("order", "standing")
#: Counters that are exported while they are 0, so that their first increment is visible.
_FROM_THE_START = (
    *(("swarmlab_rebalance_moves_total", (trigger, "moved")) for trigger in ("return", "join", "drift", "manual")),
    ("swarmlab_rebalance_pingpong_total", ()),
    *(("swarmlab_scheduler_attempts_total", (result,)) for result in ("placed", "pending")),
    ("swarmlab_raft_proposals_total", ("committed",)),
)


class ManagerMeter:
    """Component that collects metrics from commits and events, and returns them for a scrape.

    Counters survive a change of the leader. Gauges are exported only by the leader.
    """

    name = "meter"

    def __init__(self, host: Host, scheduler: Scheduler, rebalancer: Rebalancer) -> None:
        self.registry = MetricRegistry()
        self._host = host
        self._scheduler = scheduler
        self._rebalancer = rebalancer
        self._store_counters: StoreCounters | None = None
        self._view: Snapshot | None = None
        #: Tasks that were moved in this leader term. Shadows begin with the term, too.
        self._moves = 0
        #: {plan: its trigger}
        self._triggers: OrderedDict[int, str] = OrderedDict()
        #: {(service, slot): nodes that its task was moved away from}
        self._former_nodes: OrderedDict[tuple[str, int], set[str]] = OrderedDict()
        #: {node: time when its next heartbeat is due}
        self._due: dict[str, api.Instant] = {}
        #: {node: how far its clock was ahead at its last heartbeats}
        self._clocks: dict[str, deque[api.Duration]] = {}
        self._event_handlers: dict[str, Callable[[Mapping[str, Any]], None]] = {
            "placed": lambda fields: self._on_decision("placed", fields),
            "confirmed": lambda fields: self._on_decision("placed", fields),
            "pending": lambda fields: self._on_decision("pending", fields),
            "refused": lambda fields: self._on_decision("refused", fields),
            "proof": lambda fields: self._on_regret(fields["gap"]),
            "regret": lambda fields: self._on_regret(fields["share"]),
            "plugin-failed": lambda fields: self._on_plugin_event("swarmlab_plugin_errors_total", fields, 1),
            "plugin-left-out": lambda fields: self._on_plugin_event("swarmlab_plugin_left_out", fields, 1),
            "plugin-back": lambda fields: self._on_plugin_event("swarmlab_plugin_left_out", fields, 0),
            "rebalance-plan": self._on_plan,
            "rebalance-move": self._on_move,
            "moved": self._on_move_duration,
            "certificate-issued": lambda _: self.registry.increment("swarmlab_ca_certificates_total", 1, "issued"),
            "certificate-failed": lambda _: self.registry.increment("swarmlab_ca_certificates_total", 1, "failed"),
        }

    def step(self, event: Event, now: api.Instant) -> Sequence[Effect]:
        """Count a commit, or begin a leader term. There are no effects."""
        match event:
            case Committed(view, changes) if self._store_counters is not None:
                self._view = view
                self._store_counters.apply_commit(view, changes, now)
            case BecameLeader(view):
                self._view = view
                self._store_counters = StoreCounters(self.registry, view)
                self._moves = 0
                self._due.clear()
                for name, labels in _FROM_THE_START:
                    self.registry.initialize(name, *labels)
        return ()

    def clear_gauges(self) -> None:
        """Clear the gauges: from now on another manager exports them."""
        self._store_counters = self._view = None
        self.registry.clear_gauges()

    # Measurements of other components

    def record(self, name: str, fields: Mapping[str, Any]) -> None:
        """Count an event of another component."""
        handler = self._event_handlers.get(name)
        if handler is not None:
            handler(fields)

    def record_call_duration(self, plugin: str, hook: str, span: api.Duration) -> None:
        """Record the duration of a plugin's hook; without a plugin, that of a scheduling round."""
        if hook in _FOR_EXPLANATIONS:
            return
        if plugin:
            labels = plugin, _HOOKS.get(hook, "import")
            self.registry.observe("swarmlab_plugin_call_duration_seconds", span / 1e9, *labels)
            self.registry.initialize("swarmlab_plugin_errors_total", *labels)
        else:
            self.registry.observe("swarmlab_scheduler_round_duration_seconds", span / 1e9)

    def record_proposal(self, span: api.Duration, error: Exception | None) -> None:
        """Record the result and the duration of a proposal."""
        if error is None:
            self.registry.observe("swarmlab_raft_commit_duration_seconds", span / 1e9)
        outcome = "dropped" if isinstance(error, api.ProposalDropped) else "committed" if error is None else "unknown"
        self.registry.increment("swarmlab_raft_proposals_total", 1, outcome)

    def record_heartbeat(self, node: str, now: api.Instant, sent_at: api.Instant | None = None) -> None:
        """Record how late a heartbeat came, and when it was sent by the node's clock."""
        if sent_at is not None:
            self._clocks.setdefault(node, deque(maxlen=HEARTBEATS)).append(api.Duration(sent_at - now))
        due = self._due.get(node)
        if due is not None:
            self.registry.observe("swarmlab_dispatcher_heartbeat_lateness_seconds", max(0, now - due) / 1e9)

    def clock_difference(self, node: str) -> api.Duration | None:
        """Return how far the node's clock is ahead, also after the node was lost; None if it sent no time.

        Heartbeats may be late, never early: the one that took the shortest time is closest to the difference.
        """
        return max(self._clocks[node]) if node in self._clocks else None

    def expect_heartbeat(self, node: str, due: api.Instant) -> None:
        """Set the time when the node's next heartbeat is due."""
        self._due[node] = due

    def disconnected(self, node: str) -> None:
        """Expect no more heartbeats of the node."""
        self._due.pop(node, None)

    # Scrapes

    def collect(self, now: api.Instant) -> dict[str, Mapping[Labels, float | Distribution]]:
        """Return all series with their present values."""
        lazy: MetricsSnapshot = {}
        if self._store_counters is not None and self._view is not None:
            self._store_counters.write_gauges()
            pending = self._scheduler.count_pending()
            self.registry.set_gauges("swarmlab_scheduler_pending_tasks", {(code,): n for code, n in pending.items()})
            waits = _count_data_waits(self._view, self._scheduler.pending_tasks) if pending[DATA] else {}
            self.registry.set_gauges("swarmlab_service_replicas_awaiting_data", waits)
            cluster = self._scheduler.current_view(self._view, now)
            loads = NodeLoads(self._scheduler.columns, find_unusable_nodes(cluster))
            loads.write_gauges(self.registry)
            names = {key: service.name for key, service in self._store_counters.services.items()}
            usage = LatestUsage(self._host.usage_history, self._view, now)
            # A simulation has its own samples, and a further call could change the state of a plugin.
            own = cluster.measure() if self._host.real_time else {}
            arm = loads.arm_sample(
                self._view,
                usage.node_shares,
                waiting=sum(pending.values()),
                moves=self._moves,
                own=own,
                aims=self._host.list_aims(),
            )
            labels = live_arm_labels(self._host.strategy.name, "live", self._view.cluster())
            lazy = {**loads.lazy_gauges(self._view, names), **usage.to_gauges(), **arm.to_metrics(labels, 0)}
            self._fill_strategies()
            self._fill_rebalancer(now)
        return {**self.registry.snapshot(), **lazy}

    def _fill_strategies(self) -> None:
        host = self._host
        placing = {host.strategy.name, *(strategy.name for strategy in host.registry.pools.values())}
        used: dict[Labels, float] = {(name, "places"): 1.0 for name in sorted(placing)}
        for proposer in host.registry.proposers:
            used[proposer.name, "moves"] = 1.0
        self.registry.set_gauges("swarmlab_strategy_info", used)

    def _fill_rebalancer(self, now: api.Instant) -> None:
        state = self._rebalancer.term.state
        left = MoveBudget(state.made, state.settings, now).moves_left
        self.registry.set_gauge("swarmlab_rebalance_budget_left_moves", left)
        self.registry.set_gauge("swarmlab_rebalance_short_nodes", len(self._rebalancer.automatic.short_nodes.places))
        stopped: dict[Labels, float] = {
            ("operator",): float(bool(state.paused)),
            ("itself",): float(bool(state.halted)),
        }
        self.registry.set_gauges("swarmlab_rebalance_stopped", stopped)

    # Events

    def _on_decision(self, result: str, fields: Mapping[str, Any]) -> None:
        self.registry.increment("swarmlab_scheduler_attempts_total", fields["tasks"], result)

    def _on_regret(self, share: float | None) -> None:
        if share is not None:
            self.registry.set_gauge("swarmlab_placement_regret_ratio", share)

    def _on_plugin_event(self, name: str, fields: Mapping[str, Any], value: int) -> None:
        labels = fields["plugin"], _HOOKS.get(fields["hook"], "import")
        if name.endswith("_total"):
            self.registry.increment(name, value, *labels)
        else:
            self.registry.set_gauge(name, value, *labels)

    def _on_plan(self, fields: Mapping[str, Any]) -> None:
        number, trigger = fields["plan"], fields["trigger"]
        if number:
            self._triggers[number] = trigger
            if len(self._triggers) > PLANS:
                self._triggers.popitem(last=False)
            self.registry.increment("swarmlab_rebalance_plans_total", 1, trigger)
        self.registry.set_gauges(
            "swarmlab_rebalance_score", {("before",): fields["before"], ("after",): fields["after"]}
        )
        blocked = self._rebalancer.term.blocked_moves
        self.registry.set_gauges("swarmlab_rebalance_blocked_moves", {(code,): n for code, n in blocked.items()})

    def _on_move(self, fields: Mapping[str, Any]) -> None:
        trigger = self._triggers.get(fields["plan"], "manual")
        self.registry.increment("swarmlab_rebalance_moves_total", 1, trigger, fields["outcome"])
        if fields["outcome"] == "moved":
            self._moves += 1
            former = self._former_nodes.setdefault((fields["service"], fields["slot"]), set())
            if fields["to"] in former:
                self.registry.increment("swarmlab_rebalance_pingpong_total")
            former.add(fields["from"])
            self._former_nodes.move_to_end((fields["service"], fields["slot"]))
            if len(self._former_nodes) > SLOTS:
                self._former_nodes.popitem(last=False)

    def _on_move_duration(self, fields: Mapping[str, Any]) -> None:
        self.registry.observe("swarmlab_rebalance_move_duration_seconds", fields["seconds"])
