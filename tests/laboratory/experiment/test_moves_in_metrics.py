"""A move is neither an unfinished task nor a decision of the strategy."""

import time
from pathlib import Path
from types import SimpleNamespace

import pytest
from msgspec.structs import replace

from swarmlab import api
from swarmlab.api import Changes, Create
from swarmlab.framework.component import Propose, Record
from swarmlab.framework.store import EMPTY, apply
from swarmlab.laboratory import run_workload
from swarmlab.laboratory.experiment.meters.job_outcomes import pending_share
from swarmlab.laboratory.experiment.players.player import TimedComponent
from swarmlab.plugin import MINUTE, Strategy, hookimpl
from swarmlab.scheduling.facts.task_states import EXCLUDED
from swarmlab.scheduling.moves import MOVE_FROM
from swarmlab.sim.scenarios.expectations import _pending_tasks

SCENARIO = """
nodes: [{name: w, count: 2}]
services: {web: {replicas: 12, cpus: 0.25}}
events:
  - {at: 1m, join: {name: new, count: 2}}
  - {at: 15m, expect: {pending: {web: 0}}}
until: 15m
heartbeat: 30s
"""


class Mover(Strategy):
    """Moves a task every five minutes. Each of its placements advances `clock` by 200 ms."""

    name, aim, rebalance_every = "mover", "spread", 5 * MINUTE
    clock = 0

    def place(self, groups, view):
        Mover.clock += 200 * api.MILLISECOND
        return super().place(groups, view)

    def score(self, task, node):
        return -len(node.tasks)

    def rebalance(self, cluster):
        for task in cluster.movable_tasks:
            for node in task.targets:
                if len(task.node.tasks) > len(node.tasks) + 1:
                    return task.move_to(node)
        return None


class ScheduledMover:
    rebalance_every = 5 * MINUTE

    @hookimpl
    def swarmlab_rebalance(self, cluster, trigger):
        return Mover().rebalance(cluster) if trigger.kind == "schedule" else None


@pytest.fixture(autouse=True)
def _in_folder(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    monkeypatch.setattr(time, "perf_counter_ns", lambda: Mover.clock)


def test_a_move_that_begins_at_the_end_leaves_nothing_unfinished():
    Path("scenario.yml").write_text(SCENARIO)
    result = run_workload("scenario.yml", plugins=ScheduledMover, skip_estimates=True)
    assert result.held_back.is_cut_off
    assert (result.metrics["unfinished"], result.metrics["unmet"]) == (0, 0)


@pytest.mark.parametrize("old_state", [api.TaskState.RUNNING, api.TaskState.SHUTDOWN])
@pytest.mark.parametrize("new_state", [api.TaskState.PENDING, api.TaskState.ASSIGNED])
def test_the_tasks_of_a_move_count_as_one_with_a_node(old_state, new_state):
    running = api.TaskState.RUNNING
    pending = api.Task(id="pending", desired_state=running, status=api.TaskStatus(state=api.TaskState.PENDING))
    old = api.Task(id="old", desired_state=old_state, status=api.TaskStatus(state=running))
    new = replace(pending, id="new", status=api.TaskStatus(state=new_state))
    new = replace(new, annotations=api.Annotations(labels={MOVE_FROM: "old"}))
    assert pending_share([pending, old, new]) == 0.5


def test_a_global_task_on_an_excluded_node_is_no_work():
    pending = api.Task(id="a", desired_state=api.TaskState.RUNNING, status=api.TaskStatus(state=api.TaskState.PENDING))
    excluded = replace(pending, id="b", status=replace(pending.status, cause=api.PendingCause(code=EXCLUDED)))
    assert (pending_share([pending, excluded]), pending_share([excluded])) == (1, 0)


@pytest.mark.parametrize(("record", "is_timed"), [("preempted", True), ("resized", True), ("move_started", False)])
def test_a_queue_decides_also_when_it_starts_nothing(record, is_timed):
    spans = []
    queue = SimpleNamespace(name="scheduler", step=lambda *_: [Propose(Changes.atomic()), Record(record, {"job": "a"})])
    TimedComponent(queue, spans).step(None, 0)
    assert len(spans) == is_timed


def test_a_scenario_counts_a_move_as_no_pending_task():
    service = api.Service(id="s", spec=api.ServiceSpec(annotations=api.Annotations(name="web")))
    status = api.TaskStatus(state=api.TaskState.PENDING)
    pending = api.Task(id="a", service_id="s", desired_state=api.TaskState.RUNNING, status=status)
    move = replace(pending, id="b", annotations=api.Annotations(labels={MOVE_FROM: "old"}))
    view = apply(EMPTY, Changes.atomic(*map(Create, (service, pending, move))).groups, 0, 1).snapshot
    assert [task.id for task in _pending_tasks(view, "web")] == ["a"]


def test_decision_times_leave_out_moves():
    Path("start.csv").write_text("arrival,service,cpus,node\n" + "0,web,1,a\n" * 8)
    Path("later.csv").write_text(Path("start.csv").read_text() + "60,db,1,\n")
    Path("nodes.csv").write_text("name,cpus,memory\na,16,8GiB\nb,16,8GiB\n")
    only_moves, later = (
        run_workload(file, "nodes.csv", Mover, horizon="1h", skip_estimates=True).metrics
        for file in ("start.csv", "later.csv")
    )
    assert min(only_moves["moves"], later["moves"]) >= 2
    assert (later["decision_ms_p50"], only_moves.get("decision_ms_p50")) == (200, None)
