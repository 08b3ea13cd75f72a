"""Follows the new pods of moves until their cool-down ends.

**The problem.** A container that crashes is restarted in its pod. So the task never ends, the rebalancer sees no
failure, and the ReplicaSet never replaces the pod.

**The idea.** The status of the pod shows the failure. The mover reports it, and takes the pod back with another move.

| state | ends when | then |
|---|---|---|
| cooling | the cool-down is over, or the pod is deleted | the move has held |
| cooling | the pod restarts a container or has been unready for `UNREADY_TIME` in all | failed |
| cooling | the pod ends, as when its kubelet evicts it | reported; its ReplicaSet replaces it |
| failed | the pod is gone, or after `MAX_RETURNS` moves or `RETURN_TIME` | nothing more |

A new process reads the moves from the saved state, and finds their failures again.
"""

from collections.abc import Collection, Iterator

import numpy as np
from msgspec import Struct

from swarmlab import api
from swarmlab.attached.kubernetes.pod_index import PodFacts, PodIndex
from swarmlab.framework.store import Snapshot
from swarmlab.plugin import Move
from swarmlab.scheduling.rebalancer.guards.rules import why_closed
from swarmlab.scheduling.rebalancer.state import load_state
from swarmlab.scheduling.scheduler.rules import filters
from swarmlab.scheduling.scheduler.views.view import SchedulerView

#: Pause between two attempts to move a failed pod back, and for how long they are made.
RETURN_BACKOFF, RETURN_TIME = api.Duration(10 * api.SECOND), api.Duration(10 * api.MINUTE)
#: Most of these attempts that create a pod.
MAX_RETURNS = 3
#: A kubelet that restarts reports its pods as unready until their next probe, which by default comes within 10 s.
UNREADY_TIME = api.Duration(15 * api.SECOND)


class CoolingPod(Struct):
    """The new pod of a move that has ended."""

    move: Move
    #: The end of its cool-down; after a failure, of the attempts to move it back.
    until: api.Instant
    #: Why it has failed, and when to try the next move back.
    failure: api.Reason | None = None
    return_at: api.Instant = api.Instant(0)
    returns: int = 0
    #: The pod, if it has ended.
    ended: PodFacts | None = None
    #: The rest of `UNREADY_TIME`; and while it is unready, when that is used up.
    tolerance: api.Duration = UNREADY_TIME
    fails_at: api.Instant | None = None

    def find_fault(self, pod: PodFacts, now: api.Instant) -> str:
        """Count the time for which the pod is unready, and return why it has failed; empty if it has not."""
        if pod.has_ended or pod.has_restarted:
            return pod.fault
        if self.fails_at is not None:
            self.tolerance = api.Duration(self.fails_at - now)
        self.fails_at = None if pod.is_ready else api.after(now, self.tolerance)
        return pod.fault if self.tolerance <= 0 else ""


class CoolingPods:
    """The pods in their cool-down, by uid."""

    def __init__(self, pods: PodIndex) -> None:
        self._pods = pods
        self._cooling: dict[str, CoolingPod] = {}

    def load(self, view: Snapshot) -> None:
        """Follow the moves that an earlier process has saved."""
        for made in load_state(view).made:
            if made.new_task and not made.undone:
                move = Move(
                    made.task, made.target, made.reason, service=made.service, slot=made.slot, source=made.source
                )
                self.add(made.new_task, move, view, made.at)

    def add(self, uid: str, move: Move, view: Snapshot, now: api.Instant) -> None:
        """Begin the cool-down of a pod."""
        self._cooling[uid] = CoolingPod(move, api.after(now, load_state(view).settings.cooldown))

    def remove(self, uid: str) -> None:
        """Stop following a pod."""
        self._cooling.pop(uid, None)

    def on_ended(self, pod: PodFacts) -> None:
        """Keep a pod that has ended until `pop_failures`."""
        if (cooling := self._cooling.get(pod.uid)) is not None:
            cooling.ended = pod

    def pop_failures(self, moving: Collection[str], now: api.Instant) -> Iterator[tuple[PodFacts, Move, api.Reason]]:
        """Yield (pod, its move, why) once for each pod that has failed. `moving`: pods that are part of a move."""
        for uid, cooling in list(self._cooling.items()):
            pod = self._pods.get(uid) or (None if cooling.failure else cooling.ended)
            if pod is None or pod.is_stopping or (now >= cooling.until and cooling.fails_at is None):
                del self._cooling[uid]
            elif cooling.failure is None and uid not in moving and (fault := cooling.find_fault(pod, now)):
                cooling.failure = api.Reason("other", "the new pod {} {} before its cool-down ended", (pod.name, fault))
                cooling.until, cooling.fails_at = api.after(now, RETURN_TIME), None
                yield pod, cooling.move, cooling.failure

    @property
    def deadlines(self) -> list[api.Instant]:
        """When the pods that are unready now will have failed."""
        return [each.fails_at for each in self._cooling.values() if each.fails_at is not None]

    @property
    def failed(self) -> list[tuple[PodFacts, CoolingPod]]:
        """The pods that have to move back."""
        failed = ((self._pods.get(uid), each) for uid, each in self._cooling.items() if each.failure is not None)
        return [(pod, each) for pod, each in failed if pod is not None and each.returns < MAX_RETURNS]


def find_way_back(view: SchedulerView, uid: str, move: Move) -> api.NodeId | None:
    """Return the node for the successor of a failed pod: the source of its move, else one with the fewest replicas."""
    task, nodes = view.snapshot.task(api.TaskId(uid)), view.nodes
    if task is None:
        return None
    allowed = np.ones(len(nodes), np.bool_)
    for refusal in filters.refusals(view.group_of(task.service_id), view.table):
        allowed &= ~refusal.mask
    closed = {move.to, *(each.target for each in load_state(view.snapshot).failures if each.service == task.service_id)}
    order = np.lexsort((nodes.tasks_of(task.service_id), np.arange(len(nodes)) != nodes.index(move.source)))
    candidates = (view.snapshot.node(nodes.ids[at]) for at in order[allowed[order]].tolist())
    return next(
        (node.id for node in candidates if node is not None and node.id not in closed and not why_closed(node)), None
    )
