"""The shortcuts of a run's metrics give the results of the long way."""

import random
from itertools import pairwise

import numpy as np
import pytest

from swarmlab import api
from swarmlab.laboratory.experiment.meters import load_series, repacking
from swarmlab.laboratory.experiment.meters.shared_definitions import SharedDefinitions
from swarmlab.laboratory.experiment.runs import Run
from swarmlab.laboratory.experiment.simulate import simulate
from swarmlab.plugin import Group, Reservation
from swarmlab.plugin_host.host import Host
from swarmlab.testing import (
    START,
    Case,
    Machine,
    SchedulerHarness,
    ServiceCase,
    a_node,
    a_service,
    a_spec,
    a_task,
    random_case,
)


def create_load_series(typical, *, all_series):
    definitions = SharedDefinitions(Run(workload="", strategy="spread"), Host.load("spread"))
    return load_series.LoadSeries(typical, definitions, all_series=all_series)


@pytest.mark.search(40)
def test_typical_tasks_fit_where_the_scheduler_has_room(seed):
    host = Host.load("spread", strict=True)
    harness = random_case(random.Random(seed)).desk(host)
    specs = [a_spec(), a_spec(cpus=1), a_spec(cpus=2), a_spec(cpus=2, generic="gpu=1"), a_spec(memory=2**31)]
    specs += [service.spec.task for service in harness.view.services()] * 2
    typical = load_series.TypicalTasks(specs, np.ones(len(specs), np.int64))
    assert [typical.groups[row].spec for row in typical.rows] == specs[: len(typical.rows)]
    expected = [(harness.seen().capacity(group) > 0).tolist() for group in typical.groups]
    view = harness.seen()
    fits = typical.find_fits(typical.find_suitable(view), view.nodes.cpu_free, view.nodes.memory_free)
    assert fits.tolist() == expected


@pytest.mark.quick
@pytest.mark.search(3)
def test_each_sample_equals_that_of_a_new_series(seed):
    """A small task changes the store but no fit, and a node joins."""
    rng, specs = random.Random(seed), [a_spec(cpus=1), a_spec(cpus=2, memory=2**30)]
    harness = SchedulerHarness([a_node(f"n{at}", cpus=4 + at) for at in range(3)])

    def create_series():
        return create_load_series(load_series.TypicalTasks(specs, np.array([2, 1])), all_series=True)

    changes = [
        lambda at: harness.create(a_task(f"t{at}", cpus=0.01)),
        lambda at: harness.create(a_node(f"m{at}", cpus=1, generic="gpu=1")),
    ]
    series, reads, wanted = create_series(), [], []
    for at, change in enumerate([lambda _: None, *rng.sample(changes * 2, 4)]):
        change(at)
        reads.append(series.sample(harness.seen()))
        assert series.sample(harness.seen()) is reads[-1]
        wanted.append(create_series().sample(harness.seen())())
    assert [read() for read in reads] == [pytest.approx(each) for each in wanted]
    assert all(one != other for one, other in pairwise(wanted))


@pytest.mark.quick
def test_the_fullest_cluster_is_the_first_with_the_highest_allocation_of_any_resource():
    harness = SchedulerHarness(a_node("n0"), a_node("down", state=api.NodeState.DOWN))
    typical = load_series.TypicalTasks([a_spec(cpus=1)], np.ones(1, np.int64))
    series, snapshots = create_load_series(typical, all_series=False), []
    for name, size in ("a", {"cpus": 2}), ("b", {"memory": 3 * 2**30}), ("c", {"cpus": 1}):
        harness.create(a_task(name, **size))
        snapshots.append(harness.view)
        values = series.sample(harness.seen())()
    assert series.fullest is snapshots[1]
    assert [values[name] for name in ("tasks", "nodes_used", "allocation_cpu")] == [3, 1, 0.75]


def test_series_do_not_depend_on_their_blocks(monkeypatch):
    """Later changes of the cluster do not reach the stored columns, and nodes fail within a block."""
    workload = (
        "poisson:rate=6/m,tasks=40,lifetime=2m,cpu=uniform:0.5:3 | machines:4x8cpu/32GiB | failures:mtbf=5m,mttr=1m"
    )
    run = Run(workload=workload, strategy="spread")
    together = simulate(run).series
    monkeypatch.setattr(load_series, "BLOCK_VALUES", 0)
    assert simulate(run).series == together
    measures = ("allocation", "imbalance", "peak", "fairness", "fragmentation", "stranded")
    by_resource = [f"{measure}_{resource}" for resource in ("cpu", "memory") for measure in measures]
    assert [*together] == ["tasks", "nodes_used", *by_resource, "imbalance_tasks", "packing", "waiting", "moves"]


