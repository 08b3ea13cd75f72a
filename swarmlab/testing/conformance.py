"""Conformance suite: checks on small clusters that every strategy has to pass."""

import inspect
import itertools
import random
from collections.abc import Callable, Iterator, Mapping, Sequence
from functools import partial
from typing import Any, NamedTuple

import numpy as np
from msgspec.structs import replace

from swarmlab import api
from swarmlab.plugin import Catalog, ClusterView, Group, Host, Move, Strategy, with_default_plugins
from swarmlab.plugin.hosting.circuit_breaker import LimitExceeded
from swarmlab.plugin.hosting.hook_implementations import require_hooks
from swarmlab.plugin.hosting.loading import (
    load_installed,
    load_plugin,
    load_strategy_class,
    with_offers,
)
from swarmlab.plugin.hosting.registry import MoveProposer
from swarmlab.plugin.hosting.validation import validate_strategy_class
from swarmlab.scheduling.rebalancer.vetted_plan import VettedPlan
from swarmlab.testing.cases import Case, service_name
from swarmlab.testing.desk import SchedulerHarness
from swarmlab.testing.hash_seed import find_hash_differences
from swarmlab.testing.move_trials import (
    AGE,
    begin_trial,
    describe_refusals,
    plan_rebalance,
    propose_moves,
    run_placed_tasks,
    trace_decisions,
    with_affinity,
)
from swarmlab.testing.random_clusters import CORNERS, random_case, shrink, with_run_times
from swarmlab.testing.reference_checker import NodeAccounting
from swarmlab.testing.shortcut_checks import find_wrong_shortcuts
from swarmlab.testing.trace import trace_of

#: Returns what failed on one cluster, in a sentence, or "".
_Check = Callable[["StrategyUnderTest", Case], str]
#: Runs all clusters in other processes, and returns the difference and its cluster.
_Other = Callable[[], tuple[str, Case | None]]
#: Number of random clusters for each check, in addition to `CORNERS`.
CASES = 60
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
    placed: dict[Case, SchedulerHarness]
    #: The same before that placement.
    unplaced: dict[Case, SchedulerHarness]
    #: The plans of the check "moves-planned".
    planned: dict[Case, VettedPlan]

    @classmethod
    def load(
        cls, strategy: str, plugins: Sequence[str], parameters: Mapping[str, Any], catalog: Catalog
    ) -> "StrategyUnderTest":
        """Load the strategy and the plugins. Raises the errors of `Host.load`."""
        chosen, origin = load_strategy_class(strategy, catalog)
        named = {name: (plugin, name) for plugin, name in (load_plugin(spec, catalog) for spec in plugins)}
        for name, (plugin, _) in named.items():
            require_hooks(plugin, name)
        known = with_offers(catalog, Catalog(strategies={chosen.name: (chosen, origin)}, plugins=named))
        return cls(chosen.name, tuple(named), parameters, known, ([], []), {}, {}, {})

    def without_hosts(self) -> "StrategyUnderTest":
        """Return the same subject without hosts, for the next check."""
        return self._replace(hosts=([], []))

    def host(self, number: int = 0) -> Host:
        """Return the first or the second host of this check. Both raise every fault."""
        if not self.hosts[number]:
            self.hosts[number].append(self.fresh())
        return self.hosts[number][0]

    def place(self, case: Case) -> SchedulerHarness:
        """Return the cluster after the placement of its pending tasks. Do not change it."""
        if case not in self.placed:
            self.placed[case] = case.desk(self.host())
        return self.placed[case]

    def find_groups(self, case: Case) -> tuple[list[Group], ClusterView]:
        """Return the groups of the pending tasks, and a new view of the first host for their placement."""
        if case not in self.unplaced:
            self.unplaced[case] = case.desk(self.host(), lead=False)
        return case.groups(self.unplaced[case], self.host())

    def fresh(self) -> Host:
        """Return a new host."""
        return Host.load(self.strategy, self.plugins, self.parameters, strict=True, catalog=self.catalog)


class Result(api.Value, frozen=True, kw_only=True):
    """Result of one check."""

    check: str
    #: What holds for a strategy that passes.
    promise: str
    #: What failed, in a sentence; "" if the check passed.
    broken: str = ""
    #: Smallest cluster found that fails.
    case: str = ""
    #: Number of clusters tried.
    cases: int = 0
    #: Whether the author allows the failure.
    allowed: bool = False

    def has_error_of(self, other: "Result") -> bool:
        """Return whether `other` failed with the error of this result, which it may quote."""
        return self.broken != "" and self.broken in other.broken and self.allowed == other.allowed


