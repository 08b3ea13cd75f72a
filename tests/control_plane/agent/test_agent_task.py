"""State machine of a task: its transitions, and invariants under random events."""

from itertools import pairwise

import pytest
from hypothesis import given
from hypothesis import strategies as st

import swarmlab.control_plane.agent.task_machine
from swarmlab.api import (
    ContainerNetwork,
    ContainerStatus,
    ExecutorError,
    Instant,
    NetworkId,
    Task,
    TaskId,
    TaskState,
    TaskStatus,
    is_dead,
)
from swarmlab.control_plane.agent import TRANSITIONS, Reporter, TaskMachine, Worker
from swarmlab.control_plane.agent.exec import (
    AddressesFound,
    ControllerOperation,
    Dependencies,
    Execute,
    Executed,
    Interrupt,
    NotPrepared,
    Persist,
    TaskRecord,
)
from swarmlab.control_plane.agent.task_machine import _FORWARD, _STOPPED
from swarmlab.framework.component import Effect, SetTimer

S = TaskState


def a_machine(state: TaskState = S.ASSIGNED, desired: TaskState = S.RUNNING) -> TaskMachine:
    task = Task(id=TaskId("t1"), desired_state=desired, status=TaskStatus(state=state))
    return TaskMachine(task, task.status, lambda _: Dependencies())


def transition_diagram() -> str:
    """Return `TRANSITIONS` as text, the forward ones first."""
    chain = _FORWARD[0].start.name
    for transition in _FORWARD:
        chain += f" --{transition.operation.value}--> " if transition.operation else " --> "
        chain += transition.end.name
    lines = [chain]
    for end in (S.REJECTED, S.FAILED):
        starts = sorted({transition.start for transition in TRANSITIONS if transition.end is end})
        lines.append(f"{', '.join(start.name for start in starts)}: a failed operation --> {end.name}")
    first, last = _STOPPED[0].start.name, _STOPPED[-1].start.name
    cause = "desired SHUTDOWN or REMOVE, or no longer assigned"
    lines.append(f"{first} .. {last}: {cause} --shutdown--> SHUTDOWN")
    return "\n".join(lines)


def test_the_diagram_in_the_manual_is_drawn_from_the_table() -> None:
    text = swarmlab.control_plane.agent.task_machine.__doc__
    assert text is not None
    assert "\n".join("    " + line for line in transition_diagram().splitlines()) in text


def test_every_transition_is_permitted_for_an_agent() -> None:
    """The permitted transitions of SwarmKit's model for agents. READY and later states may also be stopped."""
    forward = [S.ASSIGNED, S.ACCEPTED, S.PREPARING, S.READY, S.STARTING, S.RUNNING]
    allowed = set(pairwise(forward))
    allowed |= {(state, S.REJECTED) for state in forward[:-1]}
    allowed |= {(S.RUNNING, S.COMPLETE), (S.RUNNING, S.FAILED), (S.STARTING, S.FAILED)}
    allowed |= {(state, S.SHUTDOWN) for state in forward}
    assert {(move.start, move.end) for move in TRANSITIONS} <= allowed
    assert all(move.start < move.end for move in TRANSITIONS)
    assert {move.start for move in TRANSITIONS} == set(forward), "every living state has a way on"


def test_a_state_of_a_later_manager_counts_as_the_one_below() -> None:
    """State numbers have gaps for later versions. An unknown state counts as the next known one below."""
    assert a_machine(TaskState(400)).status.state is S.READY
    assert a_machine(TaskState(100)).status.state is S.ASSIGNED
    assert a_machine(TaskState(700)).status.state == 700


@pytest.mark.parametrize(
    ("state", "errors", "operations", "end"),
    [
        (S.READY, [NotPrepared("lost"), None, None], "start prepare start wait", S.RUNNING),
        (S.READY, [NotPrepared("lost"), None, NotPrepared("lost"), None], "start prepare start terminate", S.FAILED),
        (S.READY, [NotPrepared("lost"), ExecutorError("no image")], "start prepare", S.FAILED),
        (S.READY, [ExecutorError("refused"), None], "start terminate", S.FAILED),
        (S.STARTING, [NotPrepared("lost"), None], "start terminate", S.FAILED),
    ],
)
def test_a_lost_preparation_is_repeated_once_unless_the_task_may_have_run(
    state: TaskState, errors: list[ExecutorError | None], operations: str, end: TaskState
) -> None:
    machine, now = a_machine(state), Instant(5)
    effects = machine.advance(now)
    for error in errors:
        assert machine.in_hand is not None
        machine.on_executed(Executed(machine.task.id, machine.in_hand, error), now)
        effects += machine.advance(now)
    assert [effect.operation.value for effect in effects if isinstance(effect, Execute)] == operations.split()
    assert machine.status.state is end


