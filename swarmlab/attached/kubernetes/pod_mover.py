"""Makes the moves of the rebalancer on Kubernetes, one at a time per ReplicaSet.

**The problem.** Kubernetes has no request that moves a pod. An eviction stops the pod first, and its successor may go
to any node. Scaling writes the Deployment, which belongs to its owner or to an autoscaler. And this program may be
killed between any two requests.

**The steps.**

1. *Release* the old pod (`released_pods`). It keeps serving, and its ReplicaSet creates another.
2. *Hint* this new pod, which waits at the gate, and open the gate if the target has room (`pod_claims`).
3. *Wait* until nothing is in the way (`pod_move`): the new pod is ready on the target, and so are all others.
4. *Evict* the old pod. The API server checks its disruption budget.
5. *Follow* the new pod for its cool-down (`cooling_pods`). If it fails, another move of the same steps takes it back.

A move that cannot end is *undone*: the new pod is marked as surplus, and the old one returns to its ReplicaSet. That
has one pod too many then, and deletes one that is not ready, or else the marked one. If it needs all, the mark goes.

**The states** of a `PodMove`, which `_advance` derives in each step:

| state | shown by | next write |
|---|---|---|
| releasing | not `is_released` | release |
| placing | `new` is missing, or at the gate | hint, then open |
| waiting | an `Obstacle` | none, until it ends or becomes the `failure` |
| evicting | no obstacle | evict; the move ends when the old pod stops |
| undoing | `failure` | mark, then restore; the move ends when the note is gone |

**Why it is correct.** Only two things remove a pod: the eviction, while the ReplicaSet has all its pods ready, and the
ReplicaSet, while it has too many. So no move lowers the ready pods below the wanted number. The release is one patch,
and has all that is needed to end the move. Every later step follows from the objects alone, so any instance ends what
a killed one has begun. Each write names the version of its pod. So a write whose answer was lost can be repeated, and
a pod that another instance has restored is not evicted.

**Invariants.** A pod has at most one request under way. A claimed pod passes the gate or returns to the placer.
Each requested move gets one `MoveEnded`, after the promise of its service is up to date. A failure in the cool-down is
reported as `NewTaskFailed`. A preemption that a move may have caused halts all moves.

**Limits.** The status of the Deployment does not count the released pod, so it shows one ready pod less during a move.
A pod that fails between the last event of the watch and the eviction is caught only by a disruption budget.
"""

from collections.abc import Callable, Iterator, Sequence
from functools import partial
from typing import NamedTuple

from msgspec.structs import replace

from swarmlab import api
from swarmlab.attached.kubernetes import released_pods
from swarmlab.attached.kubernetes.cooling_pods import RETURN_BACKOFF, CoolingPods, find_way_back
from swarmlab.attached.kubernetes.messages import (
    ActingChanged,
    KindUnreadable,
    KubernetesAnswer,
    KubernetesRequest,
    ObjectsSeen,
    PodsSeen,
    hint_request,
    open_gate_request,
)
from swarmlab.attached.kubernetes.move_promises import NOT_ACTING, PromiseWriter, make_promise
from swarmlab.attached.kubernetes.move_reporter import EVENT_TAG, MoveReporter
from swarmlab.attached.kubernetes.pod_claims import RESERVING_TIME, PodClaims, ViewFunction, find_lack
from swarmlab.attached.kubernetes.pod_index import PodFacts, PodIndex
from swarmlab.attached.kubernetes.pod_move import ANSWER_TIME, MoveSurroundings, Obstacle, PodMove
from swarmlab.attached.kubernetes.preemptions import PreemptionMonitor
from swarmlab.attached.kubernetes.released_pods import HASH, ReleaseNote
from swarmlab.attached.kubernetes.workload_index import BUDGETS, DEPLOYMENTS, REPLICA_SETS, SERVICES, WorkloadIndex
from swarmlab.attached.kubernetes.write_queue import PodWrite, WriteKind, WriteQueue, is_refusal
from swarmlab.formats.kubernetes.objects import Pod
from swarmlab.formats.kubernetes.workload_objects import (
    ReplicaSet,
)
from swarmlab.framework.component import CancelTimer, Effect, Event, PostEvent, Proposed, Record, SetTimer, TimerFired
from swarmlab.framework.store import EMPTY, BecameLeader, Committed
from swarmlab.plugin import Move
from swarmlab.scheduling.moves import (
    MOVE_BEGUN,
    MOVE_FAILED,
    MOVED,
    REBALANCER,
    TASK_GONE,
    MoveBegun,
    MoveEnded,
    MovesQueued,
    MovesRequested,
    NewTaskFailed,
    PlanOutdated,
    StopMoves,
    TaskDisturbed,
    move_record,
)
from swarmlab.scheduling.rebalancer.state import load_state

