"""The checks of one cluster. Each returns what failed, in a sentence, or "", and raises the errors of plugins."""

import itertools
from collections import Counter
from collections.abc import Callable, Mapping, Sequence
from functools import partial
from typing import Any, NamedTuple

import numpy as np
from msgspec.structs import replace

from swarmlab import api
from swarmlab.plugin import ClusterView, Group, Move
from swarmlab.plugin_host.discovery.loading import Catalog, load_plugin, load_strategy_class, with_offers
from swarmlab.plugin_host.discovery.registry import MoveProposer
from swarmlab.plugin_host.hooks.hook_implementations import require_hooks
from swarmlab.plugin_host.host import Host
from swarmlab.scheduling.facts.data_nodes import find_lasting_data
from swarmlab.scheduling.rebalancer.vetted_plan import VettedPlan
from swarmlab.scheduling.scheduler.columns.demand import to_group
from swarmlab.scheduling.scheduler.pending.pending_tasks import PendingTasks
from swarmlab.scheduling.scheduler.rounds.gangs import plan_with_gangs
from swarmlab.scheduling.scheduler.views.view import SchedulerView
from swarmlab.testing.check_report import UNUSUAL
from swarmlab.testing.desk import SchedulerHarness
from swarmlab.testing.move_trials import (
    AGE,
    begin_trial,
    plan_rebalance,
    propose_moves,
    run_placed_tasks,
    trace_decisions,
    trace_scale_downs,
)
from swarmlab.testing.reference_checker import NodeAccounting
from swarmlab.testing.sampled_case import AnyCase, SampledCase
from swarmlab.testing.shortcut_checks import find_wrong_shortcuts
from swarmlab.testing.trace import trace_of

ClusterCheck = Callable[["StrategyUnderTest", AnyCase], str]
#: Plans for each task of a cluster, after which moves count as endless.
PLANS_PER_TASK = 10


class StrategyUnderTest(NamedTuple):
    """The strategy under test, with its plugins. Each check has its own hosts, and uses them for all clusters."""

    strategy: str
    plugins: tuple[str, ...]
    parameters: Mapping[str, Any]
    catalog: Catalog
    #: Hosts of the running check, reused because some strategies take seconds to start.
    hosts: tuple[list[Host], ...]
    #: Clusters after the placement of their pending tasks, for the checks that only read them.
    placed: dict[AnyCase, SchedulerHarness]
    #: The same before that placement.
    unplaced: dict[AnyCase, SchedulerHarness]
    #: The plans of the check "moves-planned".
    planned: dict[AnyCase, VettedPlan]

    @classmethod
    def load(
        cls, strategy: str, plugins: Sequence[str], parameters: Mapping[str, Any], catalog: Catalog
    ) -> StrategyUnderTest:
        """Load the strategy and the plugins. Raises the errors of `Host.load`."""
        chosen, origin = load_strategy_class(strategy, catalog)
        named = {name: (plugin, name) for plugin, name in (load_plugin(spec, catalog) for spec in plugins)}
        for name, (plugin, _) in named.items():
            require_hooks(plugin, name)
        known = with_offers(catalog, Catalog(strategies={chosen.name: (chosen, origin)}, plugins=named))
        return cls(chosen.name, tuple(named), parameters, known, ([], []), {}, {}, {})

    def for_next_check(self, other: StrategyUnderTest) -> StrategyUnderTest:
        """Return `other`, a new load of the same code, with the clusters and plans of this one."""
        return other._replace(placed=self.placed, unplaced=self.unplaced, planned=self.planned)

    def host(self, number: int = 0) -> Host:
        """Return the first or the second host of this check. Both raise every fault."""
        if not self.hosts[number]:
            self.hosts[number].append(self.fresh())
        return self.hosts[number][0]

    def place(self, case: AnyCase) -> SchedulerHarness:
        """Return the cluster after the placement of its pending tasks. Do not change it."""
        if case not in self.placed:
            self.placed[case] = case.desk(self.host())
        return self.placed[case]

    def find_groups(self, case: AnyCase) -> tuple[list[Group], ClusterView]:
        """Return the groups of the pending tasks, and a new view of the first host for their placement."""
        if case not in self.unplaced:
            self.unplaced[case] = case.desk(self.host(), lead=False)
        return case.groups(self.unplaced[case], self.host())

    def fresh(self) -> Host:
        """Return a new host."""
        return Host.load(self.strategy, self.plugins, self.parameters, strict=True, catalog=self.catalog)


