"""Hints and bindings, with every order of watch and answers that matters."""

import itertools
import random

import pytest
from attached.kubernetes.placer_harness import ACTING, PlacerHarness, owned
from support.kubernetes.builders import node, pod
from support.kubernetes.pod_cluster import HOST, spread

from swarmlab import api
from swarmlab.attached.kubernetes.admission import WINDOW
from swarmlab.attached.kubernetes.kubernetes_core import ClusterChanges
from swarmlab.attached.kubernetes.messages import ActingChanged
from swarmlab.attached.kubernetes.write_queue import MAX_SENT
from swarmlab.formats.kubernetes.store_labels import HINT
from swarmlab.formats.kubernetes.watchdog import HELD
from swarmlab.laboratory.traces.formats.kubernetes import to_trace
from swarmlab.plugin import Plan, Strategy

GATED, BINDING = {"gated": True}, {"schedulerName": "swarmlab"}
both_ways = pytest.mark.parametrize("way", [GATED, BINDING], ids=["hint", "binding"])
APART = {
    "podAntiAffinity": {
        "requiredDuringSchedulingIgnoredDuringExecution": [
            {"topologyKey": "zone", "labelSelector": {"matchLabels": {"app": "web"}}}
        ]
    }
}


def nodes(count=3, cpu=4):
    return [node(f"n{number}", cpu, labels={"zone": f"z{number}"}) for number in range(1, count + 1)]


def pods(name, count, kind="ReplicaSet", first=1, labels=None, **fields):
    labels = {"app": name, **(labels or {})}
    return [owned(pod(f"{name}-{n}", labels=labels, **fields), kind, name) for n in range(first, first + count)]


def gang(size):
    return {"swarmlab.gang": "true", "swarmlab.gang.size": str(size)}


class PlacesNothing(Strategy):
    name = "nothing"

    def place(self, groups, view):
        return Plan()


class AlwaysRaises(Strategy):
    name = "raises"

    def place(self, groups, view):
        raise ValueError("no idea")


@both_ways
@pytest.mark.parametrize(("strategy", "wanted"), [("spread", [2, 2, 2]), ("binpack", [2, 4])])
def test_the_strategy_chooses_the_nodes(way, strategy, wanted):
    cluster = PlacerHarness(*nodes(), strategy=strategy)
    cluster.create(*pods("web", 6, cpu=1, **way))
    cluster.settle()
    assert sorted(cluster.per_node().values()) == wanted
    status = cluster.status
    assert (status.hints, status.followed_hints, status.bindings) == ((6, 6, 0) if way is GATED else (0, 0, 6))
    assert len(cluster.answered) == (12 if way is GATED else 6)
    explanation = cluster.core.explain(cluster.task("web-1").id)
    assert (explanation.verdict, explanation.strategy) == ("placed", strategy)
    assert explanation.node_id == cluster.pods["web-1"]["spec"]["nodeName"]


def test_pods_that_do_not_ask_are_never_written():
    cluster = PlacerHarness(*nodes(1), *pods("old", 2))
    cluster.create(pod("other", schedulerName="volcano"), pod("kueue", schedulingGates=[{"name": "kueue"}]))
    cluster.create(pod("both", schedulingGates=[{"name": "swarmlab.io/placement"}, {"name": "kueue"}]))
    cluster.settle(60, schedules=False)
    assert cluster.answered == []
    assert cluster.task("kueue").status.err == "waits at the scheduling gate kueue"
    cluster.pods["both"]["spec"]["schedulingGates"].pop()
    cluster.touch(cluster.pods["both"])
    cluster.settle()
    assert cluster.status.followed_hints == 1


def test_pending_pods_of_others_take_no_room():
    cluster = PlacerHarness(*nodes(1), pod("theirs", 4))
    cluster.create(pod("ours", 4, **BINDING))
    cluster.settle(schedules=False)
    assert cluster.pods["ours"]["spec"]["nodeName"] == "n1"


def test_a_pod_with_the_gate_and_the_scheduler_name_is_bound():
    cluster = PlacerHarness(*nodes(), pod("web", **GATED, **BINDING))
    cluster.settle()
    assert [kind for kind, _ in cluster.answered] == ["open", "bind"]


