"""Turns the decisions of a scheduling round into changes of tasks, events and stored reasons."""

from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from contextlib import contextmanager
from itertools import chain, cycle, groupby
from typing import Any, NamedTuple

import numpy as np
from msgspec.structs import replace

from swarmlab import api
from swarmlab.api.images import without_digest
from swarmlab.framework.component import Record
from swarmlab.plugin import Decision, Group, Ints, Placement, Proof, Refusals, Strategy, split_device_request
from swarmlab.plugin_host.calls.failing_rules import RuleState
from swarmlab.plugin_host.host import Host, StrategyPlan
from swarmlab.scheduling.facts.task_states import UNCHECKED, is_excluded
from swarmlab.scheduling.moves import MOVE_FROM, MOVE_REASON, MOVE_TO
from swarmlab.scheduling.scheduler.columns.demand import choose_units, held_units, merge_holdings
from swarmlab.scheduling.scheduler.columns.devices import DeviceChoice
from swarmlab.scheduling.scheduler.columns.node_columns import NodeColumns
from swarmlab.scheduling.scheduler.pending.pending_tasks import TaskBatch
from swarmlab.scheduling.scheduler.pods.pod_batches import merge_steps
from swarmlab.scheduling.scheduler.views.decision_history import (
    DecisionHistory,
    DecisionRecord,
    LazyDecisionRecord,
    count_refusals,
    nearest_refusals,
    record_placement,
    refused_rows,
)
from swarmlab.scheduling.scheduler.views.view import SchedulerView

ASSIGNED = "scheduler assigned task to node"
ENDED = "task was stopped before it had a node"
CONFIRMED = "scheduler confirmed task can run on preassigned node"
#: Most job tasks that change in one atomic commit. If only a part of a gang gets committed, the queue stops that part.
MAX_TOGETHER = 100


class StaysPending(NamedTuple):
    """Outcome: the tasks (oldest first) stay pending. `reasons` has one entry for each task, or one for all."""

    group: Group
    tasks: Sequence[api.Task]
    reasons: Sequence[api.Reason]
    shortages: tuple[api.Shortage, ...]
    strategy: Strategy | None = None
    #: The pending cause to store, if it is more specific than the code in `reasons`.
    cause: str = ""

    def list_codes(self) -> Iterator[tuple[api.TaskId, api.ReasonCode]]:
        """Yield each task with the code of its reason."""
        return zip([task.id for task in self.tasks], cycle([reason.code for reason in self.reasons]))


