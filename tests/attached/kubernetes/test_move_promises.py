"""What keeps a pod where it is, as a plan says it."""

import msgspec
import pytest
from attached.kubernetes.kubernetes_model import HASH, Json, merge, name_of, node_of
from attached.kubernetes.move_cases import LONG, budget, select_hash, uneven
from attached.kubernetes.move_harness import PATHS, MoveHarness
from support.kubernetes.builders import deployment, node, pod
from swarmlab_strategies.rebalance.strategy import Rebalance

from swarmlab import api
from swarmlab.attached.kubernetes.released_pods import MOVE, ReleaseNote, is_released, to_owner_pod
from swarmlab.formats.kubernetes.objects import Pod
from swarmlab.plugin import ClusterView, Move, Moves, Trigger
from swarmlab.plugin_host.host import Host
from swarmlab.scheduling.moves import PROMISE_KIND
from swarmlab.scheduling.rebalancer.planner import plan_moves

ALLOW, ORDER = "swarmlab.rebalance.allow", "swarmlab.rebalance.order"


def why_staying(harness: MoveHarness, **order: object) -> str:
    if not harness.processes:
        harness.start()
    harness.run(10)
    plan = harness.plan(**order)
    assert not plan.moves
    return "; ".join(each.reason for each in plan.kept)


@pytest.mark.parametrize("replicas", [1, 2])
def test_the_advice_to_opt_in_names_the_risk_for_a_single_replica(replicas):
    others = (deployment(f"db{number}", replicas) for number in range(3))
    why = why_staying(uneven(*others, gated=False))
    assert ("discards the data in its container" in why) == (replicas == 1), why


def mounting(volume: Json, *, read_only: bool = False) -> Json:
    """Return the fields of a pod with this volume at /data."""
    mount = {"name": "data", "mountPath": "/data", "readOnly": read_only}
    return {"volumes": [{"name": "data", **volume}], "containers": [{"name": "main", "volumeMounts": [mount]}]}


@pytest.mark.parametrize(
    ("fields", "why"),
    [
        ({"gated": False}, "to opt in, add 'schedulingGates: [{name: swarmlab.io/placement}]' to the pod template"),
        ({"gated": False, **mounting({"emptyDir": {}})}, "to opt in"),
        ({"gated": False, "priorityClassName": "system-node-critical"}, "should not get the scheduling gate"),
        ({"gated": False, "spec": {"strategy": {"type": "Recreate"}}}, "would cause downtime"),
        ({"gated": False, "spec": {"strategy": {"rollingUpdate": {"maxUnavailable": 99}}}}, "would cause downtime"),
        ({"gated": False, "spec": {"strategy": {"rollingUpdate": {"maxUnavailable": "99%"}}}}, "to opt in"),
        ({"schedulerName": "swarmlab"}, "it has schedulerName swarmlab"),
        (mounting({"persistentVolumeClaim": {"claimName": "db"}}), "it has the claim db"),
        (mounting({"ephemeral": {}}), "its volume data is of the kind ephemeral"),
        (mounting({"csi": {"driver": "disk"}}), "its volume data is of the kind csi"),
        ({"resourceClaims": [{"name": "gpu"}]}, "it has a resource claim"),
        (mounting({"emptyDir": {}}), f"a local emptyDir at /data; in its pod template, {ALLOW}=volumes"),
        (mounting({"hostPath": {"path": "/srv"}}, read_only=True), "it has a local hostPath at /data (/srv); --shared"),
        (mounting({"hostPath": {"path": "/srv"}}), "it has a local hostPath at /data (/srv)"),
        ({**mounting({"hostPath": {"path": "/srv"}}), "annotations": {ALLOW: "volumes"}}, f"{ORDER}=start-first"),
        (mounting({"gitRepo": {"repository": "a"}}), "a local gitRepo at /data"),
        ({"schedulingGates": [{"name": "swarmlab.io/placement"}, {"name": "a.io/b"}]}, "the further gate a.io/b"),
        (mounting({"nfs": {"server": "nas", "path": "/a"}}), f"the annotation {ORDER}=start-first"),
        ({"annotations": {ORDER: "stop-first"}}, "pods are moved only by starting the new one first"),
        ({"spec": {"strategy": {"type": "Recreate"}}}, "the strategy Recreate or maxSurge 0"),
        ({"spec": {"strategy": {"rollingUpdate": {"maxSurge": "0%"}}}}, "the strategy Recreate or maxSurge 0"),
        ({"annotations": {"cluster-autoscaler.kubernetes.io/safe-to-evict": "false"}}, "safe-to-evict=false"),
        ({"annotations": {"karpenter.sh/do-not-disrupt": "true"}}, "karpenter.sh/do-not-disrupt=true"),
        ({"annotations": {"descheduler.alpha.kubernetes.io/prefer-no-eviction": ""}}, "prefer-no-eviction"),
        ({"labels": {"swarmlab.rebalance": "never"}}, "the service says swarmlab.rebalance=never"),
        ({"annotations": {"swarmlab.stateful": "true"}}, "the service says swarmlab.stateful=true"),
    ],
)
def test_what_in_a_template_keeps_its_pods(fields: Json, why: str) -> None:
    assert why in why_staying(uneven(**fields))


