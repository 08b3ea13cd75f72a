"""Simulated executor: models decide how long tasks take to start and run, and how they fail."""

import random
from collections.abc import Callable, Mapping

from msgspec import field

from swarmlab import api
from swarmlab.control_plane.agent.exec import ControllerOperation, Execute, Executed, Interrupt
from swarmlab.framework.component.virtual_time import RandomDuration, ScheduledEvent, bernoulli

#: Exit codes of a process that SIGTERM or SIGKILL ended.
TERMINATED, KILLED = 143, 137


class TaskModel(api.Value, frozen=True, kw_only=True):
    """Durations and failure probabilities of a service's tasks."""

    prepare: RandomDuration = RandomDuration(median=api.seconds(0.2), sigma=0.3)
    start: RandomDuration = RandomDuration(median=api.seconds(0.1), sigma=0.3)
    stop: RandomDuration = RandomDuration(median=api.seconds(0.1), sigma=0.3)
    #: Running time; None: until it is stopped.
    run: RandomDuration | None = None
    #: Exit code at the end of `run`.
    exit_code: int = 0
    #: Probabilities of a permanent failure.
    prepare_fails: float = 0.0
    start_fails: float = 0.0
    #: Probability that a started task exits at once with code 1.
    run_fails: float = 0.0


class ExecutorModel(api.Value, frozen=True, kw_only=True):
    """Task models by service name and image."""

    default: TaskModel = TaskModel()
    #: {(service name, image): model}
    versions: Mapping[tuple[str, str], TaskModel] = field(default_factory=dict)

    def of(self, task: api.Task) -> TaskModel:
        image = task.spec.container.image if task.spec.container is not None else ""
        return self.versions.get((task.service_annotations.name, image), self.default)


class _SimTask:
    """State of a task on this node."""

    def __init__(self) -> None:
        self.prepared = False
        self.started = False
        #: When it ends or has ended; None: it runs until it is stopped.
        self.ends_at: api.Instant | None = None
        #: Error of a non-zero exit, valid once it has ended.
        self.error: api.ExecutorError | None = None

    def has_ended(self, now: api.Instant) -> bool:
        return self.started and self.ends_at is not None and self.ends_at <= now

    def is_running(self, now: api.Instant) -> bool:
        return self.started and not self.has_ended(now)

    def exit(self, at: api.Instant, exit_code: int) -> None:
        self.ends_at = at
        if exit_code:
            self.error = api.ExecutorError(f"task: non-zero exit ({exit_code})", exit_code=exit_code)


