"""Run times of ended tasks: what the counter stores, and what strategies read."""

from pathlib import Path

import pytest
from msgspec.structs import replace

from swarmlab import api
from swarmlab.api import HOUR, MINUTE, SECOND, TaskState
from swarmlab.framework.store import decode_snapshot, encode_snapshot
from swarmlab.laboratory.experiment.runs import CandidateLimits, Run
from swarmlab.laboratory.experiment.simulate import simulate
from swarmlab.plugin import AGE_CLASSES, Move, Moves, Reservation, RunTimeHistory, RunTimes, declared_run_time
from swarmlab.scheduling.moves import MOVE_FROM, MOVE_SINCE
from swarmlab.scheduling.scheduler.views.run_times import (
    MAX_ENDED,
    MAX_SERVICES,
    MAX_SIZES,
    RUN_TIMES_KIND,
    load_run_times,
)
from swarmlab.testing import CPU, MIB, ManualProposer, SchedulerHarness, a_history, a_node, a_service, a_task, a_view

WEB = a_service("web", cpus=1)
ONE_CPU = Reservation(CPU)


def counting(*objects: api.StoreObject) -> SchedulerHarness:
    """Return a cluster whose run times were read once."""
    harness = SchedulerHarness(a_node("n1"), a_node("n2"), *objects)
    assert harness.seen().run_times.tasks == 0
    return harness


def start(harness: SchedulerHarness, *tasks: api.Task, node: str = "n1") -> None:
    status = api.TaskStatus(state=TaskState.RUNNING, timestamp=harness.now)
    harness.create(*(replace(task, node_id=api.NodeId(node), status=status) for task in tasks))


def ends(times: RunTimes) -> dict[int, float]:
    """Return {first second of an age class: tasks that ended in it}."""
    return {age: count for age, count in zip(AGE_CLASSES, times.ended, strict=True) if count}


def test_a_task_counts_for_its_service_and_its_size() -> None:
    harness = counting(WEB)
    start(harness, a_task("web.1", WEB), a_task("alone", cpus=1), a_task("large", cpus=2))
    harness.pass_time(5 * SECOND)
    harness.report("web.1", TaskState.COMPLETE)
    harness.pass_time(95 * SECOND)
    harness.remove(api.Task, "alone")
    harness.report("large", TaskState.FAILED)
    history = harness.seen().run_times
    assert list(history.services) == ["web"]
    assert ends(history.of_service("web")) == {4: 1}
    assert history.of_service("web").seconds[:5] == (1, 1, 2, 1, 0)
    assert ends(history.of_size(ONE_CPU)) == {4: 1, 64: 1}
    assert sum(history.of_size(ONE_CPU).seconds) == 105
    assert ends(history.of_size(Reservation(2 * CPU))) == {64: 1}
    assert ends(history.of_size(Reservation(3 * CPU))) == ends(history.of_service("other")) == {}
    assert history.tasks == 3


def test_the_wait_for_a_node_is_no_run_time() -> None:
    harness = counting(WEB, a_task("web.1", WEB))
    harness.pass_time(HOUR)
    assert harness.seen().all_tasks()[0].run_time == 0
    harness.report("web.1", TaskState.RUNNING, timestamp=harness.now)
    harness.pass_time(3 * SECOND)
    assert harness.seen().all_tasks()[0].run_time == 3 * SECOND
    harness.report("web.1", TaskState.COMPLETE, timestamp=harness.now)
    assert ends(harness.seen().run_times.of_service("web")) == {2: 1}


@pytest.mark.parametrize(("state", "counted"), [(TaskState.COMPLETE, {0: 1}), (TaskState.REJECTED, {})])
def test_a_task_that_was_never_reported_as_running(state: TaskState, counted: dict[int, int]) -> None:
    harness = counting(WEB, a_task("web.1", WEB))
    harness.report("web.1", state)
    assert ends(harness.seen().run_times.of_service("web")) == counted