class Report(api.Value, frozen=True, kw_only=True):
    """Results of all checks."""

    strategy: str
    plugins: tuple[str, ...] = ()
    queue: str = ""
    seed: int
    results: tuple[Result, ...]
    #: What is allowed, but probably a mistake, in one line or several; "" if there is nothing.
    warning: str = ""

    @property
    def passed(self) -> bool:
        """Whether no check failed, except for allowed failures."""
        return all(not result.broken or result.allowed for result in self.results)

    def __str__(self) -> str:
        """Return the results as text. An error that breaks several checks is shown once, with their names."""
        #: {check: later checks with its error}
        shared: dict[str, list[str]] = {}
        shown: list[Result] = []
        for result in self.results:
            if same := next((one for one in shown if one.has_error_of(result)), None):
                shared.setdefault(same.check, []).append(result.check)
            else:
                shown.append(result)
        lines = [f"{', '.join(filter(None, (self.queue, self.strategy, *self.plugins)))}: seed {self.seed}"]
        for result in shown:
            mark = "ok" if not result.broken else "allowed" if result.allowed else "BROKEN"
            lines.append(f"  {mark:<8} {result.check}: {result.promise}")
            details = [result.broken, f"smallest case: {result.case}" if result.case else ""]
            if result.check in shared:
                details.append(f"the same error breaks: {', '.join(shared[result.check])}")
            lines += [f"           {detail}" for detail in details if detail]
        if self.warning:
            lines.append("  warning  " + self.warning.replace("\n", "\n           "))
        return "\n".join(lines)


def conformance(
    strategy: str | type[Strategy],
    plugins: Sequence[str] = (),
    parameters: Mapping[str, Any] | None = None,
    *,
    cases: int = CASES,
    seed: int = 0,
    allow: Sequence[str] = (),
    catalog: Catalog | None = None,
    checks: Sequence[str] = (),
) -> Report:
    """Run every check on the corner cases and on `cases` random clusters.

    Args:
        strategy: A name, "./file.py:Class", or a class at the top level of a file.
        plugins: Plugins to load with it, as for `Host.load`.
        parameters: Parameters of the strategy and options of the plugins.
        cases: Number of random clusters.
        seed: Seed of the random clusters.
        allow: Checks that may fail: a strategy that holds tasks back on purpose fails "all-placed".
        catalog: Catalog for names; by default the installed one.
        checks: Only these checks; by default all.

    Raises:
        UnknownPlugin: There is no strategy or plugin of that name.
        PluginError: One cannot be loaded, or `allow` or `checks` names an unknown check.
        LimitExceeded: It was too slow or too large for the process of `catalog`.
    """
    known = load_installed() if catalog is None else catalog
    strategy = to_spec(strategy, known)
    subject = StrategyUnderTest.load(strategy, plugins, dict(parameters or {}), known)
    subject.fresh()
    unknown = sorted({*allow, *checks} - set(CHECKS))
    if unknown:
        raise api.PluginError(strategy, "", f"there is no check {unknown[0]!r}; there are: {', '.join(CHECKS)}")
    rng = random.Random(seed)
    drawn = [random_case(rng) for _ in range(cases)]
    tried = [*CORNERS.values(), *(with_run_times(case, rng) for case in drawn)]

    def other() -> tuple[str, Case | None]:
        return find_hash_differences([strategy], plugins, subject.parameters, tried).get(strategy, ("", None))

    def run(name: str) -> Result:
        own, clusters = subject.without_hosts(), tried
        if name == "moves-planned" and "affinity" in known.plugins:
            own, clusters = own._replace(plugins=with_default_plugins(own.plugins)), with_affinity(tried, rng)
        return replace(_result(name, *CHECKS[name], own, clusters, other), allowed=name in allow)

    results = tuple(run(name) for name in CHECKS if not checks or name in checks)
    report = Report(strategy=strategy, plugins=tuple(plugins), seed=seed, results=results)
    is_planned = subject.planned and not any(one.broken for one in results if one.check == "moves-planned")
    warnings = describe_refusals(list(subject.planned.items())) if is_planned else []
    if report.passed and not _decides(subject.without_hosts(), tried):
        warnings.append("score returned None for every task, so the node with the lowest id gets it; return Scores")
    return replace(report, warning="\n".join(warnings))


def assert_conforms(strategy: str | type[Strategy], plugins: Sequence[str] = (), **options: Any) -> None:
    """Fail with the whole report unless `conformance` with these arguments passes."""
    report = conformance(strategy, plugins, **options)
    assert report.passed, f"\n{report}"


