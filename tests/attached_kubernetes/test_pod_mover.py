"""Moves of pods on a model of Kubernetes: each disturbance at each step, and a kill at each step."""

from collections.abc import Callable, Iterator
from itertools import count

import pytest
from attached_kubernetes.kubernetes_model import COST, HASH, Json, KubernetesModel, is_active, merge, name_of, node_of
from attached_kubernetes.move_harness import MoveHarness
from kubernetes_builders import deployment, node

from swarmlab import api
from swarmlab.attached_kubernetes.released_pods import MOVE, RELEASED, SURPLUS

#: The progress deadline of the Deployment, and a time after which every move has ended.
DEADLINE, LONG = 120, 600
BEFORE, AFTER = {"n1": 2, "n2": 1}, {"n1": 1, "n2": 1, "n3": 1}


def budget(name: str = "web", **spec: object) -> Json:
    spec = {"selector": {"matchLabels": {"app": "web"}}, **spec}
    return {"kind": "PodDisruptionBudget", "metadata": {"name": name}, "spec": spec}


def uneven(*more: Json, seed: int = 0, replicas: int = 3, spec: Json | None = None, **pod: object) -> MoveHarness:
    """Return `web` on n1 and n2, and n3 that has just lost its cordon. No process runs."""
    web = deployment("web", replicas, **{"gated": True, **pod})
    web = merge(web, {"spec": {"progressDeadlineSeconds": DEADLINE, **(spec or {})}})
    harness = MoveHarness(node("n1"), node("n2"), node("n3", unschedulable=True), web, *more, seed=seed)
    model = harness.model
    while model.step():
        for each in model.all("Pod"):
            model.patch("Pod", name_of(each), {"spec": {"schedulingGates": None}})
    harness.run(60)
    model.patch("Node", "n3", {"spec": {"unschedulable": None}})
    return harness


def moving(*more: Json, **options: object) -> MoveHarness:
    """Return the same with a process that has begun the move from n1 to n3."""
    harness = uneven(*more, **options)
    harness.start()
    assert [(move.source, move.target) for move in harness.apply().moves] == [("n1", "n3")]
    return harness


def find_pod(model: KubernetesModel, holds: Callable[[Json], object]) -> str | None:
    return next((name_of(pod) for pod in model.all("Pod") if is_active(pod) and holds(pod)), None)


def released(model: KubernetesModel) -> str | None:
    return find_pod(model, lambda pod: RELEASED in pod["metadata"]["labels"])


def replacement(model: KubernetesModel) -> str | None:
    return find_pod(model, lambda pod: node_of(pod) in ("", "n3"))


def check_tidy(harness: MoveHarness) -> None:
    """No move has done harm, and nothing of one is left."""
    model = harness.model
    assert not model.harms or harness.is_excused
    assert not any(process.core.is_moving for process in harness.processes)
    pods = list(filter(is_active, model.all("Pod")))
    assert len(pods) == sum(each["spec"]["replicas"] for each in model.all("Deployment"))
    for pod in pods:
        metadata = pod["metadata"]
        assert [(each["kind"], each["controller"]) for each in metadata["ownerReferences"]] == [("ReplicaSet", True)]
        assert HASH in metadata["labels"]
        assert {RELEASED, MOVE, SURPLUS, COST}.isdisjoint({*metadata["labels"], *metadata["annotations"]})
        assert not pod["spec"].get("schedulingGates")


def result(harness: MoveHarness) -> tuple[str, str]:
    [fields] = harness.process.fields_of("rebalance-move")
    return fields["outcome"], fields["why"]


def failures(harness: MoveHarness) -> list[str]:
    """Return the targets that take no further move; "" stands for all."""
    return [each.target for each in harness.process.core.rebalance_status().failures]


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


def on_pod(find: Callable[[KubernetesModel], str | None], patch: Json | None) -> Callable[[KubernetesModel], None]:
    """Return a disturbance that changes a pod, if it exists; without a patch, it deletes it."""

    def disturb(model: KubernetesModel) -> None:
        if name := find(model):
            model.delete("Pod", name) if patch is None else model.patch("Pod", name, patch)

    return disturb


def on_web(spec: Json) -> Callable[[KubernetesModel], object]:
    return lambda model: model.patch("Deployment", "web", {"spec": spec})


