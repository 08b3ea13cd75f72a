"""The port between the rebalancer, which decides moves, and a mover, which makes them.

A mover is a component: the orchestrator of replicated services in a cluster of swarmlab, `SwarmMover` in a Docker
Swarm, `PodMover` on Kubernetes. The rebalancer reaches it by name, with these messages.

| when | the mover | by |
|---|---|---|
| beforehand | states what it can promise for the tasks of a service | `MovePromise`, in the store |
| on `MovesRequested` | begins each move at once, or accepts it for later | `MovesQueued` |
| the new task has a node | reports which task it replaces, and where | `MoveBegun` |
| the new task runs, or never will | reports what has happened | `MoveEnded` |
| the new task fails in its cool-down, but its state does not show that | reports the failure | `NewTaskFailed` |
| other changes have made the plan obsolete | requests another plan | `PlanOutdated` |
| a write has disturbed another task, or may have | halts all moves | `TaskDisturbed` |
| that task now runs on another node | reports it, so that it is tracked like a move | `UnplannedMove` |
| on `ReturnRequested` | restarts a replica that a failed move has lost, on its former node | |

A *promise* lists the mover's capabilities and limits for one service. Promises are in the store because plans are also
made in other processes: for the web UI, by a shadow scheduler, and in a replay.
"""

from collections.abc import Mapping
from typing import Literal

import msgspec

from swarmlab import api
from swarmlab.api.defaults import REPLACES as REPLACES
from swarmlab.framework.component import Event, Record
from swarmlab.framework.store import Snapshot
from swarmlab.plugin import Move

#: Component names: the rebalancer, which receives a mover's reports, and the mover of swarmlab's own clusters.
REBALANCER, ORCHESTRATOR = "rebalancer", "replicated"

START_FIRST, STOP_FIRST = "start-first", "stop-first"
#: Service labels: the order of the service's moves, and how many replicas may be unavailable because of moves.
ORDER = "swarmlab.rebalance.order"
MAX_UNAVAILABLE = "swarmlab.rebalance.max-unavailable"

#: A move fails if the new task does not run within this time.
MOVE_TIMEOUT = api.Duration(10 * api.MINUTE)

#: Names of the event records that a mover writes.
MOVE_BEGUN, MOVED, MOVE_FAILED, MOVE_CANCELLED = "move-begun", "moved", "move-failed", "move-cancelled"

TASK_GONE = api.Reason("other", "the task is gone")
TASKS_CHANGED = api.Reason("update", "its tasks have changed since the plan")


#: Id of the store resource that holds the rebalancer's state, as JSON.
REBALANCER_STATE = api.ResourceId("swarmlabrebalancer0000001")

# --- promises

#: Kind of the store resources that hold a `MovePromise`.
PROMISE_KIND = "swarmlab.promise"
#: The extension that defines `PROMISE_KIND`. A mover stores it before its first promise.
PROMISE_EXTENSION = api.Extension(
    id=api.ExtensionId("swarmlabpromise0000000000"), annotations=api.Annotations(PROMISE_KIND)
)


class MovePromise(api.Value, frozen=True, kw_only=True):
    """The capabilities and limits of a mover for one service. The defaults describe swarmlab's orchestrator."""

    #: Why the mover cannot move the service's tasks now; and why only manual plans may move them. Empty: no limit.
    objection: str = ""
    only_on_request: str = ""
    #: {"start-first" or "stop-first": why the mover cannot move the tasks in that order}
    refused_orders: Mapping[str, str] = {}
    #: The move order if no rule demands one; empty: the service's update order.
    default_order: str = ""
    #: The target node creates the new task before the old task stops, even in a stop-first move.
    prepares_first: bool = True
    #: The cluster's own controllers choose the old or the new task, so only one task of the service moves at a time.
    picks_task: bool = False
    #: The mover edits the service's placement, and may update a task's node, as in a Docker Swarm. Such writes can
    #: restart other tasks; see `guards/bystanders.py`.
    edits_placement: bool = False
    #: The image has no digest, so the new task runs whatever its node has under that tag.
    has_unpinned_image: bool = False
    #: {task that the mover cannot move: reason}
    staying_tasks: Mapping[str, str] = {}
    #: Warnings for the service's owner, shown with each plan that moves the service.
    notes: tuple[str, ...] = ()
    #: The service's own rollouts start the new task first, so two may run together even of a single replica.
    surges: bool = False
    #: The promise that would apply if the owner opted in to moves. Set only if the missing opt-in is the `objection`.
    if_opted_in: MovePromise | None = None


_DEFAULT_PROMISE = MovePromise()


def promise_id(service: str) -> api.ResourceId:
    """Return the id of the resource with the promise for this service."""
    return api.ResourceId(f"promise-{service}")


