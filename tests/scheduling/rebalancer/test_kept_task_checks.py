"""Which tasks a plan for a Docker Swarm checks, if some node is fragile or gone."""

from msgspec.structs import replace

from swarmlab import api
from swarmlab.framework.store import apply
from swarmlab.plugin import Move, Trigger
from swarmlab.plugin_host.host import Host
from swarmlab.scheduling.moves import PROMISE_EXTENSION, START_FIRST, STOP_FIRST, MovePromise, to_promise_resource
from swarmlab.scheduling.rebalancer.guards.move_checks import LEAVES_GAP, MoveChecks
from swarmlab.scheduling.rebalancer.guards.proposer_rules import ProposerRules, create_view
from swarmlab.scheduling.rebalancer.guards.rules import SlotRules, VettingContext
from swarmlab.scheduling.rebalancer.state import RebalancerState
from swarmlab.scheduling.scheduler.views.object_views import to_task_view
from swarmlab.scheduling.scheduler.views.scheduler_columns import SchedulerColumns
from swarmlab.testing import START, a_node, a_service, a_task, a_view

NOW = START + api.HOUR
DOCKER = MovePromise(edits_placement=True, default_order=START_FIRST)
NEAR, FAR = a_service("near", 2), a_service("far", 2)


def running(name, service, node, slot=1):
    task = a_task(name, service, node=node, slot=slot)
    return replace(task, status=api.TaskStatus(state=api.TaskState.RUNNING, timestamp=START))


def a_context(*tasks):
    """Return a cluster with three nodes, whose first is fragile: a write of it would stop a misplaced task."""
    misplaced = a_service("misplaced", constraints=["node.labels.zone==b"])
    promises = [to_promise_resource(service.id, DOCKER) for service in (NEAR, FAR)]
    objects = misplaced, NEAR, FAR, running("misplaced.1", misplaced, "n1"), PROMISE_EXTENSION, *promises, *tasks
    snapshot = a_view(*(a_node(f"n{at}") for at in (1, 2, 3)), *objects)
    return VettingContext(snapshot, RebalancerState(), Trigger("drift"), (), NOW)._replace(columns=SchedulerColumns())


def test_a_change_of_another_service_concerns_only_those_with_a_task_on_a_fragile_node(monkeypatch):
    def list_movable(context):
        view = create_view(context, host, ProposerRules(context, MoveChecks(context), {}))
        return sorted(task.id for task in view.movable_tasks())

    near = running("near.1", NEAR, "n1"), running("near.2", NEAR, "n2", 2)
    before = a_context(*near, running("far.1", FAR, "n2"), running("far.2", FAR, "n3", 2))
    host, check, checked = Host.load("spread", strict=True), SlotRules.check_task, set()
    assert list_movable(before) == ["far.1", "far.2", "near.1", "near.2"]
    monkeypatch.setattr(SlotRules, "check_task", lambda *given: checked.add(given[1].id) or check(*given))
    created = api.Create(a_task("alone", node="n3"))
    after = before._replace(snapshot=apply(before.snapshot, [[created]], NOW, before.snapshot.version + 1).snapshot)
    assert list_movable(after) == ["far.1", "far.2", "near.1", "near.2"]
    assert checked == {"near.1", "near.2"}


def test_the_move_of_a_task_whose_node_was_removed_harms_nothing():
    context = a_context(running("far.1", FAR, "removed"))
    rules, task = SlotRules(context), context.snapshot.task("far.1")
    assert rules.check_task(to_task_view(task, NOW), rules.view_of(FAR)) is None


def test_a_task_that_the_plan_excludes_has_no_targets():
    context = a_context(running("far.1", FAR, "n2"), running("far.2", FAR, "n3", 2))
    rules = ProposerRules(context, MoveChecks(context), {"far.1": api.Reason("recent", "it has just moved")})
    view = create_view(context, Host.load("spread", strict=True), rules)
    view.set_move_rules(rules, rules.find_targets)
    assert [view.move_targets(view.task(name)).any() for name in ("far.1", "far.2")] == [False, True]


def test_an_only_replica_that_would_stop_first_stays_because_of_the_gap():
    only = a_service("only")
    checks = MoveChecks(a_context(only, running("only.1", only, "n2")))
    move = Move("only.1", "", "", service="only", slot=1, source="n2", order=STOP_FIRST)
    assert checks.check_departure(move) == LEAVES_GAP
