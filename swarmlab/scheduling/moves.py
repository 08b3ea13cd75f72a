"""The port between the rebalancer, which decides moves, and a mover, which makes them.

A mover is a component: the orchestrator of replicated services in a cluster of swarmlab, `SwarmMover` in a Docker
Swarm, `PodMover` on Kubernetes. The rebalancer knows only its name, and the following.

| when | the mover | by |
|---|---|---|
| beforehand | states what it can promise for the tasks of a service | `MovePromise`, in the store |
| on `MovesRequested` | begins each move at once, or accepts it for later | `MovesQueued` |
| the new task has a node | reports which task it replaces, and where | `MoveBegun` |
| the new task runs, or never will | reports what has happened | `MoveEnded` |
| it fails in its cool-down, and its state does not show that | reports it | `NewTaskFailed` |
| others have made the plan obsolete | requests another | `PlanOutdated` |
| a write has disturbed another task, or may have | halts all moves | `TaskDisturbed` |
| that task has got another node | has it followed like a moved one | `UnplannedMove` |
| on `ReturnRequested` | starts a replica that a failed move has cost on its former node | |

Promises are in the store because plans are also made in other processes: for the page, in shadow, and in a replay.
"""

from collections.abc import Mapping
from typing import Literal

import msgspec

from swarmlab import api
from swarmlab.api.defaults import REPLACES as REPLACES
from swarmlab.framework.component import Event, Record
from swarmlab.framework.store import Snapshot
from swarmlab.plugin import Move

#: The component that receives the reports of a mover, and the mover of a cluster of swarmlab.
REBALANCER, ORCHESTRATOR = "rebalancer", "replicated"

START_FIRST, STOP_FIRST = "start-first", "stop-first"
#: Labels of a service: the order of its moves, and how many of its replicas may be unavailable because of them.
ORDER = "swarmlab.rebalance.order"
MAX_UNAVAILABLE = "swarmlab.rebalance.max-unavailable"

#: A move fails if the new task does not run within this time.
MOVE_TIMEOUT = api.Duration(10 * api.MINUTE)

#: Names of a mover's records.
MOVE_BEGUN, MOVED, MOVE_FAILED, MOVE_CANCELLED = "move-begun", "moved", "move-failed", "move-cancelled"

TASK_GONE = api.Reason("other", "the task is gone")
TASKS_CHANGED = api.Reason("update", "its tasks have changed since the plan")


#: The resource with the state of the rebalancer, as JSON.
REBALANCER_STATE = api.ResourceId("swarmlabrebalancer0000001")

# --- promises

#: Kind of the resources that have the promises.
PROMISE_KIND = "swarmlab.promise"
#: A mover stores it before its first promise.
PROMISE_EXTENSION = api.Extension(
    id=api.ExtensionId("swarmlabpromise0000000000"), annotations=api.Annotations(PROMISE_KIND)
)


class MovePromise(api.Value, frozen=True, kw_only=True):
    """What a mover can promise for the tasks of one service. The defaults are those of swarmlab's orchestrator."""

    #: Why it cannot move them now, and why it moves them on request only.
    objection: str = ""
    only_on_request: str = ""
    #: Why it cannot move them in one of the orders: {order: reason}.
    refused_orders: Mapping[str, str] = {}
    #: The order if no rule demands one; empty: that of the service's updates.
    default_order: str = ""
    #: The target creates the new task before the old one stops, in both orders.
    prepares_first: bool = True
    #: The cluster's own controllers pick the old or the new task. So it moves one task of the service at a time.
    picks_task: bool = False
    #: It writes the placement of the service, and may write the node of a task; see `guards/bystanders.py`.
    edits_placement: bool = False
    #: The image has no digest, so the new task runs whatever its node has under that tag.
    has_unpinned_image: bool = False
    #: Why it cannot move single tasks: {task: reason}.
    staying_tasks: Mapping[str, str] = {}
    #: What the owner has to know before a move.
    notes: tuple[str, ...] = ()
    #: The service's own rollouts start the new task first, so two may run together even of a single replica.
    surges: bool = False
    #: If `objection` is that the owner has not opted in to moves: the promise after that.
    if_opted_in: MovePromise | None = None


_DEFAULT_PROMISE = MovePromise()


