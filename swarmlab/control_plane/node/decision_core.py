"""The components that decide where tasks run, with the state that they act on.

A manager of ours, and a swarm that others manage, are built on it. Explanations, plans, forecasts, recordings, shadow
strategies, metrics and the page need nothing else.
"""

import random
from abc import ABC, abstractmethod
from collections.abc import Callable, Mapping, Sequence
from typing import Any

from msgspec.structs import replace

from swarmlab import api
from swarmlab.control_plane.forecast import DecisionState
from swarmlab.control_plane.manager.meter import ManagerMeter
from swarmlab.control_plane.manager.meter.latest_usage import LatestUsage
from swarmlab.control_plane.manager.wiring import ManagerWiring
from swarmlab.control_plane.node.hard_terms_keeper import HardTermsKeeper
from swarmlab.control_plane.node.own_policy import OwnPolicy
from swarmlab.control_plane.node.plugin_admin import PluginAdmin
from swarmlab.control_plane.node.policy_keeper import CodeRestored, FilesReloaded, PolicyKeeper
from swarmlab.control_plane.node.ports import Ports
from swarmlab.control_plane.recording import DecisionRecorder
from swarmlab.framework.component import (
    Component,
    Effect,
    EffectHandler,
    Event,
    Propose,
    Record,
    derived_rng,
)
from swarmlab.framework.metrics.catalogue import CATALOGUE
from swarmlab.framework.metrics.registry import Distribution, Labels, MetricsSnapshot
from swarmlab.framework.store import EMPTY, BecameLeader, Committed, Entry, ProposalResult, Proposer, Snapshot, Store
from swarmlab.plugin_host.host import Host
from swarmlab.scheduling.moves import ORCHESTRATOR, PlanOutdated
from swarmlab.scheduling.rebalancer import ManualPlans, PlanRequested, Rebalancer, to_api_plan
from swarmlab.scheduling.scheduler import Scheduler
from swarmlab.scheduling.scheduler.columns.node_columns import FailureHistory
from swarmlab.scheduling.scheduler.scheduler import QUEUE_TICK, fault_records


class TimedProposer:
    """Wraps a `Proposer`, and reports duration and error of each entry."""

    def __init__(
        self,
        proposer: Proposer,
        clock: Callable[[], api.Instant],
        on_duration: Callable[[api.Duration, Exception | None], None],
    ) -> None:
        self._proposer = proposer
        self.max_entry_bytes = proposer.max_entry_bytes
        self._clock = clock
        self._on_duration = on_duration

    def propose(self, entry: Entry, done: Callable[[Exception | None], None]) -> None:
        start = self._clock()

        def ended(error: Exception | None) -> None:
            self._on_duration(api.between(start, self._clock()), error)
            done(error)

        self._proposer.propose(entry, ended)


#: A request: takes the view, entropy for ids and the time; returns changes and the response.
type Request[T] = Callable[[Snapshot, random.Random, api.Instant], tuple[api.Changes, T]]


#: Types whose changes no component acts on: it reads them when a task needs them. Their commits are delivered in one
#: batch, since a broadcast of each costs a leader much time if there are many.
_LOOKED_UP = frozenset((api.Config, api.Secret))


class ManagerConfig(api.Value, frozen=True, kw_only=True):
    """Start settings of a manager that the cluster object does not have."""

    manager_id: str = "manager"
    #: Seed of all random generators of the components.
    seed: int = 0
    #: How long the scheduler waits for further commits after each one, and after the first one at most.
    debounce: api.Duration = api.Duration(50_000_000)
    latency: api.Duration = api.seconds(1)
    #: Time passes during decisions, so a slow strategy plans in the background. False in a simulation.
    real_time: bool = True
    #: How long the rebalancer waits after the last node of a burst has joined.
    settle: api.Duration = api.seconds(1)
    #: The scheduler assigns tasks to nodes. If not, it only explains.
    places: bool = True
    #: Name of the component that makes moves.
    mover: str = ORCHESTRATOR
    #: Extra time for the heartbeat of a node whose connection is open.
    connected_grace: api.Duration = api.Duration(0)