def on_n2(model: KubernetesModel) -> str | None:
    return find_pod(model, lambda pod: node_of(pod) == "n2")


def relabel(model: KubernetesModel) -> None:
    label = model.all("ReplicaSet")[0]["spec"]["selector"]["matchLabels"]
    on_pod(released, {"metadata": {"labels": label}})(model)


def select_hash(model: KubernetesModel) -> None:
    selector = model.all("ReplicaSet")[0]["spec"]["selector"]["matchLabels"]
    model.create({"kind": "Service", "metadata": {"name": "canary"}, "spec": {"selector": selector}})


_UNREADY = {"status": {"conditions": [{"type": "Ready", "status": "False"}]}}
_PROTECTED = {"metadata": {"annotations": {"karpenter.sh/do-not-disrupt": "true"}}}
#: {name: (what happens; the result if it does so right after the release: a part of the reason, or None for a move;
#: the targets that are closed then)}
DISTURBANCES: dict[str, tuple[Callable[[KubernetesModel], object], str | None, list[str]]] = {
    "nothing": (lambda _: None, None, []),
    "another node": (lambda model: model.refusing.update({"n1", "n3"}), "has put the new pod on n2", ["n3"]),
    "the same node": (lambda model: model.refusing.update({"n2", "n3"}), "has put the new pod on n1", ["n3"]),
    "no node": (lambda model: model.refusing.update({"n1", "n2", "n3"}), "no node for the new pod: 0/3", ["n3"]),
    "never ready": (lambda model: model.broken.add("n3"), "was not ready within 2m", ["n3"]),
    "quota": (lambda model: setattr(model, "quota", 3), "cannot create a pod: exceeded quota", [""]),
    "no controllers": (lambda model: model.stopped.add("controllers"), "does kube-controller-manager run?", [""]),
    "no scheduler": (lambda model: model.stopped.add("scheduler"), "does kube-scheduler run", [""]),
    "old pod deleted": (on_pod(released, None), None, []),
    "old pod unready": (on_pod(released, _UNREADY), None, []),
    "old pod relabelled": (relabel, "its label pod-template-hash again", []),
    "old pod protected": (on_pod(released, _PROTECTED), "karpenter.sh/do-not-disrupt=true", []),
    "new pod deleted": (on_pod(replacement, None), "the new pod is gone", []),
    "new pod failed": (on_pod(replacement, {"status": {"phase": "Failed"}}), "the new pod is gone", []),
    "other pod unready": (on_pod(on_n2, _UNREADY), "other pods of its Deployment are not ready", []),
    "other pod deleted": (on_pod(on_n2, None), None, []),
    "deleted": (lambda model: model.delete("Deployment", "web"), "its Deployment was deleted", []),
    "ReplicaSet deleted": (lambda model: model.delete("ReplicaSet", name_of(model.all("ReplicaSet")[0])), "", []),
    "rollout": (on_web({"template": {"metadata": {"annotations": {"a": "b"}}}}), "a rollout", []),
    "scaled up": (on_web({"replicas": 5}), None, []),
    "scaled down": (on_web({"replicas": 2}), "scaled down", []),
    "scaled to 0": (on_web({"replicas": 0}), "scaled down", []),
    "budget short": (lambda model: model.create(budget(minAvailable=4)), "the disruption budget web allows none", []),
    "budget of none": (lambda model: model.create(budget(maxUnavailable=0)), "forbids all evictions", []),
    "Service of the hash": (select_hash, "the Service canary selects it", []),
    "source dies": (lambda model: model.set_node_ready("n1", False), None, []),
    "target dies": (lambda model: model.set_node_ready("n3", False), "the node n3 is down", []),
    "hint denied": (lambda model: model.denied.update(status=403), "cannot be sent to the target: status 403", [""]),
    "eviction denied": (lambda model: model.denied.update(eviction=403), "old pod was refused: status 403", [""]),
    "eviction fails": (lambda model: model.denied.update(eviction=500), "old pod was refused: status 500", [""]),
}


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


@pytest.mark.parametrize("name", DISTURBANCES)
def test_a_disturbance_with_a_kill_does_no_harm(name: str) -> None:
    """A sample of the next test."""
    for step in range(len(name) % 5, 35, 5):
        run_case(name, step, step + step % 3 * 4, step)


@pytest.mark.long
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
    on_pod(on_n2, _UNREADY)(model)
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


