"""`--auto` on a model of Kubernetes: what triggers a plan, and how plans go on after a disturbance."""

import pytest
from attached.kubernetes.move_cases import AFTER, DISTURBANCES, LONG, budget, check_tidy, uneven
from attached.kubernetes.move_harness import MoveHarness
from support.kubernetes.builders import deployment, node, pod

from swarmlab import api
from swarmlab.scheduling.rebalancer.guards.rules import why_closed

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


@pytest.mark.parametrize("stride", [29, pytest.param(3, marks=pytest.mark.long)])
def test_a_restart_with_the_state_file_ends_with_the_fewest_moves(stride: int) -> None:
    for steps in range(0, 200, stride):
        harness = returning()
        end = api.after(harness.model.now, api.seconds(30))
        for _ in range(steps):
            harness.step(end)
        harness.kill(keeps_state=True)
        harness.start({"mode": "auto"}, is_acting=False)
        harness.run(15)
        harness.process.set_acting(True)
        harness.run(45)
        check_tidy(harness)
        assert harness.model.serving("web") == harness.model.serving("api") == {"n1": 2, "n2": 2, "n3": 2}, steps
        assert len(harness.model.evicted) == 4, steps


def tainted(key: str, effect: str = "NoSchedule") -> dict:
    return {"spec": {"taints": [{"key": key, "effect": effect}]}}


@pytest.mark.parametrize(
    ("patch", "is_target"),
    [
        (RETURNS["cordon"][0], False),
        ({"metadata": {"deletionTimestamp": "2026-01-01T00:00:00Z"}}, False),
        (tainted("karpenter.sh/disrupted"), False),
        (tainted("karpenter.sh/disruption"), False),
        (tainted("ToBeDeletedByClusterAutoscaler"), False),
        (tainted("DeletionCandidateOfClusterAutoscaler", "PreferNoSchedule"), False),
        (tainted("spot"), True),
    ],
)
def test_no_move_goes_to_a_leaving_node_whatever_the_pod_tolerates(patch: dict, is_target: bool) -> None:
    harness = uneven(replicas=6, tolerations=[{"operator": "Exists"}])
    harness.model.create(node("n4"))
    harness.model.patch("Node", "n4", patch)
    harness.start()
    harness.run(10)
    for plan in harness.plan(), harness.plan(empty=("n1",)):
        assert ("n4" in {move.target for move in plan.moves}) == is_target


def test_a_node_returns_when_the_autoscaler_keeps_it() -> None:
    harness = uneven()
    harness.model.patch("Node", "n3", tainted("DeletionCandidateOfClusterAutoscaler", "PreferNoSchedule"))
    harness.start({"mode": "auto"})
    harness.run(LONG)
    assert not harness.handled
    harness.model.patch("Node", "n3", RETURNS["taint"][1])
    harness.run(30)
    assert harness.model.serving() == AFTER


def joining(settings: dict[str, str] | None = None, **spec: object) -> MoveHarness:
    """Return a balanced cluster under `--auto`, 30 seconds after n4 was added."""
    harness = uneven(replicas=4)
    harness.start({"mode": "auto", **(settings or {})})
    harness.run(LONG)
    harness.model.create(node("n4", **spec))
    harness.run(30)
    return harness


@pytest.mark.parametrize("event", ["", "startup taint", "restart"])
def test_a_new_node_is_left_alone_for_ten_minutes(event: str) -> None:
    harness = joining(taints=[_TAINT] if event == "startup taint" else [])
    harness.model.patch("Node", "n4", RETURNS["taint"][1] | {"metadata": {"labels": {"disk": "ssd"}}})
    left = 600 if event == "startup taint" else 570
    end = harness.model.now + api.seconds(left)
    if event == "restart":
        harness.model.create(pod("younger-than-the-node", nodeName="n1"))
        harness.kill()
        harness.start({"mode": "auto"})
    harness.run(left - 5)
    assert harness.process.core.rebalance_status().arrived == {"n4": pytest.approx(end, abs=api.SECOND)}
    assert (harness.model.serving()["n4"], len(harness.plan().moves)) == (0, 1)
    harness.run(30)
    assert harness.model.serving()["n4"] == 1
    for patch in RETURNS["taint"]:
        harness.model.patch("Node", "n4", patch)
        harness.run(1)
    assert not harness.process.core.rebalance_status().arrived