def test_a_hint_that_is_not_followed_is_counted_and_frees_its_room():
    cluster = PlacerHarness(*nodes(2), pod("web", 4, **GATED))
    cluster.settle(schedules=False)
    hinted = cluster.pods["web"]["status"]["nominatedNodeName"]
    other = ({"n1", "n2"} - {hinted}).pop()
    cluster.bind("web", other)
    cluster.create(pod("next", 4, **BINDING))
    cluster.settle()
    assert (cluster.status.hints, cluster.status.followed_hints) == (1, 0)
    assert (cluster.task("web").node_id, cluster.task("web").annotations.labels[HINT]) == (other, hinted)
    assert cluster.pods["next"]["spec"]["nodeName"] == hinted
    assert cluster.core.placing_metrics()["swarmlab_kubernetes_hints_total"] == {("followed",): 0, ("not-followed",): 1}


def test_a_hint_that_kube_scheduler_rejects_frees_its_room():
    cluster = PlacerHarness(*nodes(1), pod("web", 4, **GATED))
    cluster.settle(schedules=False)
    cluster.create(pod("direct", 1, nodeName="n1"), pod("small", 1, **BINDING))
    cluster.settle()
    assert (cluster.status.hints, cluster.status.followed_hints) == (1, 0)
    assert cluster.per_node() == {"n1": 2, "": 1}


def test_without_room_the_gate_opens_at_once():
    """kube-scheduler may preempt, and autoscalers add nodes."""
    cluster = PlacerHarness(*nodes(1), pod("big", 5, **GATED))
    cluster.settle()
    assert (cluster.gated(), cluster.answered) == ([], [("open", ["big"])])


def test_without_room_a_binding_waits_with_its_reason():
    cluster = PlacerHarness(*nodes(1), pod("big", 5, **BINDING))
    cluster.settle(60)
    why = "no suitable node (insufficient resources on 1 node)"
    assert (cluster.condition("big"), cluster.events) == (("Unschedulable", why), [("big", "FailedScheduling", why)])
    assert (cluster.status.unbound, cluster.status.unbound_count) == (("default/big",), 1)
    cluster.create(node("small"), node("tiny"))
    cluster.settle()
    writes = len(cluster.answered)
    cluster.create(node("tinier"))
    cluster.settle()
    assert len(cluster.answered) == writes, "only the number of nodes has changed"
    cluster.create(node("large", 8))
    cluster.settle()
    assert cluster.pods["big"]["spec"]["nodeName"] == "large"


@pytest.mark.parametrize(
    ("fields", "named"),
    [
        ({"volumes": [{"name": "data", "persistentVolumeClaim": {"claimName": "data"}}]}, "persistent volumes"),
        ({"resourceClaims": [{"name": "gpu"}]}, "resourceClaims"),
    ],
)
def test_what_is_not_modelled_is_not_bound_but_hinted(fields, named):
    cluster = PlacerHarness(*nodes(), pod("bound", **fields, **BINDING), pod("hinted", **fields, **GATED))
    cluster.settle(60)
    assert (cluster.status.bindings, cluster.status.followed_hints) == (0, 1)
    reason, text = cluster.condition("bound")
    assert (reason, cluster.events) == ("Unsupported", [("bound", "FailedScheduling", text)])
    assert named in text
    assert "scheduling gate" in text
    assert cluster.task("bound").status.err == text
    assert named in cluster.status.unmodelled["default/bound"]


def test_an_unknown_field_is_not_bound():
    cluster = PlacerHarness(*nodes())
    cluster.create(pod("new", **BINDING))
    changes = cluster._pop_changes()
    cluster.core.follow(ClusterChanges({}, changes.pods, dict.fromkeys(changes.pods, ("workloadRef",))))
    cluster.settle()
    assert "the unknown field spec.workloadRef" in cluster.condition("new")[1]


# --- the deadline


def test_a_strategy_that_places_nothing_loses_its_pods_at_the_deadline():
    cluster = PlacerHarness(*nodes(), *pods("web", 2, **GATED), strategy=PlacesNothing)
    cluster.settle(29)
    assert len(cluster.gated()) == cluster.status.gated_count == 2
    cluster.settle(1)
    assert "" not in cluster.per_node()
    [record] = cluster.records_of("gates-late")
    assert (record["pods"], cluster.status.late_gates) == (2, 2)
    assert record["why"].startswith("no hint within 30s")