# --- automatic moves

_TAINT = {"key": "maintenance", "effect": "NoSchedule"}
#: {way: the patch of a node that is away, and the one that brings it back}
RETURNS = {
    "cordon": ({"spec": {"unschedulable": True}}, {"spec": {"unschedulable": None}}),
    "taint": ({"spec": {"taints": [_TAINT]}}, {"spec": {"taints": None}}),
    "ready": tuple({"status": {"conditions": [{"type": "Ready", "status": each}]}} for each in ("Unknown", "True")),
}


def returning(way: str = "cordon", **settings: str) -> MoveHarness:
    """Return two Deployments of six pods under `--auto`, at the moment at which n3 returns."""
    harness = uneven(deployment("api", 6, gated=True), replicas=6)
    harness.model.patch("Node", "n3", RETURNS[way][0])
    harness.start({"mode": "auto", **settings})
    harness.run(LONG)
    assert not harness.handled
    harness.model.patch("Node", "n3", RETURNS[way][1])
    return harness


@pytest.mark.parametrize("way", RETURNS)
def test_a_node_returns(way: str) -> None:
    harness = returning(way)
    harness.run(30)
    check_tidy(harness)
    assert harness.model.serving("web") == harness.model.serving("api") == {"n1": 2, "n2": 2, "n3": 2}
    assert len(harness.model.evicted) == 4
    assert [each["trigger"] for each in harness.process.fields_of("rebalance-plan") if each["moves"]] == ["return"]
    assert not harness.plan().moves


@pytest.mark.parametrize("when", ["DoNotSchedule", "ScheduleAnyway"])
def test_pods_with_a_spread_constraint_become_even(when: str) -> None:
    rule = {"topologyKey": "kubernetes.io/hostname", "maxSkew": 1, "whenUnsatisfiable": when}
    harness = uneven(replicas=12, topologySpreadConstraints=[rule | {"labelSelector": {"matchLabels": {"app": "web"}}}])
    harness.start({"mode": "auto"})
    harness.run(60)
    check_tidy(harness)
    assert (harness.model.serving(), len(harness.model.evicted)) == ({"n1": 4, "n2": 4, "n3": 4}, 4)
    assert not harness.plan().moves


def test_return_wait_holds_for_a_lost_taint() -> None:
    harness = returning("taint", **{"return-wait": "2m"})
    harness.run(119)
    assert not harness.handled
    harness.run(30)
    assert len(harness.model.evicted) == 4


def test_a_pulled_image_triggers_no_plan() -> None:
    harness = returning()
    harness.run(LONG)
    plans = len(harness.process.fields_of("rebalance-plan"))
    harness.model.patch("Node", "n1", {"status": {"images": [{"names": ["app:2"], "sizeBytes": 5}]}})
    harness.run(60)
    assert len(harness.process.fields_of("rebalance-plan")) == plans
    harness.model.patch("Node", "n1", {"metadata": {"labels": {"disk": "ssd"}}})
    harness.run(60)
    assert harness.process.fields_of("rebalance-plan")[-1]["trigger"] == "labels"


@pytest.mark.parametrize("name", ["rollout", "scaled up", "scaled down", "budget short", "new pod deleted"])
def test_the_pods_become_even_after_a_disturbance(name: str) -> None:
    harness = uneven(replicas=6)
    model = harness.model
    harness.start({"mode": "auto"})
    assert harness.run(LONG, until=lambda: harness.process.fields_of("move-begun"))
    {"budget short": lambda model: model.create(budget(minAvailable=7))}.get(name, DISTURBANCES[name][0])(model)
    harness.run(60)
    if name == "budget short":
        assert model.serving() == {"n1": 3, "n2": 3}
        assert len(harness.process.fields_of("move-failed")) == 1
        model.delete("PodDisruptionBudget", "web")
        harness.run(60)
    check_tidy(harness)
    counts = [model.serving()[each] for each in ("n1", "n2", "n3")]
    assert max(counts) - min(counts) <= 1


def test_automatic_moves_wait_for_the_lease() -> None:
    harness = uneven()
    harness.start({"mode": "auto"}, is_acting=False)
    harness.run(60)
    assert harness.plan().moves
    assert not harness.process.fields_of("rebalance-move")
    harness.process.set_acting(True)
    harness.run(20)
    assert harness.model.serving() == AFTER