@pytest.mark.slow
@pytest.mark.parametrize(("more", "has_shortcut"), [("", True), ("/gpu=2", False), (" | services", False)])
def test_samples_of_the_columns_equal_those_of_views(more, has_shortcut, monkeypatch):
    tasks = "poisson:rate=12/m,tasks=20,lifetime=1m,cpu=uniform:0.5:3,memory=choice:1GiB:6GiB"
    workload = f"{tasks} | machines:2x8cpu/32GiB+2x4cpu/8GiB{more} | failures:mtbf=3m,mttr=30s,span=2m"
    run = Run(workload=workload, strategy="spread")
    short, shortcuts = simulate(run), []
    sample = load_series.LoadSeries.sample

    def sample_only_views(series, view):
        read = sample(series, view)
        shortcuts.append(not series.needs_view)
        series.needs_view = True
        return read

    monkeypatch.setattr(load_series.LoadSeries, "sample", sample_only_views)
    long = simulate(run)
    assert all(shortcuts) == has_shortcut
    assert (short.series, short.heat) == (long.series, long.heat)
    assert short.metrics["inflation"] == long.metrics["inflation"]


@pytest.mark.long
@pytest.mark.search(16)
@pytest.mark.parametrize("strategy", ["spread", "binpack"])
def test_estimates_leave_out_only_plans_that_hold_all_tasks(strategy, seed, monkeypatch):
    rng = random.Random(seed)
    plain = Case(
        tuple(Machine(cpus=rng.choice((2, 8, 16)), memory_mib=rng.choice((4096, 9000))) for _ in range(12)),
        tuple(ServiceCase(count=2, cpus=rng.randrange(4), memory_mib=rng.randrange(1500)) for _ in range(3)),
    )
    host, plans = Host.load(strategy, ["affinity"], strict=True), []
    would_place = host.would_place
    monkeypatch.setattr(host, "would_place", lambda *given: plans.append(None) or would_place(*given))
    snapshots = [case.desk(host).view for case in (plain, random_case(rng))]

    def estimate():
        plans.clear()
        estimates = [repacking.PackingEstimate(one, START, host, random.Random(1)) for one in snapshots]
        return [(one.compaction(), one.inflation()) for one in estimates], len(plans)

    short, few = estimate()
    monkeypatch.setattr(repacking, "follows_order", lambda _: False)
    long, many = estimate()
    assert short == long
    assert few < many


@pytest.mark.search(4)
def test_tasks_that_fit_on_any_nodes_fit_on_random_ones(seed):
    rng, proven = random.Random(seed), 0
    for _ in range(300):
        free = np.array([[rng.randrange(13) for _ in range(3)] for _ in range(2)])
        sizes = [(rng.randrange(5), rng.randrange(5)) for _ in range(2)]
        groups = [
            Group(id="", count=rng.randint(1, 3), reservation=Reservation(nano_cpus=cpus, memory_bytes=memory))
            for cpus, memory in sizes
        ]
        if repacking._fit_on_any_nodes(groups, free):
            proven += 1
            for size in np.repeat(sizes, [group.count for group in groups], axis=0):
                roomy = np.flatnonzero((free >= size[:, None]).all(axis=0)).tolist()
                assert roomy
                free[:, rng.choice(roomy)] -= size
    assert proven > 30


@pytest.mark.parametrize(("limit", "stored"), [(1, 1), (1000, 2)])
def test_a_full_block_is_computed_before_the_next_sample(limit, stored, monkeypatch):
    monkeypatch.setattr(load_series, "BLOCK_VALUES", limit)
    harness = SchedulerHarness(a_node("n0"))
    series = create_load_series(load_series.TypicalTasks([a_spec(cpus=1)], np.ones(1, np.int64)), all_series=False)
    for name in "ab":
        harness.create(a_task(name))
        series.sample(harness.seen())
    assert len(series._block) == stored


def test_a_node_counts_for_balance_once_a_service_may_use_it():
    service = a_service("web", constraints=["node.id==n0"])
    harness = SchedulerHarness(a_node("n0"), a_node("n1"), service, a_task("t", service))
    series = create_load_series(load_series.TypicalTasks([a_spec(cpus=1)], np.ones(1, np.int64)), all_series=True)
    alone = series.sample(harness.seen())
    harness.create(a_service("anywhere"))
    assert series.sample(harness.seen())()["imbalance_tasks"] > alone()["imbalance_tasks"]


@pytest.mark.parametrize(("most", "needs_view"), [(0, False), (1, True)])
def test_a_typical_task_with_a_limit_for_each_node_needs_views(most, needs_view):
    typical = load_series.TypicalTasks([a_spec(cpus=1, max_replicas=most)], np.ones(1, np.int64))
    series = create_load_series(typical, all_series=False)
    series.sample(SchedulerHarness(a_node("n0")).seen())
    assert series.needs_view == needs_view
