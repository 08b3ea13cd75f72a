"""A live round with a slow plugin ends in time, the next one goes on, and a replay repeats each of them."""

import random
from itertools import count, pairwise
from types import SimpleNamespace

import pytest
from swarmlab_plugins import gang

from swarmlab import api
from swarmlab.control_plane.recording import RoundFrame
from swarmlab.control_plane.recording.frames import format_deferrals
from swarmlab.control_plane.recording.shadow_scheduler import ShadowScheduler
from swarmlab.plugin import apart, hookimpl, together
from swarmlab.plugin_host.discovery.loading import load_installed
from swarmlab.plugin_host.host import Host
from swarmlab.scheduling.scheduler.columns.node_columns import FailureHistory
from swarmlab.scheduling.scheduler.rounds.deferrals import DeferredGroup, DeferredStep
from swarmlab.testing import SchedulerHarness, a_node, a_service, a_task, tasks_of
from tests.plugin.hook_builders import a_host, counts, place

NODES = [a_node(f"n{at}", cpus=4 + at) for at in range(3)]


class SlowPlugin:
    """A score that takes 10 ms for each node, and the runner of deadlines that has its clock."""

    def __init__(self):
        self.time = 0

    def score(self, node):
        self.time += 10 * api.MILLISECOND
        return node.free_cpus

    def now(self):
        return self.time

    def run(self, work, _):
        return work()

    def start(self, *objects, terms=None, strategy="spread"):
        hooks = {"swarmlab_score": lambda node: self.score(node), "swarmlab_affinity": lambda: terms}
        hooks["swarmlab_filter"] = lambda node: True
        plugin = SimpleNamespace(**{name: hookimpl(each) for name, each in hooks.items()})
        host = Host(Host.load(strategy).strategy, {"mine": plugin, "gang": gang}, watch=self, catalog=load_installed())
        return SchedulerHarness(NODES, *objects, host=host, hurried=True, debounce=api.MILLISECOND, lead=False)


@pytest.mark.parametrize("sizes", [[40], [20, 20], [1] * 30])
def test_each_round_is_short_and_all_decide_as_a_single_one(sizes):
    services = [a_service(f"s{at:02}", size, cpus=0.25) for at, size in enumerate(sizes)]
    slow, rounds = SlowPlugin(), []
    harness = slow.start(services, *(tasks_of(each, size) for each, size in zip(services, sizes, strict=True)))
    harness.scheduler._on_round = lambda now, later, _: rounds.append((slow.time, harness.view, now, later))
    harness.lead().pass_time(api.MINUTE)
    ends = [0, *(end for end, *_ in rounds)]
    assert len(rounds) > 3
    assert min(later[2] - earlier[2] for earlier, later in pairwise(rounds)) > 350 * api.MILLISECOND
    assert max(end - begin for begin, end in pairwise(ends)) < 350 * api.MILLISECOND
    whole = place(a_host(score=lambda node: node.free_cpus), NODES, *services)
    assert [counts(harness, each.id) for each in services] == [counts(whole, each.id) for each in services]
    assert not any(task.status.err for _, view, *_ in rounds for task in view.tasks())
    for (_, view, now, later), (_, after, *_) in pairwise(rounds):
        shadow = ShadowScheduler(a_host(score=lambda node: node.free_cpus), view, FailureHistory(), random.Random(1))
        placed = {task.id: task.node_id for task in after.tasks() if task.node_id != view.task(task.id).node_id}
        assert shadow.decide(RoundFrame(at=now, put_off=format_deferrals(later)), None).placed == placed != {}


def test_a_job_is_placed_whole():
    job = api.Annotations(labels={"swarmlab.job": "one"})
    harness = SlowPlugin().start([a_task(f"t{at:02}", slot=0, annotations=job) for at in range(20)])
    assert sum(counts(harness.lead())) == 20


def play(services, *tasks, terms=None):
    replicas = [tasks_of(each, each.spec.replicated.replicas) for each in services if each.spec.replicated]
    harness = SlowPlugin().start(services, *replicas, tasks, terms=terms).lead()
    harness.pass_time(api.MINUTE)
    return [sum(counts(harness, each.id)) for each in services]


def test_a_later_strategy_does_not_take_the_room_of_a_paused_group():
    high = a_service("high", 30, cpus=0.5, labels={"swarmlab.priority": "9"})
    assert play([high, a_service("low", 1, cpus=0.5, labels={"swarmlab.strategy": "optimal"})]) == [30, 0]


def test_services_that_must_be_together_keep_their_room():
    services = [a_service("a", 12, cpus=0.25), a_service("b", 15, cpus=1), a_service("c", 3, cpus=1)]
    assert play(services, terms=together("c", "a"))[2] == 3


def test_a_global_service_does_not_take_the_nodes_of_a_paused_rival():
    db, agent = a_service("db", 12, cpus=0.5, constraints=["node.id!=n0"]), a_service("agent", mode="global")
    agents = [a_task(f"agent.{node.id}", agent, slot=0, node=node.id) for node in NODES]
    assert play([db, agent], *agents, terms=apart("db", "agent")) == [12, 1]


def lost(service, replicas):
    """Return failed tasks, and their replacements, which are younger than all others."""
    failed = {"node": "n0", "state": api.TaskState.FAILED, "desired": api.TaskState.SHUTDOWN}
    old = [a_task(f"old-{service.id}.{slot}", service, slot=slot, **failed) for slot in range(1, replicas + 1)]
    return [*old, *(a_task(f"z-{service.id}.{task.slot}", service, slot=task.slot) for task in old)]