def test_the_log_names_the_wait_when_it_begins_and_after_a_restart() -> None:
    harness = joining()
    harness.model.patch("Node", "n4", {"metadata": {"labels": {"disk": "ssd"}}})
    harness.run(30)
    [first] = harness.process.fields_of("node-waits")
    assert harness.process.core.waiting_nodes == ("n4",)
    harness.model.create(pod("younger-than-the-node", nodeName="n1"))
    harness.kill()
    harness.start({"mode": "auto"})
    harness.run(1)
    [second] = harness.process.fields_of("node-waits")
    assert (first["node"], second["node"]) == ("n4", "n4")
    assert first["reason"].startswith("no automatic move goes to it for 10m (return-wait); 'swarmlab rebalance apply'")
    assert " for 9m " in second["reason"]


@pytest.mark.parametrize("settings", [{"return-wait": "0s"}, {"mode": "plan", "return-wait": "5m"}])
def test_the_log_names_no_wait_that_holds_no_move_back(settings: dict[str, str]) -> None:
    assert not joining(settings).process.fields_of("node-waits")


@pytest.mark.parametrize(
    ("patch", "words"),
    [
        (RETURNS["cordon"][0], "a cordon"),
        ({"metadata": {"deletionTimestamp": "2026-01-01T00:00:00Z"}}, "a deletion timestamp"),
        (tainted("DeletionCandidateOfClusterAutoscaler", "PreferNoSchedule"), "the taint DeletionCandidateOf"),
    ],
)
def test_the_plan_says_why_a_node_is_leaving(patch: dict, words: str) -> None:
    harness = uneven()
    harness.model.patch("Node", "n3", patch)
    harness.start()
    assert why_closed(harness.process.core.view.node("n3")).startswith(words)


@pytest.mark.parametrize("way", ["cordon", "ready"])
def test_a_new_node_that_returns_is_refilled_at_once(way: str) -> None:
    harness = joining()
    for patch in RETURNS[way]:
        harness.model.patch("Node", "n4", patch)
        harness.run(30)
    assert harness.model.serving()["n4"] == 1


@pytest.mark.parametrize(("wait", "pods"), [("0s", [1, 1]), ("1m", [0, 1]), ("", [0, 0])])
def test_an_explicit_wait_wins(wait: str, pods: list[int]) -> None:
    harness = joining({"return-wait": wait})
    early = harness.model.serving()["n4"]
    harness.run(60)
    assert [early, harness.model.serving()["n4"]] == pods
    assert harness.process.core.rebalance_status().settings["return-wait"] == (wait or "0s")


@pytest.mark.parametrize("way", ["cordon", "taint"])
def test_a_node_that_stays_closed_has_not_returned(way: str) -> None:
    harness = uneven()
    harness.model.patch("Node", "n3", RETURNS[way][0])
    harness.start({"mode": "auto", "return-wait": "30s"})
    harness.run(60)
    harness.model.patch("Node", "n3", {"metadata": {"labels": {"disk": "ssd"}}})
    harness.run(1)
    assert not harness.process.core.rebalance_status().arrived


def test_a_node_that_an_autoscaler_removes_can_be_emptied_without_a_cordon() -> None:
    harness = returning()
    harness.run(LONG)
    harness.model.patch("Node", "n3", tainted("DeletionCandidateOfClusterAutoscaler", "PreferNoSchedule"))
    harness.run(1)
    assert len(harness.apply(empty=("n3",)).moves) == 4


def test_the_wait_follows_a_startup_taint_of_any_length() -> None:
    harness = joining(taints=[_TAINT])
    harness.run(660)
    harness.model.patch("Node", "n4", RETURNS["taint"][1])
    harness.run(595)
    assert harness.model.serving()["n4"] == 0
    harness.run(30)
    assert harness.model.serving()["n4"] == 1


def test_a_new_node_that_the_autoscaler_keeps_does_not_wait_twice() -> None:
    harness = joining()
    harness.model.patch("Node", "n4", tainted("DeletionCandidateOfClusterAutoscaler", "PreferNoSchedule"))
    harness.run(660)
    harness.model.patch("Node", "n4", RETURNS["taint"][1])
    harness.run(30)
    assert harness.model.serving()["n4"] == 1