def test_addresses_of_a_running_task_are_stored_and_reported_once() -> None:
    """After an upgrade, the stored status lacks them."""
    reporter, now = Reporter(), Instant(5)
    worker, status = Worker(reporter), TaskStatus(state=S.RUNNING, container=ContainerStatus(container_id="c1"))
    worker.restore([TaskRecord(Task(id=TaskId("t1"), desired_state=S.RUNNING), status)], now)
    found = AddressesFound(TaskId("t1"), (ContainerNetwork(NetworkId("n1"), ("172.18.0.2/16",)),))
    [persist], [update] = worker.on_addresses_found(found, now), reporter.next_call()
    wanted = TaskStatus(state=S.RUNNING, container=ContainerStatus(container_id="c1", networks=found.networks))
    assert persist.kept.status == update.status == wanted
    reporter.on_call_confirmed()
    assert (worker.on_addresses_found(found, now), reporter.next_call()) == ([], ())


class EffectChecker:
    """Checks the effects of a state machine."""

    def __init__(self, machine: TaskMachine) -> None:
        self.machine = machine
        self.in_hand: ControllerOperation | None = None
        self.interrupted = False
        self.retry = False
        self.kept: TaskState | None = None

    def take(self, effects: list[Effect]) -> None:
        for effect in effects:
            match effect:
                case Execute(_, operation):
                    assert self.in_hand is None, "two operations in hand"
                    assert self.kept is self.machine.status.state, "an operation ahead of its record"
                    self.in_hand, self.interrupted = operation, False
                case Interrupt():
                    assert self.in_hand is not None
                    assert not self.interrupted, "broken off twice"
                    self.interrupted = True
                case Persist(_, kept):
                    assert kept is None or self.kept is None or self.kept <= kept.status.state, "the record fell"
                    self.kept = None if kept is None else kept.status.state
                case SetTimer():
                    self.retry = True


HAPPENINGS = st.one_of(
    st.just("well"), st.just("temporary"), st.just("final"), st.just("exit"), st.just("timer"), st.just("unassign"),
    st.sampled_from([S.READY, S.RUNNING, S.COMPLETE, S.SHUTDOWN, S.REMOVE]),
)  # fmt: skip
ERRORS = {
    "well": None,
    "temporary": ExecutorError("later", temporary=True),
    "final": ExecutorError("never"),
    "exit": ExecutorError("task: non-zero exit (3)", exit_code=3),
}


@given(st.sampled_from(sorted({move.start for move in TRANSITIONS})), st.lists(HAPPENINGS, max_size=30))
def test_any_events_lead_to_legal_states_and_the_task_can_be_removed(
    start: TaskState, happenings: list[str | TaskState]
) -> None:
    """One operation at a time, records before operations, states that only rise; and a removal succeeds."""
    machine = a_machine(start, S.READY)
    checker = EffectChecker(machine)
    now = Instant(0)
    seen = [machine.status.state]
    checker.take(machine.advance(now))
    for happening in [*happenings, "unassign", *["temporary", "timer"] * 2, *["well", "timer"] * 4]:
        now = Instant(now + 1)
        if isinstance(happening, TaskState):
            machine.assign(Task(id=TaskId("t1"), desired_state=happening))
        elif happening == "unassign":
            machine.unassign()
        elif happening == "timer":
            if checker.retry:
                checker.retry = False
                machine.retry()
        elif checker.in_hand is not None:
            operation, checker.in_hand = checker.in_hand, None
            assert machine.on_executed(Executed(TaskId("t1"), operation, ERRORS[happening]), now)
        checker.take(machine.advance(now))
        seen.append(machine.status.state)
    assert seen == sorted(seen)
    assert machine.gone
    assert checker.in_hand is None
    assert checker.kept is None, "its record is forgotten"
    assert is_dead(machine.status.state)


def test_reporter_keeps_the_newest_and_never_a_lower_one() -> None:
    """One call at a time; a lower state never replaces a higher one (TestReporter)."""
    reporter = Reporter()
    running, starting = TaskStatus(state=S.RUNNING), TaskStatus(state=S.STARTING)
    reporter.report(TaskId("t1"), running)
    reporter.report(TaskId("t1"), starting)
    assert [(update.task_id, update.status) for update in reporter.next_call()] == [("t1", running)]
    reporter.report(TaskId("t2"), starting)
    assert reporter.next_call() == ()
    reporter.report(TaskId("t2"), running)
    reporter.on_call_confirmed()
    assert [(update.task_id, update.status) for update in reporter.next_call()] == [("t2", running)]
    reporter.report(TaskId("t3"), running)
    reporter.remove(TaskId("t3"))
    reporter.on_call_confirmed()
    assert reporter.next_call() == ()


def test_reporter_sends_everything_again_in_a_new_session() -> None:
    """The last call may be lost. A call has a maximum size."""
    reporter = Reporter()
    statuses = [(TaskId(f"t{number:04}"), TaskStatus(state=S.RUNNING)) for number in range(1_500)]
    reporter.requeue_all(statuses)
    assert len(reporter.next_call()) == 1_000
    reporter.requeue_all(statuses)
    first = reporter.next_call()
    reporter.on_call_confirmed()
    second = reporter.next_call()
    assert [update.task_id for update in first + second] == [task_id for task_id, _ in statuses]