@pytest.mark.parametrize("node_state", [api.NodeState.READY, api.NodeState.DOWN])
def test_a_stopped_task_counts_once_and_a_lost_one_has_not_ended(node_state: api.NodeState) -> None:
    harness = counting(WEB)
    start(harness, a_task("web.1", WEB))
    harness.pass_time(10 * SECOND)
    harness.change(api.Node, "n1", status=api.NodeStatus(state=node_state))
    harness.change(api.Task, "web.1", desired_state=TaskState.SHUTDOWN)
    harness.pass_time(HOUR)
    harness.report("web.1", TaskState.SHUTDOWN)
    harness.remove(api.Task, "web.1")
    times = harness.seen().run_times.of_service("web")
    assert sum(times.seconds) == 10
    assert ends(times) == ({8: 1} if node_state is api.NodeState.READY else {})


@pytest.mark.parametrize(("first", "second"), [("old", "new"), ("new", "old")], ids=["moved", "failed"])
def test_a_move_does_not_end_a_run(first: str, second: str) -> None:
    harness = counting(WEB)
    labels = {MOVE_FROM: "old", MOVE_SINCE: str(harness.now)}
    start(harness, a_task("old", WEB))
    harness.pass_time(100 * SECOND)
    start(harness, a_task("new", WEB, annotations=api.Annotations(labels=labels)), node="n2")
    harness.change(api.Task, first, desired_state=TaskState.SHUTDOWN)
    assert harness.seen().run_times == RunTimeHistory(moves=1)
    harness.pass_time(200 * SECOND)
    harness.report(second, TaskState.COMPLETE)
    assert ends(harness.seen().run_times.of_service("web")) == {256: 1}


def test_nothing_is_written_unless_run_times_are_read() -> None:
    harness = SchedulerHarness(a_node("n1"), WEB, a_task("web.1", WEB))
    harness.report("web.1", TaskState.COMPLETE)
    assert harness.view.count(api.Resource) == harness.view.count(api.Extension) == 0


def test_the_next_leader_continues_before_it_reads_them() -> None:
    before = counting(WEB)
    start(before, a_task("web.1", WEB), a_task("web.2", WEB, slot=2))
    before.pass_time(5 * SECOND)
    before.report("web.1", TaskState.COMPLETE)
    stored = decode_snapshot(encode_snapshot(before.view))
    harness = SchedulerHarness(*(stored.all(kind) for kind in (api.Extension, api.Resource, api.Node, api.Task)))
    assert load_run_times(harness.view) == before.seen().run_times
    harness.pass_time(20 * SECOND)
    harness.report("web.2", TaskState.COMPLETE)
    assert ends(load_run_times(harness.view).of_service("web")) == {4: 1, 16: 1}


def test_runs_of_a_failed_proposal_are_counted_once() -> None:
    proposer = ManualProposer()
    harness = SchedulerHarness(a_node("n1"), WEB, a_history(), proposer=proposer)
    start(harness, a_task("web.1", WEB))
    proposer.at_once = False
    harness.report("web.1", TaskState.COMPLETE)
    proposer.answer()
    proposer.answer(api.NotLeader())
    assert harness.seen().run_times.tasks == 0
    proposer.at_once = True
    harness.pass_time(MINUTE)
    assert ends(harness.seen().run_times.of_service("web")) == {0: 1}


def test_services_and_sizes_that_come_and_go_are_dropped() -> None:
    """The service that runs all the time stays."""
    harness = counting()
    for batch in range(20):
        names = [f"job-{100 * batch + number}" for number in range(100)]
        tasks = [a_task(name, a_service(name, memory=(int(name[4:]) + 1) * MIB)) for name in names]
        tasks += [a_task("web.1", WEB)] * (batch % 2)
        start(harness, *tasks)
        harness.pass_time(SECOND)
        harness.propose(*(api.Delete(api.Task, task.id) for task in tasks))
    history = harness.seen().run_times
    assert harness.view.count(api.Resource) == MAX_SERVICES + MAX_SIZES + 1
    assert history.tasks == 2010
    assert ends(history.of_service("web")) == {1: 10}
    assert "job-1999" in history.services
    assert "job-0" not in history.services


