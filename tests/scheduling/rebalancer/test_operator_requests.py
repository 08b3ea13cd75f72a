"""What operators ask of the rebalancer: pauses, modes, triggers and manual plans."""

from collections.abc import Callable
from queue import SimpleQueue

import pytest
from msgspec.structs import replace
from rebalancer_harness import (
    RebalancerHarness,
    all_on_one_node,
    answers,
    leading_harness,
    move,
    node,
    ready,
    refusal_reasons,
    results,
    service,
    setting,
    task,
    with_service,
)

from swarmlab.api import (
    Annotations,
    Instant,
    NodeDescription,
    NodeId,
    NodeSpec,
    NodeState,
    OutOfSequence,
    Placement,
    Precondition,
    RebalanceMove,
    RebalanceOrder,
    Resources,
    ServiceId,
    TaskId,
    TaskState,
)
from swarmlab.control_plane.virtual.mirrored_moves import repeat_settings
from swarmlab.plugin import Move, Moves, Trigger
from swarmlab.scheduling.rebalancer import ManualPlans, PlanRequested, load_state, pause, resume
from swarmlab.scheduling.rebalancer.state import state_changes


@pytest.fixture
def harness() -> RebalancerHarness:
    """A leader with four tasks on n1, which are old enough to move. n2 is DOWN."""
    return leading_harness(all_on_one_node())


@pytest.mark.parametrize(("halted", "count"), [("", 2), ("db has stopped", 0)])
def test_a_mere_pause_keeps_the_count_of_failed_plans(harness: RebalancerHarness, halted: str, count: int) -> None:
    harness.commit(state_changes(harness.view, lambda state: replace(state, halted=halted, failed_plans=2)))
    harness.commit(pause(harness.view, "deployment")[0])
    paused = harness.view
    harness.commit(resume(harness.view)[0])
    assert load_state(harness.view).failed_plans == count
    # A shadow or a replay repeats the operator's commands.
    [action] = repeat_settings(paused, harness.view, paused)
    assert action.object.payload == harness.view.get(type(action.object), action.object.id).payload


@pytest.mark.parametrize("is_paused_first", [True, False])
def test_a_pause_and_a_halt_are_both_reported(harness: RebalancerHarness, is_paused_first: bool) -> None:
    steps = [
        ("rebalance-paused", "deployment", lambda: pause(harness.view, "deployment")[0]),
        ("rebalance-halted", "harm", lambda: state_changes(harness.view, lambda state: replace(state, halted="harm"))),
    ]
    for name, reason, changes in steps if is_paused_first else reversed(steps):
        harness.commit(changes())
        assert harness.records[-1] == (name, {"reason": reason})


def test_a_pause_cancels_waiting_moves_and_outlives_the_leader(harness: RebalancerHarness) -> None:
    setting(harness, arrivals="1")
    answers(harness, move("web1"), move("web2"))
    ready(harness)
    harness.commit(pause(harness.view, "maintenance")[0])
    assert results(harness) == [("web2", "left")]
    harness.finish(harness.requested[0])
    assert results(harness) == [("web2", "left"), ("web1", "moved")]
    harness.become_leader()
    harness.put(node("n3"))
    harness.wait(600)
    assert len(harness.strategy.triggers) == 1
    assert harness.rebalancer.term.state.paused == "maintenance"
    harness.commit(resume(harness.view)[0])
    harness.wait(1)
    assert len(harness.strategy.triggers) == 2
    assert [name for name, _ in harness.records if name in ("rebalance-paused", "rebalance-resumed")] == [
        "rebalance-paused",
        "rebalance-resumed",
    ]


def test_there_is_no_resume_without_a_pause(harness: RebalancerHarness) -> None:
    with pytest.raises(Precondition, match="neither paused nor halted"):
        resume(harness.view)