def promise_id(service: str) -> api.ResourceId:
    """Return the id of the resource with the promise for this service."""
    return api.ResourceId(f"promise-{service}")


def to_promise_resource(service: str, promise: MovePromise) -> api.Resource:
    """Return the object that a mover stores in order to state a promise."""
    key, payload = promise_id(service), api.AnyValue(PROMISE_KIND, msgspec.json.encode(promise))
    return api.Resource(id=key, annotations=api.Annotations(key), kind=PROMISE_KIND, payload=payload)


def load_promise(view: Snapshot, service: api.ServiceId) -> MovePromise:
    """Return what the mover of this cluster promises for the service."""
    found = view.get(api.Resource, promise_id(service))
    if found is None or found.payload is None:
        return _DEFAULT_PROMISE
    return msgspec.json.decode(found.payload.value, type=MovePromise)


# --- requests and reports


class MovesRequested(Event, frozen=True):
    """Request for moves, each with its `order`. Each begins, is queued, or is refused with a record of the reason."""

    moves: tuple[Move, ...]


class ReturnRequested(Event, frozen=True):
    """The new task of this move has failed on `move.to`. If its slot has no running task, start one on its source."""

    move: Move


class StopMoves(Event, frozen=True):
    """The process of an attached cluster ends. Its mover begins no further move, and ends those under way."""


class MovesQueued(Event, frozen=True):
    """The moves of these tasks begin later. `MoveEnded` follows for each, also if it never begins."""

    tasks: tuple[api.TaskId, ...]


class MoveBegun(Event, frozen=True):
    """A move has its new task. `move` has the task, slot and target as they are, which may differ from the request."""

    #: The task of the request.
    requested: api.TaskId
    move: Move
    new: api.TaskId


#: What a failure says about further moves of the service. "target": those to the same node would fail, too; "service":
#: all would; empty: nothing, since its cause lies outside of the move.
FailureScope = Literal["target", "service", ""]


class MoveEnded(Event, frozen=True):
    """The new task of a move runs, and the old one is stopping or has stopped. With `why`, the move has failed."""

    requested: api.TaskId
    why: api.Reason | str = ""
    scope: FailureScope = ""
    #: The move never began, because the rebalancer was paused or halted.
    is_cancelled: bool = False


class NewTaskFailed(Event, frozen=True):
    """The task `new` of an ended move has failed in its cool-down, as a pod does that crashes and never ends."""

    move: Move
    new: api.TaskId
    why: api.Reason


class PlanOutdated(Event, frozen=True):
    """Another plan may succeed: a rollout has made a move fail, or plugins were reloaded."""


class TaskDisturbed(Event, frozen=True):
    """A write of the mover has stopped a task that was not to move, or may have. `why` names the task and the cause.

    The plan under way ends as stopped, and the rebalancer halts until it is resumed.
    """

    why: str


class UnplannedMove(Event, frozen=True):
    """A write of the mover has also moved this task. It counts for the budgets, and has a cool-down."""

    move: Move
    new: api.TaskId


def move_record(name: str, move: Move, new: api.Task | None, old: api.Task | None, **more: str | float) -> Record:
    """Return a record of a move, with further fields. Either task may not exist."""
    task = new or old
    return Record(
        name,
        {
            "service": task.service_id if task is not None else "",
            "slot": task.slot if task is not None else 0,
            "task": move.task,
            "new_task": new.id if new is not None else "",
            "from": old.node_id if old is not None else "",
            "to": move.to,
            "reason": move.reason,
            **more,
        },
    )


# --- availability

_RUNNING = api.TaskState.RUNNING  # Read for each task of a view.
_UNFINISHED = (
    api.UpdateState.UPDATING,
    api.UpdateState.PAUSED,
    api.UpdateState.ROLLBACK_STARTED,
    api.UpdateState.ROLLBACK_PAUSED,
)


def update_order(service: api.Service) -> str:
    """Return the order of the service's label; without one, that of its updates; without these, start-first."""
    label = service.spec.annotations.labels.get(ORDER, "")
    if label in (START_FIRST, STOP_FIRST):
        return label
    update = service.spec.update
    return STOP_FIRST if update is not None and update.order == api.UpdateOrder.STOP_FIRST else START_FIRST


