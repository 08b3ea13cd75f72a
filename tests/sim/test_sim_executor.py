"""Simulated executor: durations and failures follow the model, in virtual time.

`tests/own_cluster/executors/test_executor_contract.py` runs the tests of all executors on it, in real time.
"""

import random
from collections.abc import Callable

import pytest

from swarmlab.api import Annotations, ContainerSpec, ServiceId, Task, TaskId, TaskSpec, between, seconds
from swarmlab.control_plane.agent.exec import ControllerOperation, Execute, Executed, Interrupt
from swarmlab.framework.component.virtual_time import EventQueue, RandomDuration
from swarmlab.sim import ExecutorModel, SimExecutor, TaskModel

PREPARE, START, WAIT = ControllerOperation.PREPARE, ControllerOperation.START, ControllerOperation.WAIT
SHUTDOWN, TERMINATE, REMOVE = ControllerOperation.SHUTDOWN, ControllerOperation.TERMINATE, ControllerOperation.REMOVE


def spread(count: float) -> RandomDuration:
    return RandomDuration(median=seconds(count))


STEADY = TaskModel(prepare=spread(2), start=spread(1), stop=spread(3))


class ExecutorHarness:
    """Simulated executor with its results; `log` has them as texts with their times."""

    def __init__(self, model: TaskModel = STEADY, seed: int = 1) -> None:
        self.events = EventQueue()
        self.executor = SimExecutor(
            self.events.clock, self.events.schedule_at, random.Random(seed), ExecutorModel(default=model).of
        )
        self.log: list[str] = []
        self.results: list[Executed] = []
        self.executor.connect(self._on_executed)

    def do(self, *operations: ControllerOperation, task: str = "t", wait: float = 3_600) -> list[str]:
        """Execute operations one after the other, and return their log."""
        self.log.clear()
        for operation in operations:
            self.executor.execute(Execute(TaskId(task), operation, _task(task)))
            self.pass_time(wait)
        return list(self.log)

    def begin(self, operation: ControllerOperation, task: str = "t") -> None:
        """Begin an operation."""
        self.executor.execute(Execute(TaskId(task), operation, _task(task)))

    def pass_time(self, span: float) -> list[str]:
        """Advance the time to the next result, at most by `span` seconds, and return the new log."""
        before, end = len(self.log), self.events.now + seconds(span)
        while len(self.log) == before and (due := self.events.next_due()) is not None and due <= end:
            self.events.run_until(due)
        return self.log[before:]

    def _on_executed(self, event: Executed) -> None:
        self.results.append(event)
        result = f": {event.error}" if event.error is not None else ""
        self.log.append(f"{between(self.events.start, self.events.now) / 1e9:g} {event.operation.value}{result}")


def _task(name: str) -> Task:
    return Task(id=TaskId(name), service_id=ServiceId("s"), spec=TaskSpec(container=ContainerSpec(image="app:1")))


def test_operations_take_the_time_of_the_model() -> None:
    harness = ExecutorHarness()
    assert harness.do(PREPARE, START, SHUTDOWN, REMOVE) == ["2 prepare", "3 start", "6 shutdown", "6 remove"]


def test_repeated_operation_ends_at_once() -> None:
    harness = ExecutorHarness()
    log = harness.do(PREPARE, PREPARE, START, START, SHUTDOWN, SHUTDOWN, START, TERMINATE, REMOVE, REMOVE)
    assert log == [
        *("2 prepare", "2 prepare", "3 start", "3 start", "6 shutdown", "6 shutdown", "6 start"),
        *("6 terminate", "6 remove", "6 remove"),
    ]


def test_wait_lasts_until_the_task_is_stopped() -> None:
    harness = ExecutorHarness()
    harness.do(PREPARE, START)
    assert harness.executor.running == ("t",)
    harness.begin(WAIT)
    assert harness.pass_time(1e6) == []
    harness.executor.interrupt(Interrupt(TaskId("t")))
    assert harness.pass_time(1) == ["3 wait: wait was interrupted"]
    assert harness.results[-1].error is not None
    assert harness.results[-1].error.temporary
    assert harness.do(SHUTDOWN, WAIT) == ["6 shutdown", "6 wait: task: non-zero exit (143)"]
    assert not harness.executor.running