def test_in_the_mode_plan_nothing_moves_by_itself(harness: RebalancerHarness) -> None:
    setting(harness, mode="plan")
    ready(harness)
    harness.put(node("n3"))
    harness.wait(3600)
    assert harness.strategy.triggers == []
    setting(harness, mode="auto")
    harness.wait(1)
    assert [trigger.kind for trigger in harness.strategy.triggers] == ["return"]


def test_hours_hold_what_is_due_until_they_begin(harness: RebalancerHarness) -> None:
    """The harness starts at 00:16:40, and the term begins a minute later."""
    setting(harness, hours="02:00-03:00")
    ready(harness)
    harness.wait(3600)
    assert harness.strategy.triggers == []
    harness.wait(3600)
    assert [trigger.kind for trigger in harness.strategy.triggers] == ["return"]


def test_the_schedule_triggers_plans(harness: RebalancerHarness) -> None:
    setting(harness, schedule="01:00,05:00")
    harness.strategy.triggers.clear()
    harness.wait(12 * 3600)
    assert [trigger.kind for trigger in harness.strategy.triggers].count("schedule") == 2


def test_labels_and_capacity_are_triggers(harness: RebalancerHarness) -> None:
    current = harness.view.node(NodeId("n1"))
    harness.change(replace(current, spec=NodeSpec(annotations=Annotations("", {"rack": "r1"}))))
    harness.wait(1)
    current = harness.view.node(NodeId("n1"))
    harness.change(replace(current, description=NodeDescription(hostname="n1", resources=Resources(10**9, 2**30))))
    harness.wait(1)
    web = harness.view.service(ServiceId("web"))
    placed = replace(web.spec.task, placement=Placement(constraints=("node.labels.rack == r1",)))
    harness.change(replace(web, spec=replace(web.spec, task=placed)))
    harness.wait(1)
    assert harness.strategy.triggers == [
        Trigger("labels", (NodeId("n1"),)),
        Trigger("capacity", (NodeId("n1"),)),
        Trigger("labels"),
    ]


