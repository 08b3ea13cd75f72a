"""Moves of pods on a model of Kubernetes: each disturbance at each step, and a kill at each step."""

from collections.abc import Callable, Iterator
from itertools import count

import pytest
from attached.kubernetes.kubernetes_model import COST, merge
from attached.kubernetes.move_cases import (
    AFTER,
    BEFORE,
    DISTURBANCES,
    LONG,
    UNREADY,
    budget,
    check_tidy,
    failures,
    moving,
    on_n2,
    on_pod,
    released,
    result,
    uneven,
)
from attached.kubernetes.move_harness import MoveHarness
from support.kubernetes.builders import deployment

from swarmlab import api

# --- a move without trouble


def test_a_move_releases_hints_opens_the_gate_and_evicts() -> None:
    harness = moving(budget(minAvailable=3))
    harness.run(LONG)
    check_tidy(harness)
    assert harness.model.serving() == AFTER
    assert result(harness) == ("moved", "")
    assert [request.path.split("/")[7:] for request in harness.handled][:4] == [[], ["status"], [], ["eviction"]]
    assert [name for name, _ in harness.process.records if name.startswith("move")] == ["move-begun", "moved"]
    assert not harness.plan().moves


def test_explain_names_the_move() -> None:
    harness = moving()
    harness.run(LONG)
    [task] = harness.process.core.view.tasks_on(api.NodeId("n3"))
    assert harness.process.core.explain(task.id).summary.startswith("moved to n3: ")


def test_a_released_pod_stays_in_its_service() -> None:
    harness = moving()
    harness.model.broken.add("n3")
    harness.run(10)
    assert released(harness.model)
    [service] = harness.process.core.view.services()
    assert len(harness.process.core.view.tasks_of(service.id)) == 4


def test_the_old_pod_stays_for_min_ready_seconds() -> None:
    harness = moving(spec={"minReadySeconds": 40})
    assert harness.run(LONG, until=lambda: harness.model.serving()["n3"])
    ready_at = harness.model.now
    assert harness.run(LONG, until=lambda: harness.model.evicted)
    assert harness.model.now - ready_at == api.seconds(40)


def test_the_only_replica_moves_under_a_budget_that_needs_it() -> None:
    other = deployment("other", 1)
    allow = {"swarmlab.rebalance.allow": "one-replica"}
    harness = uneven(budget(minAvailable=1), replicas=1, annotations=allow)
    harness.model.create(merge(other, {"spec": {"template": {"spec": {"nodeName": "n1"}}}}))
    harness.run(10)
    harness.start()
    assert harness.apply().moves
    harness.run(LONG)
    check_tidy(harness)
    assert result(harness) == ("moved", "")
    assert not harness.model.serving()["n1"]


# --- the family of disturbances


@pytest.mark.parametrize("name", DISTURBANCES)
def test_the_result_names_the_disturbance(name: str) -> None:
    disturb, why, closed = DISTURBANCES[name]
    harness = moving()
    model = harness.model
    assert harness.run(LONG, until=lambda: released(model))
    if name.startswith("new pod"):
        assert harness.run(LONG, until=lambda: harness.process.fields_of("move-begun"))
    old = released(model)
    disturb(model)
    harness.run(LONG)
    model.stopped.clear()
    harness.run(LONG)
    check_tidy(harness)
    outcome, text = result(harness)
    assert (outcome, failures(harness)) == ("moved" if why is None else "failed", closed)
    assert (why or "") in text
    if why is None:
        assert old not in model.objects["Pod"]
        assert model.serving()["n3"]
    elif closed or name.startswith("budget"):
        assert model.serving() == BEFORE
        assert old in model.objects["Pod"]


def run_case(name: str, disturb_at: int, kill_at: int | None, seed: int) -> bool:
    """Disturb a move before one step, and kill the process before one. Return whether the move has reached both."""
    harness = moving(seed=seed)
    model, end = harness.model, api.after(harness.model.now, api.seconds(LONG))
    has_ended = False
    for step in range(max(disturb_at, kill_at or 0) + 1):
        has_ended = has_ended or bool(harness.processes and harness.process.fields_of("rebalance-done"))
        if step == disturb_at:
            harness.disturbed_at = len(model.events)
            DISTURBANCES[name][0](model)
        if step == kill_at:
            harness.kill()
        elif not harness.processes and step % 7 == 0:
            harness.start()
        harness.step(end)
    try:
        if not harness.processes:
            harness.run(seed % 3 * 30)
            harness.start()
        harness.run(LONG)
        model.stopped.clear()
        harness.run(LONG)
        check_tidy(harness)
        if kill_at is None:
            result(harness)
    except AssertionError as error:
        error.add_note(f"run_case({name!r}, {disturb_at}, {kill_at}, {seed})")
        raise
    return not has_ended


