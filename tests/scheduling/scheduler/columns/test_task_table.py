"""The task tables of a view have the same tasks as its lists, and cost only what has changed."""

import random
import runpy
import time
from pathlib import Path
from types import SimpleNamespace

import numpy as np
import pytest
from msgspec.structs import replace
from support.suite.size_limits import SHORTCUTS, with_tiny

from swarmlab import api
from swarmlab.api import MINUTE, SECOND, Node, Service, Task, TaskState
from swarmlab.plugin import API, Move, Placement, Trigger
from swarmlab.plugin_host.host import Host
from swarmlab.plugin_host.processes.plugin_process import PluginProcess
from swarmlab.plugin_host.processes.remote_objects import RemoteView
from swarmlab.plugin_host.usage_history import UsageHistory, slot_key
from swarmlab.scheduling.scheduler import SchedulerColumns
from swarmlab.scheduling.scheduler.columns import task_rows
from swarmlab.scheduling.scheduler.views import usage as usage_module
from swarmlab.testing import SchedulerHarness, a_node, a_service, a_task

ORACLE = Path(__file__).with_name("task_table_oracle.py")
check_view = runpy.run_path(str(ORACLE))["check_view"]
RUN_TIME = "swarmlab.runtime"
WEB = a_service("web", cpus=1, memory=7)
AGENT = a_service("agent", mode="global")
#: The only service that is removed.
BATCH = a_service("batch", cpus=2, labels={RUN_TIME: "1h"})


@pytest.fixture(scope="module")
def process():
    found = PluginProcess(lambda: api.Instant(time.time_ns()))
    yield found
    found.close()


class ChangingCluster:
    """A store without a scheduler, and columns that follow it."""

    def __init__(self, rng, host=None):
        self.rng, self.number = rng, 0
        self.harness = SchedulerHarness([a_node("m"), a_node("n"), WEB, AGENT, BATCH], host=host, lead=False)
        self.harness.columns.reset(self.harness.view)
        self.followed = len(self.harness.commits)

    def follow(self):
        for changes in self.harness.commits[self.followed :]:
            self.harness.columns.apply_commit(self.harness.view, changes)
        self.followed = len(self.harness.commits)

    def change(self):
        self.number += 1
        self.harness.pass_time(self.rng.randint(1, MINUTE))
        tasks = self.harness.view.tasks()
        if not tasks or self.rng.random() < 0.4:
            self.add_task()
        elif self.rng.random() < 0.75:
            self.change_task(self.rng.choice(tasks))
        else:
            self.rng.choice([self.change_nodes, self.change_services])()
        self.follow()

    def draw_node(self):
        return self.rng.choice(self.harness.view.nodes()).id

    def add_task(self):
        rng = self.rng
        service = rng.choice([None, WEB, *self.harness.view.services()])
        state = rng.choice([TaskState.PENDING, TaskState.ASSIGNED, TaskState.RUNNING, TaskState.RUNNING])
        node = "" if state is TaskState.PENDING else self.draw_node()
        # Tasks of one slot replace each other, and those of an earlier spec have another size.
        task = a_task(f"{rng.choice('abc')}{self.number}", service, node=node, state=state, slot=rng.randint(1, 6))
        if service is None or rng.random() < 0.3:
            task = replace(task, spec=a_task("", cpus=rng.randint(0, 1), generic=rng.choice(["", "fpga=1"])).spec)
        if service is None:
            labels = rng.choice([{}, {RUN_TIME: "5m"}, {RUN_TIME: "2000000h"}])
            task = replace(task, service_annotations=api.Annotations("vm", labels))
        self.harness.create(task)

    def change_task(self, task):
        harness, kind = self.harness, self.rng.choice(["start", "start", "end", "stop", "move", "remove"])
        if kind == "start":
            status = api.TaskStatus(state=TaskState.RUNNING, timestamp=harness.now + self.rng.choice([0, MINUTE]))
            harness.change(Task, task.id, status=status, node_id=task.node_id or self.draw_node())
        elif kind == "end":
            harness.report(task.id, self.rng.choice([TaskState.COMPLETE, TaskState.FAILED]))
        elif kind == "stop":
            harness.change(Task, task.id, desired_state=TaskState.SHUTDOWN)
        elif kind == "move":
            harness.change(Task, task.id, node_id=self.draw_node())
        else:
            harness.remove(Task, task.id)

    def change_nodes(self):
        kind = self.rng.choice(["add", "fail", "remove"])
        if kind == "fail":
            self.harness.change(Node, self.draw_node(), status=api.NodeStatus(state=api.NodeState.DOWN))
        elif kind == "remove" and len(self.harness.view.nodes()) > 1:
            self.harness.remove(Node, self.draw_node())
        else:
            self.harness.create(a_node(f"{self.rng.choice('az')}{self.number}"))

    def change_services(self):
        if self.rng.random() < 0.3 and self.harness.view.service(BATCH.id):
            self.harness.remove(Service, BATCH.id)
        else:
            labels = self.rng.choice([{}, {RUN_TIME: f"{self.number}m"}])
            self.harness.change(Service, WEB.id, spec=replace(WEB.spec, annotations=api.Annotations("web", labels)))


