"""Tests of exclusions, budgets, requests of operators, and the state that a new leader loads."""

from collections.abc import Callable

import pytest
from msgspec.structs import replace
from rebalancer_harness import MONITOR, RebalancerHarness, ScriptedStrategy, all_on_one_node, move, node, service, task

from swarmlab.api import (
    Annotations,
    Instant,
    Mount,
    MountType,
    NodeDescription,
    NodeId,
    NodeSpec,
    NodeState,
    OutOfSequence,
    Placement,
    Precondition,
    ProposalDropped,
    RebalanceMove,
    RebalanceOrder,
    Resource,
    Resources,
    ServiceId,
    TaskId,
    TaskState,
    UpdateConfig,
    UpdateOrder,
)
from swarmlab.manager.mirrored_moves import repeat_settings
from swarmlab.manager.rebalancer import ManualPlans, PlanRequested, Rebalancer, configure, load_state, pause, resume
from swarmlab.manager.rebalancer.state import state_changes
from swarmlab.plugin import Host, Move, Moves, Strategy, Trigger


def ready(harness: RebalancerHarness, name: str = "n2") -> None:
    harness.state(name, NodeState.READY)
    harness.wait(1)


def answers(harness: RebalancerHarness, *moves: Move, before: float = 4.0) -> None:
    harness.strategy.answers.append(Moves(moves=moves, imbalance_before=before))


def setting(harness: RebalancerHarness, **given: str) -> None:
    changes, _ = configure(harness.view, {key.replace("_", "-"): value for key, value in given.items()})
    harness.commit(changes)


def refusal_reasons(harness: RebalancerHarness) -> dict[str, str]:
    """Return {task: reason} of the refused moves of the last plan."""
    return {refusal["task"]: refusal["why"] for refusal in harness.plans()[-1]["refused"]}


def results(harness: RebalancerHarness) -> list[tuple[str, str]]:
    return [(fields["task"], fields["outcome"]) for name, fields in harness.records if name == "rebalance-move"]


@pytest.fixture
def harness() -> RebalancerHarness:
    """A leader with four tasks on n1, which are old enough to move. n2 is DOWN."""
    return leading_harness(all_on_one_node())


def leading_harness(objects: list[object]) -> RebalancerHarness:
    harness = RebalancerHarness()
    harness.put(*objects)
    harness.become_leader()
    harness.wait(60)
    harness.strategy.triggers.clear()
    return harness


# --- exclusions


def with_service(**changes: object) -> list[object]:
    web = service(replicas=4)
    spec = web.spec
    if "labels" in changes:
        spec = replace(spec, annotations=Annotations("web", changes["labels"]))
    if "mounts" in changes:
        spec = replace(spec, task=replace(spec.task, container=replace(spec.task.container, mounts=changes["mounts"])))
    if "update" in changes:
        spec = replace(spec, update=changes["update"])
    web = replace(web, spec=spec)
    return [node("n1"), node("n2", NodeState.DOWN), web, *(task(slot, "n1", web) for slot in range(1, 5))]


DATA = Mount(type=MountType.VOLUME, source="data", target="/var/lib/data")
STOP_FIRST = UpdateConfig(order=UpdateOrder.STOP_FIRST)


@pytest.mark.parametrize(
    ("objects", "code", "why"),
    [
        (with_service(labels={"swarmlab.stateful": "true"}), "policy", "the service says swarmlab.stateful=true"),
        (
            with_service(labels={"swarmlab.rebalance": "nevr"}),
            "policy",
            "the service says swarmlab.rebalance=nevr, wanted: ",
        ),
        (with_service(mounts=(DATA,)), "volume", "it has a local volume at /var/lib/data (data)"),
        (
            with_service(update=STOP_FIRST, labels={"swarmlab.rebalance.max-unavailable": "0"}),
            "policy",
            "it would have to stop first, but the service allows no unavailable replica",
        ),
    ],
)
def test_excluded_tasks_stay(objects: list[object], code: str, why: str) -> None:
    harness = leading_harness(objects)
    answers(harness, move("web1"))
    ready(harness)
    assert harness.requested == []
    assert refusal_reasons(harness)["web1"].startswith(why)
    assert harness.rebalancer.term.blocked_moves == {code: 1}


