"""What in a pod itself keeps it where it is, in a live cluster and in a simulation."""

from swarmlab.formats.kubernetes.objects import Pod
from swarmlab.formats.kubernetes.pod_mounts import SAFE_TO_EVICT
from swarmlab.formats.kubernetes.watchdog import AFTER_WATCHDOG
from swarmlab.plugin.move_rules import NODE_ADDRESS, VOLUMES, MoveRules, split_list

#: The scheduling gate and the name of the scheduler with which a pod opts in.
GATE, SCHEDULER_NAME = "swarmlab.io/placement", "swarmlab"
#: The values of `MoveRules.STATEFUL` that keep no pod.
STATELESS = ("false", "0", "no")
#: {kind of controller: why its pods stay}
_KINDS = {
    "": "it is a bare pod: no controller would create another",
    "StatefulSet": "it belongs to a StatefulSet, which creates a new pod only after the old one is gone",
    "DaemonSet": "it belongs to a DaemonSet, which has one pod on each of its nodes",
    "Job": "it belongs to a Job, whose work would begin again",
    "Node": "it is a static pod, which belongs to its node",
}
#: {annotation that forbids evictions: its values that do not}
_NO_EVICTION = {
    SAFE_TO_EVICT: ("true",),
    "karpenter.sh/do-not-disrupt": ("false",),
    "karpenter.sh/do-not-evict": ("false",),
    "descheduler.alpha.kubernetes.io/prefer-no-eviction": (),
}
#: Kinds of volumes that each node can make again, or whose data the rules for mounts judge.
_PORTABLE_VOLUMES = frozenset(
    {"name", "configMap", "secret", "projected", "downwardAPI", "image", "gitRepo", "emptyDir", "hostPath", "nfs"}
)
_BOUND_BY_SWARMLAB = (
    f"it has schedulerName {SCHEDULER_NAME}, but only pods that kube-scheduler binds are moved; to opt in, give its "
    f"template the scheduling gate {GATE} instead, {AFTER_WATCHDOG}"
)


def explain_owner(kind: str) -> str:
    """Return why the pods of such a controller stay. It is no ReplicaSet."""
    return _KINDS.get(kind) or f"it belongs to a {kind}, and only pods of Deployments are moved"


def find_objection(pod: Pod) -> str:
    """Return what in the pod's spec keeps it where it is; empty if nothing does."""
    for volume in pod.spec.volumes:
        if claim := volume.get("persistentVolumeClaim"):
            return f"it has the claim {claim.get('claimName')}, whose volume may be tied to its node, or to one writer"
        kind = next((key for key in volume if key not in _PORTABLE_VOLUMES), "")
        if kind and not (kind == "csi" and volume[kind].get("readOnly")):
            return f"its volume {volume.get('name')} is of the kind {kind}, whose data may not follow it"
    if pod.spec.resource_claims:
        return "it has a resource claim, whose devices may be on its node alone"
    return _BOUND_BY_SWARMLAB if pod.spec.scheduler_name == SCHEDULER_NAME else _find_tie(pod)


def read_allowed(pod: Pod) -> tuple[str, ...]:
    """Return the exclusions that a label or annotation of the pod lifts."""
    return split_list(str(pod.metadata.annotations.get(MoveRules.ALLOW, pod.metadata.labels.get(MoveRules.ALLOW, ""))))


def _find_tie(pod: Pod) -> str:
    """Return an address or a path that a new pod would not have, and that its service does not show."""
    key, spec, allowed = MoveRules.ALLOW, pod.spec, read_allowed(pod)
    if spec.host_network and NODE_ADDRESS not in allowed:
        return f"it is on the network of its host; in its pod template, {key}={NODE_ADDRESS} lets it move"
    lasting = {each.get("name") for each in spec.volumes if "nfs" in each or "hostPath" in each}
    paths = (each.sub_path_expr for one in spec.all_containers for each in one.volume_mounts if each.name in lasting)
    if VOLUMES not in allowed and (path := next(filter(None, paths), "")):
        return f"its subPathExpr {path} may differ in a new pod; in its pod template, {key}={VOLUMES} lets it move"
    return ""


def find_eviction_ban(pod: Pod) -> str:
    """Return the annotation that forbids evictions of the pod; empty if it has none."""
    for key, harmless in _NO_EVICTION.items():
        value = pod.metadata.annotations.get(key)
        if value is not None and str(value).lower() not in harmless:
            return f"it has the annotation {key}={value}"
    return ""


def find_veto(pod: Pod) -> str:
    """Return the label or annotation of swarmlab that forbids moves of this pod; empty if it has none."""
    for key, harmless in ((MoveRules.POLICY, ("auto", "plan")), (MoveRules.STATEFUL, STATELESS)):
        for value in (pod.metadata.labels.get(key), pod.metadata.annotations.get(key)):
            if value is not None and str(value).lower() not in harmless:
                return f"it has {key}={value}"
    return ""


def is_system_component(namespace: str, priority_class: str = "") -> bool:
    """Return whether the cluster itself may depend on such pods, so that no advice gives them the gate."""
    if namespace == "swarmlab" or namespace.endswith("-system") or namespace.startswith("openshift-"):
        return True
    return priority_class.startswith("system-")  # Kubernetes reserves this prefix.
