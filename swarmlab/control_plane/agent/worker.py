"""Tasks of this node, with the secrets and configs that they refer to, and the statuses to report."""

from collections.abc import Iterable, Sequence

from msgspec.structs import replace

from swarmlab import api
from swarmlab.api.mount_sources import find_written_sources
from swarmlab.control_plane.agent.exec import AddressesFound, Dependencies, Executed, Persist, TaskRecord
from swarmlab.control_plane.agent.task_machine import TaskMachine
from swarmlab.framework.component import Effect, Record


class Reporter:
    """The newest status of each task that the manager has not confirmed yet.

    Only one call is sent at a time. States only rise, so a lower state never replaces a higher one in the queue.
    """

    def __init__(self) -> None:
        self._waiting: dict[api.TaskId, api.TaskStatus] = {}
        self._under_way = False

    def report(self, task_id: api.TaskId, status: api.TaskStatus) -> None:
        """Queue `status`, unless a higher state of that task is queued already."""
        waiting = self._waiting.get(task_id)
        if waiting is None or waiting.state <= status.state:
            self._waiting[task_id] = status

    def remove(self, task_id: api.TaskId) -> None:
        self._waiting.pop(task_id, None)

    def requeue_all(self, statuses: Iterable[tuple[api.TaskId, api.TaskStatus]]) -> None:
        """Queue every status again for a new session. The manager may not have received the last call."""
        self._under_way = False
        for task_id, status in statuses:
            self.report(task_id, status)

    def next_call(self) -> tuple[api.TaskStatusUpdate, ...]:
        """Return the next batch, sorted by task. Empty if a call is pending or nothing is queued."""
        if self._under_way or not self._waiting:
            return ()
        self._under_way = True
        task_ids = sorted(self._waiting)[:BATCH]
        return tuple(api.TaskStatusUpdate(task_id, self._waiting.pop(task_id)) for task_id in task_ids)

    def on_call_confirmed(self) -> None:
        self._under_way = False