def test_terminate_kills_the_task() -> None:
    harness = ExecutorHarness()
    assert harness.do(PREPARE, START, TERMINATE, WAIT)[-2:] == ["3 terminate", "3 wait: task: non-zero exit (137)"]


@pytest.mark.parametrize(("exit_code", "result"), [(0, ""), (7, ": task: non-zero exit (7)")])
def test_task_ends_after_its_running_time_with_its_exit_code(exit_code: int, result: str) -> None:
    harness = ExecutorHarness(TaskModel(prepare=spread(2), start=spread(1), run=spread(10), exit_code=exit_code))
    assert harness.do(PREPARE, START, WAIT, WAIT) == ["2 prepare", "3 start", f"13 wait{result}", f"13 wait{result}"]
    assert harness.results[-1].container is not None
    assert harness.results[-1].container.exit_code == exit_code
    assert not harness.executor.running


def test_task_ends_without_an_agent() -> None:
    """The task ends while no agent runs. The next agent gets its exit code."""
    harness = ExecutorHarness(TaskModel(prepare=spread(2), start=spread(1), run=spread(10), exit_code=7))
    harness.do(PREPARE, START)
    harness.begin(WAIT)
    harness.executor.connect(lambda _: None)
    harness.events.run_until(harness.events.start + seconds(12.9))  # type: ignore[arg-type]
    assert harness.executor.running == ("t",)
    harness.events.run_until(harness.events.start + seconds(13))  # type: ignore[arg-type]
    assert not harness.executor.running
    harness.executor.connect(harness._on_executed)
    assert harness.do(SHUTDOWN, WAIT) == ["13 shutdown", "13 wait: task: non-zero exit (7)"]


def test_task_that_ends_during_its_shutdown_keeps_its_exit_code() -> None:
    harness = ExecutorHarness(TaskModel(prepare=spread(2), start=spread(1), stop=spread(5), run=spread(2), exit_code=7))
    assert harness.do(PREPARE, START, SHUTDOWN, WAIT) == [
        *("2 prepare", "3 start", "8 shutdown", "8 wait: task: non-zero exit (7)")
    ]


@pytest.mark.parametrize(
    ("model", "log"),
    [
        (TaskModel(prepare=spread(2), prepare_fails=1.0), ["2 prepare: the model failed to prepare"]),
        (
            TaskModel(prepare=spread(2), start=spread(1), start_fails=1.0),
            ["2 prepare", "3 start: the model failed to start"],
        ),
        (
            TaskModel(prepare=spread(2), start=spread(1), run_fails=1.0),
            ["2 prepare", "3 start", "3 wait: task: non-zero exit (1)"],
        ),
    ],
)
def test_failures_of_the_model_are_reported(model: TaskModel, log: list[str]) -> None:
    harness = ExecutorHarness(model)
    assert harness.do(*(PREPARE, START, WAIT)[: len(log)]) == log
    error = harness.results[-1].error
    assert error is not None
    assert not error.temporary
    assert not harness.executor.running


def test_failures_have_their_probability() -> None:
    harness = ExecutorHarness(TaskModel(prepare=spread(0), prepare_fails=0.25))
    for number in range(400):
        harness.do(PREPARE, task=f"t{number}")
    assert sum(executed.error is not None for executed in harness.results) == pytest.approx(100, abs=20)


