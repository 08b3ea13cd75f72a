"""Attached Kubernetes: the decisions of swarmlab for a Kubernetes cluster.

Duty: explains the cluster, places the pods that ask for it, and moves them.
Takes: the nodes and pods of the API server, as lists and watches.
Gives: what a manager of swarmlab serves on its control socket; hints, bindings and evictions.
Never: touches a pod without the scheduling gate or its scheduler name, or writes a Deployment.

Each write has a row in docs/internals/kubernetes-rules.md: who else acts on it, what is left
if the process dies, and who takes it back. The requests are built in `messages`, `placing_writes`, `hint_reclaimer`
and `released_pods`.
"""

from swarmlab.attached.kubernetes.attached_kubernetes import AttachedKubernetes, KubernetesConfig

__all__ = ["AttachedKubernetes", "KubernetesConfig"]
