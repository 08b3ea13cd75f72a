"""Evidence that a service is one-shot, like a database migration, so that exit code 0 does not fail its update.

A server that daemonizes has the same spec and the same exit code, so only its history tells them apart. A slot keeps
few old tasks, so the label `ONE_SHOT` passes the result on from each task to the next.
"""

from collections.abc import Callable, Sequence
from functools import cached_property

from swarmlab import api
from swarmlab.api.defaults import ONE_SHOT, is_known_server, is_one_shot, monitor_time, start_timeout
from swarmlab.framework.store import Snapshot
from swarmlab.scheduling.facts.comparable_specs import is_same_task_spec
from swarmlab.scheduling.facts.task_states import (
    SlotKey,
    created_at,
    ended_at,
    has_finished,
    has_stopped,
    is_live,
    may_be_running,
    slot_of,
    tasks_at,
)


class OneShotEvidence:
    """Decides the `ONE_SHOT` label for the new tasks of one service whose spec would allow a one-shot task."""

    def __init__(
        self,
        service: api.Service,
        view: Snapshot,
        now: api.Instant,
        is_dirty: Callable[[api.Task], bool],
        *,
        rolls_back: bool,
    ) -> None:
        self._service, self._view, self._now, self._is_dirty = service, view, now, is_dirty
        self._rolls_back = rolls_back

    def find_labels(self, key: SlotKey) -> dict[str, str]:
        """Return the `ONE_SHOT` label for the slot's next task. Tasks of the slot's first spec version get no label."""
        slot = self._list_tasks(key)
        if all(map(_lacks_evidence, slot)):
            return {}
        last = slot[-1]
        if self._is_dirty(last):
            is_proven = self._has_evidence(slot) and not self._has_server
        elif ONE_SHOT in last.annotations.labels:
            is_proven = is_one_shot(last) and not self._has_served(last)
        else:
            return {}
        return {ONE_SHOT: "true" if is_proven else "false"}

    def _list_tasks(self, key: SlotKey) -> list[api.Task]:
        return [task for task in tasks_at(self._view, key) if task.desired_state < api.TaskState.REMOVE]

    def _has_served(self, task: api.Task) -> bool:
        """Return whether the task has lived longer than the start timeout without completing, as a server does."""
        if task.status.state not in (api.TaskState.RUNNING, api.TaskState.FAILED):
            return False
        end = ended_at(task) if has_stopped(task) else self._now
        return end - created_at(task) > start_timeout(self._service.spec.annotations.labels)

    def _has_evidence(self, slot: Sequence[api.Task]) -> bool:
        last = slot[-1]
        if not is_one_shot(last):
            return has_finished(last)
        if self._rolls_back:
            return True  # The label describes the earlier version, which the rollback restores.
        running = [task for task in slot if task.status.state in (api.TaskState.STARTING, api.TaskState.RUNNING)]
        if not running:
            return not self._has_served(last)
        # A running task may be a server after all. It still counts as one-shot if it is young and in a crash loop.
        failed = [task for task in slot if task.status.state is api.TaskState.FAILED]
        is_young = self._now - ended_at(running[0]) <= monitor_time(api.update_config(self._service.spec))
        return is_young and any(is_same_task_spec(task.spec, last.spec, self._view) for task in failed)

    @cached_property
    def _has_server(self) -> bool:
        """Whether any slot has or had a long-running server. One exit with code 0 then proves nothing."""
        mode = api.mode_of(self._service.spec)
        for task in self._view.tasks_of(self._service.id):
            if is_known_server(task):
                return True
            is_replaced = is_live(task) and may_be_running(self._view, task) and self._is_dirty(task)
            if is_replaced and not self._has_evidence(self._list_tasks(slot_of(task, mode))):
                return True
        return False


def _lacks_evidence(task: api.Task) -> bool:
    """Return whether the task gives no evidence: it got no node or was rejected, and has no `ONE_SHOT` label."""
    has_not_started = not task.node_id or task.status.state is api.TaskState.REJECTED
    return has_not_started and ONE_SHOT not in task.annotations.labels