@pytest.mark.parametrize(
    "fields",
    [
        mounting({"emptyDir": {"medium": "Memory"}}),
        mounting({"configMap": {"name": "settings"}}),
        mounting({"csi": {"driver": "secrets", "readOnly": True}}),
        mounting({"hostPath": {"path": "/etc/localtime"}}),
        mounting({"nfs": {"server": "nas", "path": "/a", "readOnly": True}}),
        {**mounting({"emptyDir": {}}), "annotations": {ALLOW: "volumes"}},
        {
            **mounting({"hostPath": {"path": "/srv"}}, read_only=True),
            "annotations": {"swarmlab.rebalance.shared": "/srv"},
        },
        {"spec": {"strategy": {"type": "Recreate"}}, "annotations": {ORDER: "start-first"}},
        {"annotations": {"cluster-autoscaler.kubernetes.io/safe-to-evict": "true"}},
    ],
)
def test_what_does_not(fields: Json) -> None:
    harness = uneven(**fields)
    harness.start()
    assert len(harness.apply().moves) == 1
    harness.run(LONG)
    assert len(harness.model.evicted) == 1


def service(**spec: object) -> Json:
    return {"kind": "Service", "metadata": {"name": "web"}, "spec": {"selector": {"app": "web"}, **spec}}


@pytest.mark.parametrize("field", ["externalTrafficPolicy", "internalTrafficPolicy"])
def test_a_service_that_answers_only_on_the_nodes_of_its_pods_keeps_them(field: str) -> None:
    local = {"type": "NodePort", field: "Local"}
    assert f"the Service web has {field} Local" in why_staying(uneven(service(**local)))
    assert field in why_staying(uneven(service(**local | {"type": "LoadBalancer", "externalIPs": ["192.0.2.1"]})))
    for harness in (
        uneven(service(**local), annotations={ALLOW: "node-address"}),
        uneven(service(**local, selector={})),
        uneven(service(type="LoadBalancer", externalTrafficPolicy="Local")),
    ):
        harness.start()
        assert len(harness.plan().moves) == 1


@pytest.mark.parametrize("number", range(3))
@pytest.mark.parametrize("kind", ["budget", "Service"])
def test_what_selects_the_leader_keeps_that_pod_alone(kind: str, number: int) -> None:
    harness = uneven()
    harness.start()
    leader = harness.model.all("Pod")[number]
    harness.model.patch("Pod", name_of(leader), {"metadata": {"labels": {"role": "leader"}}})
    harness.run(1)
    labels = {"app": "web", "role": "leader"}
    harness.model.create(
        service(selector=labels) if kind == "Service" else budget(selector={"matchLabels": labels}, maxUnavailable=0)
    )
    harness.run(1)
    [move] = harness.plan().moves
    assert move.task != leader["metadata"]["uid"]


@pytest.mark.parametrize("place", ["labels", "annotations"])
def test_a_closed_node_gets_no_pod(place: str) -> None:
    harness = uneven()
    harness.start()
    harness.model.patch("Node", "n3", {"metadata": {place: {"swarmlab.rebalance": "never"}}})
    harness.run(1)
    assert not harness.plan().moves


@pytest.mark.parametrize("setting", [{ALLOW: "volumes"}, {ORDER: "start-first"}, {"swarmlab.rebalance": "plan"}])
def test_a_label_of_the_deployment_must_be_in_its_template_too(setting: Json) -> None:
    misplaced, both = uneven(), uneven(annotations=setting)
    for harness in (misplaced, both):
        harness.model.patch("Deployment", "web", {"metadata": {"labels": setting}})
        harness.start()
    assert "belong into the pod template" in why_staying(misplaced)
    assert len(both.plan().moves) == 1


def test_a_note_says_that_a_move_undoes_a_resize() -> None:
    harness = uneven()
    harness.start()
    assert "resize" not in str(harness.plan().notes)
    resized = {"spec": {"containers": pod("web", "300m")["spec"]["containers"]}}
    harness.model.patch("Pod", name_of(harness.model.all("Pod")[0]), resized)
    harness.run(1)
    assert "a move undoes a resize in place: web" in str(harness.plan().notes)


