"""Claims: capacity that a round reserves for pending tasks. Only this code counts a task where it does not run."""

from collections.abc import Iterable, Iterator, Sequence
from contextlib import contextmanager
from typing import Literal, NamedTuple

import numpy as np
from msgspec.structs import replace

from swarmlab import api
from swarmlab.plugin import Group, Placement, Reservation
from swarmlab.plugin_host.host import Host
from swarmlab.scheduling.facts.task_states import reservations
from swarmlab.scheduling.moves import MOVE_TO, REPLACES, is_stop_first, predecessor_of
from swarmlab.scheduling.scheduler.columns.demand import find_common_room, is_active, occupies_node, room_of, to_group
from swarmlab.scheduling.scheduler.rounds.round_changes import RoundChanges
from swarmlab.scheduling.scheduler.rounds.steps import RoundStep, Stage
from swarmlab.scheduling.scheduler.views.view import SchedulerView

#: What a claim reserves. "slot" (in an update or drain) and "move": the old task's share of replica limits and affinity
#: rules. "held": CPU and memory for a replica that waits for the node with its data. "joint": like "held", but only
#: until the replica is planned together with its gang or its affinity partners.
ClaimKind = Literal["slot", "move", "held", "joint"]
#: {kind of claim: the stages in which it is ignored}. "held" capacity is available to any replica that returns to its
#: data.
_IGNORED_IN = {"slot": (), "move": (Stage.MOVES,), "held": (Stage.DATA, Stage.JOINT), "joint": (Stage.JOINT,)}
#: The stages in which a new task may use the capacity of the task that it replaces.
REPLACING = (Stage.DATA, Stage.GLOBAL, Stage.SHARING, Stage.VACATED, Stage.EVICTED, Stage.IN_PLACE, Stage.LARGER_GLOBAL)


class Claim(NamedTuple):
    """A reservation for the pending task `owner`: one task of `group` is counted on the node with index `place`."""

    owner: api.Task
    group: Group
    place: int
    kind: ClaimKind
    #: Whether a global task may use the reserved capacity, because the owner will not start soon.
    is_borrowable: bool = False


