"""The counts that formulas read equal those of the lists that ordinary calls read, on any branch."""

import random

import pytest
from msgspec.structs import replace

from swarmlab import api
from swarmlab.plugin import Group, Move
from swarmlab.plugin.placing import place_on_node
from swarmlab.scheduling.scheduler.columns import task_counts
from swarmlab.testing import SchedulerHarness, a_node, a_service, a_task, tasks_of

KINDS = ("a", "b", "web")


def check(view):
    by_node = view._list_node_tasks()[1]
    lists = [by_node.get(at, ()) for at in range(len(view.nodes))]
    assert view.count_active().tolist() == [*map(len, lists)]
    for kind in KINDS:
        wanted = [sum(bool(task.kind) and task.kind.name == kind for task in tasks) for tasks in lists]
        assert view.count_kind(kind).tolist() == wanted


@pytest.mark.search(10, quick=2)
def test_counts_follow_commits_and_branches(seed, monkeypatch):
    rng, web = random.Random(seed), a_service("web", 3)
    monkeypatch.setattr(task_counts, "MAX_COLUMNS", rng.choice([2, 3]))
    monkeypatch.setattr(task_counts, "MAX_TOUCHED", rng.choice([1, 99]))
    harness = SchedulerHarness([a_node(f"n{at}") for at in range(3)], [web])
    harness.create(*tasks_of(web, 3))
    views = [harness.seen()]
    for step in range(12):
        harness.create(a_task(f"t{step}", slot=0, service_annotations=api.Annotations(rng.choice(KINDS))))
        task = rng.choice(harness.view.tasks()).id
        match rng.randrange(5):
            case 0:
                harness.report(task, api.TaskState.COMPLETE)
            case 1:
                harness.change(api.Task, task, desired_state=api.TaskState.SHUTDOWN)
            case 2:
                harness.remove(api.Task, task)
        views.append(view := harness.seen())
        for group in (view.group_of("web"), view.register_group(Group(id="g", service_name="a"))):
            view = view.after(place_on_node(group, rng.randrange(3)))
            views.append(view)
        views += [view.after(Move(each.id, "n1", "a trial")) for each in view.all_tasks()]
        for view in (*views[-4:], rng.choice(views)):
            check(view)
    for task in harness.view.tasks():
        harness.remove(api.Task, task.id)
    check(view := harness.seen())
    assert not view._root.task_counts._kinds, "kinds without tasks take no memory"


def test_changed_tasks_do_not_pile_up_while_nothing_reads_them(monkeypatch):
    monkeypatch.setattr(task_counts, "MAX_TOUCHED", 2)
    web = a_service("web", 3)
    harness = SchedulerHarness([a_node("n0")], [web])
    check(view := harness.seen())
    harness.create(*tasks_of(web, 3), a_task("t0", slot=0), a_task("t1", slot=0))
    assert view._root.task_counts._touched == {"t0", "t1"}
    harness.create(a_task("t2", slot=0))
    assert view._root.task_counts._touched is None


def test_replaced_tasks_and_those_of_removed_nodes_are_not_counted():
    web = a_service("web", 1)
    harness = SchedulerHarness([a_node("n0"), a_node("n1"), a_node("n2")], [web])
    [old] = tasks_of(web, 1)
    harness.create(old)
    harness.report(old.id, api.TaskState.RUNNING)
    harness.now += api.SECOND
    harness.create(replace(old, id="x-new", spec_version=api.Version(9)))
    harness.create(a_task("lost", slot=0, service_annotations=api.Annotations("a")))
    harness.change(api.Task, "lost", node_id="n2")
    harness.remove(api.Node, "n2")
    view = harness.seen()
    assert old.id in view.replaced_tasks
    check(view.after(Move(old.id, "n1", "a trial")))
