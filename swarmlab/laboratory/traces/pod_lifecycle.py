"""What Kubernetes does with the pods of a task kind after their placement. A label of the kind stores it as JSON."""

from collections.abc import Mapping

import msgspec
from msgspec.structs import replace

from swarmlab.formats.kubernetes.objects import KubernetesValue
from swarmlab.formats.kubernetes.rules import parse_label
from swarmlab.laboratory.traces.trace import TaskKind

_LABEL = "swarmlab.kube.lifecycle"
#: Source: the admission plugin DefaultTolerationSeconds.
DEFAULT_TOLERATION_SECONDS = 300


class PodLifecycle(KubernetesValue, frozen=True, kw_only=True):
    """The defaults are those of a plain Deployment that has opted in."""

    #: Time on an unreachable node until the eviction; None: the pod waits for that node.
    toleration_seconds: int | None = DEFAULT_TOLERATION_SECONDS
    #: A StatefulSet replaces an evicted pod only after its node has confirmed the end.
    is_stateful: bool = False
    #: Why another object, such as a disruption budget, blocks its moves.
    protection: str = ""
    #: {claim that several pods mount: "ReadWriteOnce" or "ReadWriteOncePod"}
    claims: Mapping[str, str] = {}
    #: NAMESPACE/NAME of its Deployment, if that runs without the scheduling gate, and the user can roll it out.
    opt_in: str = ""
    #: The pods of that Deployment in the export, whatever transforms add. Tables from before 0.10.0 have 0.
    replicas: int = 0
    #: Whether any of these has a mount. A CSV table keeps this label, but not the mounts.
    has_mounts: bool = False
    #: It runs without the gate, and gets it under no setting of the rebalancer. `plan_rollouts` decides the others.
    stays_out: bool = False


def read_lifecycle(labels: Mapping[str, str]) -> PodLifecycle:
    """Return the lifecycle in the labels of a kind or service. Raises InvalidSpec."""
    return parse_label(labels.get(_LABEL, "{}"), PodLifecycle, _LABEL)


def with_lifecycle(kind: TaskKind, lifecycle: PodLifecycle) -> TaskKind:
    """Return the kind with the label, unless that has only defaults."""
    if lifecycle == PodLifecycle():
        return kind
    return replace(kind, labels={**kind.labels, _LABEL: msgspec.json.encode(lifecycle, order="deterministic").decode()})