def class_spec(cls: type[Strategy]) -> str:
    """Return the spec of a class in a file: "/path/file.py:Class"."""
    return f"{inspect.getsourcefile(cls)}:{cls.__name__}"


def to_spec(strategy: str | type[Strategy], catalog: Catalog) -> str:
    """Return the name or "/path/file.py:Class" of a strategy. Other processes load it by that.

    Raises:
        PluginError: It is no strategy, or no other process can import it.
    """
    if isinstance(strategy, str):
        return strategy
    validate_strategy_class(strategy, getattr(strategy, "__name__", "strategy"))
    if strategy.name in catalog.strategies and load_strategy_class(strategy.name, catalog)[0] is strategy:
        return strategy.name
    if strategy.__qualname__ != strategy.__name__ or not getattr(inspect.getmodule(strategy), "__file__", None):
        raise api.PluginError(
            strategy.name, "", "the checks load it in other processes, wanted: a class at the top level of a file"
        )
    return class_spec(strategy)


def _result(
    name: str, promise: str, check: _Check | None, subject: StrategyUnderTest, tried: Sequence[Case], other: _Other
) -> Result:
    if check is None:
        broken, case = other()
        return Result(check=name, promise=promise, broken=broken, case=str(case or ""), cases=len(tried))

    def breaks(case: Case) -> str:
        try:
            return check(subject, case)
        except LimitExceeded:
            raise
        except api.PluginError as error:
            return str(error)
        except Exception as error:
            # A strategy can also cause errors in later code, for example by a plan for an unknown task.
            return api.summarize_exception(error)

    for count, case in enumerate(tried, 1):
        if breaks(case):
            least, broken = shrink(case, breaks)
            return Result(check=name, promise=promise, broken=broken, case=str(least), cases=count)
    return Result(check=name, promise=promise, cases=len(tried))


def _decides(subject: StrategyUnderTest, tried: Sequence[Case]) -> bool:
    """Return whether the strategy has its own `place` or `rebalance`, or scores the nodes of any cluster."""
    host = subject.host()
    strategy, cls = host.strategy, type(host.strategy)
    if cls.place is not Strategy.place or cls.rebalance is not Strategy.rebalance:
        return True
    for case in tried:
        groups, view = subject.find_groups(case)
        if any(strategy.score(group, view.nodes, view) is not None for group in groups):
            return True
    return False


# Checks. Each returns what failed, in a sentence, or "".


def _contract(subject: StrategyUnderTest, case: Case) -> str:
    host = subject.host()
    groups, view = subject.find_groups(case)
    host.place([], view)
    _, strategy = host.place(groups, view)
    for group in groups:
        view.refusals(group)
        host.standing(strategy, group, view)
    host.sample_measures(view)
    return ""


def _scores(subject: StrategyUnderTest, case: Case) -> str:
    groups, view = subject.find_groups(case)
    for group in groups:
        total = view.scores(group)
        if not np.isfinite(total).all():
            at = int(np.flatnonzero(~np.isfinite(total))[0])
            return f"the score of node {view.nodes.ids[at]} for {group.service_name} is {total[at]}"
    return ""


def _shortcuts(subject: StrategyUnderTest, case: Case) -> str:
    host = subject.host()
    return next(find_wrong_shortcuts(host, *subject.find_groups(case)), "")


def _find_objection(
    objection: Callable[[NodeAccounting, int, int], str], subject: StrategyUnderTest, case: Case
) -> str:
    accounting = NodeAccounting(case)
    for service, node, task in _placed(subject.place(case)):
        why = objection(accounting, service, node)
        if why:
            return f"the task {task} was placed on node n{node:02}: {why}"
        accounting.add_tasks(service, node)
    return ""


def _all_placed(subject: StrategyUnderTest, case: Case) -> str:
    harness = subject.place(case)
    view = harness.seen(subject.host())
    for name, why in sorted(harness.pending().items()):
        room = view.capacity(view.group_of(harness.task(name).service_id))
        if room.any():
            return f"the task {name} waits ({why}), though node {view.nodes.ids[int(room.argmax())]} could take it"
    return ""


def _deterministic(subject: StrategyUnderTest, case: Case) -> str:
    fresh = subject.fresh()
    first = trace_decisions(case, subject.host()) if fresh.registry.moving_plugins else trace_of(subject.place(case))
    second = trace_decisions(case, fresh)
    return _difference(first, second, "two runs with the same seed, the first on a host that has run other clusters,")