def steps_of(run: Callable[[int], bool]) -> Iterator[int]:
    """Run a case for each step that the move reaches."""
    for step in count():
        if not run(step) or step > 150:
            return
        yield step


def test_a_kill_at_any_step_is_repaired() -> None:
    assert len(list(steps_of(lambda step: run_case("nothing", 0, step, step)))) > 15


@pytest.mark.long
@pytest.mark.parametrize("name", DISTURBANCES)
def test_a_disturbance_with_a_kill_does_no_harm(name: str) -> None:
    """A sample of the next test."""
    for step in range(len(name) % 5, 35, 5):
        run_case(name, step, step + step % 3 * 4, step)


@pytest.mark.long(anywhere=True)
@pytest.mark.timeout(900)
@pytest.mark.parametrize("name", DISTURBANCES)
def test_a_disturbance_at_any_step_with_a_kill_at_any_step_does_no_harm(name: str) -> None:
    """Each step gets the disturbance without a kill; every sixth also with a kill at each step."""
    for at in list(steps_of(lambda step: run_case(name, step, None, step)))[len(name) % 6 :: 6]:
        assert list(steps_of(lambda step, at=at: run_case(name, at, step, 100 * at + step)))


def test_a_later_run_finishes_the_move() -> None:
    harness = moving()
    assert harness.run(LONG, until=lambda: released(harness.model))
    harness.kill()
    harness.run(3600)
    assert harness.model.serving() == BEFORE
    harness.start()
    harness.run(LONG)
    check_tidy(harness)
    assert harness.model.serving() == AFTER


def test_a_released_pod_goes_with_its_deployment_while_no_process_runs() -> None:
    harness = moving()
    assert harness.run(LONG, until=lambda: released(harness.model))
    harness.kill()
    harness.model.delete("Deployment", "web")
    harness.run(LONG)
    assert not harness.model.all("Pod")


@pytest.mark.parametrize("name", ["nothing", "budget short", "another node", "rollout"])
def test_lost_answers_change_nothing(name: str) -> None:
    for seed in range(5):
        harness = moving(seed=seed)
        harness.loss = 0.3
        assert harness.run(LONG, until=lambda harness=harness: released(harness.model))
        DISTURBANCES[name][0](harness.model)
        harness.run(LONG)
        check_tidy(harness)
        assert result(harness)[0] == ("moved" if name == "nothing" else "failed")


@pytest.mark.parametrize("name", ["nothing", "budget short", "scaled down"])
def test_two_processes_that_both_act_do_no_harm(name: str) -> None:
    for seed in range(5):
        harness = moving(seed=seed)
        harness.start()
        assert harness.run(LONG, until=lambda harness=harness: released(harness.model))
        DISTURBANCES[name][0](harness.model)
        harness.run(LONG)
        check_tidy(harness)
        assert len(harness.model.evicted) <= 1


def test_only_the_process_that_acts_writes() -> None:
    harness = moving()
    first, second = harness.process, harness.start(is_acting=False)
    assert harness.run(LONG, until=lambda: released(harness.model))
    first.set_acting(False)
    harness.run(3600)
    assert len(harness.handled) == 1
    assert not second.core.is_moving
    second.set_acting(True)
    harness.run(LONG)
    check_tidy(harness)
    assert result(harness) == ("moved", "")


def test_a_stop_undoes_the_move() -> None:
    harness = moving()
    assert harness.run(LONG, until=lambda: harness.process.fields_of("move-begun"))
    harness.process.core.stop_moves()
    began = harness.model.now
    assert harness.run(LONG, until=lambda: not harness.process.core.is_moving)
    assert harness.model.now == began
    harness.kill()
    harness.run(LONG)
    check_tidy(harness)
    assert harness.model.serving() == BEFORE


@pytest.mark.parametrize(
    ("change", "why"),
    [
        (lambda harness: harness.process.core.stop_moves(), "was stopped"),
        (lambda harness: harness.process.set_acting(False), "this instance does not act"),
        (lambda harness: harness.model.set_node_ready("n3", False), "the target takes no tasks"),
        (lambda harness: harness.model.delete("Deployment", "web"), ""),
        (lambda _: None, "has not confirmed the release"),
    ],
)
def test_a_release_without_an_answer_is_repeated_only_while_the_move_may_begin(
    change: Callable[[MoveHarness], object], why: str
) -> None:
    harness = moving()
    harness.model.denied[""] = 503
    harness.run(5)
    change(harness)
    harness.run(LONG)
    check_tidy(harness)
    assert result(harness)[0] == "failed"
    assert why in result(harness)[1]


def test_a_refused_release_changes_nothing() -> None:
    harness = moving()
    harness.model.denied[""] = 403
    events = len(harness.model.events)
    harness.run(LONG)
    assert result(harness)[1].startswith("the pod cannot be released: status 403")
    assert (len(harness.model.events), len(harness.handled), failures(harness)) == (events, 1, [""])