def test_drift_triggers_a_plan_no_more_often_than_set(harness: RebalancerHarness) -> None:
    setting(harness, drift="5m")
    harness.wait(1)
    harness.strategy.triggers.clear()
    web = harness.view.service(ServiceId("web"))
    for slot in range(20, 60):
        harness.put(task(slot, "n1", web))
        harness.wait(30)
    assert [trigger.kind for trigger in harness.strategy.triggers] == ["drift"] * (20 * 60 // 300)
    harness.wait(3600)
    assert len(harness.strategy.triggers) <= 5


# --- manual plans


def manual_plans(harness: RebalancerHarness) -> ManualPlans:
    return ManualPlans(harness.rebalancer._host, harness.rebalancer)


def apply(harness: RebalancerHarness, plans: ManualPlans, order: RebalanceOrder) -> None:
    harness.step(PlanRequested(plans.validate_order(harness.view, Instant(harness.now), order)))


def fixed(*moves: Move) -> Callable[[object], Moves]:
    return lambda _: Moves(moves=moves)


def test_a_plan_that_still_holds_is_begun(harness: RebalancerHarness) -> None:
    setting(harness, mode="plan")
    ready(harness)
    harness.strategy.answers = [fixed(move("web1"))] * 3
    plans = manual_plans(harness)
    plan = plans.plan(harness.view, Instant(harness.now), RebalanceOrder())
    assert [(one.task, one.source, one.target, one.reason) for one in plan.moves] == [("web1", "n1", "n2", "because")]
    apply(harness, plans, RebalanceOrder(check_index=plan.check_index))
    assert [wanted.task for wanted in harness.requested] == ["web1"]
    with pytest.raises(Precondition, match="plan 1 is under way"):
        plans.validate_order(harness.view, Instant(harness.now), RebalanceOrder())
    harness.finish(harness.requested[0])
    [report] = plans.status(Instant(harness.now)).plans
    assert (report.number, report.state, report.trigger, report.moved) == (1, "done", "manual", 1)
    assert [(one.task, one.outcome) for one in report.results] == [("web1", "moved")]
    harness.wait(600)
    assert len(harness.requested) == 1


@pytest.mark.parametrize(
    ("happens", "why"),
    [
        (lambda harness: harness.state("n2", NodeState.DOWN), "node n2 no longer takes tasks"),
        (lambda harness: harness.drop(harness.view.task(TaskId("web1"))), "task web1 is gone"),
        (
            lambda harness: harness.observe("web1", TaskState.RUNNING, TaskState.SHUTDOWN),
            r"web.1 \(web1\) is being stopped; its state is RUNNING",
        ),
        (
            lambda harness: setting(harness, cluster_moves="0"),
            r"web.1 \(web1\) no longer goes to n2: the budget of the cluster is used up: 0 of 0 moves",
        ),
    ],
)
def test_a_stale_plan_is_refused_with_what_changed(
    harness: RebalancerHarness, happens: Callable[[RebalancerHarness], None], why: str
) -> None:
    setting(harness, mode="plan")
    named = harness.view.task(TaskId("web1"))
    harness.change(replace(named, service_annotations=Annotations("web")))
    ready(harness)
    harness.strategy.answers = [fixed(move("web1"))] * 2
    plans = manual_plans(harness)
    plan = plans.plan(harness.view, Instant(harness.now), RebalanceOrder())
    happens(harness)
    if harness.view.task(TaskId("web1")) is None:
        harness.strategy.answers = [fixed()]
    with pytest.raises(OutOfSequence, match=f"stale, and nothing was done: {why}"):
        plans.validate_order(harness.view, Instant(harness.now), RebalanceOrder(check_index=plan.check_index))
    assert harness.requested == []


def test_a_plan_from_a_file_does_not_depend_on_the_leader(harness: RebalancerHarness) -> None:
    setting(harness, mode="plan")
    ready(harness)
    given = RebalanceMove(
        task=TaskId("web1"), service=ServiceId("web"), source=NodeId("n1"), target=NodeId("n2"), reason=""
    )
    harness.strategy.answers = [fixed(move("web1"))] * 2
    plans = manual_plans(harness)
    with pytest.raises(OutOfSequence, match="check index 9: this leader has no plan with it"):
        plans.validate_order(harness.view, Instant(harness.now), RebalanceOrder(check_index=9))
    plans.validate_order(harness.view, Instant(harness.now), RebalanceOrder(check_index=9, given=True, moves=(given,)))


def test_a_scope_leaves_out_other_services_and_nodes(harness: RebalancerHarness) -> None:
    setting(harness, mode="plan", min_age="0s")
    api = service("api", replicas=2)
    harness.put(api, task(1, "n1", api), task(2, "n1", api), node("n3"))
    ready(harness)
    seen = SimpleQueue()  # A dry run would restore a list.

    def look(view: object) -> Moves:
        assert sorted(view.services) == ["api", "web"]
        seen.put(tuple(sorted({each.service for each in view.movable_tasks()})))
        return Moves(moves=(move("api1"), Move(TaskId("api2"), NodeId("n3"), "because")))

    harness.strategy.answers = [look, look]
    plans = manual_plans(harness)
    scoped = plans.plan(harness.view, Instant(harness.now), RebalanceOrder(services=(api.id,), nodes=(NodeId("n3"),)))
    assert {seen.get() for _ in range(seen.qsize())} == {("api",)}
    assert [one.task for one in scoped.moves] == ["api2"]
    assert scoped.lower_bound == 0, "nothing is proven of a part of a plan"


def test_a_service_with_the_policy_plan_moves_on_request_only() -> None:
    harness = leading_harness(with_service(labels={"swarmlab.rebalance": "plan"}))
    harness.strategy.answers = [fixed(move("web1"))] * 2
    ready(harness)
    assert refusal_reasons(harness)["web1"] == "the service says swarmlab.rebalance=plan"
    assert len(manual_plans(harness).plan(harness.view, Instant(harness.now), RebalanceOrder()).moves) == 1