class SimExecutor:
    """Executor whose tasks follow a model, in virtual or real time.

    Tasks outlive the agent, as containers do, until `power_off`. A new agent on the same executor finds them again.
    """

    def __init__(
        self,
        clock: Callable[[], api.Instant],
        schedule: Callable[[api.Instant, Callable[[], None]], ScheduledEvent],
        rng: random.Random,
        model: Callable[[api.Task], TaskModel],
    ) -> None:
        self._clock = clock
        self._schedule = schedule
        self._rng = rng
        self._model = model
        self._tasks: dict[api.TaskId, _SimTask] = {}
        self._operations: dict[api.TaskId, tuple[Execute, ScheduledEvent | None]] = {}
        self._on_executed: Callable[[Executed], None] = lambda _: None

    def connect(self, on_executed: Callable[[Executed], None]) -> None:
        """Report results to a new agent. Operations of the previous agent are cancelled."""
        for _, event in self._operations.values():
            if event is not None:
                event.cancel()
        self._operations.clear()
        self._on_executed = on_executed

    @property
    def running(self) -> tuple[api.TaskId, ...]:
        """Ids of the running tasks, sorted."""
        return tuple(sorted(task for task, run in self._tasks.items() if run.is_running(self._clock())))

    @property
    def leftovers(self) -> tuple[api.TaskId, ...]:
        """Ids of all tasks with data on this node, sorted."""
        return tuple(sorted(self._tasks))

    def power_off(self) -> None:
        """Cut the power: all tasks and operations are lost."""
        self.connect(lambda _: None)
        self._tasks.clear()

    def adopt(self, tasks: tuple[api.TaskId, ...]) -> None:
        """Remove all tasks except those in `tasks`, for which the agent has a record."""
        for task in sorted(self._tasks.keys() - set(tasks)):
            del self._tasks[task]

    def execute(self, effect: Execute) -> None:
        """Begin an operation. `Executed` is reported when it ends."""
        assert effect.task_id not in self._operations, f"task {effect.task_id} already has an operation"
        model = self._model(effect.task)
        match effect.operation:
            case ControllerOperation.PREPARE:
                self._prepare(effect, model)
            case ControllerOperation.START:
                self._start(effect, model)
            case ControllerOperation.WAIT:
                self._wait(effect)
            case ControllerOperation.SHUTDOWN | ControllerOperation.TERMINATE:
                self._stop(effect, model, forget=False)
            case ControllerOperation.REMOVE:
                self._stop(effect, model, forget=True)

    def interrupt(self, effect: Interrupt) -> None:
        """Interrupt the task's current operation, if it has one."""
        operation = self._operations.get(effect.task_id)
        if operation is None:
            return
        execute, event = operation
        if event is not None:
            event.cancel()
        error = api.ExecutorError(f"{execute.operation.value} was interrupted", temporary=True)
        self._finish_at(self._clock(), execute, lambda: error)

    def _prepare(self, effect: Execute, model: TaskModel) -> None:
        run = self._tasks.setdefault(effect.task_id, _SimTask())
        if run.prepared:
            self._finish_at(self._clock(), effect, lambda: None)
            return
        span, fails = model.prepare.draw(self._rng), bernoulli(self._rng, model.prepare_fails)

        def end() -> api.ExecutorError | None:
            if fails:
                return api.ExecutorError("the model failed to prepare")
            run.prepared = True
            return None

        self._finish_at(api.after(self._clock(), span), effect, end)

    def _start(self, effect: Execute, model: TaskModel) -> None:
        run = self._tasks.get(effect.task_id)
        if run is None or not run.prepared:
            self._finish_at(self._clock(), effect, lambda: api.ExecutorError("the task is not prepared on this node"))
            return
        if run.started:
            self._finish_at(self._clock(), effect, lambda: None)
            return
        span, fails = model.start.draw(self._rng), bernoulli(self._rng, model.start_fails)
        ends_early = bernoulli(self._rng, model.run_fails)
        length = model.run.draw(self._rng) if model.run is not None else None

        def end() -> api.ExecutorError | None:
            if fails:
                return api.ExecutorError("the model failed to start", exit_code=1)
            run.started = True
            if ends_early:
                run.exit(self._clock(), 1)
            elif length is not None:
                run.exit(api.after(self._clock(), length), model.exit_code)
            return None

        self._finish_at(api.after(self._clock(), span), effect, end)

    def _wait(self, effect: Execute) -> None:
        run = self._tasks.get(effect.task_id)
        if run is None or not run.started:
            self._finish_at(
                self._clock(),
                effect,
                lambda: api.ExecutorError("the task is not running on this node, and its exit code is unknown"),
            )
        elif run.ends_at is None:
            self._operations[effect.task_id] = (effect, None)
        else:
            self._finish_at(max(run.ends_at, self._clock()), effect, lambda: run.error)

    def _stop(self, effect: Execute, model: TaskModel, *, forget: bool) -> None:
        run = self._tasks.get(effect.task_id)
        is_running = run is not None and run.is_running(self._clock())
        span = (
            model.stop.draw(self._rng)
            if is_running and effect.operation is not ControllerOperation.TERMINATE
            else api.Duration(0)
        )
        exit_code = KILLED if effect.operation is ControllerOperation.TERMINATE else TERMINATED

        def end() -> api.ExecutorError | None:
            if run is not None and run.is_running(self._clock()):
                run.exit(self._clock(), exit_code)
            if forget:
                self._tasks.pop(effect.task_id, None)
            return None

        self._finish_at(api.after(self._clock(), span), effect, end)

    def _finish_at(self, at: api.Instant, effect: Execute, end: Callable[[], api.ExecutorError | None]) -> None:
        def finish() -> None:
            del self._operations[effect.task_id]
            error = end()
            self._on_executed(
                Executed(
                    effect.task_id,
                    effect.operation,
                    error,
                    self._container(effect.task_id),
                )
            )

        self._operations[effect.task_id] = (effect, self._schedule(at, finish))

    def _container(self, task_id: api.TaskId) -> api.ContainerStatus | None:
        """Return the container status, or None if the task is not prepared."""
        run = self._tasks.get(task_id)
        if run is None or not run.prepared:
            return None
        exit_code = run.error.exit_code if run.error is not None and run.has_ended(self._clock()) else None
        return api.ContainerStatus(container_id=f"sim-{task_id}", exit_code=exit_code or 0)