def _contract(subject: StrategyUnderTest, case: AnyCase) -> str:
    host = subject.host()
    groups, view = subject.find_groups(case)
    host.place([], view)
    _, strategy = host.place(groups, view)
    for group in groups:
        view.refusals(group)
        host.standing(strategy, group, view)
    host.sample_measures(view)
    trace_scale_downs(case, host)
    for proposer in host.registry.proposers:
        propose_moves(begin_trial(case, host, proposer), proposer)
    return ""


def _scores(subject: StrategyUnderTest, case: AnyCase) -> str:
    groups, view = subject.find_groups(case)
    for group in groups:
        total = view.scores(group)
        if not np.isfinite(total).all():
            at = int(np.flatnonzero(~np.isfinite(total))[0])
            return f"the score of node {view.nodes.ids[at]} for {group.service_name} is {total[at]}"
    return ""


def _shortcuts(subject: StrategyUnderTest, case: AnyCase) -> str:
    host = subject.host()
    return next(find_wrong_shortcuts(host, *subject.find_groups(case)), "")


def _find_objection(
    objection: Callable[[NodeAccounting, api.Task, api.NodeId], str], subject: StrategyUnderTest, case: AnyCase
) -> str:
    view = subject.place(case).view
    running = (task for task in view.tasks() if task.status.state is api.TaskState.RUNNING)
    accounting = NodeAccounting(view.nodes(), running)
    for task in _list_placed(subject.place(case)):
        why = objection(accounting, task, task.node_id)
        if why:
            return f"the task {task.id} was placed on node {task.node_id}: {why}"
        accounting.add_task(task, task.node_id)
    return ""


def _all_placed(subject: StrategyUnderTest, case: AnyCase) -> str:
    harness, host = subject.place(case), subject.host()
    if isinstance(case, SampledCase):
        host.usage_history = case.usage
    view, pending = harness.seen(host), PendingTasks(harness.view.tasks()).for_round()
    for batch in (*pending.unassigned, *pending.preassigned):
        first = batch.tasks[0]
        group = view.register_group(to_group(batch.id, first, harness.view.service(first.service_id), 1))
        if group.job or host.gang(group):
            continue  # Its tasks start together, so room for one is not enough.
        open_nodes = [view.nodes.ids[at] for at in view.capacity(group).nonzero()[0].tolist()]
        for task, node in itertools.product(batch.tasks, open_nodes):
            if task.node_id in ("", node):
                return f"the task {task.id} waits ({task.status.err}), though node {node} could take it"
    return ""


def _deterministic(subject: StrategyUnderTest, case: AnyCase) -> str:
    fresh = subject.fresh()
    does_more = fresh.registry.moving_plugins or fresh.has_scale_down_policy(Group(id=""))
    first = trace_decisions(case, subject.host()) if does_more else trace_of(subject.place(case))
    second = trace_decisions(case, fresh)
    found = _difference(first, second, "two runs with the same seed, the first on a host that has run other clusters,")
    return found and f"{found}; does it keep state between calls, or read a clock or a global random generator?"


def _plan_is_apply(subject: StrategyUnderTest, case: AnyCase) -> str:
    host = subject.host()
    groups, view = subject.find_groups(case)
    assert isinstance(view, SchedulerView), "a view of the harness"
    pending = PendingTasks(view.snapshot.tasks()).for_round()
    has_data = any(find_lasting_data(batch.tasks[0].spec) for batch in pending.unassigned)
    if pending.preassigned or pending.successors or has_data:
        return ""  # A round gives these tasks their nodes before the plan, which so has another cluster.
    parts, _, _ = plan_with_gangs(sorted(groups, key=lambda group: -group.priority), view, host)
    expected, planned = view, Counter[tuple[str, str]]()
    for part in parts:
        expected = expected.after(part.plan)
        for placement in part.plan.placements:
            for node, count in zip(placement.nodes.tolist(), placement.counts.tolist(), strict=True):
                planned[placement.group, view.nodes.ids[node]] += count
    harness = case.desk(subject.host(1))
    seen = harness.seen()
    group_ids = {task: batch.id for batch in pending.unassigned for task in batch.names}
    made = Counter[tuple[str, str]]((group_ids[task.id], task.node_id) for task in _list_placed(harness))
    for key in sorted(planned.keys() | made.keys()):
        if planned.get(key, 0) != made.get(key, 0):
            return f"planned {planned.get(key, 0)} tasks of {key[0]} on {key[1]}, applied {made.get(key, 0)}"
    for name in ("cpu_free", "memory_free", "tasks"):
        if not np.array_equal(getattr(expected.nodes, name), getattr(seen.nodes, name)):
            return (
                f"the column {name} after the plan is {getattr(expected.nodes, name).tolist()} in the what-if, "
                f"and {getattr(seen.nodes, name).tolist()} once it is applied"
            )
    return ""