class DecisionCore(ManagerWiring, ABC):
    """Scheduler, rebalancer, meter and recorder with their store, driven by commits, timers and requests.

    Subclasses add the components that carry out the decisions.

    Args:
        proposer: Makes changes final: at once, or once a disk or a quorum has them.
        ids: Source of the ids of new objects; None: a generator that follows from the seed.
        policy: The flags of `host`, if other managers may have other ones.
    """

    def __init__(
        self,
        config: ManagerConfig,
        host: Host,
        ports: Ports,
        proposer: Proposer,
        snapshot: Snapshot = EMPTY,
        *,
        ids: random.Random | None = None,
        policy: OwnPolicy | None = None,
    ) -> None:
        #: {component: its random generator}
        self._rngs: dict[str, random.Random] = {}

        def rng(name: str) -> random.Random:
            # The version keeps a restarted manager from generating the same ids again.
            generator = derived_rng(config.seed, f"{config.manager_id}@{snapshot.version}/{name}")
            self._rngs[name] = generator
            return generator

        self._config, self._host, self._policy = config, host, policy
        self._clock = ports.clock
        self._record = ports.record
        self._on_proposal = ports.proposing
        self._ids = rng("requests") if ids is None else ids
        host.real_time = config.real_time
        #: Inputs of all decisions, for recordings and shadow schedulers.
        self.recorder = DecisionRecorder(host)
        self._scheduler = Scheduler(
            host,
            rng("scheduler"),
            debounce=config.debounce,
            latency=config.latency,
            on_round=self.recorder.on_round,
            places=config.places,
        )
        #: Handles requests about strategies and plugins.
        self.plugin_admin = PluginAdmin(
            host,
            self._scheduler,
            ports.record,
            ports.clock,
            self._give_turn,
            lambda: self._post(Rebalancer.name, PlanOutdated()),
            self._reload,
            lambda: self.is_leader,
        )
        self._rebalancer = Rebalancer(
            host,
            settle=config.settle,
            on_plan=self.recorder.on_moves_planned,
            mover=config.mover,
            read_failures=lambda: self.failure_history,
        )
        self._manual_plans = ManualPlans(host, self._rebalancer)
        self._meter = ManagerMeter(host, self._scheduler, self._rebalancer)
        host.caller.on_duration = self._meter.record_call_duration
        keepers: list[Component] = [] if policy is None else [PolicyKeeper(policy, config.manager_id)]
        if host.caller.deadlines is not None and config.places:
            keepers.append(HardTermsKeeper(host))
        components: list[Component] = [*keepers, self.recorder, *self._create_components(rng), self._meter]
        #: {class of message: the component that takes it}, from `takes` of each component.
        self._takers: dict[type[Any], str] = {
            kind: component.name for component in components for kind in getattr(component, "takes", ())
        }
        #: Functions that return the series of a component, from `metrics_snapshot` of each that has some.
        self._snapshots: list[Callable[[], MetricsSnapshot]] = [
            component.metrics_snapshot for component in components if hasattr(component, "metrics_snapshot")
        ]
        timed = TimedProposer(proposer, ports.clock, self._meter.record_proposal)
        super().__init__(
            components,
            ports.clock,
            ports.timers(self._on_timer),
            self._record_event,
            lambda on_commit: Store(timed, ports.clock, snapshot, on_commit),
            [(CodeRestored, lambda *_: self._give_turn()), *self._effect_handlers()],
        )
        #: Whether its components act on the store.
        self.is_leader = False

    @abstractmethod
    def _create_components(self, rng: Callable[[str], random.Random]) -> Sequence[Component]:
        """Return the scheduler, the rebalancer and the components that carry out their decisions, in their order.

        `rng` returns the random generator of a component by its name.
        """

    @abstractmethod
    def _effect_handlers(self) -> Sequence[tuple[type[Effect], EffectHandler]]:
        """Return the handlers of further effects."""

    def become_leader(self) -> None:
        """Start the components' work on the store."""
        self.is_leader = True
        self.runner.broadcast(BecameLeader(self.store.view))

    def become_follower(self) -> None:
        """Stop the components: later commits, messages and timers change nothing."""
        if self.is_leader:
            self.is_leader = False
            self.recorder.on_term_end(self._clock())
            self.runner.post_deferred(None)
        self._meter.clear_gauges()

    def metrics_snapshot(self) -> dict[str, Mapping[Labels, float | Distribution]]:
        """Return this manager's metrics. Gauges of the cluster's state are included only while it leads."""
        self.runner.flush_deferred()
        metrics = self._meter.collect(self._clock())
        for record in fault_records(self._host) if self._host.hooks.measures else ():
            self._record_event(self._meter.name, record)
        for snapshot in self._snapshots:
            own = snapshot()
            metrics |= {name: own[name] for name in own if self.is_leader or CATALOGUE[name].kind != "gauge"}
        return metrics

    def mutate[T](self, request: Request[T], done: Callable[[T | None, Exception | None], None]) -> None:
        """Commit the changes of `request`. `done` gets its response, or the error of the commit.

        Errors of `request` itself are raised here. No other manager confirms them, so a leader that was cut off may
        refuse a write because of an old state, until it gives up the lead. `done` is called at once if there are no
        changes.
        """
        changes, answer = request(self.store.view, self._ids, self._clock())
        self.plugin_admin.check(changes, self.store.view)
        if not changes:
            done(answer, None)
            return

        def committed(result: ProposalResult) -> None:
            error = result.error or next((refused.error for refused in result.refused), None)
            done(None if error else answer, error)

        self.store.propose(changes, committed)

    def explain(self, task_id: api.TaskId) -> api.Explanation:
        """Explain the placement of the task. Raises `NotFound` if no task has that id."""
        return self._scheduler.explain(task_id, self._flushed_view(), self._clock())

    def explain_service(self, service_id: api.ServiceId) -> api.ServiceExplanation:
        """Explain the placement of the service's tasks. Raises `NotFound` if no service has that id."""
        return self._scheduler.explain_service(service_id, self._flushed_view(), self._clock())

    def violations(self) -> tuple[api.Violation, ...]:
        """Return the tasks that break a hard rule on their node."""
        return self._scheduler.violations(self._flushed_view(), self._clock())

    def decision_state(self) -> DecisionState:
        """Return the input of a forecast. Another thread may read it."""
        config = self._config
        return DecisionState(
            snapshot=self.store.view,
            now=self._clock(),
            rng_states={name: rng.getstate() for name, rng in self._rngs.items()},
            memory=self._scheduler.failure_history,
            debounce=config.debounce,
            latency=config.latency,
            settle=config.settle,
            planning=self._rebalancer.automatic.memory,
        )

    def rebalance_plan(self, order: api.RebalanceOrder) -> api.RebalancePlan:
        """Return the moves that the rebalancer would make now.

        Raises:
            NotFound: The service, node or strategy does not exist.
            Precondition: The strategy moves nothing, or conflicts with the one that places tasks.
            PluginError: The strategy failed.
            NotLeader: Another manager leads.
        """
        self._require_lead()
        return self._manual_plans.plan(self._flushed_view(), self._clock(), order)

    def rebalance_apply(self, order: api.RebalanceOrder) -> api.RebalancePlan:
        """Start a plan. Return it with its number, or with 0 if there is nothing to move.

        Raises:
            OutOfSequence: The plan differs from the one that the caller saw.
            Precondition: The rebalancer is paused or busy.
            NotFound, PluginError, NotLeader: As for `rebalance_plan`.
        """
        self._require_lead()
        move_plan = self._manual_plans.validate_order(self._flushed_view(), self._clock(), order)
        plan = to_api_plan(move_plan)
        if not move_plan.moves:
            return plan
        self.runner.post(Rebalancer.name, PlanRequested(move_plan))
        return replace(plan, number=self._rebalancer.term.executor.last_number)

    def rebalance_status(self) -> api.RebalanceStatus:
        """Return the state of the rebalancer. Raises NotLeader if another manager leads."""
        self._require_lead()
        return self._manual_plans.status(self._clock())

    @property
    def waiting_nodes(self) -> tuple[api.NodeId, ...]:
        """The nodes whose `return-wait` is not over; none if another manager leads."""
        return tuple(self._rebalancer.term.triggers.arrivals.arrived) if self.is_leader else ()

    @property
    def failure_history(self) -> FailureHistory:
        """Recent failures of tasks and losses of nodes, as the scheduler has counted them."""
        return self._scheduler.failure_history

    def explain_standstill(self) -> tuple[api.RebalanceNote, ...]:
        """Return why nodes stay empty or overloaded, and why tasks wait that a move would free."""
        return self._rebalancer.automatic.explain_standstill(self._clock())

    def clocks(self) -> tuple[api.NodeClock, ...]:
        """Return how far the clocks of the nodes differ, by their last heartbeats. Raises NotLeader."""
        self._require_lead()
        return tuple(
            api.NodeClock(node_id=node.id, ahead=ahead)
            for node in self.view.nodes()
            if (ahead := self._meter.clock_difference(node.id)) is not None
        )

    def usage(self) -> tuple[api.TaskSample, ...]:
        """Return the newest sample of each running task that has a recent one. Raises NotLeader."""
        self._require_lead()
        return LatestUsage(self._host.usage_history, self.view, self._clock()).to_samples()

    def _reload(self, reload: Callable[[], tuple[str, ...]]) -> tuple[str, ...]:
        """Reload the own files, and then follow the cluster's policy again."""
        if self._policy is None:
            return reload()
        try:
            return self._policy.reload(reload)
        finally:
            self._post(PolicyKeeper.name, FilesReloaded())

    def _give_turn(self) -> None:
        """Let the scheduler decide."""
        self._on_timer(Scheduler.name, QUEUE_TICK)

    def _flushed_view(self) -> Snapshot:
        """Return the committed state, after every component has processed it."""
        self.runner.flush_deferred()
        return self.store.view

    def _require_lead(self) -> None:
        if not self.is_leader:
            raise api.NotLeader

    def _post(self, component: str, event: Event) -> None:
        """Send an event to a component while this manager leads.

        After the term, a component receives no commits. It would repeat its last decision on an old view.
        """
        if self.is_leader:
            super()._post(component, event)

    def _record_event(self, source: str, effect: Record) -> None:
        self._meter.record(effect.name, effect.fields)
        self._record(source, effect.name, effect.fields)

    def _propose(self, source: str, effect: Propose) -> None:
        if self._on_proposal is not None:
            self._on_proposal(source, effect.changes, self.store.view)
        super()._propose(source, effect)

    def _on_commit(self, event: Committed) -> None:
        if not self.is_leader:
            return
        # A commit during another event has to be delivered in order, to the recorder too.
        if self.runner.is_idle and all(type(change.object) in _LOOKED_UP for change in event.changes):
            self.recorder.step(event, self._clock())
            self.runner.post_deferred(Committed(event.view, ()))
        else:
            super()._on_commit(event)