def test_earlier_tasks_count_less() -> None:
    history = load_run_times(a_view(*a_history((a_task("web.1", WEB), [3 * SECOND] * (MAX_ENDED + 2)))))
    assert ends(history.of_service("web")) == {2: MAX_ENDED / 2 + 1}
    assert sum(history.of_service("web").seconds) == 3 * (MAX_ENDED / 2 + 1)
    assert history.tasks == MAX_ENDED + 2


@pytest.mark.parametrize(
    ("payload", "why"),
    [(b"soon", "malformed"), (b'{"ended": [1]}', "[1.0], wanted: 26 numbers"), (b"{}", "belongs to the resource")],
)
def test_a_resource_that_a_client_has_damaged_is_reported_and_removed(payload: bytes, why: str) -> None:
    harness = SchedulerHarness(a_node("n1"), WEB, a_history((a_task("web.0", WEB), [SECOND])))
    before = harness.seen().run_times
    value = api.AnyValue(value=payload)
    harness.create(api.Resource(id=api.ResourceId("r"), kind=RUN_TIMES_KIND, payload=value))
    assert harness.seen().run_times == before
    harness.create(a_task("web.1", WEB))
    harness.report("web.1", TaskState.COMPLETE)
    [record] = [record for record in harness.records if record.name == "run-times-dropped"]
    assert why in record.fields["error"]
    assert harness.view.get(api.Resource, "r") is None
    assert harness.seen().run_times.tasks == 2


def test_tasks_without_a_service_are_in_the_view() -> None:
    harness = counting(WEB)
    start(harness, a_task("web.1", WEB), a_task("alone", cpus=2, memory=MIB))
    view = harness.seen()
    assert [(task.id, task.service, task.image, task.reservation) for task in view.all_tasks()] == [
        ("alone", "", "box", Reservation(2 * CPU, MIB)),
        ("web.1", "web", "box", ONE_CPU),
    ]
    n1, n2, none = api.NodeId("n1"), api.NodeId("n2"), api.ServiceId("")
    moved = view.after(Moves(moves=(Move(api.TaskId("alone"), n2, "test"),)))
    assert [task.id for task in view.tasks_on(n1, none)] == [task.id for task in moved.tasks_on(n2, none)] == ["alone"]


@pytest.mark.parametrize(("text", "wanted"), [("1h30m", 90 * MINUTE), ("soon", None), ("-1s", None)])
def test_invalid_labels_of_earlier_releases_declare_nothing(text: str, wanted: int | None) -> None:
    assert declared_run_time({"swarmlab.runtime": text}) == wanted


#: Fails unless the view has the run times of all tasks of the trace before the last one.
CHECKING = """
from swarmlab.plugin import SECOND, Strategy


class Checking(Strategy):
    name = "checking"

    def score(self, group, nodes, view):
        times = view.run_times.of_size(group.reservation)
        running = [task.run_time // SECOND for task in view.all_tasks()]
        if running:
            assert (sum(times.ended), sum(times.seconds), running) == (2, 5 + 70, [399]), (times, running)
"""


@pytest.mark.parametrize("confined", [False, True])
def test_a_strategy_in_its_own_process_reads_the_run_times_of_a_trace(tmp_path: Path, confined: bool) -> None:
    (tmp_path / "checking.py").write_text(CHECKING)
    trace = tmp_path / "tasks.csv"
    trace.write_text("at,cpus,lifetime\n0,1,5\n100,1,70\n200,1,1000\n599.05,1,1\n")
    run = Run(
        cluster="2x4cpu/4GiB",
        workload=f"csv:{trace}?arrival=at&cpus=cpus&lifetime=lifetime",
        strategy=f"{tmp_path}/checking.py:Checking",
        limits=CandidateLimits(confined=confined),
    )
    simulate(run)
    trace.write_text(trace.read_text().replace("70", "71"))
    with pytest.raises(api.PluginError, match="AssertionError"):
        simulate(run)