class Worker:
    """Starts, updates and removes tasks until they match the assignments.

    A lost manager never stops a task. Secrets and configs are in memory only; a task sees those that it refers to.
    After a restart, tasks whose secrets or configs are missing wait for the first complete assignment. So do those
    with local data that have yet to start, since their replica may have its data on another node by now.
    """

    def __init__(self, reporter: Reporter) -> None:
        self._reporter = reporter
        self._machines: dict[api.TaskId, TaskMachine] = {}
        #: Tasks that were assigned again while their removal from the node is not finished.
        self._again: dict[api.TaskId, api.Task] = {}
        self._secrets: dict[api.SecretId, api.Secret] = {}
        self._configs: dict[api.ConfigId, api.Config] = {}
        #: Tasks that wait for the end of an earlier task with their data.
        self._successors: set[api.TaskId] = set()
        self._leaving = False

    @property
    def is_empty(self) -> bool:
        """Whether nothing of any task is left on the node."""
        return not self._machines

    def statuses(self) -> list[tuple[api.TaskId, api.TaskStatus]]:
        """Return the status of every assigned task, sorted by id."""
        machines = sorted(self._machines.items())
        return [(task_id, machine.status) for task_id, machine in machines if not machine.removing]

    def restore(self, tasks: Iterable[TaskRecord], now: api.Instant) -> list[Effect]:
        """Continue the stored tasks from their last status."""
        for kept in tasks:
            machine = TaskMachine(kept.task, kept.status, self._dependencies, kept=True)
            machine.held = bool(find_written_sources(kept.task.spec)) or not self._has_all(kept.task)
            self._machines[kept.task.id] = machine
        return self._advance(sorted(self._machines), now)

    def replace(self, changes: Sequence[api.AssignmentChange], now: api.Instant) -> list[Effect]:
        self._secrets, self._configs = {}, {}
        effects = self._apply_dependencies(changes)
        tasks = {task.id: task for _, task in assigned_tasks(changes)}
        for task_id, machine in self._machines.items():
            machine.held = False
            if task_id not in tasks:
                machine.unassign()
        for task in tasks.values():
            self._assign(task)
        return effects + self._advance(sorted(self._machines), now)

    def apply_changes(self, changes: Sequence[api.AssignmentChange], now: api.Instant) -> list[Effect]:
        """Apply `changes` to the assignments: secrets, then configs, then tasks."""
        effects = self._apply_dependencies(changes)
        touched = set()
        for action, task in assigned_tasks(changes):
            if action is api.AssignmentAction.UPDATE:
                self._assign(task)
            else:
                self._again.pop(task.id, None)
                if task.id in self._machines:
                    self._machines[task.id].unassign()
            touched.add(task.id)
        return effects + self._advance(sorted(touched), now)

    def leave(self, now: api.Instant) -> list[Effect]:
        """Remove every task from the node, and ignore later assignments."""
        self._leaving = True
        self._again = {}
        for machine in self._machines.values():
            machine.unassign()
        return self._advance(sorted(self._machines), now)

    def on_executed(self, event: Executed, now: api.Instant) -> list[Effect]:
        machine = self._machines.get(event.task_id)
        if machine is None or not machine.on_executed(event, now):
            in_hand = machine.in_hand.value if machine is not None and machine.in_hand is not None else None
            fields = {"task": event.task_id, "operation": event.operation.value, "in_hand": in_hand}
            return [Record("stray-answer", fields)]
        return self._advance([event.task_id], now)

    def on_addresses_found(self, event: AddressesFound, now: api.Instant) -> list[Effect]:
        machine = self._machines.get(event.task_id)
        if machine is not None:
            machine.set_addresses(event.networks)
        return self._advance([event.task_id], now)

    def retry(self, task_id: api.TaskId, now: api.Instant) -> list[Effect]:
        machine = self._machines.get(task_id)
        if machine is None:
            return []
        machine.retry()
        return self._advance([task_id], now)

    def _assign(self, task: api.Task) -> None:
        machine = self._machines.get(task.id)
        if self._leaving:
            return
        if machine is None:
            # No stored record, so the manager's status is the best one.
            self._machines[task.id] = TaskMachine(task, task.status, self._dependencies)
        elif machine.removing:
            self._again[task.id] = task
        else:
            machine.assign(task)

    def _advance(self, task_ids: Iterable[api.TaskId], now: api.Instant) -> list[Effect]:
        """Advance these tasks. The records come first, so that one write can store them all."""
        successors, self._successors = sorted(self._successors), set()
        effects = self._advance_each([*task_ids, *successors], now)
        return sorted(effects, key=lambda effect: not isinstance(effect, Persist))

    def _advance_each(self, task_ids: Iterable[api.TaskId], now: api.Instant) -> list[Effect]:
        effects: list[Effect] = []
        for task_id in task_ids:
            machine = self._machines.get(task_id)
            if machine is None:
                continue
            machine.has_predecessor = self._has_predecessor(machine)
            if machine.has_predecessor:
                self._successors.add(task_id)
            effects += machine.advance(now)
            if machine.gone:
                del self._machines[task_id]
                self._reporter.remove(task_id)
                if task_id in self._again:
                    self._assign(self._again.pop(task_id))
                    effects += self._advance_each([task_id], now)
            elif machine.removing:
                self._reporter.remove(task_id)
            elif machine.pop_changed():
                self._reporter.report(task_id, machine.status)
        return effects

    def _has_predecessor(self, machine: TaskMachine) -> bool:
        """Return whether a task with mounts is due to start while an earlier task with its data is still stopping.

        The managers do not wait for the tasks of a node that is down. If it returns, it may get their replacements.
        """
        task = machine.task
        is_due = machine.status.state is api.TaskState.READY and task.desired_state > api.TaskState.READY
        if not is_due or task.spec.container is None or not task.spec.container.mounts:
            return False
        return any(other.is_stopping and _precedes(other, task) for other in self._machines.values())

    def _apply_dependencies(self, changes: Sequence[api.AssignmentChange]) -> list[Effect]:
        effects: list[Effect] = []
        for change in changes:
            item = change.assignment or api.Assignment()
            keep = change.action is api.AssignmentAction.UPDATE
            if item.secret is not None:
                if keep:
                    self._secrets[item.secret.id] = item.secret
                else:
                    self._secrets.pop(item.secret.id, None)
            elif item.config is not None:
                if keep:
                    self._configs[item.config.id] = item.config
                else:
                    self._configs.pop(item.config.id, None)
            elif item.volume is not None:
                effects.append(Record("assignment-ignored", {"kind": "volume", "id": item.volume.id}))
        return effects

    def _dependencies(self, task: api.Task) -> Dependencies:
        secrets = [self._secret(key, task.id) for key in api.secrets_of(task.spec)]
        return Dependencies(
            tuple(secret for secret in secrets if secret is not None),
            tuple(self._configs[key] for key in api.configs_of(task.spec) if key in self._configs),
        )

    def _secret(self, secret_id: api.SecretId, task_id: api.TaskId) -> api.Secret | None:
        """Return the secret with that id. A value for this task alone precedes the common one.

        Managers send such a value with the id `SECRET.TASK`. Source: SwarmKit `agent/secrets/secrets.go`.
        """
        own = self._secrets.get(api.SecretId(f"{secret_id}.{task_id}"))
        return replace(own, id=secret_id) if own is not None else self._secrets.get(secret_id)

    def _has_all(self, task: api.Task) -> bool:
        has_secrets = all(self._secret(key, task.id) is not None for key in api.secrets_of(task.spec))
        return has_secrets and all(key in self._configs for key in api.configs_of(task.spec))


def _precedes(other: TaskMachine, task: api.Task) -> bool:
    """Return whether `other` has the task's slot, or is a removed task of another service that writes to its data.

    A service that is removed and created again has a new id.
    """
    if other.task.service_id == task.service_id:
        return other.task.slot == task.slot
    is_removed = other.removing or other.task.desired_state is api.TaskState.REMOVE
    return is_removed and not find_written_sources(task.spec).isdisjoint(find_written_sources(other.task.spec))


def assigned_tasks(changes: Sequence[api.AssignmentChange]) -> list[tuple[api.AssignmentAction, api.Task]]:
    """Return the tasks among `changes`, each with its action."""
    return [
        (change.action, change.assignment.task)
        for change in changes
        if change.assignment is not None and change.assignment.task is not None
    ]


#: Maximum number of statuses in one call.
BATCH = 1_000