def _check_proposers(
    check: Callable[[SchedulerHarness, MoveProposer], str], subject: StrategyUnderTest, case: AnyCase
) -> str:
    host = subject.host()
    for proposer in host.registry.proposers:
        if broken := check(begin_trial(case, host, proposer), proposer):
            return broken if len(host.registry.proposers) == 1 else f"{proposer.name}: {broken}"
    return ""


def _moves_fit(harness: SchedulerHarness, proposer: MoveProposer) -> str:
    accounting = NodeAccounting(harness.view.nodes(), harness.view.tasks())
    moves = [(harness.task(move.task), move.to) for move in propose_moves(harness, proposer)]
    for task, target in moves:
        if target == task.node_id:
            return f"the task {task.id} is moved to where it is"
        accounting.add_task(task, task.node_id, -1)
    for task, target in moves:
        why = accounting.objection(task, target)
        if why:
            return f"after all moves, {task.id} does not fit on {target}: {why}"
        accounting.add_task(task, target)
    return ""


def _calm(harness: SchedulerHarness, proposer: MoveProposer) -> str:
    most = PLANS_PER_TASK * harness.view.count(api.Task)
    seen = set()
    for number in itertools.count(1):
        moves = propose_moves(harness, proposer)
        if not moves:
            break
        nodes = frozenset((task.service_id, task.slot, task.node_id) for task in harness.view.tasks())
        if nodes in seen or number > most:
            how = "are back where they were" if nodes in seen else "have not settled"
            first = f"{moves[0].task.rstrip('+')} to {moves[0].to}"
            return f"the tasks {how}, and plan {number} for the same load moves {len(moves)} again, {first} first"
        seen.add(nodes)
        for move in moves:
            _apply_move(harness, move)
    return ""


def _moves_planned(subject: StrategyUnderTest, case: AnyCase) -> str:
    host = subject.host()
    if host.registry.proposers:  # The host raises each fault. Refusals do no harm, and become warnings.
        subject.planned[case] = plan_rebalance(run_placed_tasks(case, host, AGE))
    return ""


def _apply_move(harness: SchedulerHarness, move: Move) -> None:
    old = harness.task(move.task)
    new = replace(old, id=api.TaskId(f"{old.id}+"), node_id=move.to, status=api.TaskStatus(state=api.TaskState.RUNNING))
    harness.create(new)
    harness.propose(api.Delete(api.Task, old.id))


def _list_placed(harness: SchedulerHarness) -> list[api.Task]:
    """Return the tasks that the scheduler placed, by id."""
    tasks = sorted(harness.view.tasks(), key=lambda task: task.id)
    return [task for task in tasks if task.status.state == api.TaskState.ASSIGNED]


def _difference(first: Sequence[str], second: Sequence[str], what: str) -> str:
    for one, other in zip((*first, "the end"), (*second, "the end"), strict=False):
        if one != other:
            return f"{what} differ: {one}, then {other}"
    return ""


#: The checks of `plugin check`, as {name: (condition, function)}. A check of all clusters together has no function.
CHECKS: dict[str, tuple[str, ClusterCheck | None]] = {
    "contract": ("hooks raise no exceptions, return valid results, and make plans that fit", _contract),
    "scores": ("scores are finite and within the allowed range", _scores),
    "no-overcommit": (
        "reservations never exceed a node's capacity",
        partial(_find_objection, NodeAccounting.shortage),
    ),
    "filters-respected": (
        "no task is placed on a node that a filter rejected",
        partial(_find_objection, NodeAccounting.filter_objection),
    ),
    "all-placed": ("every task that fits on a node is placed", _all_placed),
    "deterministic": ("the same seed gives the same decisions", _deterministic),
    "hash-seed": ("the same seed gives the same decisions with a different PYTHONHASHSEED", None),
    "plan-is-apply": ("applying a plan produces the predicted cluster state", _plan_is_apply),
    "shortcuts": ("results are the same when swarmlab caches or skips plugin calls", _shortcuts),
    "moves-fit": ("all tasks fit after the moves", partial(_check_proposers, _moves_fit)),
    "calm": ("rebalancing converges when the load is constant", partial(_check_proposers, _calm)),
    "moves-planned": ("proposed moves are valid, including under hard affinity rules", _moves_planned),
    UNUSUAL: ("hooks handle edge cases, such as a cluster without tasks", None),
}
