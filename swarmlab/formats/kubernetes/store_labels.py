"""Labels in the store of an attached Kubernetes cluster. Recordings have them, too."""

from swarmlab import api
from swarmlab.api.service_labels import WORKLOAD as WORKLOAD

#: Label of the cluster object.
KUBERNETES = "swarmlab.io/kubernetes"
#: Label of a service: why labels of its pods are invalid, and were left out.
INVALID_LABELS = "swarmlab.io/invalid-labels"
#: Label of a service: whether its pods keep the default spreading of Kubernetes. A pod may set it, too.
DEFAULT_SPREAD = "swarmlab.default-spread"
#: Label of a service whose pods come and go with their nodes: static pods, and in traces those of a DaemonSet.
NODE_BOUND = "swarmlab.kube.node-bound"
#: Label of a service whose pods a rollout replaces: the id of the service with the new pods.
SUCCESSOR = "swarmlab.io/successor"
#: Label of a task whose node a strategy chooses, and its values: how the choice reaches Kubernetes.
PLACED_BY = "swarmlab.io/placed-by"
BY_HINT, BY_BINDING = "hint", "binding"
#: Label of a task: the node of a hint that kube-scheduler did not follow.
HINT = "swarmlab.io/hint"


def is_kubernetes(cluster: api.Cluster | None) -> bool:
    """Return whether this is the cluster object of an attached Kubernetes cluster."""
    return cluster is not None and KUBERNETES in cluster.spec.annotations.labels


def is_node_bound(service: api.Service | None) -> bool:
    """Return whether the tasks of the service leave a node empty, as autoscalers count. Those of a global one do."""
    return service is not None and (service.spec.global_ is not None or NODE_BOUND in service.spec.annotations.labels)