@pytest.mark.parametrize(
    "objects",
    [
        with_service(labels={"swarmlab.stateful": "false"}),
        with_service(mounts=(DATA,), labels={"swarmlab.rebalance.allow": "one-replica, volumes"}),
    ],
)
def test_what_a_service_allows_may_move(objects: list[object]) -> None:
    harness = leading_harness(objects)
    answers(harness, move("web1"))
    ready(harness)
    assert [wanted.task for wanted in harness.requested] == ["web1"]


def test_a_young_task_stays_and_an_older_one_beside_it_goes_instead(harness: RebalancerHarness) -> None:
    setting(harness, min_age="30s")
    young = task(5, "n1", harness.view.service(ServiceId("web")))
    harness.put(young)
    answers(harness, move("web5"))
    ready(harness)
    assert [wanted.task for wanted in harness.requested] == ["web1"]


def test_a_plan_follows_when_young_tasks_are_old_enough() -> None:
    harness = RebalancerHarness()
    harness.put(*all_on_one_node())
    setting(harness, min_age="30s")
    harness.become_leader()
    answers(harness, move("web1"))
    answers(harness, move("web1"))
    ready(harness)
    assert refusal_reasons(harness)["web1"] == "it is younger than min-age (30s)"
    assert harness.rebalancer.term.blocked_moves == {"recent": 1}
    assert harness.rebalancer.automatic.has_pending_plan
    harness.wait(60)
    assert [wanted.task for wanted in harness.requested] == ["web1"]
    assert harness.strategy.triggers[-1] == Trigger("drift")
    harness.finish(harness.requested[0])
    harness.wait(60)
    assert not harness.rebalancer.automatic.has_pending_plan


def test_a_slot_that_was_moved_stays_for_the_cool_down() -> None:
    harness = leading_harness([*all_on_one_node(2)])
    setting(harness, min_age="0s")
    answers(harness, move("web1"))
    ready(harness)
    harness.finish(harness.requested[0])
    harness.wait(2)
    harness.put(node("n3"))
    answers(harness, Move(TaskId("web1+"), NodeId("n3"), "again"))
    harness.wait(1)
    assert refusal_reasons(harness)["web1+"].startswith("its slot was moved")
    assert "stays for 10m" in refusal_reasons(harness)["web1+"]
    assert harness.rebalancer.term.blocked_moves == {"recent": 1}
    assert len(harness.requested) == 1


# --- budgets


def test_the_budget_of_the_cluster_holds_and_frees_with_time(harness: RebalancerHarness) -> None:
    setting(harness, cluster_moves="2", window="10m")
    answers(harness, move("web1"), move("web2"), move("web3"))
    ready(harness)
    assert [wanted.task for wanted in harness.requested] == ["web1", "web2"]
    assert refusal_reasons(harness)["web3"] == "the budget of the cluster is used up: 2 of 2 moves in 10m"
    for wanted in list(harness.requested):
        harness.finish(wanted)
    answers(harness, move("web3"))
    harness.wait(5)
    assert len(harness.requested) == 2
    answers(harness, move("web3"))
    harness.wait(11 * 60)
    assert [wanted.task for wanted in harness.requested] == ["web1", "web2", "web3"]


@pytest.mark.parametrize(("key", "whose"), [("service_moves", "the service"), ("node_moves", "node n1")])
def test_the_budgets_of_services_and_nodes(harness: RebalancerHarness, key: str, whose: str) -> None:
    setting(harness, **{key: "1"})
    answers(harness, move("web1"), move("web2"))
    ready(harness)
    assert [wanted.task for wanted in harness.requested] == ["web1"]
    assert refusal_reasons(harness)["web2"] == f"the budget of {whose} is used up: 1 of 1 moves in 10m"
    assert harness.rebalancer.term.blocked_moves == {"budget": 1}


def test_a_failed_move_counts_and_stops_the_rest_of_its_service(harness: RebalancerHarness) -> None:
    setting(harness, arrivals="1")
    answers(harness, move("web1"), move("web2"), move("web3"))
    ready(harness)
    assert [wanted.task for wanted in harness.requested] == ["web1"]
    harness.observe(harness.begin(harness.requested[0]), TaskState.FAILED)
    assert results(harness) == [("web1", "failed"), ("web2", "left"), ("web3", "left")]
    assert load_state(harness.view).plans[-1].state == "stopped"
    assert len(load_state(harness.view).made) == 1
    assert len(harness.requested) == 1