def test_notes_name_lost_data_and_a_missing_probe_but_no_image() -> None:
    spare = {"strategy": {"rollingUpdate": {"maxUnavailable": 1}}}
    harness = uneven(**mounting({"emptyDir": {}}), annotations={ALLOW: "volumes"}, spec=spare)
    harness.start()
    assert harness.plan().notes == (
        "data on the old node stays behind, as the label allows: web",
        "without a readiness probe, a new pod counts as soon as it runs: web",
    )
    harness = uneven(containers=[{"name": "main", "readinessProbe": {"tcpSocket": {"port": 80}}}], spec=spare)
    harness.start()
    assert (len(harness.plan().moves), harness.plan().notes) == (1, ())
    assert not harness.process.core.rebalance_status().unknown_images


@pytest.mark.parametrize(
    ("kind", "why"),
    [
        ("", "it is a bare pod"),
        ("StatefulSet", "it belongs to a StatefulSet"),
        ("DaemonSet", "it belongs to a DaemonSet"),
        ("Job", "it belongs to a Job"),
        ("Workflow", "it belongs to a Workflow, and only pods of Deployments are moved"),
        ("ReplicaSet", "its ReplicaSet does not exist"),
    ],
)
def test_pods_of_other_controllers_stay(kind: str, why: str) -> None:
    owners = [{"kind": kind, "name": "db", "uid": "other", "controller": True}] if kind else []
    pods = [merge(pod(f"db-{n}", nodeName="n1"), {"metadata": {"ownerReferences": owners}}) for n in range(3)]
    harness = MoveHarness(node("n1"), node("n2"), *pods)
    harness.model.stopped.add("controllers")
    for each in pods:
        ready = {"phase": "Running", "conditions": [{"type": "Ready", "status": "True"}]}
        harness.model.patch("Pod", name_of(each), {"status": ready})
    services = tuple(each.id for each in harness.start().core.view.services())
    assert why in why_staying(harness, services=services)


@pytest.mark.parametrize(
    ("budgets", "why"),
    [
        ([budget(minAvailable=4)], "the disruption budget web needs 4 ready pods, and has fewer"),
        ([budget(minAvailable="100%")], "the disruption budget web forbids all evictions"),
        ([budget("a", minAvailable=1), budget("b", minAvailable=1)], "the disruption budgets a and b both select it"),
    ],
)
def test_budgets_that_would_refuse_the_eviction(budgets: list[Json], why: str) -> None:
    harness = uneven(*budgets)
    assert why in why_staying(harness)
    harness.model.delete("PodDisruptionBudget", name_of(budgets[0]))
    harness.run(1)
    assert harness.plan().moves


def test_a_budget_that_is_not_computed() -> None:
    harness = uneven()
    harness.model.stopped.add("controllers")
    harness.model.create(budget(maxUnavailable=1))
    assert "has not been computed yet" in why_staying(harness)
    failure = {"type": "DisruptionAllowed", "reason": "SyncFailed", "message": "daemonsets.apps has no scale"}
    harness.model.patch("PodDisruptionBudget", "web", {"status": {"conditions": [failure]}})
    assert "cannot be computed: daemonsets.apps has no scale" in why_staying(harness)


def test_selectors_of_the_hash() -> None:
    harness = uneven()
    model = harness.model
    model.create({"kind": "Service", "metadata": {"name": "other"}, "spec": {"selector": {HASH: "other"}}})
    harness.start()
    assert harness.plan().moves
    select_hash(model)
    assert "the Service canary selects it by pod-template-hash" in why_staying(harness)
    model.delete("Service", "canary")
    model.create(budget(minAvailable=1, selector=model.all("ReplicaSet")[0]["spec"]["selector"]))
    assert "the disruption budget web selects by pod-template-hash" in why_staying(harness)


def test_the_state_of_the_deployment() -> None:
    harness = uneven()
    model = harness.model
    model.patch("Deployment", "web", {"metadata": {"labels": {"swarmlab.rebalance": "never"}}})
    assert "its Deployment says swarmlab.rebalance=never" in why_staying(harness)
    model.patch(
        "Deployment", "web", {"metadata": {"labels": {"swarmlab.rebalance": "auto", "swarmlab.stateful": "No"}}}
    )
    model.quota = 3
    model.patch("Deployment", "web", {"spec": {"replicas": 4}})
    assert "its ReplicaSet cannot create a pod: exceeded quota" in why_staying(harness)
    model.patch("Deployment", "web", {"spec": {"replicas": 3, "template": {"metadata": {"annotations": {"a": "b"}}}}})
    assert "a rollout of its Deployment is under way" in why_staying(harness)