def test_a_strategy_that_fails_is_replaced_by_the_fallback():
    cluster = PlacerHarness(*nodes(), *pods("web", 3, **GATED), strategy=AlwaysRaises)
    cluster.settle()
    assert cluster.status.followed_hints == 3
    assert "no idea" in cluster.records_of("plugin-failed")[0]["error"]


@pytest.mark.parametrize(("opens_gates", "left"), [(True, 0), (False, 1)], ids=["no Lease at all", "a rival's Lease"])
def test_an_instance_that_does_not_act_only_opens_late_gates(opens_gates, left):
    acting = ActingChanged(is_acting=False, opens_gates=opens_gates)
    cluster = PlacerHarness(*nodes(), pod("gated", **GATED), pod("bound", **BINDING), acting=acting)
    cluster.settle(29)
    assert cluster.answered == []
    cluster.settle(60)
    assert (len(cluster.gated()), len(cluster.answered)) == (left, 1 - left)
    cluster.core.set_acting(ACTING)
    cluster.settle()
    assert (cluster.status.followed_hints, cluster.status.bindings) == (left, 1)


@pytest.mark.parametrize(("status", "seconds"), [(403, 0), (500, 30), (429, 30), (408, 30)])
def test_the_gate_opens_if_hints_fail(status, seconds):
    cluster = PlacerHarness(*nodes(), *pods("web", 3, **GATED))
    cluster.failing["hint"] = status
    cluster.settle(seconds)
    assert "" not in cluster.per_node()
    assert cluster.records_of("write-failed") == [{"write": "hint", "error": f"hint failed with {status}"}]
    assert cluster.status.write_error == f"hint failed with {status}"


def test_an_open_gate_is_written_again_until_it_succeeds():
    cluster = PlacerHarness(*nodes(), pod("web", **GATED))
    cluster.failing["open"] = 403
    cluster.settle(45)
    assert 3 <= len(cluster.answered) <= 7
    cluster.failing.clear()
    cluster.settle(10)
    assert (cluster.status.followed_hints, cluster.status.write_error) == (1, "")


# --- bindings that must not be made


def decided(count=MAX_SENT + 4, **fields):
    """Return a cluster in which each node has one decision, and four of them are not sent."""
    cluster = PlacerHarness(*nodes(count, cpu=1))
    cluster.create(*pods("web", count, cpu=1, **fields, **BINDING))
    cluster.deliver()
    assert len(cluster.requests) == MAX_SENT
    return cluster, cluster.task(f"web-{count}").node_id


def test_a_decision_is_taken_back_if_another_scheduler_takes_its_room():
    cluster, target = decided()
    cluster.create(pod("theirs", 1, nodeName=target))
    cluster.settle()
    assert (cluster.per_node()[target], cluster.per_node()[""]) == (1, 1)


@pytest.mark.parametrize("change", ["cordon", "delete"])
def test_a_decision_is_taken_back_if_its_node_changes(change):
    cluster, target = decided()
    if change == "delete":
        cluster.delete(target)
    else:
        cluster.nodes[target]["spec"]["unschedulable"] = True
        cluster.touch(cluster.nodes[target])
    cluster.settle()
    assert (cluster.per_node()[target], cluster.per_node()[""]) == (0, 1)


def test_a_decision_is_taken_back_if_a_pod_on_another_node_forbids_it():
    cluster, target = decided()
    cluster.create(node("beside", 0, labels={"zone": cluster.nodes[target]["metadata"]["labels"]["zone"]}))
    cluster.create(pod("theirs", 0, nodeName="beside", affinity=APART))
    cluster.settle()
    assert cluster.per_node()[target] == 0


def test_a_pod_that_changes_under_its_binding_is_decided_again():
    cluster = PlacerHarness(*nodes(1), pod("web", 1, **BINDING))
    cluster.deliver()
    cluster.pods["web"]["spec"]["containers"][0]["resources"]["requests"]["cpu"] = "5"
    cluster.touch(cluster.pods["web"])
    cluster.settle(5)
    assert cluster.condition("web")[0] == "Unschedulable"


def test_no_decision_is_sent_after_the_lease_is_lost():
    cluster, _ = decided()
    cluster.core.set_acting(ActingChanged(is_acting=False))
    cluster.settle(60)
    assert (len(cluster.answered), cluster.per_node()[""]) == (MAX_SENT, 4)