@pytest.mark.parametrize(
    ("before", "operation", "after"),
    [
        ((), PREPARE, lambda harness: harness.do(START)[0] == "1 start: the task is not prepared on this node"),
        (
            (PREPARE,),
            START,
            lambda harness: (
                harness.do(WAIT)[0] == "3 wait: the task is not running on this node, and its exit code is unknown"
            ),
        ),
        ((PREPARE, START), SHUTDOWN, lambda harness: harness.executor.running == ("t",)),
        ((PREPARE, START), REMOVE, lambda harness: harness.executor.running == ("t",)),
    ],
)
def test_interrupted_operation_has_no_effect(
    before: tuple[ControllerOperation, ...], operation: ControllerOperation, after: Callable[[ExecutorHarness], bool]
) -> None:
    harness = ExecutorHarness(TaskModel(prepare=spread(2), start=spread(2), stop=spread(2)))
    harness.do(*before)
    harness.begin(operation)
    harness.events.run_until(harness.events.now + seconds(1))  # type: ignore[arg-type]
    harness.executor.interrupt(Interrupt(TaskId("t")))
    harness.executor.interrupt(Interrupt(TaskId("t")))
    log = harness.pass_time(100)
    assert len(log) == 1, "one operation has one result"
    assert log[0].endswith(f"{operation.value} was interrupted")
    assert harness.pass_time(100) == []
    assert after(harness)


def test_interrupt_without_an_operation_has_no_result() -> None:
    harness = ExecutorHarness()
    harness.do(PREPARE)
    harness.executor.interrupt(Interrupt(TaskId("t")))
    harness.executor.interrupt(Interrupt(TaskId("unknown")))
    assert harness.pass_time(100) == []


def test_second_operation_of_a_task_is_an_error() -> None:
    harness = ExecutorHarness()
    harness.begin(PREPARE)
    with pytest.raises(AssertionError, match="task t already has an operation"):
        harness.begin(START)


def test_next_agent_finds_the_running_tasks() -> None:
    harness = ExecutorHarness()
    harness.do(PREPARE, START)
    harness.do(PREPARE, START, task="u")
    harness.begin(WAIT)
    harness.executor.connect(harness._on_executed)
    harness.executor.adopt((TaskId("t"),))
    assert harness.executor.running == ("t",)
    assert harness.executor.leftovers == ("t",)
    assert harness.do(PREPARE, START) == ["6 prepare", "6 start"]
    assert harness.do(START, task="u") == ["6 start: the task is not prepared on this node"]


def test_next_agent_gets_no_results_of_the_last_one() -> None:
    harness = ExecutorHarness()
    harness.begin(PREPARE)
    harness.executor.connect(harness._on_executed)
    assert harness.pass_time(100) == []
    assert harness.do(START) == ["0 start: the task is not prepared on this node"]


def test_power_failure_removes_all_tasks() -> None:
    harness = ExecutorHarness()
    harness.do(PREPARE, START)
    harness.begin(WAIT)
    harness.executor.power_off()
    assert harness.executor.leftovers == harness.executor.running == ()
    assert harness.pass_time(100) == []


def test_container_status_is_reported_while_the_container_exists() -> None:
    harness = ExecutorHarness()
    harness.do(TERMINATE, PREPARE, START, REMOVE)
    containers = [executed.container.container_id if executed.container else None for executed in harness.results]
    assert containers == [None, "sim-t", "sim-t", None]


def test_model_depends_on_service_and_image() -> None:
    old, new, other = (TaskModel(exit_code=code) for code in (1, 2, 3))
    model = ExecutorModel(default=other, versions={("web", "app:1"): old, ("web", "app:2"): new})

    def of(service: str, image: str) -> TaskModel:
        spec = TaskSpec(container=ContainerSpec(image=image))
        return model.of(Task(id=TaskId("t"), service_annotations=Annotations(name=service), spec=spec))

    assert of("web", "app:1") is old
    assert of("web", "app:2") is new
    assert of("web", "app:3") is other
    assert of("api", "app:1") is other
    assert model.of(Task(id=TaskId("t"))) is other


def test_same_seed_gives_the_same_log() -> None:
    model = TaskModel(run=RandomDuration(median=seconds(5), sigma=1.0), run_fails=0.5)

    def log_of_seed(seed: int) -> list[str]:
        return ExecutorHarness(model, seed).do(PREPARE, START, WAIT, REMOVE, PREPARE, START, WAIT)

    assert log_of_seed(1) == log_of_seed(1)
    assert log_of_seed(1) != log_of_seed(2)
