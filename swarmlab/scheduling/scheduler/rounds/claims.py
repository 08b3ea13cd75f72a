"""The ledger of a round's reserved capacity: the only code that counts a task where it does not run."""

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

#: "slot", "move": the place of a predecessor in limits and affinity rules. "held": the CPUs and the memory of a replica
#: that waits for the node with its data. "joint": the same, until it is planned with its gang or its partners.
ClaimKind = Literal["slot", "move", "held", "joint"]
#: The stages in which a kind does not count. No room is held against a task whose data is on that node, too.
_OPEN_IN = {"slot": (), "move": (Stage.MOVES,), "held": (Stage.DATA, Stage.JOINT), "joint": (Stage.JOINT,)}
#: The stages in which successors may take the places of their predecessors.
REPLACING = (Stage.DATA, Stage.GLOBAL, Stage.SHARING, Stage.VACATED, Stage.EVICTED, Stage.IN_PLACE, Stage.LARGER_GLOBAL)


class Claim(NamedTuple):
    """One task of `group` counts at `place`, until `owner` has a node."""

    owner: api.Task
    group: Group
    place: int
    kind: ClaimKind
    #: The owner will not start soon, so a global task may borrow the room.
    is_borrowable: bool = False


class Claims:
    """Lets the claims count on the branch of a round."""

    def __init__(self, changes: RoundChanges, host: Host) -> None:
        self._changes, self._stage, view = changes, Stage.DATA, changes.view
        self._claims: dict[str, dict[api.TaskId, Claim]] = {kind: {} for kind in _OPEN_IN}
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
        """Let the claim count in its stages."""
        self._claims[claim.kind][claim.owner.id] = claim
        if self._stage not in _OPEN_IN[claim.kind]:
            self._count_on_nodes([claim], 1)

    def _enter(self, stage: Stage) -> None:
        """Let the claims count as in this stage."""
        for kind, stages in _OPEN_IN.items():
            if (stage in stages) != (self._stage in stages):
                self._count_on_nodes(self._claims[kind].values(), -1 if stage in stages else 1)
        self._stage = stage

    @contextmanager
    def open_to(self, step: RoundStep) -> Iterator[SchedulerView]:
        """Free all that the tasks of the step may take, for the context. Yield the view without that."""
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
        """Return the places of their predecessors, and the held room that the tasks may take."""
        slots = [self._claims["slot"][task.id] for task in tasks if task.id in self.predecessors]
        if not tasks or self._stage in (Stage.DATA, Stage.EVICTED):
            return slots
        places, held = {claim.place for claim in slots}, self._claims["held"].values()
        return slots + [claim for claim in held if claim.place in places or self._may_borrow(tasks[0], claim)]

    def _find_stop_first(self, tasks: Sequence[api.Task]) -> Iterator[tuple[api.Task, api.Task]]:
        """Yield (predecessor, successor) if the successor may use its room, and no other task of the step could."""
        snapshot = self._changes.view.snapshot
        for new in filter(is_stop_first, tasks):
            if (old := snapshot.task(predecessor_of(new))) is None or not occupies_node(old):
                continue
            if self._stage is not Stage.EVICTED or not api.node_takes_tasks(snapshot.node(old.node_id)):
                yield old, new

    def _may_borrow(self, task: api.Task, claim: Claim) -> bool:
        """Return whether this is a global task that does not become the reason why the owner waits."""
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
    """Return the CPUs and the memory of a task. As a task of its service, they would also attract its followers."""
    amounts = Reservation(nano_cpus=group.reservation.nano_cpus, memory_bytes=group.reservation.memory_bytes)
    service = group.service if _has_rivals(view, group) else api.ServiceId("")
    return view.register_group(replace(group, id=f"held:{group.id}", service=service, reservation=amounts))


def is_large_enough(view: SchedulerView, place: int, tasks: Sequence[api.Task]) -> bool:
    """Return whether the node has the CPUs and the memory for these tasks, if it runs no others."""
    wanted = [reservations(task.spec) for task in tasks]
    has_cpus = sum(each.nano_cpus for each in wanted) <= view.nodes.cpu_total[place]
    return bool(has_cpus and sum(each.memory_bytes for each in wanted) <= view.nodes.memory_total[place])


def _is_counted(view: SchedulerView, host: Host, group: Group) -> bool:
    """Return whether another task could take the place of a moving one in a rule."""
    has_rules = group.max_replicas or host.hooks.limits or host.hooks.filters
    return view.pod_preferences(group) is None and bool(has_rules or _has_rivals(view, group))


def _has_rivals(view: SchedulerView, group: Group) -> bool:
    return any(each.term.avoid for each in view.binding_terms(group))
