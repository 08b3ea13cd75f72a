"""Property tests of assignment streams, compared with the store."""

from hypothesis import given, settings
from hypothesis import strategies as st
from msgspec.structs import replace

from swarmlab.api import (
    AssignmentAction,
    AssignmentsMessage,
    AssignmentsType,
    Changes,
    Config,
    ConfigId,
    ConfigReference,
    ContainerSpec,
    Create,
    Delete,
    Instant,
    NodeId,
    Secret,
    SecretId,
    SecretReference,
    Task,
    TaskId,
    TaskSpec,
    TaskState,
    TaskStatus,
    Update,
    configs_of,
    is_dead,
    secrets_of,
)
from swarmlab.control_plane.manager.dispatcher.assignments import (
    BATCH_CHANGES,
    BATCH_LONGEST,
    BATCH_QUIET,
    Debouncer,
    IncrementalAssignments,
    concerns_agent,
)
from swarmlab.framework.store import EMPTY, Snapshot, apply

N1 = NodeId("n1")
NUMBERS = st.integers(0, 2)
STEPS = st.lists(
    st.one_of(
        st.tuples(st.just("create"), st.integers(0, 5), NUMBERS, NUMBERS),
        st.tuples(st.just("state"), st.integers(0, 5), st.sampled_from([192, 256, 512, 576, 704, 832])),
        st.tuples(st.just("desired"), st.integers(0, 5), st.sampled_from([512, 640, 800])),
        st.tuples(st.just("delete"), st.integers(0, 5)),
        st.tuples(st.just("send")),
    ),
    max_size=40,
)


def start() -> Snapshot:
    secrets = [Create(Secret(id=SecretId(f"s{number}"))) for number in range(3)]
    configs = [Create(Config(id=ConfigId(f"c{number}"))) for number in range(3)]
    return apply(EMPTY, Changes.each([*secrets, *configs]).groups, Instant(1), 1).snapshot


def action_of(view: Snapshot, step: tuple[object, ...]) -> Create | Update | Delete | None:
    task_id = TaskId(f"t{step[1]}")
    task = view.task(task_id)
    match step:
        case ("create", _, secret, config) if task is None:
            container = ContainerSpec(
                secrets=(SecretReference(SecretId(f"s{secret}")),),
                configs=(ConfigReference(config_id=ConfigId(f"c{config}")),),
            )
            status = TaskStatus(state=TaskState.PENDING)
            return Create(Task(id=task_id, node_id=N1, spec=TaskSpec(container=container), status=status))
        case ("state", _, int(state)) if task is not None and task.status.state < state:
            return Update(replace(task, status=TaskStatus(state=TaskState(state))))
        case ("desired", _, int(desired)) if task is not None and task.desired_state < desired:
            return Update(replace(task, desired_state=TaskState(desired)))
        case ("delete", _) if task is not None:
            return Delete(Task, task_id)
    return None


class ModelAgent:
    """A minimal agent that applies the messages."""

    def __init__(self, first: AssignmentsMessage) -> None:
        assert (first.type, first.applies_to) == (AssignmentsType.COMPLETE, "")
        self.reference = first.results_in
        self.tasks: dict[str, Task] = {}
        self.needs: set[str] = set()
        self.apply(first)

    def apply_incremental(self, message: AssignmentsMessage) -> None:
        assert (message.type, message.applies_to) == (AssignmentsType.INCREMENTAL, self.reference)
        assert message.changes, "an empty message"
        self.reference = message.results_in
        self.apply(message)

    def apply(self, message: AssignmentsMessage) -> None:
        for change in message.changes:
            item, keep = change.assignment, change.action is AssignmentAction.UPDATE
            assert item is not None
            need = item.secret or item.config
            if need is not None:
                assert (need.id in self.needs) is not keep, "sent twice, or taken back unsent"
                (self.needs.add if keep else self.needs.remove)(need.id)
            elif item.task is not None and keep:
                self.tasks[item.task.id] = item.task
            elif item.task is not None:
                del self.tasks[item.task.id]


@settings(max_examples=4)
@given(STEPS)
def test_the_messages_add_up_to_what_the_store_holds(steps: list[tuple[object, ...]]) -> None:
    """After any sequence of messages, the node has exactly its tasks and the secrets and configs that they use."""
    view = start()
    stream = IncrementalAssignments(N1, 1, Instant(0))
    agent = ModelAgent(stream.first(view))
    marked: set[TaskId] = set()
    for step in [*steps, ("send",)]:
        if step == ("send",):
            message = stream.next_message(view, marked)
            marked = set()
            if message is not None:
                agent.apply_incremental(message)
            continue
        action = action_of(view, step)
        if action is None:
            continue
        applied = apply(view, ((action,),), Instant(1), view.version + 1)
        view = applied.snapshot
        marked |= {change.object.id for change in applied.changes if concerns_agent(change)}
    tasks = [task for task in view.tasks_on(N1) if task.status.state >= TaskState.ASSIGNED]
    assert {task.id: task.desired_state for task in tasks} == {
        task.id: task.desired_state for task in agent.tasks.values()
    }
    living = [task for task in tasks if not is_dead(task.status.state)]
    needed = [secrets_of(task.spec) + configs_of(task.spec) for task in living]
    assert agent.needs == {str(key) for keys in needed for key in keys}
    assert stream.missing == []
    # A new stream starts with the same content.
    again = ModelAgent(IncrementalAssignments(N1, 2, Instant(0)).first(view))
    assert again.needs == agent.needs
    assert again.tasks.keys() == agent.tasks.keys()


@settings(max_examples=4)
@given(st.lists(st.tuples(st.integers(0, 300_000_000), st.integers(1, 60)), max_size=60))
def test_no_change_waits_longer_than_a_second_and_lone_ones_do_not_wait(bursts: list[tuple[int, int]]) -> None:
    """After a quiet time, a change is sent at once; otherwise after 100 ms of quiet, 100 changes or a second."""
    now, sent, due, number = Instant(0), Instant(0), None, 0
    oldest: Instant | None = None
    debouncer = Debouncer(now)
    for gap, count in bursts:
        then = Instant(now + gap)
        if due is not None and due <= then:
            assert oldest is not None
            assert due - oldest <= BATCH_LONGEST
            assert len(debouncer.pop_marked()) > 0
            debouncer.sent(due)
            sent, oldest = due, None
        now = then
        waiting = 0 if oldest is None else 1
        for _ in range(count):
            number += 1
            debouncer.mark(TaskId(f"t{number}"))
        due = debouncer.send_time(now)
        assert due is not None
        if oldest is None:
            oldest = now
        if (not waiting and now - sent >= BATCH_QUIET) or count >= BATCH_CHANGES:
            assert due == now
        if due == now:
            assert len(debouncer.pop_marked()) >= count
            debouncer.sent(now)
            sent, oldest, due = now, None, None
        else:
            assert due <= now + BATCH_QUIET
    assert debouncer.send_time(now) is None or oldest is not None
