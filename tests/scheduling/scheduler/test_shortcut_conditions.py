"""What rules out each shortcut of a simulation."""

import random

import numpy as np
import pytest
from msgspec.structs import replace
from swarmlab_plugins import affinity

from swarmlab import api
from swarmlab.formats.kubernetes.rules import POD_LABEL
from swarmlab.framework.store import BecameLeader, Committed
from swarmlab.plugin import AFFINITY_LABEL, Group, Move, RunningProblem
from swarmlab.plugin_host.host import Host
from swarmlab.scheduling.allocator import Allocator
from swarmlab.scheduling.moves import MovesRequested
from swarmlab.scheduling.orchestrator.data_keeper import DataKeeper
from swarmlab.scheduling.orchestrator.services import ReplicatedOrchestrator
from swarmlab.scheduling.scheduler.columns.demand import has_only_started, to_group
from swarmlab.scheduling.scheduler.pods import group_rules
from swarmlab.scheduling.scheduler.rules.filters import lacks_only_resources, needs_only_resources
from swarmlab.testing import START, SchedulerHarness, a_node, a_service, a_spec, a_task


def load_host(*plugins, **options):
    host = Host.load("spread", plugins, strict=True, **options)
    host.is_of_workload = True
    return host


def test_a_yardstick_needs_plans():
    assert load_host().find_simple_traits() is not None
    assert load_host(yardstick="binpack").find_simple_traits() is None


def test_a_cost_needs_plans_until_its_hook_is_removed(tmp_path):
    path = tmp_path / "costly.py"
    path.write_text("from swarmlab.plugin import hookimpl\n@hookimpl\ndef swarmlab_cost(node): return 1.0\n")
    host = load_host(str(path))
    assert host.find_simple_traits() is None
    host.registry.hooks = host.hooks.without("swarmlab_cost")
    assert host.find_simple_traits() is not None


def test_shipped_terms_need_plans_unless_they_need_labels(monkeypatch):
    assert load_host("affinity").find_simple_traits() is not None
    monkeypatch.delattr(affinity, "needs_labels")
    assert load_host("affinity").find_simple_traits() is None


@pytest.mark.parametrize(
    "fields",
    [
        {"max_replicas": 1},
        {"drivers": (("Volume", "nfs"),)},
        {"labels": {POD_LABEL: "{}"}},
        {"spec": a_spec(mounts=[api.Mount(type=api.MountType.CLUSTER)])},
    ],
    ids=lambda fields: next(iter(fields)),
)
def test_a_group_with_rules_needs_more_than_resources(fields):
    plain = Group(id="g", count=1, spec=a_spec())
    assert needs_only_resources(plain)
    assert not needs_only_resources(replace(plain, **fields))


def test_a_cluster_without_nodes_lacks_more_than_resources():
    group = to_group("g", a_task("t", cpus=9), None, 1)
    assert lacks_only_resources(group, SchedulerHarness(a_node("n")).seen().table)
    assert not lacks_only_resources(group, SchedulerHarness().seen().table)


def test_a_task_that_runs_on_another_node_has_not_only_started():
    assigned = a_task("t", node="n", state=api.TaskState.ASSIGNED)
    running = replace(assigned, status=api.TaskStatus(state=api.TaskState.RUNNING))
    assert has_only_started(assigned, running)
    assert not has_only_started(assigned, replace(running, node_id="other"))


def test_a_static_score_decides_before_the_strategy(tmp_path):
    path = tmp_path / "large.py"
    hook = "@hookimpl\ndef swarmlab_score(task, node): return node.cpus\n"
    path.write_text(f"from swarmlab.plugin import hookimpl\nis_static = True\n{hook}")
    service = a_service("web", replicas=2)
    tasks = [a_task(f"t{slot}", service, slot=slot) for slot in (1, 2)]
    harness = SchedulerHarness(a_node("small"), a_node("large", cpus=8), service, tasks, host=load_host(str(path)))
    assert [task.node_id for task in harness.view.tasks()] == ["large", "large"]