@pytest.mark.search(6)
@with_tiny(SHORTCUTS)
def test_the_columns_equal_the_lists_of_tasks(seed):
    host, rng = Host.load(f"{ORACLE}:Oracle", strict=True), random.Random(seed)
    cluster, earlier = ChangingCluster(rng, host), []
    for step in range(40):
        cluster.change()
        earlier.append(cluster.harness.seen(seed=step))
        if rng.random() < 0.5:
            assert host.rebalance(earlier[-1], Trigger("manual")).imbalance_before == 5
        if rng.random() < 0.1:
            check_view(rng.choice(earlier))


@pytest.mark.search(2)
def test_the_columns_equal_the_lists_in_the_plugin_process(seed, process):
    host = Host.load(f"{ORACLE}:Oracle", watch=process, strict=True)
    cluster = ChangingCluster(random.Random(seed), host)
    for step in range(40):
        cluster.change()
        if step % 4 == 3:
            assert host.rebalance(cluster.harness.seen(seed=step), Trigger("manual")).imbalance_before == 5


@pytest.mark.search(3)
@with_tiny(SHORTCUTS)
def test_the_usage_from_followed_rows_equals_that_from_new_ones(seed):
    def read_usage(view):
        usage = view.usage(view.group_of(WEB.id))
        return usage.nano_cpus.tolist(), usage.known.tolist(), usage.need_nano_cpus, view.task_usage()

    host, rng = Host.load("spread", strict=True), random.Random(seed)
    cluster, host.usage_history = ChangingCluster(rng, host), UsageHistory()
    harness = cluster.harness
    for _ in range(40):
        cluster.change()
        slots = sorted({slot_key(task) for task in harness.view.tasks() if rng.random() < 0.6})
        host.usage_history.add(harness.now, slots, [[rng.randint(1, 999) for _ in slots]] * 2)
        view, columns = harness.seen(), SchedulerColumns()
        len(view.after(Placement.of(view.group_of(WEB.id).id, np.ones(len(view.nodes), np.int64))).tasks)
        columns.reset(harness.view)
        assert read_usage(view) == read_usage(columns.cluster_view(harness.view, harness.now, rng, host))


@pytest.mark.parametrize("mistake", [iter, lambda table: table[np.array([True])]], ids=["loop", "mask"])
def test_the_error_for_a_row_names_the_columns_and_the_objects(mistake):
    local = SchedulerHarness([a_node("n")], [running("web")]).seen().tasks
    remote = RemoteView(SimpleNamespace(released=[], manager_api=API), 1).tasks
    for table in local, remote:
        with pytest.raises(TypeError, match=r"view\.tasks\.age\[mask\], or view\.all_tasks\(\)"):
            mistake(table)


