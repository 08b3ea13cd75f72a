"""The watchdog, which opens scheduling gates while swarmlab is down: its name, its states, and the texts about it."""

from swarmlab import api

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


def describe_risk(status: api.KubernetesStatus) -> str:
    """Return the warning for gated workloads without a watchdog; empty if there are none, or that is unknown."""
    names = status.gated_deployments or status.gated
    # The templates of Jobs and StatefulSets are not read, but their pods get hints.
    if status.watchdog not in REMEDIES or not (names or status.hints):
        return ""
    example = f", as in {names[0]}," if names else ""
    return f"the watchdog is {status.watchdog}, so new pods with the gate{example} stay pending while attach is down"