def test_an_undo_is_repeated_until_it_is_allowed() -> None:
    harness = moving()
    model = harness.model
    assert harness.run(LONG, until=lambda: harness.process.fields_of("move-begun"))
    model.denied = {"": 403, "eviction": 403}
    harness.run(LONG)
    assert [each["request"] for each in harness.process.fields_of("move-request-failed")] == [
        "evict",
        "mark as surplus",
        "restore",
    ]
    assert len(harness.handled) < 100
    model.denied, model.denies_blocking = {}, True
    harness.run(LONG)
    check_tidy(harness)


def test_a_pod_that_its_replica_set_keeps_gets_its_deletion_cost_back() -> None:
    harness = moving(
        budget("other", minAvailable=1, selector={"matchLabels": {"app": "other"}}), annotations={COST: "7"}
    )
    model = harness.model
    assert harness.run(LONG, until=lambda: harness.process.fields_of("move-begun"))
    on_pod(on_n2, UNREADY)(model)
    harness.run(LONG)
    assert model.serving() == {"n1": 2, "n3": 1}
    assert [pod["metadata"]["annotations"] for pod in model.all("Pod")] == [{COST: "7"}] * 3


@pytest.mark.parametrize(("seconds", "outcome"), [(10, "moved"), (100, "failed")])
def test_a_move_waits_a_while_for_a_broken_watch(seconds: int, outcome: str) -> None:
    harness = moving()
    assert harness.run(LONG, until=lambda: released(harness.model))
    harness.process.break_watch("PodDisruptionBudget", "connection refused")
    harness.run(seconds)
    assert not harness.model.evicted
    harness.process.relist("PodDisruptionBudget")
    harness.run(LONG)
    check_tidy(harness)
    assert result(harness)[0] == outcome


@pytest.mark.parametrize(("strategy", "moves"), [("RollingUpdate", 1), ("Recreate", 0)])
def test_the_flag_for_single_replicas_moves_those_whose_rollouts_start_first(strategy: str, moves: int) -> None:
    harness = uneven(replicas=1, spec={"strategy": {"type": strategy}})
    harness.model.create(merge(deployment("other", 1), {"spec": {"template": {"spec": {"nodeName": "n1"}}}}))
    harness.run(10)
    harness.start({"allow": "one-replica"})
    assert len(harness.apply().moves) == moves
    harness.run(LONG)
    check_tidy(harness)
    assert len(harness.model.evicted) == moves


@pytest.mark.parametrize(
    ("seconds", "reasons"), [(None, ["Moved"]), (1, ["MoveFailed"]), (60, ["Moved", "MoveFailed", "Moved"])]
)
def test_the_deployment_gets_an_event_for_each_result(seconds: int | None, reasons: list[str]) -> None:
    harness = moving()
    harness.model.crashing = {"n3": api.seconds(seconds)} if seconds else {}
    harness.run(LONG)
    events = harness.model.created_events
    assert [each["reason"] for each in events] == reasons
    assert (events[0]["involvedObject"]["name"], " a pod from n1 to n3: " in events[0]["message"]) == ("web", True)


def test_the_right_that_an_admission_plugin_demands_is_named() -> None:
    harness = moving()
    harness.model.denied[""] = 403
    harness.model.denial_text = ": cannot set an ownerRef on a resource you can't delete"
    harness.run(LONG)
    assert "requires permission to delete pods" in result(harness)[1]


@pytest.mark.parametrize(
    ("annotations", "moves"),
    [({}, 0), ({"": "true"}, 1), ({"-local-volumes": "logs, cache"}, 1), ({"-local-volumes": "logs"}, 0)],
)
def test_an_empty_dir_that_is_safe_to_evict_keeps_no_pod(annotations: dict[str, str], moves: int) -> None:
    key = "cluster-autoscaler.kubernetes.io/safe-to-evict"
    harness = uneven(
        annotations={key + end: value for end, value in annotations.items()},
        volumes=[{"name": "cache", "emptyDir": {}}],
        containers=[{"name": "main", "volumeMounts": [{"name": "cache", "mountPath": "/cache"}]}],
    )
    harness.start()
    plan = harness.plan()
    assert len(plan.moves) == moves
    assert moves or f"{key}=true" in plan.kept[0].reason


@pytest.mark.parametrize(("limit", "warns"), [(0, True), ("25%", True), ("34%", False), (1, False)])
def test_the_plan_warns_if_a_move_makes_the_deployment_unavailable(limit: int | str, warns: bool) -> None:
    harness = uneven(spec={"strategy": {"rollingUpdate": {"maxUnavailable": limit}}})
    harness.start()
    assert ("Available is False" in str(harness.plan().notes)) == warns
