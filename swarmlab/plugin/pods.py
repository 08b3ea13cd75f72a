"""Scheduling preferences of a Kubernetes pod, as columns with one entry for each node. Provisional."""

from swarmlab import api
from swarmlab.plugin.decisions import Flags, Ints

#: Name prefix of the score parts that come from pod preferences.
POD_SCORES = "kubernetes: "


class SoftSpread(api.Value, frozen=True, eq=False, kw_only=True):
    """A topology spread constraint with `whenUnsatisfiable: ScheduleAnyway`."""

    #: Domain of each node; None if the key is the hostname.
    domains: Ints | None
    #: Mask of the nodes that have the constraint's topology label.
    labelled: Flags
    #: The constraint's `maxSkew`.
    max_skew: int
    #: Number of pods that match the constraint's selector on each node; 0 on nodes that the constraint excludes.
    pods: Ints
    #: Whether the constraint's selector matches the group's own pods.
    counts_self: bool


class PodPreferences(api.Value, frozen=True, eq=False, kw_only=True):
    """The counts that kube-scheduler scores for the next pod of a group."""

    #: Number of `PreferNoSchedule` taints on each node that the pod does not tolerate.
    taints: Ints
    #: Sum of the weights of the preferred node affinity terms that each node matches; None if the pod has no such
    #: terms.
    preferred: Ints | None
    #: Each node's sum of inter-pod affinity weights, from the pod's own terms and from running pods' terms that match
    #: it; None if there are no such terms.
    attraction: Ints | None
    #: (domain of each node, weight) pairs. Each placed pod of the group adds the weight to `attraction` in its domain,
    #: except in domain 0, whose nodes lack the label.
    own_attraction: tuple[tuple[Ints, int], ...]
    #: Soft topology spread constraints of the pod.
    spread: tuple[SoftSpread, ...]
    #: Number of pods of the same controller on each node, if the default spread constraints apply to the pod; else
    #: None.
    siblings: Ints | None
    #: Mask of the nodes with the label `kubernetes.io/hostname`, the key of the first default spread constraint.
    named: Flags
    #: Mask of the nodes with the label `topology.kubernetes.io/zone`, the key of the second default spread constraint.
    #: None means all nodes with a `zone` label.
    zoned: Flags | None = None
    #: Mask of the nodes that match the pod's node selector and required node affinity.
    selected: Flags
    #: (millicores, bytes) that NodeResourcesFit counts for the pod once it is placed; None if placement does not change
    #: them.
    placed_requests: tuple[int, int] | None


class AssumedRequests(api.Value, frozen=True, eq=False):
    """Default requests that kube-scheduler's scoring adds on each node for containers that declare none."""

    #: Thousandths of a core.
    milli_cpus: Ints
    #: Bytes of memory.
    memory_bytes: Ints
    #: Whether every service represents Kubernetes pods. Tasks of other services are not counted.
    is_complete: bool