def test_one_protected_pod_leaves_its_neighbour_to_move() -> None:
    for protected in (0, 1):
        harness = uneven()
        names = [name_of(each) for each in harness.model.all("Pod") if node_of(each) == "n1"]
        harness.start()
        annotations = {"cluster-autoscaler.kubernetes.io/safe-to-evict": "false"}
        harness.model.patch("Pod", names.pop(protected), {"metadata": {"annotations": annotations}})
        harness.run(1)
        harness.apply()
        harness.run(LONG)
        assert harness.model.evicted == names


@pytest.mark.parametrize("kind", PATHS)
def test_nothing_moves_while_a_kind_cannot_be_read(kind: str) -> None:
    harness = uneven()
    harness.start().break_watch(kind, "forbidden")
    plural = PATHS[kind].rpartition("/")[2]
    assert why_staying(harness) == f"nothing moves without the RBAC permissions to list and watch {plural}: forbidden"
    harness.process.relist(kind)
    assert harness.plan().moves


def test_a_list_replaces_what_was_known() -> None:
    harness = uneven(budget(maxUnavailable=0))
    harness.start().break_watch("PodDisruptionBudget", "gone")
    harness.model.delete("PodDisruptionBudget", "web")
    harness.process.relist("PodDisruptionBudget")
    assert harness.plan().moves


def test_the_old_pod_counts_for_its_own_anti_affinity() -> None:
    """With the old pod still in the zone, kube-scheduler would refuse every node of it."""
    term = {"topologyKey": "zone", "labelSelector": {"matchLabels": {"app": "web"}}}
    affinity = {"podAntiAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": [term]}}
    harness = uneven(replicas=2, affinity=affinity)
    for name, zone in (("n1", "a"), ("n2", "b"), ("n3", "a")):
        harness.model.patch("Node", name, {"metadata": {"labels": {"zone": zone}}})
    context = harness.start().core._rebalancer.term.vetting_context(Trigger("manual"), harness.model.now)
    [task] = context.snapshot.tasks_on(api.NodeId("n1"))

    class WithinTheZone(Rebalance):
        def rebalance(self, view: ClusterView, trigger: Trigger) -> Moves:
            return Moves(moves=(Move(task.id, api.NodeId("n3"), "a test"),))

    plan = plan_moves(context, Host.load("rebalance"), WithinTheZone())
    assert [str(move.why).partition(":")[0] for move in plan.refused] == ["the target cannot take it now"]


@pytest.mark.parametrize(("replicas", "moves"), [(4, 1), (5, 0)])
def test_the_old_pod_counts_for_its_own_hard_spread(replicas: int, moves: int) -> None:
    """n1 and n3 are one zone. With five replicas, it has one more than the other, and takes no further pod."""
    rule = {"topologyKey": "zone", "maxSkew": 1, "labelSelector": {"matchLabels": {"app": "web"}}}
    harness = uneven(replicas=replicas, topologySpreadConstraints=[rule])
    for name, zone in (("n1", "a"), ("n2", "b"), ("n3", "a")):
        harness.model.patch("Node", name, {"metadata": {"labels": {"zone": zone}}})
    harness.start()
    assert len(harness.plan().moves) == moves


def test_a_promise_goes_with_its_service() -> None:
    harness = uneven()
    harness.start()

    def count() -> int:
        return sum(each.kind == PROMISE_KIND for each in harness.process.core.view.all(api.Resource))

    assert count() == 1
    harness.model.delete("Deployment", "web")
    harness.run(LONG)
    assert count() == 0


@pytest.mark.parametrize("text", ["", "{}", "[1]", "copy"])
def test_a_foreign_annotation_releases_no_pod(text: str) -> None:
    names = dict.fromkeys(("template_hash", "replica_set", "replica_set_uid", "deployment_uid", "target"), "x")
    text = msgspec.json.encode(ReleaseNote(pod="original", **names)).decode() if text == "copy" else text
    found = msgspec.convert(merge(pod("web", annotations={MOVE: text}), {"metadata": {"uid": "copy"}}), Pod)
    assert not is_released(found)
    assert to_owner_pod(found) is found


OWN_FOLDER = {
    "containers": [
        {"name": "main", "volumeMounts": [{"name": "data", "mountPath": "/data", "subPathExpr": "$(NODE)"}]}
    ],
    "volumes": [{"name": "data", "nfs": {"server": "nas", "path": "/", "readOnly": True}}],
}


@pytest.mark.parametrize(("fields", "word"), [({"hostNetwork": True}, "node-address"), (OWN_FOLDER, "volumes")])
def test_an_address_or_a_path_of_its_node_keeps_a_pod_without_the_label(fields, word) -> None:
    for labels in ({}, {"swarmlab.rebalance.allow": word}):
        harness = uneven(labels=labels, **fields)
        harness.start()
        plan = harness.plan()
        assert len(plan.moves) == len(labels)
        assert labels or f"swarmlab.rebalance.allow={word}" in plan.kept[0].reason
