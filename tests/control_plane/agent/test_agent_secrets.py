"""Secrets of a task, from the assignments to its files."""

from swarmlab.api import (
    Assignment,
    AssignmentAction,
    AssignmentChange,
    ContainerSpec,
    Instant,
    Secret,
    SecretId,
    SecretReference,
    SecretSpec,
    Task,
    TaskId,
    TaskSpec,
    TaskState,
    TaskStatus,
)
from swarmlab.control_plane.agent.exec import Dependencies, Execute
from swarmlab.control_plane.agent.worker import Reporter, Worker
from swarmlab.framework.component import Effect
from swarmlab.own_cluster.executors.task_files import task_files


def secret(name: str, data: bytes) -> AssignmentChange:
    return AssignmentChange(Assignment(secret=Secret(id=SecretId(name), spec=SecretSpec(data=data))))


def task(name: str) -> AssignmentChange:
    container = ContainerSpec(image="db", secrets=(SecretReference(SecretId("key"), "key"),))
    status = TaskStatus(state=TaskState.ASSIGNED)
    made = Task(id=TaskId(name), spec=TaskSpec(container=container), status=status, desired_state=TaskState.RUNNING)
    return AssignmentChange(Assignment(task=made))


def files(effects: list[Effect]) -> dict[str, list[bytes]]:
    """Return {task: contents of its files} for the operations among `effects`."""
    return {
        effect.task_id: [
            file.data for file in task_files(effect.task, Dependencies(effect.secrets, effect.configs), {})
        ]
        for effect in effects
        if isinstance(effect, Execute)
    }


def test_a_value_for_one_task_precedes_the_common_one() -> None:
    """A stock manager sends the value that a plugin made for one task as SECRET.TASK."""
    worker = Worker(Reporter())
    changes = (secret("key.t1", b"own"), secret("key", b"common"), task("t1"), task("t2"))
    assert files(worker.replace(changes, Instant(1))) == {"t1": [b"own"], "t2": [b"common"]}
    removed = AssignmentChange(Assignment(secret=Secret(id=SecretId("key"))), AssignmentAction.REMOVE)
    changes = (removed, secret("key.t3", b"third"), task("t3"))
    assert files(worker.apply_changes(changes, Instant(2))) == {"t3": [b"third"]}
