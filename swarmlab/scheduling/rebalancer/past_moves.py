"""Keeps the records of finished moves up to date: a move may still fail, be undone, or be allowed again."""

from collections.abc import Iterator, Sequence
from functools import partial
from itertools import chain

from swarmlab import api
from swarmlab.framework.component import Effect
from swarmlab.plugin.move_rules import ONE_REPLICA, MoveRules
from swarmlab.scheduling.facts.comparable_specs import is_same_task_spec
from swarmlab.scheduling.rebalancer.late_failures import (
    find_held_moves,
    find_lost_replicas,
    find_unblocked_replicas,
    has_new_spec,
)
from swarmlab.scheduling.rebalancer.rebalancer_term import RebalancerTerm
from swarmlab.scheduling.rebalancer.state import RebalancerState


class PastMoves:
    """Updates the stored past moves and failures as the cluster changes, and requests the return of lost replicas."""

    def __init__(self, term: RebalancerTerm) -> None:
        self._term = term

    def catch_up(self, now: api.Instant) -> Iterator[Effect]:
        """Handle the deployments, node losses and task failures that happened while no rebalancer ran."""
        for move in self._term.state.made:
            if not move.is_superseded and has_new_spec(move, self._term.view):
                self._term.save(partial(RebalancerState.with_new_spec, service=move.service))
        self._note_missed_losses(now)
        yield from self._check_lost_replicas(now)

    def on_change(self, change: api.Change, now: api.Instant) -> None:
        if isinstance(change.object, api.Node):
            self._note_rolling_restart(change, change.object, now)
            self._undo_moves(change, change.object)
        if isinstance(change.object, api.Node | api.Service):
            self._forget_failures(change)

    def on_nodes_changed(self, changes: Sequence[api.Change], now: api.Instant) -> Iterator[Effect]:
        if self._term.state.failures and any(map(_opens_node, changes)):
            yield from self._check_lost_replicas(now)

    def on_task_ended(self, task: api.Task, now: api.Instant) -> Iterator[Effect]:
        yield from self._check_held_moves(task, now)
        for lost in find_unblocked_replicas(task, self._term.context(now)) if self._term.state.failures else ():
            yield from self._check_held_moves(lost, now)

    def _check_lost_replicas(self, now: api.Instant) -> Iterator[Effect]:
        """Bring back the replicas that failed while no rebalancer ran, or while no node could take them."""
        for task in find_lost_replicas(self._term.context(now)):
            yield from self._check_held_moves(task, now)

    def _check_held_moves(self, task: api.Task, now: api.Instant) -> Iterator[Effect]:
        """If this task's end shows that a recent move has failed, report the late failure to the executor."""
        if not self._term.executor.is_part(task):
            context = self._term.context(now)
            if held := find_held_moves(task, context):
                yield from self._term.executor.on_late_failure(task, held, context)

    def _note_rolling_restart(self, change: api.Change, node: api.Node, now: api.Instant) -> None:
        """Store that a node has left or returned, to detect a rolling restart. Only if single replicas may move."""
        old, term = change.old, self._term
        if change.kind != api.ChangeKind.UPDATED or not isinstance(old, api.Node) or not term.is_automatic:
            return
        is_there = api.hosts_tasks(node)
        if is_there != api.hosts_tasks(old) and old.description is not None and _may_move_single_replicas(term):
            term.save(partial(RebalancerState.with_turn, node=node.id, now=now, returns=is_there))

    def _note_missed_losses(self, now: api.Instant) -> None:
        """Store recent node losses that no rebalancer saw, since the earlier leader may have been on that node."""
        state = self._term.state
        for node in self._term.view.nodes() if state.returned and self._term.is_automatic else ():
            at = min(now, node.meta.updated_at or now)
            is_new = at > max(state.returned_at, state.turns_end - state.settings.cooldown)
            if is_new and node.status.state == api.NodeState.DOWN:
                self._term.save(partial(RebalancerState.with_turn, node=node.id, now=at, returns=False))

    def _undo_moves(self, change: api.Change, node: api.Node) -> None:
        """If the node has just lost its tasks, mark moves to it as undone, and lift `no-return` to it."""
        before, present = (node, None) if change.kind == api.ChangeKind.REMOVED else (change.old, node)
        if api.hosts_tasks(present) or not isinstance(before, api.Node) or not api.hosts_tasks(before):
            return
        if any(node.id in (move.source, move.target) and not move.undone for move in self._term.state.made):
            stopped = api.is_stopped_by_user(node)
            self._term.save(lambda state: state.with_lost_node(node.id, stopped=stopped))

    def _forget_failures(self, change: api.Change) -> None:
        """Drop the failed moves of a service or node that is gone, and of a service whose tasks have a new spec."""
        new, old = change.object, change.old
        has_failed = any(
            new.id in (each.service, each.target) for each in (*self._term.state.failures, *self._term.state.retried)
        )
        is_updated = (
            isinstance(new, api.Service)
            and isinstance(old, api.Service)
            and not is_same_task_spec(new.spec.task, old.spec.task, self._term.view)
        )
        if is_updated and (has_failed or any(each.service == new.id for each in self._term.state.made)):
            self._term.save(lambda state: state.with_new_spec(new.id))
        elif has_failed and change.kind == api.ChangeKind.REMOVED:
            self._term.save(lambda state: state.without_failures(new.id))


def _may_move_single_replicas(term: RebalancerTerm) -> bool:
    labels = (service.spec.annotations.labels.get(MoveRules.ALLOW, "") for service in term.view.services())
    return any(ONE_REPLICA in text for text in chain([term.state.settings.allow], labels))


def _opens_node(change: api.Change) -> bool:
    """Return whether a node takes tasks after the change, and took none before."""
    new, old = (isinstance(node, api.Node) and api.node_takes_tasks(node) for node in (change.object, change.old))
    return new and not old
