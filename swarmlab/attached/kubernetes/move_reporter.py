"""Reports the results of moves: to the rebalancer, and as events of the Deployments.

The rebalancer plans again after a result. With the promise from before, it would take the service for one that is
still being moved. So a report waits until all changed promises are stored.
"""

from collections.abc import Container, Iterator

from swarmlab import api
from swarmlab.attached.kubernetes.messages import KubernetesAnswer, event_request
from swarmlab.attached.kubernetes.move_promises import PromiseWriter
from swarmlab.attached.kubernetes.pod_index import OwnerKey
from swarmlab.attached.kubernetes.workload_index import WorkloadIndex
from swarmlab.framework.component import Effect, Event, PostEvent, Propose, Record
from swarmlab.framework.store import Snapshot
from swarmlab.plugin import Move
from swarmlab.scheduling.moves import REBALANCER

#: Tag of the requests that create events. They are not repeated.
EVENT_TAG = "event"


class MoveReporter:
    """The reports that wait, and the events that are under way."""

    def __init__(self, promises: PromiseWriter, workloads: WorkloadIndex) -> None:
        self._promises, self._workloads = promises, workloads
        self._reports: list[Event] = []
        self._unanswered_events = 0
        self._is_proposing = False

    @property
    def is_idle(self) -> bool:
        """Whether everything is reported."""
        return not self._reports and not self._unanswered_events

    def add(self, report: Event) -> None:
        """Queue an event for the rebalancer."""
        self._reports.append(report)

    def flush(self, view: Snapshot, moving: Container[OwnerKey], only_on_request: str) -> Iterator[Effect]:
        """Propose the changed promises, or else post the reports. The arguments are those of `pop_changes`."""
        if self._is_proposing:
            return
        if changes := self._promises.pop_changes(view, moving, only_on_request):
            self._is_proposing = True
            yield Propose(changes)
            return
        reports, self._reports = self._reports, []
        yield from (PostEvent(REBALANCER, report) for report in reports)

    def on_proposed(self) -> None:
        """Allow the next `flush`."""
        self._is_proposing = False

    def create_event(self, owner: OwnerKey, move: Move, failure: str, now: api.Instant) -> Iterator[Effect]:
        """Leave the result of a move at the Deployment, which outlasts both pods."""
        replica_set = self._workloads.replica_sets.get(owner)
        deployment = self._workloads.deployments.get(replica_set.owner) if replica_set is not None else None
        if deployment is not None:
            namespace, uid = deployment.key
            subject = {"apiVersion": "apps/v1", "kind": "Deployment", "namespace": namespace, "uid": uid}
            subject["name"] = deployment.metadata.name
            verb, reason = ("Could not move", "MoveFailed") if failure else ("Moved", "Moved")
            text = f"{verb} a pod from {move.source} to {move.to}: {failure or move.reason}"
            self._unanswered_events += 1
            yield event_request(EVENT_TAG, subject, reason, text, now, is_warning=bool(failure))

    def on_answer(self, answer: KubernetesAnswer) -> Iterator[Effect]:
        """Log an event that could not be created."""
        self._unanswered_events -= 1
        if answer.error:
            yield Record("write-failed", {"write": "event", "error": answer.error})
