"""Trials of strategies and plugins that move tasks: their proposals, and what the planner makes of them."""

import random
from collections.abc import Iterable, Sequence

from msgspec.structs import replace

from swarmlab import api
from swarmlab.plugin import Group, Move, MoveRules, Strategy, Trigger
from swarmlab.plugin.move_rules import split_list
from swarmlab.plugin_host.discovery.registry import MoveProposer
from swarmlab.plugin_host.host import Host
from swarmlab.scheduling.facts.task_states import is_live
from swarmlab.scheduling.orchestrator.slots import ServiceContext
from swarmlab.scheduling.rebalancer.guards.rules import VettingContext
from swarmlab.scheduling.rebalancer.planner import plan_moves
from swarmlab.scheduling.rebalancer.state import RebalancerState, load_state
from swarmlab.scheduling.rebalancer.vetted_plan import VettedPlan
from swarmlab.scheduling.scheduler.removal.scale_down import choose_removals
from swarmlab.testing.cases import Case, Machine, ServiceCase, service_name
from swarmlab.testing.desk import SchedulerHarness
from swarmlab.testing.sampled_case import AnyCase
from swarmlab.testing.trace import trace_of

#: Age of the tasks in a trial, so that neither a guard nor a proposer finds them too young.
AGE = api.Duration(365 * 24 * api.HOUR)
#: Uneven clusters in which the obvious move breaks a hard term: that of the moved service, or that of the other one.
AFFINITY_CORNERS = tuple(
    Case(
        (Machine(),) * len(moved),
        (ServiceCase(count=0, running=moved, affinity=own), ServiceCase(count=0, running=other, affinity=others)),
    )
    for moved, own, other, others in (
        ((4, 0), "service==s1", (1, 0), ""),
        ((1, 1, 0), "", (4, 4, 0), "service==s0"),
        ((4, 0), "service!=s1", (0, 1), ""),
        ((4, 0), "", (0, 1), "service!=s0"),
    )
)


def plan_rebalance(harness: SchedulerHarness, trigger: Trigger | None = None) -> VettedPlan:
    """Return the plan that a rebalancer with the stored settings makes now, with its `moves` and the `refused` ones.

    Nothing moves. The default trigger is that of `rebalance plan`. New tasks stay, so let some time pass first.
    """
    state = RebalancerState(settings=load_state(harness.view).settings)
    context = VettingContext(harness.view, state, trigger or Trigger("manual"), (), harness.now)
    context = context._replace(history=harness.columns.failure_history())
    return plan_moves(context, harness.host, harness.host.registry.find_proposers())


def with_affinity(cases: Sequence[Case], rng: random.Random) -> list[Case]:
    """Return `AFFINITY_CORNERS` and the cases. In each that has several services, one has a term about another."""
    found = list(AFFINITY_CORNERS)
    for case in cases:
        services = list(case.services)
        if len(services) > 1:
            owner, other = rng.sample(range(len(services)), 2)
            term = f"service{rng.choice(('==', '!='))}{service_name(other)}"
            services[owner] = replace(services[owner], affinity=term)
        found.append(replace(case, services=tuple(services)))
    return found


def run_placed_tasks(case: AnyCase, host: Host, age: int = 0) -> SchedulerHarness:
    """Return a harness on which all tasks that could be placed are running. Those of a `Case` have that age."""
    return _run_tasks(case, case.desk(host), age)


def _run_tasks(case: AnyCase, harness: SchedulerHarness, age: int) -> SchedulerHarness:
    for task in list(harness.view.tasks()):
        if task.status.state == api.TaskState.ASSIGNED:
            harness.report(task.id, api.TaskState.RUNNING)
    if isinstance(case, Case):  # A sampled one has its own ages, and samples that would get stale.
        harness.now = api.after(harness.now, age)  # No timer fires: a strategy may request a round every second.
    return harness


def begin_trial(case: AnyCase, host: Host, proposer: MoveProposer) -> SchedulerHarness:
    """Return the running cluster for `propose_moves`. Checks of strategies have always had new tasks."""
    return run_placed_tasks(case, host, 0 if isinstance(proposer.source, Strategy) else AGE)


def propose_moves(harness: SchedulerHarness, proposer: MoveProposer) -> tuple[Move, ...]:
    """Return the moves of one proposer, before any guard."""
    view, settings, rules = harness.seen(), load_state(harness.view).settings, MoveRules()
    rules.allowed, rules.shared = split_list(settings.allow), split_list(settings.shared)
    view.set_move_rules(rules)
    return harness.host.rebalance(view, Trigger("manual"), proposer).moves


def trace_decisions(case: AnyCase, host: Host) -> list[str]:
    """Return the trace of the cluster's placement, and a line for each later move and removal of a plugin."""
    harness = case.desk(host)
    lines = trace_of(harness)
    if plugins := [one for one in host.registry.proposers if not isinstance(one.source, Strategy)]:
        _run_tasks(case, harness, AGE)
    moves = ((one.name, move) for one in plugins for move in propose_moves(harness, one))
    return [*lines, *(f"{name} moves {move.task} to {move.to}" for name, move in moves), *trace_scale_downs(case, host)]


def trace_scale_downs(case: AnyCase, host: Host) -> list[str]:
    """Return the order in which the policies would scale each running service down to one replica."""
    if not host.has_scale_down_policy(Group(id="")):
        return []
    harness, lines = run_placed_tasks(case, host, AGE), []
    for service in (each for each in harness.view.services() if each.spec.replicated is not None):
        slots = {task.slot: [task] for task in harness.view.tasks_of(service.id) if is_live(task)}
        removals = choose_removals(ServiceContext(service, harness.view, harness.now), slots, 1, harness.seen(), host)
        lines += [f"{slots[slot][0].id} is removed" for slot in removals]
    return lines


def count_moves(plans: Iterable[VettedPlan]) -> int:
    """Return the number of moves that were proposed for these plans."""
    return sum(len(plan.moves) + len(plan.refused) for plan in plans)


def describe_refusals(plans: Sequence[tuple[AnyCase, VettedPlan]]) -> list[str]:
    """Return a warning for each kind of refusal, hard rules first, each with the smallest cluster that has one."""
    total = count_moves(plan for _, plan in plans)
    if not total:
        return [f"it proposed no move on {len(plans)} clusters, so none was checked"]
    by_code: dict[str, list[tuple[AnyCase, Move]]] = {}
    for case, plan in plans:
        for move in plan.refused:
            by_code.setdefault(move.why.code if isinstance(move.why, api.Reason) else "", []).append((case, move))
    warnings = []
    for code in sorted(by_code, key=lambda code: (code != "rule", code)):
        cluster, move = min(by_code[code], key=lambda found: len(str(found[0])))
        refused = f"the rebalancer would refuse {len(by_code[code])} of {total} moves"
        example = cluster.with_names(f"{move.task} to {move.to}: {move.why}")
        warnings.append(f"{refused}, such as {example}\nsmallest case: {cluster}")
    return [*warnings, "view.movable_tasks() and view.move_targets(task) say what it accepts"] if warnings else []
