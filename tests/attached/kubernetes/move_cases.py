"""An uneven Deployment on the model of Kubernetes, the family of disturbances of its move, and checks of the end."""

from collections.abc import Callable

from attached.kubernetes.kubernetes_model import COST, HASH, Json, KubernetesModel, is_active, merge, name_of, node_of
from attached.kubernetes.move_harness import MoveHarness
from support.kubernetes.builders import deployment, node

from swarmlab import api
from swarmlab.attached.kubernetes.released_pods import MOVE, RELEASED, SURPLUS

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
    """Return the outcome of the only move, and its reason. A failure in the cool-down corrects an earlier success."""
    *earlier, fields = harness.process.fields_of("rebalance-move")
    assert [(each["outcome"], "cool-down" in fields["why"]) for each in earlier] in ([], [("moved", True)])
    return fields["outcome"], fields["why"]


def failures(harness: MoveHarness) -> list[str]:
    """Return the targets that take no further move; "" stands for all."""
    return [each.target for each in harness.process.core.rebalance_status().failures]


# --- disturbances


def on_pod(find: Callable[[KubernetesModel], str | None], patch: Json | None) -> Callable[[KubernetesModel], None]:
    """Return a disturbance that changes a pod, if it exists; without a patch, it deletes it."""

    def disturb(model: KubernetesModel) -> None:
        if name := find(model):
            model.delete("Pod", name) if patch is None else model.patch("Pod", name, patch)

    return disturb


def on_web(spec: Json) -> Callable[[KubernetesModel], object]:
    return lambda model: model.patch("Deployment", "web", {"spec": spec})


def on_target(spec: Json) -> Callable[[KubernetesModel], object]:
    return lambda model: model.patch("Node", "n3", {"spec": spec})


def on_n2(model: KubernetesModel) -> str | None:
    return find_pod(model, lambda pod: node_of(pod) == "n2")


def relabel(model: KubernetesModel) -> None:
    label = model.all("ReplicaSet")[0]["spec"]["selector"]["matchLabels"]
    on_pod(released, {"metadata": {"labels": label}})(model)


def select_hash(model: KubernetesModel) -> None:
    selector = model.all("ReplicaSet")[0]["spec"]["selector"]["matchLabels"]
    model.create({"kind": "Service", "metadata": {"name": "canary"}, "spec": {"selector": selector}})


UNREADY = {"status": {"conditions": [{"type": "Ready", "status": "False"}]}}
RESTARTED = {"status": {"containerStatuses": [{"name": "main", "restartCount": 1}]}}
_NEVER = {"metadata": {"labels": {"swarmlab.rebalance": "never"}}}
_PROTECTED = {"metadata": {"annotations": {"karpenter.sh/do-not-disrupt": "true"}}}
#: {name: (what happens; the result if it does so right after the release: a part of the reason, or None for a move;
#: the targets that are closed then)}
DISTURBANCES: dict[str, tuple[Callable[[KubernetesModel], object], str | None, list[str]]] = {
    "nothing": (lambda _: None, None, []),
    "another node": (lambda model: model.refusing.update({"n1", "n3"}), "has put the new pod on n2", ["n3"]),
    "the same node": (lambda model: model.refusing.update({"n2", "n3"}), "has put the new pod on n1", ["n3"]),
    "no node": (lambda model: model.refusing.update({"n1", "n2", "n3"}), "no node for the new pod: 0/3", ["n3"]),
    "never ready": (lambda model: model.broken.add("n3"), "was not ready within 2m", ["n3"]),
    "crashes": (lambda model: model.crashing.update(n3=api.seconds(3)), "has turned unready", ["n3"]),
    "new pod restarts": (on_pod(replacement, RESTARTED), "has restarted a container", ["n3"]),
    "quota": (lambda model: setattr(model, "quota", 3), "cannot create a pod: exceeded quota", [""]),
    "no controllers": (lambda model: model.stopped.add("controllers"), "does kube-controller-manager run?", [""]),
    "no scheduler": (lambda model: model.stopped.add("scheduler"), "is kube-scheduler running", [""]),
    "old pod deleted": (on_pod(released, None), None, []),
    "old pod unready": (on_pod(released, UNREADY), None, []),
    "old pod relabelled": (relabel, "its label pod-template-hash again", []),
    "old pod protected": (on_pod(released, _PROTECTED), "karpenter.sh/do-not-disrupt=true", []),
    "old pod vetoes": (on_pod(released, _NEVER), "it has swarmlab.rebalance=never", []),
    "new pod's node cordoned": (on_target({"unschedulable": True}), "n3 is no longer a node for the new pod", []),
    "new pod's node tainted": (on_target({"taints": [{"key": "a", "effect": "NoExecute"}]}), "taint a:NoExecute", []),
    "new pod deleted": (on_pod(replacement, None), "the new pod is gone", []),
    "new pod failed": (on_pod(replacement, {"status": {"phase": "Failed"}}), "has ended", ["n3"]),
    "other pod unready": (on_pod(on_n2, UNREADY), "other pods of its Deployment are not ready", []),
    "other pod deleted": (on_pod(on_n2, None), "needs a further pod", []),
    "deleted": (lambda model: model.delete("Deployment", "web"), "its Deployment was deleted", []),
    "ReplicaSet deleted": (lambda model: model.delete("ReplicaSet", name_of(model.all("ReplicaSet")[0])), "", []),
    "rollout": (on_web({"template": {"metadata": {"annotations": {"a": "b"}}}}), "a rollout", []),
    "scaled up": (on_web({"replicas": 5}), "needs a further pod", []),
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