def max_unavailable(service: api.Service) -> int:
    """Return how many replicas may be unavailable because of moves. The default is 1, also for an invalid label."""
    label = service.spec.annotations.labels.get(MAX_UNAVAILABLE, "1")
    return int(label) if label.isascii() and label.isdigit() else 1


def is_being_updated(service: api.Service) -> bool:
    """Return whether an update or a rollback of the service is under way, or paused."""
    status = service.update_status
    return status is not None and status.state in _UNFINISHED


def takes_service_down(move: Move, view: Snapshot) -> bool:
    """Return whether the move stops the only replica of its service before the new task runs."""
    service = view.service(move.service)
    replicated = service.spec.replicated if service is not None else None
    return move.order == STOP_FIRST and replicated is not None and replicated.replicas < 2


def is_healthy(view: Snapshot, task: api.Task) -> bool:
    """Return whether the task runs and is not to stop, and its node is READY."""
    node = view.node(task.node_id)
    return (
        task.status.state == _RUNNING
        and task.desired_state <= api.TaskState.COMPLETE
        and node is not None
        and node.status.state == api.NodeState.READY
    )


def disruptions_allowed(service: api.Service, view: Snapshot) -> int:
    """Return how many more replicas of the service may stop now."""
    wanted = service.spec.replicated.replicas if service.spec.replicated is not None else 0
    healthy = len({task.slot for task in view.tasks_of(service.id) if is_healthy(view, task)})
    return max_unavailable(service) - max(0, wanted - healthy)


# --- labels, which only swarmlab's orchestrator sets and its scheduler reads

#: Labels of the new task of a move: the task that it replaces, its node, and the reason.
MOVE_FROM = "swarmlab.move.from"
MOVE_TO = "swarmlab.move.to"
MOVE_REASON = "swarmlab.move.reason"
#: When the old task began to run, in nanoseconds since 1970.
MOVE_SINCE = "swarmlab.move.since"
#: Labels of the new task of a stop-first move: its order; and that the old task stops before the new one has a place.
MOVE_ORDER = "swarmlab.move.order"
MOVE_RELEASES = "swarmlab.move.releases"
#: Label beside `REPLACES` if the order is stop-first.
REPLACES_ORDER = "swarmlab.replaces.order"
#: Label for `Move.goes_ahead`.
MOVE_AHEAD = "swarmlab.move.ahead"


def move_labels(move: Move, order: str = START_FIRST) -> Mapping[str, str]:
    """Return the labels of the new task of the move."""
    labels = {MOVE_FROM: move.task, MOVE_TO: move.to, MOVE_REASON: move.reason}
    if move.goes_ahead:
        labels[MOVE_AHEAD] = "true"
    if order != START_FIRST:
        labels |= {MOVE_ORDER: order} | ({MOVE_RELEASES: "true"} if move.releases else {})
    return labels


def is_move(task: api.Task) -> bool:
    """Return whether the task is the new task of a move."""
    return MOVE_FROM in task.annotations.labels


def predecessor_of(task: api.Task) -> api.TaskId:
    """Return the task that this one replaces in a move, an update or a drain; empty if there is none."""
    labels = task.annotations.labels
    return api.TaskId(labels.get(MOVE_FROM) or labels.get(REPLACES, ""))


def shares_room(new: api.Task, old: api.Task) -> bool:
    """Return whether the new task may have got the resources and ports of the old one, after which it starts."""
    return new.annotations.labels.get(REPLACES) == old.id and is_stop_first(new) and new.node_id == old.node_id


def is_stop_first(task: api.Task) -> bool:
    """Return whether the task is prepared while its predecessor runs, and starts after that has stopped."""
    labels = task.annotations.labels
    return STOP_FIRST in (labels.get(MOVE_ORDER), labels.get(REPLACES_ORDER))


def running_since(task: api.Task) -> api.Instant | None:
    """Return when a running task began to run, or the task that it was moved from; None if it does not run."""
    if task.status.state is not _RUNNING:
        return None
    since = task.annotations.labels.get(MOVE_SINCE)
    if since is not None:
        return api.Instant(int(since))
    return task.status.applied_at or task.status.timestamp or task.meta.created_at