def test_moves_to_one_node_begin_as_others_end(harness: RebalancerHarness) -> None:
    setting(harness, arrivals="2")
    answers(harness, *(move(f"web{number}") for number in range(1, 5)))
    ready(harness)
    assert len(harness.requested) == 2
    harness.finish(harness.requested[0], monitor=0)
    assert len(harness.requested) == 3
    harness.finish(harness.requested[1], monitor=0)
    harness.finish(harness.requested[2], monitor=0)
    harness.finish(harness.requested[3])
    assert results(harness) == [(f"web{number}", "moved") for number in range(1, 5)]
    assert harness.done() == [{"moved": 4, "failed": 0}]


def test_stop_first_moves_of_a_service_begin_one_at_a_time() -> None:
    harness = leading_harness(with_service(update=STOP_FIRST))
    answers(harness, move("web1"), move("web2"))
    ready(harness)
    assert [wanted.task for wanted in harness.requested] == ["web1"]


# --- operators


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
    seen: list[list[str]] = []

    def look(view: object) -> Moves:
        seen.append(sorted(view.services))
        return Moves(moves=(move("api1"), Move(TaskId("api2"), NodeId("n3"), "because")))

    harness.strategy.answers = [look, look]
    plans = manual_plans(harness)
    scoped = plans.plan(harness.view, Instant(harness.now), RebalanceOrder(services=(api.id,), nodes=(NodeId("n3"),)))
    assert set(map(tuple, seen)) == {("api",)}
    assert [one.task for one in scoped.moves] == ["api2"]
    assert scoped.lower_bound == 0, "nothing is proven of a part of a plan"


def test_a_service_with_the_policy_plan_moves_on_request_only() -> None:
    harness = leading_harness(with_service(labels={"swarmlab.rebalance": "plan"}))
    harness.strategy.answers = [fixed(move("web1"))] * 2
    ready(harness)
    assert refusal_reasons(harness)["web1"] == "the service says swarmlab.rebalance=plan"
    assert len(manual_plans(harness).plan(harness.view, Instant(harness.now), RebalanceOrder()).moves) == 1


# --- oscillation


def test_an_oscillation_halts_it_until_an_operator_resumes_it(harness: RebalancerHarness) -> None:
    answers(harness, move("web1"))
    ready(harness)
    harness.finish(harness.requested[0])
    answers(harness, Move(TaskId("web1+"), NodeId("n1"), "no, back"))
    harness.wait(2)
    assert len(harness.requested) == 1
    assert "moves a slot back" in harness.rebalancer.term.state.halted
    assert [name for name, _ in harness.records].count("rebalance-halted") == 1
    harness.put(node("n3"))
    harness.wait(600)
    calls = len(harness.strategy.triggers)
    harness.commit(resume(harness.view)[0])
    harness.wait(1)
    assert len(harness.strategy.triggers) == calls + 1


@pytest.mark.parametrize("imbalance", [0.0, 4.0])
def test_single_moves_go_on_although_the_imbalance_is_unreported_or_stays(imbalance: float) -> None:
    harness = leading_harness(all_on_one_node(9))
    setting(harness, halt_after="3")
    for number in range(1, 7):
        answers(harness, move(f"web{number}"), before=imbalance)
    ready(harness)
    for _ in range(6):
        if harness.rebalancer.term.executor.execution is None:
            break
        harness.finish(harness.requested[-1])
        harness.wait(1)
    assert (len(harness.requested), harness.rebalancer.term.state.halted) == (6, "")


def test_plans_with_progress_go_on(harness: RebalancerHarness) -> None:
    for number, before in enumerate((4.0, 3.0, 2.0, 1.0), 1):
        answers(harness, move(f"web{number}"), before=before)
    ready(harness)
    for _ in range(4):
        harness.finish(harness.requested[-1])
        harness.wait(1)
    assert len(harness.requested) == 4
    assert harness.rebalancer.term.state.halted == ""


# --- state in the store


def test_a_failed_proposal_is_made_again_after_a_back_off(harness: RebalancerHarness) -> None:
    """No move begins before it is saved."""
    harness.meanwhile = [ProposalDropped("no quorum"), ProposalDropped("no quorum")]
    answers(harness, move("web1"))
    ready(harness)
    assert (harness.proposals, harness.requested) == (1, [])
    harness.wait(0.9)
    assert (harness.proposals, harness.requested) == (1, [])
    harness.wait(2)
    assert harness.proposals == 3
    assert [wanted.task for wanted in harness.requested] == ["web1"]
    assert len(load_state(harness.view).made) == 1


