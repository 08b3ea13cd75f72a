"""A node that was down gets the replacement of a task that still runs there."""

import pytest
from msgspec.structs import replace

from swarmlab import api
from swarmlab.control_plane.agent import Reporter, Worker
from swarmlab.control_plane.agent.exec import ControllerOperation, Execute, Executed, TaskRecord

S, NOW = api.TaskState, api.Instant(1)
VOLUME = (api.Mount(source="rows", target="/data"),)


@pytest.mark.parametrize("is_assigned", [True, False])
@pytest.mark.parametrize(
    ("mounts", "service", "slot", "waits"),
    [
        (VOLUME, "db", 1, True),
        (VOLUME, "db", 2, False),
        ((), "db", 1, False),
        (VOLUME, "again", 2, True),
        ((api.Mount(source="/srv/rows"),), "again", 1, True),
        ((api.Mount(source="rows", readonly=True),), "again", 1, False),
        ((api.Mount(target="/anonymous"),), "again", 1, False),
        ((api.Mount(source="/run/docker.sock"),), "again", 1, False),
    ],
)
def test_data_has_one_writer(
    mounts: tuple[api.Mount, ...], service: str, slot: int, waits: bool, is_assigned: bool
) -> None:
    def starts_after(task: api.Task, operation: ControllerOperation) -> bool:
        effects = worker.on_executed(Executed(task.id, operation), NOW)
        return any(isinstance(one, Execute) and one.operation is ControllerOperation.START for one in effects)

    spec = api.TaskSpec(container=api.ContainerSpec(image="db", mounts=mounts))
    old = api.Task(id=api.TaskId("old"), service_id=api.ServiceId("db"), slot=1, spec=spec, desired_state=S.SHUTDOWN)
    new = replace(old, id=api.TaskId("new"), service_id=api.ServiceId(service), slot=slot, desired_state=S.RUNNING)
    if service != "db":
        old = replace(old, desired_state=S.REMOVE)
    worker = Worker(Reporter())
    worker.restore([TaskRecord(old, api.TaskStatus(state=S.RUNNING))], NOW)
    tasks = [old, new] if is_assigned else [new]
    worker.replace([api.AssignmentChange(assignment=api.Assignment(task=task)) for task in tasks], NOW)
    assert starts_after(new, ControllerOperation.PREPARE) is not waits
    assert starts_after(old, ControllerOperation.SHUTDOWN) is waits


@pytest.mark.quick
@pytest.mark.parametrize(
    ("source", "desired", "waits"),
    [("/srv/rows/", S.REMOVE, True), ("/srv/logs", S.REMOVE, False), ("/srv/rows", S.SHUTDOWN, False)],
)
def test_a_task_of_another_service_counts_only_if_it_is_removed_and_has_the_same_data(source, desired, waits):
    def a_writer(name, source, desired):
        spec = api.TaskSpec(container=api.ContainerSpec(image="db", mounts=(api.Mount(source=source),)))
        return api.Task(id=name, service_id=name, slot=1, spec=spec, desired_state=desired)

    old, new = a_writer("old", source, desired), a_writer("new", "/srv/rows", S.RUNNING)
    worker = Worker(Reporter())
    worker.restore([TaskRecord(old, api.TaskStatus(state=S.RUNNING))], NOW)
    worker.replace([api.AssignmentChange(assignment=api.Assignment(task=task)) for task in (old, new)], NOW)
    effects = worker.on_executed(Executed(new.id, ControllerOperation.PREPARE), NOW)
    assert any(isinstance(one, Execute) and one.operation is ControllerOperation.START for one in effects) is not waits


@pytest.mark.parametrize("is_assigned", [True, False])
@pytest.mark.parametrize("state", [S.READY, S.STARTING])
def test_after_a_reboot_a_task_with_mounts_starts_only_if_it_is_still_assigned(state, is_assigned):
    def starts(effects):
        return any(isinstance(one, Execute) and one.operation is ControllerOperation.START for one in effects)

    spec = api.TaskSpec(container=api.ContainerSpec(image="db", mounts=VOLUME))
    task = api.Task(id="first", service_id="db", slot=1, spec=spec, desired_state=S.RUNNING)
    worker = Worker(Reporter())
    assert not starts(worker.restore([TaskRecord(task, api.TaskStatus(state=state))], NOW))
    changes = [api.AssignmentChange(assignment=api.Assignment(task=task))] if is_assigned else []
    assert starts(worker.replace(changes, NOW)) == is_assigned
