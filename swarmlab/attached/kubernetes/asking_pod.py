"""A pod that asks swarmlab for a node, and how far it has come."""

from dataclasses import dataclass
from enum import Enum, auto

from swarmlab.attached.kubernetes.messages import GATE, SCHEDULER_NAME
from swarmlab.attached.kubernetes.placing_writes import PendingNote, RefusingRule
from swarmlab.formats.kubernetes.objects import Pod
from swarmlab.formats.kubernetes.store_labels import BY_BINDING, BY_HINT
from swarmlab.formats.kubernetes.watchdog import HELD, HELD_BY


class PlacingStep(Enum):
    """The steps of a pod, in their order."""

    #: For its turn, for its gang, or for this instance to act.
    WAITING = auto()
    #: Its task is pending: the strategies have not decided yet, or have found no node.
    OFFERED = auto()
    #: Its binding or its hint is being written.
    DECIDED = auto()
    #: Its gate is being opened, after a hint or without one.
    OPENING = auto()
    #: All is written, and the watch has not shown its node yet.
    WRITTEN = auto()
    #: Outside of this order: the mover places it; it has what swarmlab cannot judge; a write has failed.
    CLAIMED = auto()
    REFUSED = auto()
    PAUSED = auto()


@dataclass(slots=True)
class AskingPod:
    """The placer's state of one pod."""

    pod: Pod
    #: `BY_HINT` or `BY_BINDING`.
    way: str
    unknown_fields: tuple[str, ...] = ()
    step: PlacingStep = PlacingStep.WAITING
    #: The strategy's choice.
    node: str = ""
    #: Its hint is in its status.
    is_hinted: bool = False
    #: It stays at the gate on purpose, beyond the deadline.
    is_held: bool = False
    #: Why it has no node, as last written or to be written.
    note: PendingNote | None = None
    #: While it has one, its gate opens only after a hint.
    rule: RefusingRule | None = None

    @property
    def mark(self) -> str:
        """The plugin that its annotation names, as the watch shows it; empty if it has none."""
        return str(self.pod.metadata.annotations.get(HELD_BY, ""))


def way_of(pod: Pod) -> str:
    """Return how the pod asks for a node; empty if it does not, or not yet: other gates have to open first."""
    if pod.spec.node_name or pod.metadata.deletion_timestamp:
        return ""
    gates = [gate.get("name") for gate in pod.spec.scheduling_gates]
    if gates:
        return BY_HINT if gates == [GATE] else ""
    return BY_BINDING if pod.spec.scheduler_name == SCHEDULER_NAME else ""


def needs_hint(pod: Pod) -> bool:
    """Return whether the pod is at the gate, and neither asks for a binding next nor belongs to one node."""
    return way_of(pod) == BY_HINT and pod.spec.scheduler_name != SCHEDULER_NAME and pod.owner.kind != "DaemonSet"


def was_rejected(pod: Pod) -> bool:
    """Return whether kube-scheduler has tried the pod and has not bound it."""
    scheduled = (each for each in pod.status.conditions if each.type == "PodScheduled")
    return any(each.status == "False" and each.reason != "SchedulingGated" for each in scheduled)


def was_left_waiting(pod: Pod) -> bool:
    """Return whether an instance has kept a pod that asks from every node, perhaps for a queue or a quota."""
    return HELD in pod.metadata.annotations or was_rejected(pod)