_TIMER = "moves"
#: The names of writes in the log, where they differ from their kinds.
_LOGGED = {"open": "open the gate", "mark": "mark as surplus", "unmark": "remove the mark"}
_STOPPED = Obstacle(api.Reason("other", "the program that makes the moves was stopped"))
_TAKEN_BACK = Obstacle(api.Reason("other", "somebody else has given the old pod back to its ReplicaSet"))
_OWNER_RIGHT = (
    "; the admission plugin OwnerReferencesPermissionEnforcement requires permission to delete pods, so add the verb "
    "delete for pods to the roles swarmlab-write and swarmlab-watchdog"
)


class LackingPods(NamedTuple):
    """The pods that a ReplicaSet wants, and has not created. The store has no tasks for them."""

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


class PodMover:
    """The mover of Kubernetes; see `swarmlab.scheduling.moves`. It also ends the moves of killed instances.

    `ReturnRequested` needs nothing: a move that fails leaves the old pod, or the mover has begun the return itself.

    Args:
        to_view: Returns the cluster at a commit. It is called to check the target of a move.
        acts: This instance was started to write. Then it makes no automatic plans while it may not.
    """

    name = "mover"
    #: The further kinds that it needs.
    FOLLOWED = (REPLICA_SETS, DEPLOYMENTS, SERVICES, BUDGETS)

    def __init__(self, to_view: ViewFunction, *, acts: bool = True) -> None:
        self._to_view, self._acts = to_view, acts
        self._pods, self._workloads, self._view = PodIndex(), WorkloadIndex(), EMPTY
        self._promises, self._writes = PromiseWriter(self._pods, self._workloads), WriteQueue()
        self._reporter = MoveReporter(self._promises, self._workloads)
        #: The requests that this step needs. Each step derives them from the pods again.
        self._requests: dict[PodWrite, KubernetesRequest] = {}
        #: {uid of the old pod: its move}
        self._moves: dict[str, PodMove] = {}
        self._claims = PodClaims(self._pods, self._workloads)
        self._cooling, self._preemptions = CoolingPods(self._pods), PreemptionMonitor()
        #: {surplus pod: when its mark goes at the latest; None while its move is under way}
        self._surplus: dict[str, api.Instant | None] = {}
        #: The times at which this step has to be repeated, and the timer that is set.
        self._due: list[api.Instant] = []
        self._timer: api.Instant | None = None
        self._has_pods = self._is_acting = self._is_stopped = False

    @property
    def is_idle(self) -> bool:
        """Whether nothing of a move is left to do, as far as this instance may do it."""
        has_work = bool(self._moves or self._claims or self._surplus)
        return self._reporter.is_idle and not self._writes.sent and not (has_work and self._is_acting)

    @property
    def unreadable(self) -> dict[str, str]:
        """The skipped objects of the further kinds, as {object in words: why it cannot be read}."""
        return dict(self._workloads.unreadable.values())

    @property
    def workloads(self) -> WorkloadIndex:
        """The objects of the further kinds."""
        return self._workloads

    @property
    def refused_pods(self) -> list[LackingPods]:
        """What the ReplicaSets lack that cannot create a pod, sorted."""
        failing = (each for each in self._workloads.replica_sets if each.failure)
        return sorted(filter(None, (find_lacking_pods(each, self._pods, self._workloads) for each in failing)))

    def find_lacking_beside(self, uid: str) -> LackingPods | None:
        """Return what the ReplicaSet of this pod lacks; None if it lacks nothing, or is not known."""
        pod = self._pods.get(uid)
        replica_set = self._workloads.replica_sets.get(pod.owner) if pod is not None else None
        return None if replica_set is None else find_lacking_pods(replica_set, self._pods, self._workloads)

    def is_claimed(self, uid: str) -> bool:
        """Return whether the placer has to leave the pod at its gate. It gets the pod again if the claim ends."""
        return uid in self._claims

    def step(self, event: Event, now: api.Instant) -> Sequence[Effect]:
        effects = list(self._on_event(event, now))
        self._due, self._requests = [], {}
        if self._is_acting:
            effects += self._report_late_failures(now)
        for moving in list(self._moves.values()):
            effects += self._advance(moving, now)
        if self._is_acting:
            effects += self._return_failed_pods(now)
            self._remove_marks(now)
        effects += self._writes.pop_requests(now, self._requests.get)
        effects += self._claims.hand_back(self._moves.values(), now)
        self._due += self._claims.deadlines
        if self._has_pods:
            only_on_request = NOT_ACTING if self._acts and not self._is_acting else ""
            effects += self._reporter.flush(self._view, {each.owner for each in self._moves.values()}, only_on_request)
        return [*effects, *self._set_timer(now)]

    @property
    def _around(self) -> MoveSurroundings:
        return MoveSurroundings(self._pods, self._workloads, self._view)

    # --- events

    def _on_event(self, event: Event, now: api.Instant) -> Iterator[Effect]:
        match event:
            case BecameLeader(view):
                self._view = view
                self._cooling.load(view)
                self._promises.mark_services(service.id for service in view.services())
            case Committed(view, changes):
                self._view = view
                self._promises.mark_commit(changes)
            case Proposed():
                self._reporter.on_proposed()
            case PodsSeen(changed, gone):
                self._has_pods = True
                new = {pod.metadata.uid for pod in changed if self._pods.get(pod.metadata.uid) is None}
                for pod in changed:
                    self._on_pod(self._pods.add(pod), now)
                for facts in filter(None, map(self._pods.remove, gone)):
                    self._promises.mark_owner(facts.owner)
                    self._writes.forget(facts.uid)
                    if facts.uid in event.ended:
                        self._on_ended(replace(facts, has_ended=True))
                self._claims.on_pods(event, new, self._moves.values(), now)
                yield from self._report_preemptions(event.victims, now) if event.victims and self._acts else ()
            case ObjectsSeen() | KindUnreadable():
                gaps = self._workloads.error, self._workloads.unreadable
                self._promises.mark_objects(self._workloads.apply(event))
                if gaps != (self._workloads.error, self._workloads.unreadable):
                    self._promises.mark_all()
            case ActingChanged(is_acting) if is_acting != self._is_acting:
                self._is_acting = is_acting
                self._promises.mark_all()
                # The time in which it could do nothing does not count.
                for moving in self._moves.values():
                    moving.begun_at, moving.waits_for, moving.hinted_at = now, None, None
            case MovesRequested(moves):
                yield PostEvent(REBALANCER, MovesQueued(tuple(move.task for move in moves)))
                for move in moves:
                    self._accept(move, now)
            case StopMoves():
                self._is_stopped = True
            case KubernetesAnswer(tag) if tag == EVENT_TAG:
                yield from self._reporter.on_answer(event)
            case KubernetesAnswer():
                yield from self._on_answer(event, now)
            case TimerFired():
                self._timer = None

    def _on_pod(self, pod: PodFacts, now: api.Instant) -> None:
        self._promises.mark_owner(pod.owner)
        if pod.is_surplus:
            self._surplus.setdefault(pod.uid, None)
        if pod.note is None:
            return
        moving = self._moves.get(pod.uid)
        if moving is None and not pod.is_stopping:
            move = Move(api.TaskId(pod.uid), api.NodeId(pod.note.target), pod.note.reason, source=api.NodeId(pod.node))
            moving = self._moves[pod.uid] = PodMove(move=move, namespace=pod.namespace, note=pod.note, begun_at=now)
        if moving is not None:
            moving.note, moving.is_released = pod.note, True

    def _on_ended(self, pod: PodFacts) -> None:
        self._cooling.on_ended(pod)
        for moving in self._moves.values():
            if moving.new == pod.uid:
                moving.last_new = pod

    def _accept(self, move: Move, now: api.Instant) -> None:
        pod = self._pods.get(move.task)
        refusal = self._find_refusal(pod, move, is_moving=pod is not None and self._is_moving(pod))
        if refusal is not None or pod is None:
            self._report_end(move, refusal)
        else:
            self._add_move(pod, move, now).is_requested = True

    def _is_moving(self, pod: PodFacts) -> bool:
        """Return whether a pod of the same ReplicaSet is being moved."""
        return any(each.owner == pod.owner for each in self._moves.values())

    def _add_move(self, pod: PodFacts, move: Move, now: api.Instant) -> PodMove:
        replica_set = self._workloads.replica_sets.get(pod.owner)
        assert replica_set is not None, "a pod without its ReplicaSet has an objection"
        note = ReleaseNote(
            pod=pod.uid,
            template_hash=replica_set.spec.selector.match_labels[HASH],
            replica_set=replica_set.metadata.name,
            replica_set_uid=pod.replica_set,
            deployment_uid=replica_set.owner[1],
            target=move.to,
            reason=move.reason,
        )
        move = replace(move, source=api.NodeId(pod.node))
        moving = self._moves[pod.uid] = PodMove(move=move, namespace=pod.namespace, note=note, begun_at=now)
        self._promises.mark_owner(pod.owner)
        return moving

    def _find_refusal(
        self, pod: PodFacts | None, move: Move, *, is_moving: bool = False, is_return: bool = False
    ) -> Obstacle | None:
        """Return why the pod must not be released."""
        if self._is_stopped:
            return _STOPPED
        if not self._is_acting:
            return Obstacle(api.Reason("other", NOT_ACTING))
        if pod is None or pod.is_stopping:
            return Obstacle(TASK_GONE)
        promise = make_promise(pod, self._pods, self._workloads, is_moving=is_moving, is_return=is_return)
        if why := promise.objection or promise.staying_tasks.get(pod.uid) or promise.refused_orders.get(move.order):
            return Obstacle(api.Reason("policy", "{}", (why,)))
        return None if self._around.is_up(move.to) else Obstacle(api.Reason("target", "the target takes no tasks"))

    def _on_answer(self, answer: KubernetesAnswer, now: api.Instant) -> Iterator[Effect]:
        (kind, uid), is_new_error = self._writes.on_answer(answer, now)
        moving = self._moves.get(uid) or next((each for each in self._moves.values() if each.new == uid), None)
        is_refused = is_refusal(answer)
        if is_new_error and answer.status not in (404, 409, 429):
            yield Record(
                "move-request-failed", {"task": uid, "request": _LOGGED.get(kind, kind), "error": answer.error}
            )
        if moving is None:
            return
        match kind:
            case "release" if is_refused:
                remedy = _OWNER_RIGHT if "cannot set an ownerRef" in answer.error else ""
                why = api.Reason("other", "the pod cannot be released: {}{}", (answer.error, remedy))
                moving.failure = Obstacle(why, "service")
            case "release" if not answer.error:
                moving.is_written = True
            case "hint" if is_refused:
                moving.hint_error = answer.error
            case "evict":
                moving.eviction_error, moving.is_evicted = answer.error, not answer.error
            case "mark" if is_refused:
                moving.skips_mark = True
            case "restore" if is_refused:
                # The admission plugin OwnerReferencesPermissionEnforcement asks for a further right to block.
                moving.is_restore_refused = True

    # --- the steps of a move

    def _write(self, kind: WriteKind, pod: PodFacts, to_request: Callable[[str, Pod], KubernetesRequest]) -> None:
        if not self._writes.is_writing(pod.uid):
            write = PodWrite(kind, pod.uid)
            self._requests[write] = to_request(write.tag, pod.to_pod())
            self._writes.add(write)

    def _advance(self, moving: PodMove, now: api.Instant) -> Iterator[Effect]:
        old = self._pods.get(moving.move.task)
        if not moving.is_released:
            yield from self._release(moving, old, now)
            return
        is_leaving = old is None or old.is_stopping
        if old is not None and old.note is None:
            yield from self._end(moving, moving.failure or _TAKEN_BACK, now)
            return
        new = self._follow_replacement(moving, now)
        yield from self._report_begin(moving, new)
        is_stored = new is not None and self._view.task(api.TaskId(new.uid)) is not None  # Or its commit follows.
        if is_leaving and new is not None and is_stored and (moving.is_evicted or self._has_arrived(moving, new)):
            yield from self._end(moving, None, now)
            return
        if not self._is_acting:
            if is_leaving and not moving.is_requested:
                yield from self._end(moving, Obstacle(TASK_GONE), now)
            return
        moving.has_further_pod = self._claims.has_further_pod(moving)
        moving.delays_return = any(pod.owner == moving.owner for pod, _ in self._cooling.failed)
        has_room = new is not None and self._check_target(moving, new, now) and new.uid in self._claims
        obstacle = self._judge(moving, now)
        if new is not None and has_room and moving.failure is None:
            self._send_to_target(moving, new, now)
        if old is None or is_leaving:
            if moving.failure is not None:
                yield from self._end(moving, moving.failure, now)
        elif moving.failure is not None:
            self._undo(moving, old, new)
        elif (obstacle is None or obstacle.evicts) and not moving.is_evicted:
            self._write("evict", old, released_pods.evict_request)

    def _release(self, moving: PodMove, old: PodFacts | None, now: api.Instant) -> Iterator[Effect]:
        replicas = self._pods.replicas_of(moving.owner)
        moving.earlier = frozenset(replicas)
        if self._writes.is_writing(moving.move.task):
            return
        deadline = api.after(moving.begun_at, ANSWER_TIME)
        failure = moving.failure
        if failure is None and (old is None or not moving.is_written):
            failure = self._find_refusal(old, moving.move, is_return=moving.is_return)
        if failure is None and now >= deadline:
            failure = Obstacle(
                api.Reason("other", "the API server has not confirmed the release of the pod"), "service"
            )
        if failure is not None:
            # If the release has happened after all, the pod will show it, and the move goes on without a request.
            yield from self._end(moving, failure, now)
            return
        self._due.append(deadline)
        deployment = self._workloads.deployments.get((moving.namespace, moving.note.deployment_uid))
        if old is not None and deployment is not None and not moving.is_written:
            others = released_pods.to_others(each.name for each in replicas.values() if each.uid != old.uid)
            note = replace(moving.note, others=others)
            request = partial(released_pods.release_request, note=note, deployment=deployment.metadata.name)
            self._write("release", old, request)

    def _follow_replacement(self, moving: PodMove, now: api.Instant) -> PodFacts | None:
        """Return the new pod; None before it has come, and after it is gone."""
        if not moving.new and moving.failure is None:
            replacement = moving.find_replacement(self._pods, [each.new for each in self._moves.values()])
            if replacement is not None:
                moving.new = replacement.uid
        new = self._pods.get(moving.new)
        moving.last_new = new or moving.last_new
        if not self._around.serves(new):
            moving.ready_since = None
        elif moving.ready_since is None:
            moving.ready_since, moving.was_ready = now, True
        return new

    def _has_arrived(self, moving: PodMove, new: PodFacts) -> bool:
        return self._around.serves(new) and new.node != moving.move.source

    def _judge(self, moving: PodMove, now: api.Instant) -> Obstacle | None:
        """Return what keeps the move from its end, and set its failure if that has lasted too long."""
        obstacle = moving.failure or moving.find_obstacle(self._around, now)
        is_evicting = moving.is_evicted or self._writes.is_writing(moving.move.task)
        if obstacle is None or moving.failure is not None:
            return obstacle
        deadline = moving.deadline_of(obstacle, self._workloads, now)
        old = self._pods.get(moving.move.task)
        if is_evicting and old is not None and not old.is_stopping:
            return obstacle
        if self._is_stopped or now >= deadline:
            moving.failure = _STOPPED if now < deadline else obstacle
        self._due += filter(None, (deadline, moving.available_at(self._around)))
        return obstacle

    def _undo(self, moving: PodMove, old: PodFacts, new: PodFacts | None) -> None:
        surplus = new if self._around.serves(old) else old
        if surplus is not None and not (surplus.is_surplus or surplus.is_stopping or moving.skips_mark):
            self._write("mark", surplus, released_pods.mark_surplus_request)
            return
        request = partial(
            released_pods.restore_request,
            note=moving.note,
            replica_set_uid=moving.find_replica_set_uid(self._workloads),
            blocks=not moving.is_restore_refused,
        )
        self._write("restore", old, request)

    def _check_target(self, moving: PodMove, new: PodFacts, now: api.Instant) -> bool:
        """Return whether the target is known to suit the new pod. If it does not, set the `lack` of the move."""
        task = self._view.task(api.TaskId(new.uid))
        if task is None or moving.failure is not None or not (new.is_gated or task.node_id):
            return False
        node = self._view.node(api.NodeId(moving.note.target))
        basis = (self._view.version, None) if new.is_gated else (0, node)
        if moving.checked != basis:
            hinted = (self._pods.get(each.new) for each in self._moves.values() if each is not moving)
            moving.checked = basis
            moving.lack = find_lack(
                self._to_view(self._view, now), task, moving, filter(None, hinted), is_gated=new.is_gated
            )
        return not moving.lack

    def _send_to_target(self, moving: PodMove, new: PodFacts, now: api.Instant) -> None:
        if new.nominated != moving.note.target:
            moving.hinted_at = None
            self._write("hint", new, partial(hint_request, node=moving.note.target))
            return
        moving.hinted_at = moving.hinted_at or now
        self._due.append(opens_at := api.after(moving.hinted_at, RESERVING_TIME))
        if now >= opens_at:
            self._write("open", new, open_gate_request)

    def _report_late_failures(self, now: api.Instant) -> Iterator[Effect]:
        for pod, move, why in self._cooling.pop_failures({each.new for each in self._moves.values()}, now):
            new = api.TaskId(pod.uid)
            yield move_record(MOVE_FAILED, move, self._view.task(new), None, **{"from": move.source}, why=str(why))
            yield from self._reporter.create_event(pod.owner, move, str(why), now)
            self._reporter.add(NewTaskFailed(move, new, why))
        self._due += self._cooling.deadlines

    def _return_failed_pods(self, now: api.Instant) -> Iterator[Effect]:
        """Begin to move the pods back that have failed in their cool-down."""
        for pod, cooling in self._cooling.failed:
            if now >= cooling.return_at and not self._is_moving(pod):
                cooling.return_at = api.after(now, RETURN_BACKOFF)
                node = find_way_back(self._to_view(self._view, now), pod.uid, cooling.move)
                move = Move(api.TaskId(pod.uid), node or api.NodeId(""), f"a move to {pod.node} has failed")
                is_blocked = pod.is_ready and load_state(self._view).blocking_reason
                if not is_blocked and self._find_refusal(pod, move, is_return=True) is None:
                    cooling.returns += 1
                    moving = self._add_move(pod, move, now)
                    moving.is_return = True
                    yield from self._advance(moving, now)
            self._due.append(cooling.return_at)

    def _remove_marks(self, now: api.Instant) -> None:
        """Remove the marks of the surplus pods that their ReplicaSet has kept."""
        for uid, deadline in list(self._surplus.items()):
            pod = self._pods.get(uid)
            if pod is None or pod.is_stopping or not pod.is_surplus:
                del self._surplus[uid]
            elif all(each.owner != pod.owner for each in self._moves.values()):
                latest = self._surplus[uid] = deadline or api.after(now, ANSWER_TIME)
                replica_set = self._workloads.replica_sets.get(pod.owner)
                self._due.append(latest)
                wanted = replica_set.spec.replicas if replica_set is not None else 0
                if now >= latest or len(self._pods.replicas_of(pod.owner)) <= wanted:
                    self._write("unmark", pod, released_pods.unmark_surplus_request)

    # --- reports

    def _report_preemptions(self, victims: Sequence[Pod], now: api.Instant) -> Iterator[Effect]:
        new = (
            self._follow_replacement(each, now) or each.last_new for each in self._moves.values() if each.is_released
        )
        for why in self._preemptions.find_disturbances(victims, filter(None, new), now):
            yield PostEvent(REBALANCER, TaskDisturbed(why))

    def _report_begin(self, moving: PodMove, new: PodFacts | None) -> Iterator[Effect]:
        """Report the new pod once it is on the target, or has taken over elsewhere. It has a slot of its own."""
        if new is None or moving.is_reported or moving.failure or not (self._is_acting or moving.is_requested):
            return
        task, old = self._view.task(api.TaskId(new.uid)), self._pods.get(moving.move.task)
        has_taken_over = self._has_arrived(moving, new) and not self._around.serves(old)
        if task is not None and (new.node == moving.note.target or has_taken_over):
            moving.is_reported = True
            moving.move = replace(moving.move, service=task.service_id, slot=task.slot, to=api.NodeId(new.node))
            yield PostEvent(REBALANCER, MoveBegun(moving.move.task, moving.move, task.id))
            yield self._record(MOVE_BEGUN, moving)

    def _end(self, moving: PodMove, failure: Obstacle | None, now: api.Instant) -> Iterator[Effect]:
        del self._moves[moving.move.task]
        if failure is not None:
            self._claims.on_failure(moving, now)
            self._preemptions.on_failure(moving.last_new, now)
            self._cooling.remove(moving.new)
            if failure.scope:
                self._cooling.remove(moving.move.task)  # Another return would fail, too.
        elif moving.is_reported and not moving.is_return:
            self._cooling.add(moving.new, moving.move, self._view, now)
        self._promises.mark_owner(moving.owner)
        if moving.is_requested or moving.is_reported or self._is_acting:
            why, seconds = str(failure.why) if failure else "", api.between(moving.begun_at, now) / api.SECOND
            yield self._record(MOVE_FAILED if failure else MOVED, moving, why=why, seconds=seconds)
            self._report_end(moving.move, failure)
            if moving.is_released and self._is_acting:
                yield from self._reporter.create_event(moving.owner, moving.move, why, now)

    def _report_end(self, move: Move, failure: Obstacle | None) -> None:
        self._reporter.add(MoveEnded(move.task, failure.why, failure.scope) if failure else MoveEnded(move.task))
        if failure is not None and not failure.scope and not self._is_stopped:
            self._reporter.add(PlanOutdated())

    def _record(self, name: str, moving: PodMove, **more: str | float) -> Effect:
        new, old = self._view.task(api.TaskId(moving.new)), self._view.task(moving.move.task)
        return move_record(name, moving.move, new, old, **{"from": moving.move.source}, **more)

    def _set_timer(self, now: api.Instant) -> Iterator[Effect]:
        at = min((each for each in (*self._due, self._writes.next_retry or now) if each > now), default=None)
        if at != self._timer:
            self._timer = at
            yield CancelTimer(_TIMER) if at is None else SetTimer(_TIMER, at)