def to_promise_resource(service: str, promise: MovePromise) -> api.Resource:
    """Return the store resource in which a mover publishes its promise for a service."""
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
    """Asks the mover for moves, each with its `order`. The mover begins, queues or refuses each, and logs a refusal."""

    moves: tuple[Move, ...]


class ReturnRequested(Event, frozen=True):
    """Asks the mover to restart a replica on the move's source node, because the new task has failed on `move.to`.

    The mover does nothing if the slot has a running task.
    """

    move: Move


class StopMoves(Event, frozen=True):
    """The process that manages an attached cluster is exiting. The mover begins no more moves, and ends open ones."""


class MovesQueued(Event, frozen=True):
    """The mover will begin the moves of these tasks later. `MoveEnded` follows for each, even if it never begins."""

    tasks: tuple[api.TaskId, ...]


class MoveBegun(Event, frozen=True):
    """The new task of a move exists. `move` has the actual task, slot and target, which may differ from the request."""

    #: The old task that the request named. It identifies the move.
    requested: api.TaskId
    move: Move
    new: api.TaskId


#: Which further moves of the service would fail, too. "target": moves to the same node; "service": all its moves;
#: empty: none, since the cause lies outside of the move.
FailureScope = Literal["target", "service", ""]


class MoveEnded(Event, frozen=True):
    """A move has ended: the new task runs and the old task stops. If `why` is set, the move has failed instead."""

    requested: api.TaskId
    why: api.Reason | str = ""
    scope: FailureScope = ""
    #: The move never began, because the rebalancer was paused or halted.
    is_cancelled: bool = False


class NewTaskFailed(Event, frozen=True):
    """The new task of a finished move has failed in its cool-down without ending, such as a pod in a crash loop."""

    move: Move
    new: api.TaskId
    why: api.Reason


class PlanOutdated(Event, frozen=True):
    """Asks the rebalancer to plan again, because a rollout has made a move fail, or plugins were reloaded."""


class TaskDisturbed(Event, frozen=True):
    """A write of the mover has stopped a task that was not to move, or may have. `why` names the task and the cause.

    The plan under way ends as stopped, and the rebalancer halts until it is resumed.
    """

    why: str


class UnplannedMove(Event, frozen=True):
    """A write of the mover has moved a task that no plan named. The move counts for budgets and has a cool-down."""

    move: Move
    new: api.TaskId


def move_record(name: str, move: Move, new: api.Task | None, old: api.Task | None, **more: str | float) -> Record:
    """Return the event record `name` for a move, with the extra fields `more`. `new` and `old` are its tasks."""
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

_RUNNING = api.TaskState.RUNNING  # A module constant is faster; it is read for each task.
_UNFINISHED = (
    api.UpdateState.UPDATING,
    api.UpdateState.PAUSED,
    api.UpdateState.ROLLBACK_STARTED,
    api.UpdateState.ROLLBACK_PAUSED,
)


def update_order(service: api.Service) -> str:
    """Return the order that the service's order label names, or else its update order, or else start-first."""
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
    """Return whether the task is RUNNING, is not marked for shutdown, and is on a READY node."""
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

#: Labels of the new task of a move: the task that it replaces, the target node, and the reason for the move.
MOVE_FROM = "swarmlab.move.from"
MOVE_TO = "swarmlab.move.to"
MOVE_REASON = "swarmlab.move.reason"
#: When the old task began to run, in nanoseconds since 1970.
MOVE_SINCE = "swarmlab.move.since"
#: Labels of the new task of a stop-first move: the order; and "true" if the old task stops before the new task is
#: placed (`Move.releases`).
MOVE_ORDER = "swarmlab.move.order"
MOVE_RELEASES = "swarmlab.move.releases"
#: Set to "stop-first" on a task with the label `REPLACES` if the replaced task must stop first.
REPLACES_ORDER = "swarmlab.replaces.order"
#: "true" if the new task goes to its node before its affinity partners arrive there (`Move.goes_ahead`).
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
    """Return whether `new` replaces `old` stop-first on the same node, and so may reuse its resources and ports."""
    return new.annotations.labels.get(REPLACES) == old.id and is_stop_first(new) and new.node_id == old.node_id


def is_stop_first(task: api.Task) -> bool:
    """Return whether the task is prepared while its predecessor runs, and starts after that has stopped."""
    labels = task.annotations.labels
    return STOP_FIRST in (labels.get(MOVE_ORDER), labels.get(REPLACES_ORDER))


def running_since(task: api.Task) -> api.Instant | None:
    """Return since when the task runs, counting the run time before a move; None if it is not running."""
    if task.status.state is not _RUNNING:
        return None
    since = task.annotations.labels.get(MOVE_SINCE)
    if since is not None:
        return api.Instant(int(since))
    return task.status.applied_at or task.status.timestamp or task.meta.created_at