def test_a_concurrent_pause_takes_effect(harness: RebalancerHarness) -> None:
    """The pause is committed during the first proposal. The proposal is made again, and nothing moves."""
    setting(harness, drift="6m")
    harness.meanwhile = [lambda: harness.commit(pause(harness.view, "wait")[0])]
    answers(harness, move("web1"))
    ready(harness)
    assert harness.requested == []
    assert results(harness) == [("web1", "left")]
    assert load_state(harness.view).paused == "wait"
    assert load_state(harness.view).plans[-1].state == "stopped"


# --- change of leader


def test_budgets_survive_the_leader(harness: RebalancerHarness) -> None:
    """This includes a failed move whose task is deleted."""
    setting(harness, cluster_moves="1")
    answers(harness, move("web1"))
    ready(harness)
    new = harness.begin(harness.requested[0])
    harness.observe(new, TaskState.FAILED)
    harness.drop(harness.view.task(new))
    harness.commit(resume(harness.view)[0])
    harness.become_leader()
    answers(harness, move("web2"))
    harness.wait(1)
    assert refusal_reasons(harness)["web2"] == "the budget of the cluster is used up: 1 of 1 moves in 10m"


def test_a_plan_of_an_earlier_leader_is_dropped_and_its_moves_are_awaited(harness: RebalancerHarness) -> None:
    setting(harness, arrivals="1")
    answers(harness, move("web1"), move("web2"))
    ready(harness)
    new = harness.begin(harness.requested[0])
    harness.strategy.triggers.clear()
    harness.become_leader()
    harness.wait(60)
    assert harness.strategy.triggers == []
    [record] = load_state(harness.view).plans
    assert (record.state, record.why) == ("dropped", "the leader changed")
    assert [fields["plan"] for name, fields in harness.records if name == "rebalance-dropped"] == [1]
    harness.observe(new, TaskState.RUNNING)
    harness.observe("web1", TaskState.SHUTDOWN, TaskState.SHUTDOWN)
    harness.wait(MONITOR + 1)
    assert harness.strategy.triggers == [Trigger("drift")]
    assert len(harness.requested) == 1


def test_flapping_nodes_survive_the_leader(harness: RebalancerHarness) -> None:
    for _ in range(3):
        harness.bounce("n2")
        harness.wait(2)
    assert harness.rebalancer.term.triggers.arrivals.flapping == ("n2",)
    harness.become_leader()
    assert harness.rebalancer.term.triggers.arrivals.flapping == ("n2",)
    answers(harness, move("web1"))
    harness.wait(1)
    assert refusal_reasons(harness)["web1"] == "the target is flapping"
    harness.wait(61)
    assert harness.rebalancer.term.triggers.arrivals.flapping == ()
    assert load_state(harness.view).suspects == ()


def test_an_invalid_state_halts_it(harness: RebalancerHarness) -> None:
    setting(harness, cluster_moves="5")
    [current] = harness.view.all(Resource)
    harness.change(replace(current, payload=replace(current.payload, value=b"{")))
    ready(harness)
    assert harness.strategy.triggers == []
    assert "cannot be decoded" in harness.rebalancer.term.state.halted


# --- conflicts with the placement strategy


class Packing(ScriptedStrategy):
    """A placement strategy that packs tasks and plans no moves."""

    name = "packing"
    aim = "pack"
    rebalance = Strategy.rebalance


def test_otaru_2805_automatic_plans_that_contradict_the_placement_are_refused() -> None:
    host = Host(Packing(), catalog=Host.load("spread").registry.catalog)
    harness = RebalancerHarness()
    harness.rebalancer = Rebalancer(host)
    harness.put(*all_on_one_node())
    setting(harness, mode="auto")
    harness.become_leader()
    harness.wait(1)
    [why] = [fields["reason"] for name, fields in harness.records if name == "rebalance-refused"]
    assert "its aim is to spread tasks, and packing, which places them, aims to pack them" in why
    status = ManualPlans(host, harness.rebalancer).status(Instant(harness.now))
    assert (status.strategy, status.conflict) == ("", why)
