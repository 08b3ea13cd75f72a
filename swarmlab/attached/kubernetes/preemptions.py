"""Finds the preemptions that a move has caused, or may have.

The mark of a victim does not name the pod that it makes room for. So each new victim counts while the new pod of a move
holds room on its node, or has passed the gate without a node and has a higher priority.
"""

from collections.abc import Iterable, Iterator

from swarmlab import api
from swarmlab.attached.kubernetes.pod_index import PodFacts
from swarmlab.formats.kubernetes.objects import Pod

#: kube-scheduler marks its victims after it has written the refusal.
PREEMPTION_TIME = api.Duration(3 * api.SECOND)


def is_victim(pod: Pod) -> bool:
    """Return whether kube-scheduler preempts the pod."""
    marks = (each for each in pod.status.conditions if (each.type, each.status) == ("DisruptionTarget", "True"))
    return any(each.reason == "PreemptionByScheduler" for each in marks)


class PreemptionMonitor:
    """Compares victims with the new pods of the moves that are under way, or were undone a moment ago."""

    def __init__(self) -> None:
        self._undone: list[tuple[PodFacts, api.Instant]] = []

    def on_failure(self, pod: PodFacts | None, now: api.Instant) -> None:
        """Keep the new pod of a failed move, since its victims may be marked after it is gone."""
        self._undone = [each for each in self._undone if now < each[1]]
        if pod is not None:
            self._undone.append((pod, api.after(now, PREEMPTION_TIME)))

    def find_disturbances(self, victims: Iterable[Pod], moving: Iterable[PodFacts], now: api.Instant) -> Iterator[str]:
        """Yield a text for each of these new victims that counts. `moving`: the new pods of moves."""
        extra = [*moving, *(pod for pod, until in self._undone if now < until)]
        for victim in victims:
            cause = next((pod for pod in extra if _may_displace(pod, victim)), None)
            if cause is not None and all(pod.uid != victim.metadata.uid for pod in extra):
                yield (
                    f"kube-scheduler has preempted {victim.metadata.namespace}/{victim.metadata.name} on "
                    f"{victim.spec.node_name}, perhaps because of {cause.namespace}/{cause.name}, the new pod of a move"
                )


def _may_displace(pod: PodFacts, victim: Pod) -> bool:
    if victim.spec.node_name == (pod.node or pod.nominated):
        return True
    return not (pod.node or pod.is_gated) and pod.priority > victim.spec.priority
