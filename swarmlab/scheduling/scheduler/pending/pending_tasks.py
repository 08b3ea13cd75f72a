"""Pending tasks: an index that follows the commits, and the batches of equal tasks that a round decides about.

The index has exactly the tasks that are PENDING and not to be removed. Batches and their tasks are ordered by age and
then by id, never by the order of the commits, so a new leader and a replay form the same batches.

Only `group_tasks` is tuned for speed; its docstring shows the equivalent simple code.
"""

from collections import Counter, defaultdict
from collections.abc import Collection, Container, Iterable, Mapping, Sequence
from itertools import filterfalse
from operator import itemgetter

from msgspec.structs import replace

from swarmlab import api
from swarmlab.framework.store import Snapshot
from swarmlab.plugin import Group
from swarmlab.scheduling.facts.task_states import age_key, is_excluded
from swarmlab.scheduling.moves import MOVE_TO, REPLACES
from swarmlab.scheduling.scheduler.columns.demand import NO_VERSION, Key, group_id, group_key, to_group

#: Label of a task whose node another scheduler chooses, in a cluster where swarmlab places only some tasks.
OBSERVED = "swarmlab.observed"
#: Prefix of the id of a batch whose tasks have no spec version.
_ONE_OFF = "one-off:"

# These are read for every pending task, and a module global is faster than an enum attribute.
_PENDING, _REMOVE = api.TaskState.PENDING, api.TaskState.REMOVE
#: Desired states of tasks that are not to run.
_STOPPED = frozenset(state for state in api.TaskState if state > api.TaskState.COMPLETE)


class TaskBatch(api.Value, frozen=True):
    """Pending tasks with equal requirements, oldest first."""

    id: str
    tasks: Sequence[api.Task]
    #: The task ids. They are read early, while the tasks are in the CPU cache, which is much faster in a large round.
    names: Sequence[api.TaskId]
    #: Whether each task needs a node without another task of its service.
    is_apart: bool = False

    @classmethod
    def of(cls, name: str, tasks: Sequence[api.Task]) -> TaskBatch:
        """Return the batch of these tasks."""
        return cls(name, tuple(tasks), tuple([task.id for task in tasks]))

    def to_group(self, snapshot: Snapshot) -> Group:
        """Return the batch as a `Group`, the form in which strategies receive it."""
        first = self.tasks[0]
        service = snapshot.service(first.service_id) if first.service_id else None
        group = to_group(self.id, first, service, len(self.tasks))
        return replace(group, max_replicas=1) if self.is_apart else group

    def to_part(self, tasks: Sequence[api.Task]) -> TaskBatch:
        """Return a batch with a subset of the tasks, and a unique id. If `tasks` has all tasks, return this batch."""
        return self if len(tasks) == len(self.tasks) else self.of(f"{self.id}/{tasks[0].id}", tasks)

    def split(self, count: int) -> tuple[TaskBatch, TaskBatch]:
        """Return the oldest `count` tasks, and the others."""
        return (
            TaskBatch(self.id, self.tasks[:count], self.names[:count], self.is_apart),
            TaskBatch(self.id, self.tasks[count:], self.names[count:], self.is_apart),
        )

    def without(self, names: Container[api.TaskId]) -> TaskBatch:
        """Return the batch without these tasks."""
        tasks = tuple([task for task in self.tasks if task.id not in names])
        return TaskBatch(self.id, tasks, tuple([task.id for task in tasks]), self.is_apart)


