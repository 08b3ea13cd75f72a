"""A node that was down gets the replacement of a task that still runs there."""

import pytest
from msgspec.structs import replace

from swarmlab import api
from swarmlab.agent import Reporter, Worker
from swarmlab.agent.exec import ControllerOperation, Execute, Executed, TaskRecord

S, NOW = api.TaskState, api.Instant(1)
VOLUME = (api.Mount(source="rows", target="/data"),)


@pytest.mark.parametrize("is_assigned", [True, False])
@pytest.mark.parametrize(("mounts", "slot", "waits"), [(VOLUME, 1, True), (VOLUME, 2, False), ((), 1, False)])
def test_a_slot_has_one_writer(mounts: tuple[api.Mount, ...], slot: int, waits: bool, is_assigned: bool) -> None:
    def starts_after(task: api.Task, operation: ControllerOperation) -> bool:
        effects = worker.on_executed(Executed(task.id, operation), NOW)
        return any(isinstance(one, Execute) and one.operation is ControllerOperation.START for one in effects)

    spec = api.TaskSpec(container=api.ContainerSpec(image="db", mounts=mounts))
    old = api.Task(id=api.TaskId("old"), service_id=api.ServiceId("db"), slot=1, spec=spec, desired_state=S.SHUTDOWN)
    new = replace(old, id=api.TaskId("new"), slot=slot, desired_state=S.RUNNING)
    worker = Worker(Reporter())
    worker.restore([TaskRecord(old, api.TaskStatus(state=S.RUNNING))], NOW)
    tasks = [old, new] if is_assigned else [new]
    worker.replace([api.AssignmentChange(assignment=api.Assignment(task=task)) for task in tasks], NOW)
    assert starts_after(new, ControllerOperation.PREPARE) is not waits
    assert starts_after(old, ControllerOperation.SHUTDOWN) is waits