def test_a_binding_without_an_answer_keeps_its_room():
    cluster = PlacerHarness(*nodes(1), pod("first", 4, **BINDING))
    cluster.deliver()
    cluster.answer(lose=True)
    bound = cluster._pop_changes()
    cluster.create(pod("second", 4, **BINDING))
    cluster.settle(3)
    assert "nodeName" not in cluster.pods["second"]["spec"]
    cluster.core.follow(bound)
    assert cluster.status.bindings == 1


def test_a_binding_that_times_out_keeps_its_room():
    cluster = PlacerHarness(*nodes(1), pod("web", 4, **BINDING))
    cluster.failing["bind"] = 408
    cluster.settle(3)
    assert cluster.task("web").node_id == "n1"


def test_a_late_reason_does_not_reach_a_pod_whose_binding_is_under_way():
    cluster = PlacerHarness(*nodes(1), pod("big", 5, **BINDING))
    cluster.failing["condition"] = 500
    cluster.settle()
    cluster.failing = {"bind": 408}
    cluster.create(node("large", 8))
    cluster.settle()
    cluster.settle(5)
    assert (cluster.task("big").node_id, cluster.pods["big"]["status"].get("conditions")) == ("large", None)


def test_a_rejected_binding_frees_its_room_and_is_tried_again():
    cluster = PlacerHarness(*nodes(1), pod("web", 4, **BINDING))
    cluster.failing["bind"] = 403
    cluster.settle(9)
    assert [kind for kind, _ in cluster.answered].count("bind") == 1
    assert (cluster.task("web").node_id, cluster.condition("web")) == ("", ("Waiting", "bind failed with 403"))
    cluster.failing.clear()
    cluster.settle(1)
    assert cluster.status.bindings == 1


def test_the_room_of_a_pod_that_is_seen_with_its_node_is_never_offered():
    """The mirror commits such a pod as pending first."""
    cluster = PlacerHarness(*nodes(1), pod("first", 4, nodeName="n1"), pod("ours", 4, **BINDING))
    cluster.settle()
    cluster.delete("first")
    cluster.create(pod("theirs", 4, nodeName="n1"))
    cluster.settle()
    assert "nodeName" not in cluster.pods["ours"]["spec"]