class PendingTasks:
    """Index of all pending tasks, updated with each change, so that a round need not scan the running tasks.

    `with_observed`: also include in rounds the tasks that another scheduler places, as a shadow scheduler does.
    """

    def __init__(self, tasks: Iterable[api.Task] = (), *, with_observed: bool = False) -> None:
        self._with_observed = with_observed
        #: {id: present version of the task}
        self.tasks = {task.id: task for task in tasks if task.status.state == _PENDING and task.desired_state < _REMOVE}
        #: {task id: why the last round left it pending}. Tasks that were assigned since may still have an entry.
        self._codes: dict[api.TaskId, api.ReasonCode] = {}

    def __len__(self) -> int:
        return len(self.tasks)

    def add(self, task: api.Task) -> None:
        """Add or update a PENDING task."""
        if task.desired_state < _REMOVE:
            self.tasks[task.id] = task
        else:
            # A task that is marked for removal is deleted directly, so it needs neither a node nor a final state.
            self.remove(task.id)

    def remove(self, task: api.TaskId) -> None:
        """Remove a task that is no longer pending."""
        self.tasks.pop(task, None)

    def set_codes(self, codes: Iterable[tuple[api.TaskId, api.ReasonCode]]) -> None:
        """Store why a round left these tasks pending."""
        self._codes.update(codes)

    def code_of(self, task: api.TaskId) -> api.ReasonCode:
        """Return why the last round left the task pending."""
        return self._codes.get(task, "queued")

    def has_code(self, code: api.ReasonCode) -> bool:
        """Return whether the last round has left a task pending for this reason."""
        return code in self._codes.values()

    def count_codes(self) -> Counter[api.ReasonCode]:
        """Return the number of tasks by the reason why they are pending."""
        return Counter(self.code_of(name) for name, task in self.tasks.items() if not is_excluded(task))

    def count_refused(self) -> int:
        """Return the number of tasks that earlier rounds left pending. It may include some assigned since."""
        return len(self._codes)

    def for_round(self, only: Collection[api.TaskId] | None = None, snapshot: Snapshot | None = None) -> RoundTasks:
        """Return the pending tasks, or `only` those ids, sorted into categories for a round.

        Unassigned and preassigned tasks whose service is missing from `snapshot` are removed from the index.
        """
        if self._codes:
            for task_id in [*filterfalse(self.tasks.__contains__, self._codes if only is None else only)]:
                self._codes.pop(task_id, None)
        unassigned: list[api.Task] = []
        preassigned: list[api.Task] = []
        moving: list[api.Task] = []
        ending: list[api.Task] = []
        successors: set[api.TaskId] = set()
        for task_id in sorted(self.tasks if only is None else filter(self.tasks.__contains__, only)):
            task = self.tasks[task_id]
            labels = task.annotations.labels
            if labels and OBSERVED in labels and not self._with_observed:
                continue
            if task.desired_state in _STOPPED:
                ending.append(task)
            elif task.node_id:
                preassigned.append(task)
            elif labels and MOVE_TO in labels:
                moving.append(task)
            else:
                unassigned.append(task)
                if labels and REPLACES in labels:
                    successors.add(task.id)
        with_nodes = self._to_batches(preassigned, snapshot) if preassigned else []
        return RoundTasks(self._to_batches(unassigned, snapshot), with_nodes, moving, ending, successors)

    def _to_batches(self, tasks: Sequence[api.Task], snapshot: Snapshot | None) -> list[TaskBatch]:
        if len(tasks) == 1 and not (only := tasks[0]).service_id:  # Most rounds of a simulation.
            return [TaskBatch(_ONE_OFF + only.id, (only,), (only.id,))]
        groups = group_tasks(tasks)
        for key in [key for key in groups if key[0] and snapshot is not None and snapshot.service(key[0]) is None]:
            for task in groups.pop(key):
                self.remove(task.id)
        return to_batches(groups)


class RoundTasks(api.Value, frozen=True):
    """The pending tasks of a round, by how they are handled."""

    #: Tasks that may go to any node.
    unassigned: list[TaskBatch]
    #: Tasks whose node is fixed, and only has to be checked.
    preassigned: list[TaskBatch]
    #: New tasks of moves. Their label `MOVE_TO` names the target node.
    moving: list[api.Task]
    #: Tasks that were stopped before they had a node.
    ending: list[api.Task]
    #: The ids of the `unassigned` tasks that replace another task in an update or a drain.
    successors: set[api.TaskId]


def name_batch(key: Key, oldest: api.Task) -> str:
    """Return the id of the batch of a group."""
    return group_id(key[0], key[1]) if key[1] != NO_VERSION else name_one_off(oldest)


def name_one_off(oldest: api.Task) -> str:
    """Return the id of a batch without a spec version."""
    return _ONE_OFF + oldest.id


def to_batches(groups: Mapping[Key, list[api.Task]]) -> list[TaskBatch]:
    """Return the groups as batches, sorted by their oldest task. Each group must be sorted by age already."""
    aged_batches = []
    for key, tasks in groups.items():
        name = name_batch(key, tasks[0])
        aged_batches.append((age_key(tasks[0]), TaskBatch(name, tuple(tasks), tuple([task.id for task in tasks]))))
    aged_batches.sort(key=itemgetter(0))  # The key has the id of a task, so no two are equal.
    return [batch for _, batch in aged_batches]


def group_tasks(tasks: Sequence[api.Task]) -> dict[Key, list[api.Task]]:
    """Group equal tasks, and sort each group by age. `tasks` must be sorted by id.

    The result equals that of this loop, but saves its two calls for each task (`swarmlab bench scheduler`):

        for task in sorted(tasks, key=age_key):
            groups[group_key(task)].append(task)

    Tasks that were created together share their objects and their time. So an identity check finds the group of most
    tasks, and often no sorting is needed.
    """
    if not tasks:
        return {}
    groups: defaultdict[Key, list[api.Task]] = defaultdict(list)
    #: {service: (spec version, group) of the service's previous task in the loop}
    last_of_service: dict[api.ServiceId, tuple[api.Version, list[api.Task]]] = {}
    #: Cache for plain standalone tasks: the previous one's spec, annotations and kind, which determine its group.
    last_spec = last_annotations = last_kind = None
    last_group: list[api.Task] = []
    first_meta, has_one_age = tasks[0].meta, True
    for task in tasks:
        if task.meta is not first_meta and task.meta.created_at != first_meta.created_at:
            has_one_age = False
        last = last_of_service.get(task.service_id)
        if last is not None and last[0] is task.spec_version:
            last[1].append(task)
        elif task.service_id and (version := task.spec_version) is not None:
            group = groups[task.service_id, version.index, b""]
            group.append(task)
            last_of_service[task.service_id] = version, group
        elif task.service_id or task.endpoint is not None or task.networks:
            groups[group_key(task)].append(task)
        else:
            kind = task.service_annotations
            if task.spec is not last_spec or task.annotations is not last_annotations or kind != last_kind:
                last_spec, last_annotations, last_kind = task.spec, task.annotations, kind
                last_group = groups[group_key(task)]
            last_group.append(task)
    if not has_one_age:
        for group in groups.values():
            group.sort(key=age_key)
    return groups
