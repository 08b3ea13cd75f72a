"""Percentiles of latencies, and times of task states."""

from msgspec.structs import replace

from swarmlab.api import Change, ChangeKind, Service, Task, TaskState, TaskStatus
from swarmlab.framework.store import EMPTY, Committed
from swarmlab.studies.bench.latency import StateTimes, latencies


def test_latencies() -> None:
    assert latencies([number / 1000 for number in range(100, 0, -1)]) == {"latency_p50_ms": 51, "latency_p99_ms": 100}
    assert latencies([0.002]) == {"latency_p50_ms": 2, "latency_p99_ms": 2}
    assert latencies([]) == {"latency_p50_ms": 0, "latency_p99_ms": 0}


def test_time_of_a_state_is_that_of_the_last_task() -> None:
    """Skipped states count as reached. Ended tasks and other objects do not count."""
    state_times = StateTimes(2)

    def commit(**states: TaskState) -> None:
        changes = [
            Change(ChangeKind.UPDATED, replace(Task(id=key), status=TaskStatus(state=state)))  # type: ignore[arg-type]
            for key, state in states.items()
        ]
        state_times.on_commit(Committed(EMPTY, (*changes, Change(ChangeKind.CREATED, Service()))))

    commit(a=TaskState.ASSIGNED, b=TaskState.FAILED)
    assert state_times.at == {}
    commit(b=TaskState.READY)
    assert list(state_times.at) == [TaskState.ASSIGNED]
    commit(a=TaskState.RUNNING)
    assert not state_times.complete.is_set()
    commit(b=TaskState.RUNNING)
    assert list(state_times.at) == [TaskState.ASSIGNED, TaskState.READY, TaskState.RUNNING]
    assert list(state_times.at.values()) == sorted(state_times.at.values())
    assert state_times.complete.is_set()