@pytest.mark.parametrize("seed", [*range(3), *(pytest.param(seed, marks=pytest.mark.long) for seed in range(3, 12))])
def test_random_orders_never_overfill_a_node_and_leave_no_pod_behind(seed):
    rng = random.Random(seed)
    cluster = PlacerHarness(*nodes(8), strategy=rng.choice(["spread", "binpack"]))
    for number in range(150):
        match rng.randrange(8):
            case 0 | 1:
                fields = {"affinity": APART} if rng.random() < 0.2 else {}
                cluster.create(
                    *pods(rng.choice(["web", "db"]), rng.randint(1, 9), first=10 * number, cpu=1, **fields, **BINDING)
                )
            case 2:
                for name in rng.sample(sorted(cluster.pods), len(cluster.pods) // 3):
                    cluster.delete(name)
            case 3:
                cluster.answer(rng.randint(0, len(cluster.requests)), lose=rng.random() < 0.3)
            case 4:
                cluster.time.run_until(api.after(cluster.time.clock(), api.seconds(1)))
            case 5:
                # The process reads the pods again before it acts.
                cluster.core.set_acting(ActingChanged(is_acting=False))
                cluster.answer(lose=rng.random() < 0.5)
                cluster.deliver()
                cluster.core.set_acting(ACTING)
            case _:
                cluster.deliver()
        assert min(map(cluster.free_cpu, cluster.nodes)) >= 0
    cluster.settle(2)
    waiting = [each for each in cluster.pods.values() if "nodeName" not in each["spec"]]
    plain = [each for each in waiting if each["metadata"]["labels"]["app"] == "db" and "affinity" not in each["spec"]]
    assert not plain or max(map(cluster.free_cpu, cluster.nodes)) == 0
    assert {task.id: task.node_id for task in cluster.core.view.tasks()} == {
        each["metadata"]["uid"]: each["spec"].get("nodeName", "") for each in cluster.pods.values()
    }


# --- admission


def test_few_decisions_are_unwritten_and_higher_priorities_come_first():
    cluster = PlacerHarness(*nodes(8, cpu=100))
    cluster.create(*pods("web", 2 * WINDOW, **BINDING), pod("urgent", priority=10, **BINDING))
    cluster.deliver()
    assert sum(bool(task.node_id) for task in cluster.core.view.tasks()) == WINDOW
    assert cluster.task("urgent").node_id
    assert cluster.task(f"web-{2 * WINDOW}").status.err == "waits for its turn"
    cluster.settle()
    assert cluster.status.bindings == 2 * WINDOW + 1


def test_pods_without_room_do_not_hold_up_others():
    cluster = PlacerHarness(*nodes(1), *pods("big", WINDOW + 1, cpu=5, **BINDING), pod("small", **BINDING))
    cluster.settle()
    assert cluster.per_node()["n1"] == 1


def test_a_workload_with_rules_about_pods_has_one_open_hint():
    cluster = PlacerHarness(*nodes(4), *pods("web", 4, affinity=APART, **GATED), *pods("db", 2, **GATED))
    cluster.settle(schedules=False)
    assert cluster.gated() == ["web-2", "web-3", "web-4"]
    cluster.delete("web-2")
    cluster.settle()
    assert cluster.status.followed_hints == 5


@both_ways
@pytest.mark.parametrize("kind", ["ReplicaSet", "Job"])
@pytest.mark.parametrize("queue", ["", "fcfs"])
def test_a_gang_waits_until_it_is_whole_and_has_room(way, kind, queue):
    cluster = PlacerHarness(*nodes(2), *pods("train", 2, kind, cpu=4, labels=gang(3), **way), queue=queue)
    cluster.settle(70)
    assert cluster.per_node() == {"": 2}
    assert cluster.task("train-1").status.err == "gang train: 2 of 3 tasks have come"
    cluster.create(*pods("train", 1, kind, first=3, cpu=4, labels=gang(3), **way))
    cluster.settle(70)
    assert cluster.per_node() == {"": 3}
    assert "capacity for 2 of 3 tasks" in cluster.task("train-1").status.err
    if way is GATED:
        assert "capacity for 2 of 3 tasks" in cluster.pods["train-1"]["metadata"]["annotations"][HELD]
    cluster.create(node("n3"))
    cluster.settle()
    assert cluster.per_node() == {"n1": 1, "n2": 1, "n3": 1}
    assert not any(each["metadata"]["annotations"] for each in cluster.pods.values())
    # A pod that replaces another needs only its own room, and the others go on.
    cluster.delete("train-1")
    cluster.create(*pods("train", 1, kind, first=4, cpu=4, labels=gang(3), **way))
    cluster.settle()
    assert cluster.per_node() == {"n1": 1, "n2": 1, "n3": 1}
    assert len(list(cluster.core.view.tasks())) == 3


@pytest.mark.parametrize("queue", ["", "fcfs"])
def test_a_gang_with_hard_spread_starts(queue):
    """Each node takes its second pod only after the other has its first."""
    rules = {"labels": {"app": "train", **gang(6)}, "topologySpreadConstraints": [spread(HOST, app="train")]}
    cluster = PlacerHarness(*nodes(2), *pods("train", 6, "Job", **rules, **BINDING), queue=queue)
    cluster.settle(70)
    assert cluster.per_node() == {"n1": 3, "n2": 3}


def test_a_gang_has_pods_of_several_workloads():
    labels = {"swarmlab.gang": "mpi", "swarmlab.gang.size": "3"}
    cluster = PlacerHarness(*nodes(), *pods("worker", 2, labels=labels, **BINDING))
    cluster.create(pod("stranger", labels=labels, namespace="other", **BINDING))
    cluster.settle()
    assert cluster.per_node() == {"": 3}
    cluster.create(pod("launcher", labels=labels, **BINDING))
    cluster.settle()
    assert cluster.per_node()[""] == 1


def test_a_gang_without_a_size_is_refused():
    cluster = PlacerHarness(*nodes(), pod("train", labels={"swarmlab.gang": "true"}, **GATED))
    cluster.settle(70)
    why = "its label swarmlab.gang.size is '', wanted: the number of pods of its gang"
    assert (cluster.gated(), cluster.events) == (["train"], [("train", "FailedScheduling", why)])


def test_a_gang_with_a_refused_pod_does_not_start():
    labels = {"swarmlab.gang": "mpi", "swarmlab.gang.size": "3"}
    claim = [{"name": "data", "persistentVolumeClaim": {"claimName": "data"}}]
    cluster = PlacerHarness(*nodes(), *pods("worker", 2, "Job", labels=labels, **BINDING))
    cluster.create(*pods("master", 1, "Job", labels=labels, volumes=claim, **BINDING))
    cluster.settle()
    assert cluster.per_node() == {"": 3}
    assert cluster.condition("worker-1")[1].startswith("gang default/mpi: 2 of 3 tasks have come")


@both_ways
@pytest.mark.parametrize("order", list(itertools.permutations("abc")))
def test_a_gang_starts_whichever_of_its_pods_must_be_near_others(way, order):
    def near(app):
        term = {"topologyKey": "zone", "labelSelector": {"matchLabels": {"app": app}}}
        return {"affinity": {"podAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": [term]}}}

    rules, labels = {"a": {}, "b": near("a"), "c": near("b")}, {"swarmlab.gang": "mpi", "swarmlab.gang.size": "3"}
    cluster = PlacerHarness(*nodes(), *(pods(app, 1, "Job", labels=labels, **rules[app], **way)[0] for app in order))
    cluster.settle()
    assert list(cluster.per_node().values()) == [3]
    assert "" not in cluster.per_node()


