"""The watchdog, which opens scheduling gates while swarmlab is down: its name, its states, and the texts about it."""

import re
from typing import TYPE_CHECKING
from urllib.parse import quote_plus

from swarmlab import api

if TYPE_CHECKING:  # slow to import
    from swarmlab.formats.kubernetes.objects import Pod

#: The name of its Deployment.
WATCHDOG = "swarmlab-watchdog"
#: Annotation of a pod that swarmlab holds at the gate on purpose: the reason.
HELD = "swarmlab.io/held"
#: The *mark* of a held pod that the watchdog skips: the plugin that refuses nodes for it.
HELD_BY = "swarmlab.io/held-by"
#: Removes all marks, so that the watchdog opens these gates, too.
REMOVE_MARKS = f"kubectl annotate pods -A --field-selector spec.nodeName= {HELD_BY}-"
#: Values of `KubernetesStatus.watchdog`.
READY, UNREADY, MISSING = "ready", "unready", "missing"
#: Part of each text that recommends the gate.
AFTER_WATCHDOG = "once the watchdog is ready (see 'swarmlab help kubernetes')"
#: {state: what to do}
REMEDIES = {
    MISSING: "run 'swarmlab demo examples', and then 'kubectl apply -f examples/kubernetes/swarmlab.yml'",
    UNREADY: "'kubectl describe deployments,pods --namespace swarmlab' shows why",
}
#: {state: its text while no workload is at risk}
NOTES = {
    READY: "the watchdog is ready",
    UNREADY: "the watchdog is not ready; add the gate to no workload until it is",
    MISSING: "the watchdog is not installed; add the gate to no workload until it is ready",
    "": "the watchdog was not checked: that needs the RBAC permissions to list and watch deployments and replicasets",
}
#: A CronJob appends the scheduled time in minutes to the names of its Jobs.
_SCHEDULED_TIME = re.compile(r"-[0-9]{8}$")


def to_workload_path(pod: Pod) -> str:
    """Return `NAMESPACE/KIND/NAME`, which all revisions of a Deployment share, and all Jobs of a CronJob.

    The script in examples/kubernetes/swarmlab.yml derives the same path.
    """
    metadata, owner = pod.metadata, pod.owner
    if not owner.name:
        return f"{metadata.namespace}/Pod/{metadata.name}"
    name = quote_plus(owner.name).removesuffix(f"-{metadata.labels.get('pod-template-hash', '')}")
    if owner.kind == "Job":
        name = _SCHEDULED_TIME.sub("", name)
    return f"{metadata.namespace}/{quote_plus(owner.kind)}/{name}"


def describe_risk(status: api.KubernetesStatus) -> str:
    """Return the warning for gated workloads without a watchdog; empty if there are none, or that is unknown."""
    names = status.gated_deployments or status.gated
    # The templates of Jobs and StatefulSets are not read, but their pods get hints.
    if status.watchdog not in REMEDIES or not (names or status.hints):
        return ""
    example = f", as in {names[0]}," if names else ""
    return f"the watchdog is {status.watchdog}, so new pods with the gate{example} stay pending while attach is down"
