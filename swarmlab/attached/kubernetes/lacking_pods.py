"""The pods that a ReplicaSet wants, and that do not exist. The store has no tasks for them."""

from typing import NamedTuple

from swarmlab.attached.kubernetes.pod_index import PodIndex
from swarmlab.attached.kubernetes.workload_index import WorkloadIndex
from swarmlab.formats.kubernetes.workload_objects import (
    ReplicaSet,
)


class LackingPods(NamedTuple):
    """What a ReplicaSet has not created."""

    #: NAMESPACE/KIND/NAME of its Deployment, or else of itself.
    workload: str
    lacking: int
    wanted: int
    #: The error of its last attempt, such as that of a quota; empty if it has none.
    failure: str

    def __str__(self) -> str:
        text = f"{self.lacking} of {self.wanted} pods {'was' if self.lacking == 1 else 'were'} not created"
        return f"{text}: {self.failure}" if self.failure else f"{text} yet"


def find_lacking_pods(replica_set: ReplicaSet, pods: PodIndex, workloads: WorkloadIndex) -> LackingPods | None:
    """Return what the ReplicaSet lacks; None if it has all its pods."""
    wanted, metadata = replica_set.spec.replicas, replica_set.metadata
    lacking = wanted - len(pods.replicas_of(replica_set.key))
    if lacking <= 0 or metadata.deletion_timestamp:
        return None
    deployment = workloads.deployments.get(replica_set.owner)
    name = f"replicaset/{metadata.name}" if deployment is None else f"deployment/{deployment.metadata.name}"
    return LackingPods(f"{metadata.namespace}/{name}", lacking, wanted, replica_set.failure)