class RoundChanges:
    """The decisions of a round so far. They take effect once they are committed."""

    def __init__(self, columns: NodeColumns, view: SchedulerView, host: Host, history: DecisionHistory | None) -> None:
        #: The what-if branch that includes the decisions so far.
        self.view = view
        self._columns = columns
        self._host = host
        #: If None, no decisions are recorded, and a pending task keeps its first reason.
        self._history = history
        #: Whether the reasons of decisions are stored.
        self.records_reasons = history is not None
        self._first_table = view.table
        self._now, self._node_ids = view.table.base.now, view.table.base.node_rows.names
        #: Atomic groups of store actions, for all changes other than the plain assignment of a node.
        self.actions: list[tuple[api.Action, ...]] = []
        self.assignments: list[api.TaskAssignments] = []
        self.records: list[Record] = []
        #: Decisions to pass to observer plugins after the commit; empty if no plugin observes.
        self.decisions: list[Decision] = []
        #: Status of the tasks that get a node.
        self.assigned = api.TaskStatus(state=api.TaskState.ASSIGNED, timestamp=self._now, message=ASSIGNED)
        #: {(node row, kind): generic resource units assigned in this round}
        self._assigned_units: dict[tuple[int, str], dict[str, int]] = {}
        #: (task ids, the node of each task) for each assignment so far.
        self.placed: list[tuple[Sequence[api.TaskId], Sequence[api.NodeId]]] = []
        #: {task that cannot return to the node with its data: (that node, the reason)}
        self.displaced: dict[api.TaskId, tuple[api.NodeId, str]] = {}

    def to_changes(self) -> api.Changes:
        """Return the decisions as changes of the store."""
        return api.Changes(tuple(self.actions), tuple(self.assignments))

    def end_tasks(self, tasks: Iterable[api.Task]) -> None:
        """Mark tasks that were stopped before they had a node as SHUTDOWN.

        No agent would report that state, and a stop-first update waits for it.
        """
        for task in tasks:
            status = api.TaskStatus(state=api.TaskState.SHUTDOWN, timestamp=self._now, message=ENDED)
            self.actions.append((api.Update(replace(task, status=status)),))
            self.records.append(Record("ended", {"task": task.id, "service": task.service_annotations.name}))

    def stop_tasks(self, tasks: Iterable[api.Task]) -> None:
        """Shut down tasks."""
        self.actions += [(api.Update(replace(task, desired_state=api.TaskState.SHUTDOWN)),) for task in tasks]

    def drop_move(self, task: api.Task, why: str) -> None:
        """Remove the new task of a move."""
        status = replace(task.status, timestamp=self._now, err=f"move dropped: {why}")
        self.actions.append((api.Update(replace(task, desired_state=api.TaskState.REMOVE, status=status)),))
        self.records.append(Record("move-dropped", {**_move_fields(task), "why": why}))

    def assign_given(self, group: Group, batch: TaskBatch, places: Mapping[api.TaskId, int]) -> None:
        """Assign tasks of the batch to preselected nodes. `places` is {task: node index}, in the order of the batch."""
        first, nodes = batch.tasks[0], np.fromiter(places.values(), np.int64)
        placement = Placement.of(group.id, np.bincount(nodes))
        placed = TaskBatch.of(batch.id, [task for task in batch.tasks if task.id in places])
        status = replace(self.assigned, message=CONFIRMED) if first.node_id else self.assigned
        self.assign(group, placement, placed, nodes, status, None)
        if first.node_id:
            self.add_record("confirmed", group, None, placement, len(batch.tasks) - len(places))
        elif MOVE_TO in first.annotations.labels:
            self.records.append(Record("move-placed", _move_fields(first)))
        else:
            self.add_record("placed", group, None, placement, 0)

    @contextmanager
    def refusing(
        self, refusals: list[Refusals], by_group: Mapping[str, list[Refusals]] | None = None
    ) -> Iterator[None]:
        """Within the context, exclude the nodes in `refusals`. `by_group` replaces these refusals for single groups."""
        with self.view.refusing(refusals, by_group) as view:
            self.view = view
            yield
        self.view = self.view.without_tasks(())

    def assign_job(self, parts: Sequence[StrategyPlan], groups: Sequence[Group], batches: Sequence[TaskBatch]) -> None:
        """Assign the tasks of a job as planned. `batches` has the tasks of each group.

        Tasks of a service get their new labels, and are assigned all or none.
        """
        by_id = {group.id: group for group in groups}
        before = len(self.actions)
        self.assign_plans(parts, by_id, dict(zip(by_id, batches, strict=True)), by_id)
        if groups[0].service:
            steps, self.actions[before:] = self.actions[before:], []
            self.add_together(steps)

    def add_together(self, steps: Sequence[tuple[api.Action, ...]]) -> None:
        """Add actions to be committed atomically, in chunks of `MAX_TOGETHER` so that each fits one log entry."""
        for start in range(0, len(steps), MAX_TOGETHER):
            self.actions.append(tuple(chain.from_iterable(steps[start : start + MAX_TOGETHER])))

    def assign_plans(
        self,
        parts: Sequence[StrategyPlan],
        groups: Mapping[str, Group],
        left: dict[str, TaskBatch],
        recorded: Collection[str],
    ) -> None:
        """Assign the planned tasks. Afterwards `left` holds the tasks without a node."""
        has_pods = bool(self._columns.pod_services)
        for _, plan, strategy in parts:
            if plan.proof is not None:
                self.records.append(Record("proof", {"strategy": strategy.name, **_proof_fields(plan.proof)}))
            for placement in _with_merged_steps(plan.placements, groups) if has_pods else plan.placements:
                name = placement.group
                left[name] = self.assign_oldest(groups[name], placement, left[name], strategy, plan.proof, recorded)

    def assign_oldest(
        self,
        group: Group,
        placement: Placement,
        batch: TaskBatch,
        strategy: Strategy,
        proof: Proof | None = None,
        recorded: Collection[str] = (),
    ) -> TaskBatch:
        """Assign the oldest tasks of the batch to the nodes of `placement`. Return the tasks that remain."""
        total, places = placement.total, placement.nodes
        placed, left = batch.split(total)
        if total > len(places):
            places = places.repeat(placement.counts)
        if len(batch.tasks) > 1 and self.view.replaced_tasks:
            places = self._match_predecessor_nodes(group, placed.tasks, places.tolist())
        self.assign(group, placement, placed, places, self.assigned, strategy, proof, recorded=group.id in recorded)
        self.add_record("placed", group, strategy, placement, len(left.tasks))
        return left

    def _match_predecessor_nodes(self, group: Group, tasks: Sequence[api.Task], places: Sequence[int]) -> Ints:
        """Match the chosen node indexes to the tasks, so that each gets its predecessor's node, or one in its domain.

        So the service stays spread if some new tasks fail and their predecessors keep running.
        """
        table = self.view.table
        own = {task.id for task in tasks}
        before: dict[api.TaskId, int] = {}
        for old_id, newer in self.view.replaced_tasks.items():
            old = self.view.snapshot.task(old_id) if newer in own else None
            place = table.index(old.node_id) if old is not None else None
            if place is not None:
                before[newer] = place
        found: dict[api.TaskId, int] = {}
        left = list(places)
        for codes in (range(len(table)), *(table.domain(key)[0].tolist() for key in reversed(group.preferences))):
            by_code: dict[int, list[int]] = {}
            for place in reversed(left):
                by_code.setdefault(codes[place], []).append(place)
            for name, place in before.items():
                if name not in found and by_code.get(codes[place]):
                    found[name] = by_code[codes[place]].pop()
            left = sorted(place for same in by_code.values() for place in same)
        rest = iter(left)
        return np.array([found[task.id] if task.id in found else next(rest) for task in tasks], np.int64)

    def assign(
        self,
        group: Group,
        placement: Placement,
        batch: TaskBatch,
        places: Ints,
        status: api.TaskStatus,
        strategy: Strategy | None,
        proof: Proof | None = None,
        *,
        recorded: bool = True,
    ) -> None:
        """Assign each task of `batch` to the node whose index is in `places`, and add the placement to `view`.

        `recorded`: store the reasons in the decision history.
        """
        tasks, names = batch.tasks, batch.names
        if self._history is not None:
            record = self.view.note_for(placement) if recorded else None
            if recorded and (record is None or record.strategy != _strategy_name(strategy)):
                offered = group if strategy is None else self.view.to_offered(group)
                record = record_placement(self.view, offered, placement, self._host, strategy)
            self._history.add(record if record is None or proof is None else record.with_proof(proof), names)
        devices: DeviceChoice = self.view.table.choose_devices(group, placement) if group.reservation.devices else {}
        self.view = self.view.after(placement) if strategy is None else self.view.after_checked(placement)
        nodes = [self._node_ids.item(places.item())] if len(places) == 1 else self._node_ids[places].tolist()
        states = self._host.find_rule_states(group)
        if missing := [plugin for plugin, (state, _) in states.items() if state is not RuleState.FAILED]:
            tasks = tuple(_with_label(task, UNCHECKED, ",".join(missing)) for task in tasks)
            self.records.append(
                Record("placed-without-rule", {"service": group.service_name, "plugins": missing, "tasks": len(tasks)})
            )
        self.placed.append((names, nodes))
        if self.displaced:
            self._record_left_data(group, tasks, nodes)
        if missing or group.reservation.generic or devices or (group.job and group.service):
            # Devices are listed node by node, so the tasks take the same order.
            order = sorted(range(len(tasks)), key=places.__getitem__) if devices else range(len(tasks))
            for number, at in enumerate(order):
                taken = {family: rows[number] for family, rows in devices.items()}
                self._assign_one(group, tasks[at], nodes[at], status, taken)
        else:
            self.assignments.append(api.TaskAssignments(tasks, nodes, status))
        if self._host.has_observers:
            self._add_decision(group, strategy, placed=tuple(sorted(zip(names, nodes, strict=True))))

    def _record_left_data(self, group: Group, tasks: Sequence[api.Task], nodes: Sequence[api.NodeId]) -> None:
        for task, to in zip(tasks, nodes, strict=True):
            home, why = self.displaced.get(task.id, (to, ""))
            if home != to:
                node = self.view.snapshot.node(home)
                fields = {"service": group.service_name, "slot": task.slot, "task": task.id, "to": to, "node": home}
                fields |= {"hostname": api.node_name(node) if node else "", "why": why}
                self.records.append(Record("data-left-behind", fields))

    def _assign_one(
        self,
        group: Group,
        task: api.Task,
        node: api.NodeId,
        status: api.TaskStatus,
        devices: Mapping[str, Sequence[int]],
    ) -> None:
        """Assign one task, with its generic resources and shares of devices."""
        new = replace(
            task,
            node_id=node,
            status=status,
            assigned_generic_resources=(*self._choose_units(group, node), *self._device_shares(group, devices)),
        )
        self.actions.append((api.Update(new),))

    def _choose_units(self, group: Group, node: api.NodeId) -> tuple[api.GenericResource, ...]:
        row = self._columns.rows[node]
        needs = group.reservation.generic
        held = {
            kind: merge_holdings(
                self._columns.generic_claims.get((row, kind), {}), self._assigned_units.get((row, kind), {})
            )
            for kind in needs
        }
        units = choose_units(needs, self._columns.generic_supplies.get(row, {}), held)
        assert units is not None, f"the plan puts a task of {group.id} on node {node}, which has too few units for it"
        for kind, given in held_units(units).items():
            self._assigned_units[row, kind] = merge_holdings(self._assigned_units.get((row, kind), {}), given)
        return tuple(units)

    def _device_shares(self, group: Group, devices: Mapping[str, Sequence[int]]) -> Iterator[api.GenericResource]:
        families = self._first_table.device_families
        for family, rows in devices.items():
            depth = split_device_request(group.reservation.devices[family])[1]
            for row in rows:
                yield api.GenericResource(
                    discrete_resource_spec=api.DiscreteGenericResource(families[family][row], depth)
                )

    def list_unexplained(self, tasks: Sequence[api.Task]) -> Sequence[api.Task]:
        """Return the pending tasks whose reason must be computed.

        Without a decision history, an unassigned task keeps its first reason. If the newest task has a reason, all do.
        """
        if self._history is not None or tasks[0].node_id:
            return tasks
        return () if tasks[-1].status.err else [task for task in tasks if not task.status.err]

    def leave_pending(self, pending: StaysPending) -> None:
        """Store the reasons of pending tasks. A task whose reason has not changed is not updated."""
        group, tasks, reasons, found, strategy, code = pending
        if not (unexplained := self.list_unexplained(tasks)):
            return
        if self._history is not None:
            refused = self.view.refusals(group)
            rows = refused_rows(refused)
            record = DecisionRecord(
                version=self.view.version,
                at=self._now,
                strategy=_strategy_name(strategy),
                group=group.id,
                shortages=found,
                refused=count_refusals(refused, rows),
                misses=nearest_refusals(self.view.table, group, refused, rows),
            )
            self._history.add(LazyDecisionRecord(record), [task.id for task in tasks])
        # The shortages summarize all nodes, so they do not apply to a preassigned task.
        filters = () if tasks[0].node_id else tuple(sorted({shortage.filter for shortage in found if shortage.nodes}))
        errors = [(str(reason), api.PendingCause(code or reason.code, filters)) for reason in reasons]
        changed = [
            (task, text, cause)
            for task, (text, cause) in zip(unexplained, cycle(errors))
            if task.status.err != text or ((code or is_excluded(task)) and task.status.cause != cause)
        ]
        for task, text, cause in changed:
            status = replace(task.status, timestamp=self._now, err=text, cause=cause)
            self.actions.append((api.Update(replace(task, status=status)),))
        if not changed:
            return
        fields = _group_fields(group, strategy)
        fields["tasks"] = len(tasks)
        fields["shortages"] = {shortage.text: shortage.nodes for shortage in found}
        self.records.append(Record("pending", fields))
        if self._host.has_observers:
            names = tuple(sorted(task.id for task in tasks))
            self._add_decision(group, strategy, pending=names, shortages=found)

    def add_record(
        self, name: str, group: Group, strategy: Strategy | None, placement: Placement, pending: int
    ) -> None:
        """Add an event with the number of tasks per node."""
        nodes, counts = placement.nodes, placement.counts
        fields = _group_fields(group, strategy)
        fields["tasks"] = placement.total
        fields["pending"] = pending
        if len(nodes) == 1:
            fields["nodes"] = {self._node_ids.item(nodes.item()): counts.item()}
        else:
            fields["nodes"] = dict(zip(self._node_ids[nodes].tolist(), counts.tolist(), strict=True))
        self.records.append(Record(name, fields))

    def _add_decision(self, group: Group, strategy: Strategy | None, **result: Any) -> None:
        """Add a decision for the observers. `result`: `placed`, or `pending` and `shortages`."""
        self.decisions.append(
            Decision(
                version=self.view.version,
                at=self._now,
                strategy=_strategy_name(strategy),
                group=group.id,
                service=group.service,
                service_name=group.service_name,
                spec_version=group.spec_version,
                image=without_digest(group.image),
                **result,
            )
        )


