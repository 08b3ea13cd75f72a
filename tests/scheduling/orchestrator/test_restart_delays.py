"""The end of a restart delay is fixed: a daily backup runs once a day, whatever happens to nodes and leaders."""

from collections.abc import Callable

import pytest
from msgspec.structs import replace
from orchestrator_harness import OrchestratorHarness, a_spec

from swarmlab import api
from swarmlab.api.nodes import STOPPED_WITH_DAEMON
from swarmlab.formats.docker_json import to_json
from swarmlab.scheduling.facts.data_nodes import FOLLOWS_DOCKER

DAY = 24 * 3600
DAILY = api.RestartPolicy(condition=api.RestartCondition.ANY, delay=api.seconds(DAY))
NODES = ("n1", "n2", "n3")


class Backup:
    """A service whose task has just ended, and whose next task waits for a day."""

    def __init__(self, mode: str = "replicated", *, history: int = 5, follows_docker: bool = False) -> None:
        self.harness = harness = OrchestratorHarness(
            NODES if mode.startswith("replicated") else ["n1"], history=history
        )
        if follows_docker:
            cluster = harness.view.cluster()
            annotations = api.Annotations("default", {FOLLOWS_DOCKER: "true"})
            harness.commit(api.Update(replace(cluster, spec=replace(cluster.spec, annotations=annotations))))
        self.id = harness.create(a_spec(restart=DAILY, mode=mode, completions=1))
        harness.run(1)
        harness.end(self.task, api.TaskState.FAILED if mode.endswith("job") else api.TaskState.COMPLETE)
        self.due = harness.now + DAILY.delay
        harness.run(5)

    @property
    def task(self) -> api.Task:
        (task,) = (task for task in self.harness.tasks(self.id) if task.desired_state <= api.TaskState.COMPLETE)
        return task

    def is_running(self) -> bool:
        return any(task.status.state is api.TaskState.RUNNING for task in self.harness.tasks(self.id))

    def check_start(self) -> None:
        """Fail unless the next run begins when it is due."""
        self.harness.run((self.due - self.harness.now) / api.SECOND - 1)
        assert not self.is_running()
        self.harness.run(2)
        assert self.is_running()


def drain_in_turn(backup: Backup) -> None:
    for node in backup.harness.view.nodes():
        backup.harness.drain(node.id)
        backup.harness.run(20)
        backup.harness.availability(node.id, api.Availability.ACTIVE)
        backup.harness.run(20)


def lose_in_turn(backup: Backup) -> None:
    for node in backup.harness.view.nodes():
        backup.harness.down(node.id)
        backup.harness.run(20)
        backup.harness.up(node.id)
        backup.harness.run(20)


def drain_and_elect(backup: Backup) -> None:
    node = backup.task.node_id
    backup.harness.drain(node)
    backup.harness.run(20)
    backup.harness.become_leader()
    backup.harness.availability(node, api.Availability.ACTIVE)


def stop_daemon(backup: Backup) -> None:
    status = api.TaskStatus(state=api.TaskState.SHUTDOWN, message=STOPPED_WITH_DAEMON, applied_at=backup.harness.now)
    backup.harness.checks = False  # Only an agent may report that.
    backup.harness.commit(api.Update(replace(backup.task, status=status)))


def label_and_drain(backup: Backup) -> None:
    spec = backup.harness.service(backup.id).spec
    if not api.mode_of(spec).is_job:  # Each update of a job is a new run.
        backup.harness.update(backup.id, replace(spec, annotations=api.Annotations("web", {"a": "b"})))
    drain_in_turn(backup)


@pytest.mark.parametrize("history", [0, 5])
@pytest.mark.parametrize("mode", ["replicated", "global", "replicated-job", "global-job"])
@pytest.mark.parametrize("disturb", [drain_in_turn, lose_in_turn, drain_and_elect, stop_daemon, label_and_drain])
def test_the_next_run_is_neither_early_nor_late(disturb: Callable[[Backup], None], mode: str, history: int) -> None:
    backup = Backup(mode, history=history)
    disturb(backup)
    backup.check_start()


def test_the_delay_survives_the_removal_of_the_node() -> None:
    backup = Backup()
    backup.harness.remove_node(backup.task.node_id)
    backup.check_start()


def test_the_delay_after_a_lost_node_survives_its_return() -> None:
    backup = Backup()
    backup.check_start()
    node = backup.task.node_id
    backup.harness.down(node)
    backup.due = backup.harness.now + DAILY.delay
    backup.harness.run(20)
    backup.harness.up(node)
    backup.check_start()


def test_a_global_task_starts_at_once_if_its_node_returns_after_the_delay() -> None:
    backup = Backup("global")
    backup.harness.drain("n1")
    backup.harness.run(DAY)
    backup.harness.availability("n1", api.Availability.ACTIVE)
    backup.harness.run(1)
    assert backup.is_running()


def test_a_rejected_task_is_followed_by_a_delay_of_its_own() -> None:
    backup = Backup()
    backup.harness.end(backup.task, api.TaskState.REJECTED)
    backup.due += DAILY.delay
    backup.check_start()


def test_the_delay_holds_if_the_clock_of_the_last_leader_was_ahead() -> None:
    backup = Backup()
    backup.check_start()
    status = api.TaskStatus(state=api.TaskState.COMPLETE, applied_at=backup.harness.now + api.MINUTE)
    backup.harness.checks = False
    backup.harness.commit(api.Update(replace(backup.task, status=status)))
    backup.due = backup.harness.now + DAILY.delay
    backup.check_start()


@pytest.mark.parametrize("mode", ["replicated", "global"])
def test_a_forced_update_ends_the_delay(mode: str) -> None:
    backup = Backup(mode)
    backup.harness.update(backup.id, a_spec(restart=DAILY, mode=mode, force=1))
    backup.harness.run(2)
    assert backup.is_running()


@pytest.mark.parametrize("disturb", [lambda _: None, drain_in_turn])
def test_a_task_of_an_earlier_version_keeps_its_delay(disturb: Callable[[Backup], None]) -> None:
    backup = Backup()
    backup.harness.leaderless, backup.harness.checks = True, False
    backup.harness.commit(api.Update(replace(backup.task, not_before=None)))
    backup.harness.leaderless = False
    backup.harness.become_leader()
    disturb(backup)
    backup.check_start()


def test_the_history_keeps_the_last_run_only_during_the_delay() -> None:
    backup = Backup(history=3)
    last_run = min(backup.harness.tasks(backup.id), key=lambda task: task.meta.created_at)
    for _ in range(3):
        drain_in_turn(backup)
    assert backup.harness.view.task(last_run.id) is not None
    backup.harness.update(backup.id, a_spec(restart=DAILY, force=1))
    backup.harness.run(5)
    assert backup.harness.view.task(last_run.id) is None


def test_clients_of_docker_see_no_trace_of_the_end() -> None:
    task = Backup().task
    assert task.not_before is not None
    assert not task.annotations.labels
    assert to_json(task) == to_json(replace(task, not_before=None))


def test_a_simulation_of_docker_stores_no_end() -> None:
    backup = Backup(follows_docker=True)
    assert backup.task.not_before is None
    backup.check_start()