def running(name):
    return a_task(name, node="n", state=TaskState.RUNNING, cpus=1)


@pytest.fixture
def converted(monkeypatch):
    """The ids of the tasks for which a row was written."""
    found, add_task = [], task_rows.RowStore.add_task

    def add_and_record(store, task, node):
        found.append(task.id)
        return add_task(store, task, node)

    monkeypatch.setattr(task_rows.RowStore, "add_task", add_and_record)
    return found


def test_only_changed_tasks_are_read_and_only_for_a_reader(converted):
    harness = SchedulerHarness([a_node("n", cpus=99), a_node("o")], [running(f"old{number}") for number in range(20)])
    harness.seen()
    assert not converted
    assert len(harness.seen().tasks) == len(converted) == 20
    harness.create(running("new"))
    harness.report("old3", TaskState.COMPLETE)
    harness.change(Node, "o", status=api.NodeStatus(state=api.NodeState.DOWN))
    assert len(harness.seen().tasks) == 20
    assert converted[20:] == ["new"]


def test_usage_reads_only_the_changed_tasks(monkeypatch):
    harness, read = SchedulerHarness([a_node("n", cpus=99)], [running(f"old{number}") for number in range(20)]), []
    harness.host.usage_history = UsageHistory()
    harness.host.usage_history.add(harness.now, ["old1"], [[5], [7]])
    harness.seen().usage()
    monkeypatch.setattr(usage_module, "slot_key", lambda task: read.append(task.id) or slot_key(task))
    harness.create(running("new"))
    assert harness.seen().usage().nano_cpus.tolist() == [20 * 10**9 + 5]
    assert read == ["new"]


def test_a_branch_continues_the_rows_of_the_one_before(converted):
    tasks = [running(f"t{number}") for number in range(30)]
    view = SchedulerHarness([a_node("n", cpus=99), a_node("o")], tasks).seen()
    for moved, task in enumerate(tasks, 1):
        view = view.after(Move(task.id, "o", ""))
        assert view.tasks.node.sum() == moved
    assert len(converted) == 2 * len(tasks)


def test_unused_rows_are_dropped(monkeypatch):
    monkeypatch.setattr(task_rows, "MAX_SPARE_ROWS", 5)
    harness = SchedulerHarness([a_node("n")])
    for number in range(50):
        harness.create(running(f"t{number}"))
        table = harness.seen().tasks
        harness.remove(Task, f"t{number}")
    assert len(table._store.ids) < 10


def test_a_placed_task_is_as_old_as_its_group():
    view = SchedulerHarness([a_node("n"), BATCH]).seen()
    group = view.register_group(replace(view.group_of(BATCH.id), count=2, arrived=view.now - 3 * SECOND))
    after = view.after(Placement.of(group.id, np.array([2])))
    assert after.tasks.age.tolist() == [3 * SECOND] * 2
    assert after.tasks.expected_end.tolist() == [view.now + 60 * MINUTE] * 2
    assert len(after.stored_tasks) == 0


def test_a_missing_time_of_creation_is_stored_as_zero():
    store = task_rows.RowStore()
    row = store.add_task(replace(running("web"), meta=api.Meta()), 0)
    assert store.numbers[task_rows.RowField.CREATED_AT, row] == 0


def test_a_replaced_task_stays_out_after_a_move():
    harness = SchedulerHarness([a_node("n"), a_node("o"), WEB])
    for version, name in enumerate(["old", "new"], 1):
        harness.pass_time(SECOND)
        task = a_task(name, WEB, node="n", slot=1, state=TaskState.RUNNING)
        harness.create(replace(task, spec_version=api.Version(version)))
    view = harness.seen()
    assert view.task("old").replaced
    after = view.after(Move("old", "o", ""))
    assert after.tasks.ids.tolist() == after.stored_tasks.ids.tolist() == ["new"]