def _plan_is_apply(subject: StrategyUnderTest, case: Case) -> str:
    host = subject.host()
    groups, view = subject.find_groups(case)
    plan, _ = host.place(groups, view)
    expected = view.after(plan)
    harness = case.desk(subject.host(1))
    seen = harness.seen()
    planned = {
        (placement.group, view.nodes.ids[node]): count
        for placement in plan.placements
        for node, count in zip(placement.nodes.tolist(), placement.counts.tolist(), strict=True)
    }
    made: dict[tuple[str, str], int] = {}
    for service, node, _ in _placed(harness):
        key = (f"{service_name(service)}@1", f"n{node:02}")
        made[key] = made.get(key, 0) + 1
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
    check: Callable[[Case, SchedulerHarness, MoveProposer], str], subject: StrategyUnderTest, case: Case
) -> str:
    host = subject.host()
    for proposer in host.registry.proposers:
        if broken := check(case, begin_trial(case, host, proposer), proposer):
            return broken if len(host.registry.proposers) == 1 else f"{proposer.name}: {broken}"
    return ""


def _moves_fit(case: Case, harness: SchedulerHarness, proposer: MoveProposer) -> str:
    accounting = NodeAccounting(replace(case, services=tuple(replace(wanted, running=()) for wanted in case.services)))
    at = {task.id: (int(task.service_id[1:]), int(task.node_id[1:])) for task in harness.view.tasks() if task.node_id}
    for service, node in at.values():
        accounting.add_tasks(service, node)
    moves = propose_moves(harness, proposer)
    for move in moves:
        service, node = at[move.task]
        if int(move.to[1:]) == node:
            return f"the task {move.task} is moved to where it is"
        accounting.add_tasks(service, node, -1)
    for move in moves:
        service, target = at[move.task][0], int(move.to[1:])
        why = accounting.objection(service, target)
        if why:
            return f"after all moves, {move.task} has no room on {move.to}: {why}"
        accounting.add_tasks(service, target)
    return ""


def _calm(case: Case, harness: SchedulerHarness, proposer: MoveProposer) -> str:
    most = PLANS_PER_TASK * sum(wanted.count + sum(wanted.running) for wanted in case.services)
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


def _moves_planned(subject: StrategyUnderTest, case: Case) -> str:
    host = subject.host()
    if host.registry.proposers:  # The host raises each fault. Refusals do no harm, and become warnings.
        subject.planned[case] = plan_rebalance(run_placed_tasks(case, host, AGE))
    return ""


def _apply_move(harness: SchedulerHarness, move: Move) -> None:
    old = harness.task(move.task)
    new = replace(old, id=api.TaskId(f"{old.id}+"), node_id=move.to, status=api.TaskStatus(state=api.TaskState.RUNNING))
    harness.create(new)
    harness.propose(api.Delete(api.Task, old.id))


def _placed(harness: SchedulerHarness) -> Iterator[tuple[int, int, str]]:
    """Return (service, node, task) of all tasks that the scheduler placed, by task."""
    for task in sorted(harness.view.tasks(), key=lambda task: task.id):
        if task.node_id and task.status.state == api.TaskState.ASSIGNED:
            yield int(task.service_id[1:]), int(task.node_id[1:]), task.id


def _difference(first: Sequence[str], second: Sequence[str], what: str) -> str:
    for one, other in zip((*first, "the end"), (*second, "the end"), strict=False):
        if one != other:
            return f"{what} differ: {one}, then {other}"
    return ""


#: {name: (condition, check)}. None: the check runs in other processes, see `hash_seed`.
CHECKS: dict[str, tuple[str, _Check | None]] = {
    "contract": ("results have the right types, shapes and ranges, and plans fit", _contract),
    "scores": ("scores are finite and in their range", _scores),
    "no-overcommit": (
        "no node gets tasks that exceed its resources",
        partial(_find_objection, NodeAccounting.shortage),
    ),
    "filters-respected": (
        "no task is on a node that a filter refuses",
        partial(_find_objection, NodeAccounting.filter_objection),
    ),
    "all-placed": ("no task stays pending that fits on a node", _all_placed),
    "deterministic": ("the same seed gives the same decisions", _deterministic),
    "hash-seed": ("the same seed gives the same decisions under another PYTHONHASHSEED", None),
    "plan-is-apply": ("applying a plan has the result that the view predicted", _plan_is_apply),
    "shortcuts": ("the calls that the host leaves out would change nothing", _shortcuts),
    "moves-fit": ("all tasks have room after the moves", partial(_check_proposers, _moves_fit)),
    "calm": ("repeated plans for the same load come to an end", partial(_check_proposers, _calm)),
    "moves-planned": ("the rebalancer gets valid moves, also on clusters with hard affinity", _moves_planned),
}