def test_a_running_gang_can_be_rolled_out():
    def replicas(version, count):
        labels = gang(3) | {"pod-template-hash": version}
        return pods(f"web-{version}", count, labels=labels, **GATED)

    cluster = PlacerHarness(*nodes(), *replicas("old", 3))
    cluster.settle()
    cluster.create(*replicas("new", 1))
    cluster.settle()
    assert cluster.status.followed_hints == 4


@pytest.mark.parametrize("label", ["swarmlab.priority", "swarmlab.runtime", "swarmlab.affinity.1"])
def test_an_invalid_label_is_named_and_harms_no_other_pod(label):
    wrong = {"annotations": {label: "((("}}
    cluster = PlacerHarness(*nodes(), pod("bound", **wrong, **BINDING), pod("gated", **wrong, **GATED))
    cluster.create(pod("good", **BINDING))
    cluster.settle(30)
    assert [name for name, each in cluster.pods.items() if "nodeName" not in each["spec"]] == ["bound"]
    assert [(name, label in text) for name, _, text in cluster.events] == [("bound", True), ("gated", True)]
    assert cluster.records_of("plugin-failed") == []
    trace = to_trace([*cluster.nodes.values(), *cluster.pods.values()], "cluster")
    assert not any(label in kind.labels for kind in trace.kinds)
    assert f"pod default/bound: left out: label {label}" in str(trace.about)


def test_a_gang_is_placed_once_its_label_is_corrected():
    cluster = PlacerHarness(*nodes(), pod("train", labels=gang("one"), **BINDING))
    cluster.settle()
    assert cluster.condition("train")[0] == "Unsupported"
    cluster.pods["train"]["metadata"]["labels"] = gang(1)
    cluster.touch(cluster.pods["train"])
    cluster.settle()
    assert cluster.status.bindings == 1


def test_a_new_instance_does_not_open_the_gates_of_a_gang():
    held = pods("train", 2, labels=gang(3), annotations={HELD: "gang"}, **GATED)
    cluster = PlacerHarness(*nodes(), *held, acting=ActingChanged(is_acting=False, opens_gates=True))
    cluster.settle(70)
    assert len(cluster.gated()) == 2


@both_ways
def test_a_queue_holds_jobs_back_and_preempts_none(way):
    cluster = PlacerHarness(*nodes(1), *pods("first", 1, "Job", cpu=3, **way), queue="fcfs")
    cluster.settle()
    cluster.create(*pods("big", 1, "Job", cpu=3, **way), *pods("small", 1, "Job", cpu="500m", **way))
    cluster.create(*pods("web", 1, cpu="100m", **way), *pods("theirs", 1, "Job", cpu=9))
    cluster.settle(70)
    assert [name for name, each in cluster.pods.items() if "nodeName" in each["spec"]] == ["first-1", "web-1"]
    assert cluster.task("small-1").status.err.startswith("second in the queue")
    cluster.delete("first-1")
    cluster.settle()
    assert (cluster.task("big-1").node_id, cluster.task("small-1").node_id) == ("n1", "n1")