class Claims:
    """Applies the reservations of pending tasks to the round's what-if view, and lifts them for their owners."""

    def __init__(self, changes: RoundChanges, host: Host) -> None:
        self._changes, self._stage, view = changes, Stage.DATA, changes.view
        self._claims: dict[str, dict[api.TaskId, Claim]] = {kind: {} for kind in _IGNORED_IN}
        #: {successor in an update or a drain: the task that still runs in its slot}
        self.predecessors: dict[api.TaskId, api.Task] = {}
        for pair in {new: old for old, new in view.replaced_tasks.items()}.items():
            new, old = map(view.snapshot.task, pair)
            if not (old and new) or occupies_node(new) or (place := view.nodes.index(old.node_id)) is None:
                continue
            group = to_group(f"leaving:{old.id}", old, view.snapshot.service(old.service_id), 1)
            group = view.register_group(replace(group, reservation=Reservation(), host_ports=()))
            if REPLACES in new.annotations.labels:
                self.predecessors[new.id] = old
                self.add(Claim(new, group, place, "slot"))
            elif MOVE_TO in new.annotations.labels and _is_counted(view, host, group):
                self.add(Claim(new, group, place, "move"))

    def add(self, claim: Claim) -> None:
        """Register a reservation, and count it on its node unless the current stage ignores its kind."""
        self._claims[claim.kind][claim.owner.id] = claim
        if self._stage not in _IGNORED_IN[claim.kind]:
            self._count_on_nodes([claim], 1)

    def _enter(self, stage: Stage) -> None:
        """Switch to `stage`: lift the reservations that it ignores, and restore those that it counts."""
        for kind, stages in _IGNORED_IN.items():
            if (stage in stages) != (self._stage in stages):
                self._count_on_nodes(self._claims[kind].values(), -1 if stage in stages else 1)
        self._stage = stage

    @contextmanager
    def open_to(self, step: RoundStep) -> Iterator[SchedulerView]:
        """Within the context, free the reserved capacity that the step's tasks may use.

        Yield the view from before that capacity was freed. On exit, the reservations of tasks that got no node are
        restored.
        """
        changes, tasks = self._changes, []
        self._enter(step.stage)
        if step.stage in REPLACING:
            tasks = [task for batch in step.batches for task in batch.tasks]
        closed, earlier = changes.view, len(changes.placed)
        opened, pairs = self._find_open(tasks), [*self._find_stop_first(tasks)]
        rooms = [room_of(old) for old, _ in pairs]
        self._count_on_nodes(opened, -1)
        changes.view = changes.view.with_rooms(rooms, 1)
        yield closed
        if opened or pairs or step.returns:
            nodes = {name: node for each in changes.placed[earlier:] for name, node in zip(*each, strict=True)}
            common = [find_common_room(old, new) for old, new in pairs if nodes.get(new.id) == old.node_id]
            changes.view = changes.view.with_rooms(rooms, -1).with_rooms(common, 1)
            self._count_on_nodes((claim for claim in opened if claim.owner.id not in nodes), 1)
            for name in nodes:
                self._claims["joint"].pop(name, None)

    def _find_open(self, tasks: Sequence[api.Task]) -> list[Claim]:
        """Return the claims to lift for these tasks: those on their own slots, and the held capacity they may use."""
        slots = [self._claims["slot"][task.id] for task in tasks if task.id in self.predecessors]
        if not tasks or self._stage in (Stage.DATA, Stage.EVICTED):
            return slots
        places, held = {claim.place for claim in slots}, self._claims["held"].values()
        return slots + [claim for claim in held if claim.place in places or self._may_borrow(tasks[0], claim)]

    def _find_stop_first(self, tasks: Sequence[api.Task]) -> Iterator[tuple[api.Task, api.Task]]:
        """Yield (old task, its stop-first successor among `tasks`) if the old task's capacity can safely be freed.

        It is safe if no other task of the step could take that capacity.
        """
        snapshot = self._changes.view.snapshot
        for new in filter(is_stop_first, tasks):
            if (old := snapshot.task(predecessor_of(new))) is None or not occupies_node(old):
                continue
            if self._stage is not Stage.EVICTED or not api.node_takes_tasks(snapshot.node(old.node_id)):
                yield old, new

    def _may_borrow(self, task: api.Task, claim: Claim) -> bool:
        """Return whether a global task may use the capacity that is reserved for a waiting replica.

        The claim must be borrowable, and the task must not become the reason why the replica waits. It would if the
        node is large enough for the replica and the node's current global tasks, but not for this task as well.
        """
        if not (task.node_id and claim.is_borrowable):
            return False
        view = self._changes.view
        present = filter(occupies_node, view.snapshot.tasks_on(view.nodes.ids[claim.place]))
        tasks = [claim.owner, *(each for each in present if is_active(each) and not each.slot)]
        return is_large_enough(view, claim.place, [task, *tasks]) or not is_large_enough(view, claim.place, tasks)

    def _count_on_nodes(self, claims: Iterable[Claim], count: int) -> None:
        for claim in claims:
            placement = Placement(claim.group.id, np.array([claim.place]), np.array([count]))
            self._changes.view = self._changes.view.after(placement)


def to_held_group(view: SchedulerView, group: Group) -> Group:
    """Return a placeholder group that reserves the CPU and memory of a pending task.

    The placeholder belongs to the task's service only if an anti-affinity term applies to that service, because a
    member of the service also attracts the tasks that have affinity to it.
    """
    amounts = Reservation(nano_cpus=group.reservation.nano_cpus, memory_bytes=group.reservation.memory_bytes)
    service = group.service if _has_rivals(view, group) else api.ServiceId("")
    return view.register_group(replace(group, id=f"held:{group.id}", service=service, reservation=amounts))


def is_large_enough(view: SchedulerView, place: int, tasks: Sequence[api.Task]) -> bool:
    """Return whether the node has the CPUs and the memory for these tasks, if it runs no others."""
    wanted = [reservations(task.spec) for task in tasks]
    has_cpus = sum(each.nano_cpus for each in wanted) <= view.nodes.cpu_total[place]
    return bool(has_cpus and sum(each.memory_bytes for each in wanted) <= view.nodes.memory_total[place])


def _is_counted(view: SchedulerView, host: Host, group: Group) -> bool:
    """Return whether a limit, filter or anti-affinity could let another task use up the share of a moving task."""
    has_rules = group.max_replicas or host.hooks.limits or host.hooks.filters
    return view.pod_preferences(group) is None and bool(has_rules or _has_rivals(view, group))


def _has_rivals(view: SchedulerView, group: Group) -> bool:
    return any(each.term.avoid for each in view.binding_terms(group))