@pytest.mark.quick
@pytest.mark.parametrize("labels", [{}, {"swarmlab.priority": "9"}])
def test_failover_waits_neither_for_a_deployment_nor_for_a_larger_failover(labels):
    large, many, web, new = (
        a_service("large", 50, labels=labels),
        a_service("many", 50),
        a_service("web"),
        a_service("new"),
    )
    crashed = a_service("crashed")
    restart = a_task("zz", crashed, desired=api.TaskState.READY)
    tasks = [*tasks_of(large, 50), *tasks_of(new, 1), *lost(many, 50), *lost(web, 1), restart]
    harness, rounds = SlowPlugin().start([large, many, web, new, crashed], tasks), []
    harness.scheduler._on_round = lambda now, later, _: rounds.append(
        (harness.view, RoundFrame(at=now, put_off=format_deferrals(later)))
    )
    harness.lead()
    assert [sum(counts(harness, name)) for name in ("large", "new", "many", "web", "crashed")] == [8, 0, 3, 1, 1]
    [(view, frame)] = rounds
    shadow = ShadowScheduler(a_host(score=lambda node: node.free_cpus), view, FailureHistory(), random.Random(1))
    placed = {task.id: task.node_id for task in harness.view.tasks() if task.status.state is api.TaskState.ASSIGNED}
    assert shadow.decide(frame, None).placed == placed


@pytest.mark.quick
def test_failover_keeps_its_priorities_and_its_time_limit():
    high, low = a_service("high", 30, labels={"swarmlab.priority": "9"}), a_service("low")
    lower = a_service("lower")
    harness = SlowPlugin().start([high, low, lower], lost(high, 30), lost(low, 1), lost(lower, 1)).lead()
    assert sum(counts(harness, "low", "lower")) == 0
    slow, services = SlowPlugin(), [a_service(f"s{at}") for at in range(30)]
    slow.start(services, *(lost(each, 1) for each in services)).lead()
    assert 400 * api.MILLISECOND < slow.time < 500 * api.MILLISECOND


@pytest.mark.quick
@pytest.mark.parametrize("strategy", ["spread", "optimal-moves"])
def test_a_parallel_update_takes_several_rounds(strategy, needs_solver):
    web, slow = a_service("web", 20), SlowPlugin()
    old = [a_task(f"a{slot}", web, slot=slot, node="n0", state=api.TaskState.RUNNING) for slot in range(1, 21)]
    labels = [api.Annotations(labels={"swarmlab.replaces": task.id}) for task in old]
    new = [a_task(f"b{slot}", web, slot=slot, annotations=own) for slot, own in enumerate(labels, 1)]
    harness = slow.start(
        web, old, new, db := a_service("db", labels={"swarmlab.strategy": "spread"}), lost(db, 1), strategy=strategy
    )
    assert sum(counts(harness.lead(), "db")) == 1
    assert 10 < len(harness.pending()) < 20
    harness.pass_time(api.MINUTE)
    assert not harness.pending()


@pytest.mark.quick
@pytest.mark.parametrize(("cpus", "wanted"), [(6, [0, 8]), (1, [2, 20])])
def test_only_a_gang_with_room_lifts_the_time_limit(cpus, wanted):
    pair, web = a_service("pair", 2, cpus=cpus, labels={"swarmlab.gang": "true"}), a_service("web", 20)
    harness = SlowPlugin().start([pair, web], tasks_of(pair, 2), tasks_of(web, 20)).lead()
    assert [sum(counts(harness, name)) for name in ("pair", "web")] == wanted


@pytest.mark.quick
def test_an_update_that_finds_no_node_does_not_start_the_time_limit():
    stuck, slow = a_service("stuck", cpus=9), SlowPlugin()
    old = a_task("a", a_service("stuck"), node="n0", state=api.TaskState.RUNNING)
    new = a_task("b", stuck, annotations=api.Annotations(labels={"swarmlab.replaces": "a"}))
    slow.now = count(0, api.SECOND).__next__
    assert slow.start([stuck, old, new, a_task("c")]).lead().task("c").node_id


@pytest.mark.quick
@pytest.mark.parametrize(("real_time", "replicas"), [(True, 2), (False, 12)])
def test_a_short_round_or_a_simulated_one_needs_no_rest(real_time, replicas):
    harness = SlowPlugin().start(web := a_service("web"), tasks_of(web, replicas))
    harness.host.real_time = real_time
    assert (harness.lead().pending(), harness.timers) == ({}, {})


@pytest.mark.quick
def test_successors_whose_predecessors_have_stopped_are_not_paused():
    web, old = a_service("web", 12, version=2), lost(a_service("web"), 12)[:12]
    labels = [api.Annotations(labels={"swarmlab.replaces": task.id}) for task in old]
    new = [a_task(f"z{slot}", web, slot=slot, annotations=own) for slot, own in enumerate(labels, 1)]
    assert not SlowPlugin().start(web, old, new).lead().pending()


def test_deferrals_are_recorded_in_the_notation_of_earlier_releases():
    deferrals = [DeferredGroup("web@3"), DeferredGroup("one-off:t1", placed=2), DeferredStep("db@0")]
    assert format_deferrals(deferrals) == ("web@3", "one-off:t1 after 2", "step:db@0")
    assert RoundFrame(at=0, put_off=format_deferrals(deferrals)).deferrals == deferrals


def test_a_group_is_a_failover_also_if_only_its_youngest_task_is():
    large, web = a_service("large", 50), a_service("web", 2)
    tasks = [*tasks_of(large, 50), a_task("y-web.2", web, slot=2), *lost(web, 1)]
    harness = SlowPlugin().start([large, web], tasks).lead()
    assert sum(counts(harness, "large")) < 50
    assert sum(counts(harness, "web")) == 2