def begin_proposal(component, *objects):
    """Have an idle component make a proposal that gets no result. Return a harness with the objects."""
    harness = SchedulerHarness(*objects, lead=False)
    assert component.ignores_routine
    assert component.step(BecameLeader(harness.view), START)
    return harness


def pass_last_commit(harness, component):
    component.step(Committed(harness.view, harness.commits[-1]), START)


def test_an_allocator_with_a_queued_task_gets_routine_commits():
    allocator = Allocator()
    harness = begin_proposal(allocator, a_task("a", state=api.TaskState.NEW))
    harness.create(a_task("b", state=api.TaskState.NEW))
    pass_last_commit(harness, allocator)
    assert not allocator.ignores_routine


def test_a_data_keeper_with_a_due_sweep_gets_routine_commits():
    keeper = DataKeeper()
    service = a_service("db", mounts=[api.Mount(type=api.MountType.VOLUME, source="db", target="/data")])
    begin_proposal(keeper, a_node("n"), service, a_task("t", service, node="n", state=api.TaskState.RUNNING))
    assert not keeper.ignores_routine


def test_an_orchestrator_with_a_move_to_refuse_gets_routine_commits():
    orchestrator = ReplicatedOrchestrator(random.Random(1))
    harness = begin_proposal(orchestrator, a_service("web"))
    harness.remove(api.Service, "web")
    pass_last_commit(harness, orchestrator)
    assert orchestrator.ignores_routine
    orchestrator.step(MovesRequested((Move(task="t", to="n", reason=""),)), START)
    assert not orchestrator.ignores_routine


def test_the_shipped_terms_are_read_only_from_affinity_labels(monkeypatch):
    plain, tied = (
        a_service("plain", labels={"team": "a"}),
        a_service("tied", labels={f"{AFFINITY_LABEL}a": "service!=x"}),
    )
    view = SchedulerHarness([a_node("n")], plain, tied, host=load_host("affinity")).seen()
    asked, ask = [], Host.affinity
    assert view.terms("tied")
    monkeypatch.setattr(Host, "affinity", lambda *given: asked.append(given[1].service) or ask(*given))
    # With the labels of their services, the groups would get the terms from the index.
    groups = [replace(each, labels={**each.labels, "new": "1"}) for each in map(view.group_of, ("plain", "tied"))]
    assert [len(view.binding_terms(group)) for group in groups] == [0, 1]
    assert asked == ["tied"]


def test_a_pod_has_the_same_spread_preferences_for_any_count(monkeypatch):
    view = SchedulerHarness([a_node("n")], a_service("pod", labels={POD_LABEL: "{}"})).seen()
    asked, find = [], group_rules.spread_preferences
    monkeypatch.setattr(group_rules, "spread_preferences", lambda *given: asked.append(1) or find(*given))
    assert [view.spread_preferences(view.group_of("pod", count)) for count in (1, 2)] == [(), ()]
    assert len(asked) == 1
    by_rack = replace(view.group_of("pod"), preferences=("node.labels.rack",))
    assert view.spread_preferences(by_rack) == ("node.labels.rack",)


@pytest.mark.parametrize(("change", "is_allowed"), [([-2, 1, 1], True), ([-2, 2, 0], False)])
def test_pods_without_hard_spread_move_only_into_the_room_that_terms_leave(change, is_allowed):
    web = a_service("web", 2, labels={POD_LABEL: "{}", f"{AFFINITY_LABEL}apart": "service!=web"})
    tasks = [a_task(f"t{slot}", web, node="a", slot=slot, state=api.TaskState.RUNNING) for slot in (1, 2)]
    view = SchedulerHarness([*map(a_node, "abc")], web, tasks, host=load_host("affinity")).seen()
    after = RunningProblem.after_changes(view, [(view.group_of("web", 2), np.array(change))])
    assert (after is not None) == is_allowed
