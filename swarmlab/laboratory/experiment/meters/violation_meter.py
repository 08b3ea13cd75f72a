"""Measures `hard_violations`: the number of tasks that `swarmlab violations` lists.

A group of tasks moves in sequence, and a task runs on while its replacement has no node. Neither counts.
"""

from collections import Counter, deque
from typing import NamedTuple

import numpy as np
from msgspec.structs import replace

from swarmlab import api
from swarmlab.control_plane.virtual.simulation import ObservedCluster
from swarmlab.framework.store import Committed, Snapshot
from swarmlab.laboratory.experiment.meters.measures import VIOLATIONS
from swarmlab.laboratory.experiment.meters.meter import Meter
from swarmlab.laboratory.experiment.meters.shared_definitions import SharedDefinitions
from swarmlab.laboratory.experiment.runs import RunResult
from swarmlab.laboratory.traces.notes import NoteCode, to_notes
from swarmlab.plugin import Placement, Reservation
from swarmlab.scheduling.moves import is_move, predecessor_of
from swarmlab.scheduling.scheduler.views.view import SchedulerView


class _RecentMove(NamedTuple):
    """A task that has moved, and the time until which the others of its group may follow."""

    old: api.Task
    new: api.TaskId
    until: api.Instant


class ViolationMeter(Meter):
    """Samples the violations of one run."""

    ignores_routine = True

    def __init__(self, cluster: ObservedCluster, definitions: SharedDefinitions) -> None:
        self._cluster, self._definitions = cluster, definitions
        #: Whether a sample has had a hard affinity rule. Until then, nothing is measured.
        self._has_rules = False
        self._moves = deque[_RecentMove]()
        #: The last sample.
        self._snapshot: Snapshot | None = None
        self._lasting: list[api.Violation] = []
        #: {(service, term): violations in all samples}
        self._seen = Counter[tuple[str, str]]()

    def on_commit(self, event: Committed) -> None:
        """Remember the moves that begin."""
        for change in event.changes if self._has_rules else ():
            new = change.object
            if change.kind is api.ChangeKind.CREATED and type(new) is api.Task and is_move(new):
                from swarmlab.scheduling.rebalancer.guards.rules import MAX_SEPARATION  # Most runs can save this.

                old = event.view.task(predecessor_of(new))
                assert old is not None, "a move begins with a running task"
                self._moves.append(_RecentMove(old, new.id, api.after(self._cluster.events.now, MAX_SEPARATION)))

    def sample(self, view: SchedulerView | None) -> dict[str, float]:
        if view is not None:
            self._has_rules |= self._definitions.show_hard_rules(view).has_hard_affinity
            self._definitions.compare_hard_rules(view)
        if not self._has_rules:
            return {}
        view = self._definitions.show_hard_rules(self._cluster.current_view())
        while self._moves and self._moves[0].until <= view.now:
            self._moves.popleft()
            self._snapshot = None
        if view.snapshot is not self._snapshot:
            self._snapshot, self._lasting = view.snapshot, self._find_lasting(view)
        self._seen.update((each.service_name, each.term) for each in self._lasting)
        return {VIOLATIONS: float(len({each.task_id for each in self._lasting}))}

    def _find_lasting(self, view: SchedulerView) -> list[api.Violation]:
        moved = {move.new for move in self._moves}
        violations = [each for each in view.violations() if each.task_id not in moved]
        if not violations:
            return []
        left = {(each.service_id, each.term, each.node_id) for each in self._with_leaving(view).violations()}
        return [each for each in violations if (each.service_id, each.term, each.node_id) in left]

    def _with_leaving(self, view: SchedulerView) -> SchedulerView:
        """Return the branch in which the partners that are being replaced, or have just moved, are still there."""
        replaced = filter(None, map(view.snapshot.task, view.replaced_tasks))
        for task in (*replaced, *(move.old for move in self._moves)):
            place = view.nodes.index(task.node_id)
            if place is not None and task.service_id in view.dependents:
                group = replace(view.group_of(task.service_id), id=f"leaving:{task.id}", reservation=Reservation())
                view.register_group(group)
                view = view.after(Placement(group.id, np.array([place]), np.ones(1, np.int64)))
        return view

    def finish(self, result: RunResult) -> RunResult:
        if not (mean := result.metrics.get(VIOLATIONS)):
            return result
        [((service, term), _)] = self._seen.most_common(1)
        text = f"On average, {mean:.3g} running tasks violate a hard rule, most often {term} of {service}"
        return result.with_notes(after=to_notes(NoteCode.METRIC, [text]))