def test_a_queue_that_would_preempt_only_waits():
    cluster = PlacerHarness(*nodes(1), *pods("low", 1, "Job", cpu=4, **BINDING), queue="priority")
    cluster.settle()
    cluster.create(*pods("high", 1, "Job", cpu=4, priority=10, **BINDING))
    cluster.settle(5)
    assert (cluster.task("low-1").desired_state, cluster.task("high-1").node_id) == (api.TaskState.COMPLETE, "")
    assert "nothing is preempted on Kubernetes" in cluster.task("high-1").status.err


def test_a_quota_keeps_the_gate_closed():
    quota = {"quota.label": "swarmlab.team", "quota.limits": "a tasks=2"}
    cluster = PlacerHarness(*nodes(), plugins=["quota"], parameters=quota)
    cluster.create(*pods("web", 3, labels={"swarmlab.team": "a"}, **GATED))
    cluster.settle(70)
    assert cluster.gated() == ["web-3"]
    cluster.delete("web-1")
    cluster.settle()
    assert cluster.gated() == []


def test_a_lack_of_room_does_not_let_pods_pass_their_quota():
    quota = {"quota.label": "swarmlab.team", "quota.limits": "a tasks=2"}
    cluster = PlacerHarness(*nodes(1, cpu=0), plugins=["quota"], parameters=quota)
    cluster.create(*pods("web", 3, labels={"swarmlab.team": "a"}, **GATED), pod("free", **GATED))
    cluster.settle(70)
    assert cluster.gated() == ["web-1", "web-2", "web-3"]
    cluster.create(node("late"))
    cluster.settle()
    assert cluster.gated() == ["web-3"]


def test_a_lack_of_room_does_not_let_a_job_pass_its_queue():
    cluster = PlacerHarness(*nodes(1), *pods("big", 1, "Job", cpu=5, **GATED), queue="fcfs")
    cluster.settle(70)
    assert cluster.gated() == ["big-1"]
    cluster.create(node("late", 8))
    cluster.settle()
    assert cluster.status.followed_hints == 1


@pytest.mark.parametrize(("keeps_holds", "waiting"), [(True, 2), (False, 0)])
def test_a_lone_command_leaves_the_pods_that_an_earlier_instance_has_held(keeps_holds, waiting):
    condition = {"type": "PodScheduled", "status": "False", "reason": "Waiting", "message": "quota of blue"}
    held = pod("gated", annotations={HELD: "quota of blue"}, **GATED)
    unbound = pod("unbound", **BINDING) | {"status": {"conditions": [condition]}}
    cluster = PlacerHarness(*nodes(1), held, unbound, pod("new", **GATED), keeps_holds=keeps_holds)
    cluster.settle(90)
    assert (cluster.per_node()[""], cluster.pods["new"]["spec"]["nodeName"]) == (waiting, "n1")


@pytest.mark.quick
def test_a_pod_beyond_its_quota_is_waiting_also_if_some_nodes_are_too_small():
    quota = {"quota.label": "swarmlab.team", "quota.limits": "a tasks=1"}
    cluster = PlacerHarness(node("large"), node("small", 0), plugins=["quota"], parameters=quota)
    cluster.create(*pods("web", 2, labels={"swarmlab.team": "a"}, **BINDING))
    cluster.settle()
    assert cluster.condition("web-2")[0] == "Waiting"


@pytest.mark.parametrize("way", [BINDING, GATED])
@pytest.mark.parametrize(("listed", "wanted", "is_named"), [(0, 2, True), (1, 2, False), (0, 0, False)])
def test_a_resource_that_no_node_lists_may_be_of_a_device_class(way, listed, wanted, is_named):
    train = pod("train", cpu=9, labels=gang(1), resources={"example.com/gpu": wanted, "hugepages-2Mi": 1}, **way)
    cluster = PlacerHarness(node("n1", resources={"example.com/gpu": listed} if listed else {}), train)
    cluster.settle(70)
    message = cluster.pods["train"]["metadata"]["annotations"][HELD] if way is GATED else cluster.condition("train")[1]
    what = "example.com/gpu if a DeviceClass provides it (no node lists it)"
    assert message.endswith(f"; swarmlab does not model {what}") == is_named
    assert cluster.status.unlisted == ({"example.com/gpu": "default/train"} if is_named else {})
    assert not cluster.status.unmodelled
