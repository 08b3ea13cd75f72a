"""The shell blocks that add the scheduling gate to Deployments, and remove it again.

Each is a subshell that stops at the first failure, and can be repeated. No gate exists without a watchdog: that is
ready before the first gate is added, and deleted after the last one is gone. Steps also have `|| exit`, since shells
ignore `set -e` in a block that is followed by `&&`.
"""

import json
import shlex
from collections.abc import Sequence

from swarmlab.formats.kubernetes.staying_pods import GATE, SCHEDULER_NAME
from swarmlab.formats.kubernetes.watchdog import WATCHDOG

#: The shell function that undoes the steps. Pasting its definition changes nothing.
UNDO = "swarmlab_undo"
_WATCHDOG = f"-n swarmlab deployment/{WATCHDOG}"
_WRITE_MANIFEST = ("examples=$(mktemp -d)", 'swarmlab demo examples "$examples"')
_MANIFEST = '"$examples/kubernetes/swarmlab.yml"'
#: In the loop over NAMESPACE/NAME.
_NAMESPACE = '-n "${d%/*}"'
_DEPLOYMENT = _NAMESPACE + ' "deployment/${d#*/}"'
#: With a holder, the user's own pauses and a halt outlast the block.
_PAUSE_FLAGS = "--kube --holder opt-in"
#: The objects in the namespace that are not the user's. Kubernetes writes a template's hash with these characters.
_OWN_OBJECTS = (
    "deployment.apps/swarmlab(-watchdog)?",
    "(replicaset.apps|pod)/swarmlab(-watchdog)?-[4-9bcdf]{5,10}(-[a-z0-9]{5})?",
    "configmap/(swarmlab-state|kube-root-ca[.]crt)",
)


def write_opt_in(deployments: Sequence[str], *, pauses: bool) -> tuple[str, ...]:
    """Return the lines that wait for the watchdog, and roll out one Deployment after the other.

    `pauses`: no pod moves meanwhile, since that would change the nodes of the later rollouts.
    """
    rollouts = _to_loop(deployments, *_write_rollout({"name": GATE}))
    if pauses:
        rollouts = (
            f"swarmlab rebalance pause {_PAUSE_FLAGS} || exit",
            *rollouts,
            f"swarmlab rebalance resume {_PAUSE_FLAGS}",
        )
    return _to_subshell(
        *_WRITE_MANIFEST,
        f"found=$(kubectl get {_WATCHDOG} --ignore-not-found) || exit",
        '[ -n "$found" ] ||',  # Users adapt the manifest.
        f"  kubectl apply -f {_MANIFEST}",
        f"kubectl rollout status {_WATCHDOG} --timeout 5m || exit",
        # A rollout to 0 replicas also succeeds.
        f"kubectl wait {_WATCHDOG} --for 'jsonpath={{.status.availableReplicas}}' --timeout 5s || exit",
        *rollouts,
    )


def write_opt_out(deployments: Sequence[str]) -> tuple[str, ...]:
    """Return the definition of `UNDO`, which undoes `write_opt_in` however far that got."""
    columns = ":.metadata.name,:.metadata.ownerReferences[0].name,:.spec.replicas,:..schedulingGates"
    rollouts = _to_loop(
        deployments,
        f"found=$(kubectl get {_DEPLOYMENT} --ignore-not-found) || exit",
        '[ -n "$found" ] || continue',
        *_write_rollout({"name": GATE, "$patch": "delete"}),
        # With these revisions, `kubectl rollout undo` would bring the gate back.
        f"kubectl get {_NAMESPACE} rs -o 'custom-columns={columns}' |",
        f"  grep {GATE} | awk -v d=\"${{d#*/}}\" '$2 == d && $3 == 0 {{print $1}}' |",
        f"  xargs -r kubectl delete {_NAMESPACE} rs",
    )
    first, *others = _to_subshell(
        "trap 'echo \"Stopped at $d. It and later Deployments may still be gated. Fix it, and repeat this.\"' EXIT",
        *rollouts,
        "trap - EXIT",
        # The watchdog ends an interrupted move.
        "kubectl wait pods -A -l swarmlab.io/released --for delete --timeout 3m || exit",
        "left=$(kubectl get deploy,rs,rc,sts,ds,cronjobs,jobs,pods -A "
        "-o custom-columns=:.kind,:.metadata.namespace,:.metadata.name,:..schedulingGates,:..schedulerName) || exit",
        f"if echo \"$left\" | grep -E '{GATE}| {SCHEDULER_NAME}$'; then",
        "  echo 'These still need swarmlab. Change or delete them, and repeat this.'; exit 1; fi",
        "left=$(kubectl get -n swarmlab all,secrets,pvc,cm -o name) || exit",
        'if echo "$left" | grep / |',
        f"  grep -Evx '{'|'.join(_OWN_OBJECTS)}'; then",
        "  echo 'These would be lost with the namespace swarmlab. Move or delete them, and repeat this.'; exit 1; fi",
        *_WRITE_MANIFEST,
        f"kubectl delete --ignore-not-found --wait=false -f {_MANIFEST}",
    )
    return (f"{UNDO}() {first}", *others)


def _write_rollout(gate: dict[str, str]) -> tuple[str, str]:
    patch = json.dumps({"spec": {"template": {"spec": {"schedulingGates": [gate]}}}})
    return (
        f"kubectl patch {_DEPLOYMENT} -p {shlex.quote(patch)} || exit",
        f"kubectl rollout status {_DEPLOYMENT} || exit",
    )


def _to_loop(deployments: Sequence[str], *lines: str) -> tuple[str, ...]:
    return (f"for d in {shlex.join(deployments)}; do", *(f"  {line}" for line in lines), "done")


def _to_subshell(*lines: str) -> tuple[str, ...]:
    return ("( set -e", *(f"  {line}" for line in lines), ")")
