"""The commands that do not apply to Kubernetes, and what to use instead."""

from swarmlab import api

#: {command, or its first word: what to use}. All other commands work on the socket of `swarmlab attach --kube`.
_INSTEAD = {
    "node update": "use 'kubectl label node', 'kubectl cordon' or 'kubectl uncordon'",
    "node drain": "use 'kubectl drain'",
    "node promote": "the tool that made the cluster, such as kubeadm, changes its control plane",
    "node demote": "the tool that made the cluster, such as kubeadm, changes its control plane",
    "node rm": "use 'kubectl delete node'",
    "node stop": "stop the kubelet of the node, or use 'kubectl drain'",
    "node start": "start the kubelet of the node, or use 'kubectl uncordon'",
    "service create": "use 'kubectl create deployment'",
    "service update": "use 'kubectl edit' or 'kubectl apply'",
    "service scale": "use 'kubectl scale'",
    "service rollback": "use 'kubectl rollout undo'",
    "service logs": "use 'kubectl logs'",
    "service rm": "use 'kubectl delete'",
    "stack": "use 'kubectl get', 'kubectl apply' or 'kubectl delete' with a namespace",
    "network": "use kubectl for its services and network policies",
    "secret": "use kubectl for its secrets, which swarmlab never reads",
    "config": "use kubectl for its config maps, which swarmlab never reads",
    "swarm": "'swarmlab status' shows the cluster, and the tool that made it, such as kubeadm, changes it",
    "docker-env": "use kubectl",
    "strategy set": "start 'swarmlab attach --kube' again with another --strategy",
    "strategy unset": "start 'swarmlab attach --kube' again with another --strategy",
    "plan": "its controllers are not simulated; 'swarmlab sim place --kube' shows where strategies would put its pods",
}


def find_instead(command: str) -> str:
    """Return what to use on Kubernetes instead of the command; empty if the command works there."""
    return _INSTEAD.get(command) or _INSTEAD.get(command.partition(" ")[0], "")


def refuse_on_kubernetes(command: str, status: api.LabStatus) -> None:
    """Raise `Unsupported` if the cluster is Kubernetes, and the command does not apply to it."""
    if status.kubernetes is not None and (instead := find_instead(command)):
        raise api.Unsupported(f"'swarmlab {command}' does not apply to Kubernetes: {instead}")