def _move_fields(new: api.Task) -> dict[str, str]:
    labels = new.annotations.labels
    fields = {"service": new.service_annotations.name, "task": labels.get(MOVE_FROM, ""), "new_task": new.id}
    return fields | {"to": labels[MOVE_TO], "reason": labels.get(MOVE_REASON, "")}


def _with_label(task: api.Task, key: str, value: str) -> api.Task:
    return replace(task, annotations=replace(task.annotations, labels={**task.annotations.labels, key: value}))


def _with_merged_steps(placements: Iterable[Placement], groups: Mapping[str, Group]) -> Iterator[Placement]:
    for group, steps in groupby(placements, key=lambda placement: placement.group):
        yield from merge_steps(list(steps), groups[group])


def _strategy_name(strategy: Strategy | None) -> str:
    """Return the name of the strategy; empty if the tasks were preassigned."""
    return strategy.name if strategy is not None else ""


def _proof_fields(proof: Proof) -> dict[str, Any]:
    return {
        "goal": proof.goal,
        "value": proof.value,
        "bound": proof.bound,
        "gap": proof.gap,
        "start": proof.start,
        "outcome": proof.outcome,
        "why": proof.why,
    }


def _group_fields(group: Group, strategy: Strategy | None) -> dict[str, Any]:
    fields = {"strategy": _strategy_name(strategy), "group": group.id, "service": group.service_name}
    return {**fields, "job": group.job} if group.job else fields
