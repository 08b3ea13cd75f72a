"""Totals cover finite tasks until they end, and custom metrics are independent of each other."""

import json
from types import SimpleNamespace

import pytest
from command_line import run_command

from swarmlab import api
from swarmlab.laboratory import compare, run_workload
from swarmlab.plugin import hookimpl

NODE = "1x8cpu/32GiB@idle_watts=100,price=2"
HEAD = "arrival,lifetime,count,cpus,memory,service"


@pytest.mark.parametrize(
    ("rows", "horizon", "hours", "kwh"),
    [
        (["0,2h,2,4,1GiB,"], "0", 2, 0.36),
        (["0,2h,2,4,1GiB,web"], "0", 2, 0.36),
        (["0,1h,3,4,1GiB,"], "0", 2, 0.32),
        (["0,1h,3,4,1GiB,web"], "0", 2, 0.32),
        (["0,1h,1,4,1GiB,", "0,,1,1,1GiB,web", "0,9h,1,99,1GiB,huge"], "0", 1, 0.15),
        (["0,2h,2,4,1GiB,"], "30m", 0.5, 0.09),
    ],
)
def test_energy_and_cost_last_until_the_finite_tasks_end(table, rows, horizon, hours, kwh):
    metrics = run_workload(table(HEAD, *rows), NODE, plugins="power", horizon=horizon, skip_estimates=True).metrics
    found = [metrics[name] for name in ("node_hours", "node_cost", "energy_kwh")]
    assert found == pytest.approx([hours, 2 * hours, kwh], rel=0.003)


def test_the_meter_changes_neither_the_means_nor_the_final_placement(table):
    words = ["sim", "run", table(HEAD, "0,2h,2,2,1GiB,web"), "--placement", "--explain=web", "-o", "json"]
    result = json.loads(run_command([*words, "--cluster", NODE]).out)
    assert (result["tasks"], result["metrics"]["allocation_cpu"]) == ({"web": {"node-1": 2}}, 0.5)


def test_the_final_view_keeps_its_usage_samples(table):
    @hookimpl
    def swarmlab_metrics(view):
        return {"used": float(view.usage().nano_cpus.sum()) / 1e9}

    workload = f"{table(HEAD, '0,3h,1,2,1GiB,web')} | usage:cpu=0.5,daily=0,bursts=0,span=10m"
    plain, metered = (
        run_workload(workload, node, plugins=swarmlab_metrics, skip_estimates=True) for node in ("1x8cpu/32GiB", NODE)
    )
    assert metered.metrics["node_hours"] == pytest.approx(3, rel=0.01)
    assert metered.metrics["used"] == plain.metrics["used"] < 2


def test_totals_that_omit_a_long_queue_are_not_compared(table):
    workload = table(HEAD, "0,1h,1002,8,1GiB,")
    settings = {"candidate": "binpack", "seeds": 1, "skip_estimates": True}
    assert "omit unfinished work" in str(run_workload(workload, NODE, skip_estimates=True).notes)
    with pytest.raises(api.InvalidSpec, match="set --horizon"):
        compare(workload, NODE, **settings)
    assert compare(workload, NODE, horizon="6m", **settings).runs[0]["node_hours"] == pytest.approx(0.1)


class Tasks:
    @hookimpl
    def swarmlab_measure(self, view):
        return {"total": float(view.nodes.tasks.sum())}


def late(action):
    """Return a plugin whose metric calls `action` once the cluster has grown."""

    def measure(view):
        if view.nodes.tasks.sum() == 3:
            action(view)
        return {"late": 1.0}

    return SimpleNamespace(swarmlab_measure=hookimpl(measure))


def throw(error):
    raise error


@pytest.fixture
def growing(table):
    return table(HEAD, "0,,1,1,1GiB,web", "0,10,1,1,1GiB,gone", "20,,2,1,1GiB,web", "40,,1,1,1GiB,db")


@pytest.mark.parametrize(
    "action",
    [
        lambda view: view.group_of("gone"),
        lambda view: view.group_of("db"),
        lambda _: throw(api.MetricUnavailable("no")),
    ],
)
def test_a_skipped_sample_affects_only_its_own_plugin(growing, action):
    alone = run_workload(growing, NODE, plugins=Tasks, skip_estimates=True)
    both = run_workload(growing, NODE, plugins=[late(action), Tasks], skip_estimates=True)
    assert both.series["total"] == alone.series["total"]
    assert [note.partition(" has")[0] for note in both.notes] == ["The custom metric late"]


@pytest.mark.parametrize("action", [lambda view: view.group_of("wbe"), lambda _: throw(api.NotFound("wbe"))])
def test_what_never_existed_fails_the_run(growing, action):
    with pytest.raises(api.PluginError, match="wbe"):
        run_workload(growing, NODE, plugins=late(action))


def test_a_failing_copy_leaves_the_other_copies_their_values(growing):
    class Broken:
        @hookimpl
        def swarmlab_score(self, node):
            self.state = 1
            return 0

        @hookimpl
        def swarmlab_observe(self, decision):
            assert self.state

        @hookimpl
        def swarmlab_measure(self, view):
            return {"state": self.state}

    class Counting:
        seen = 0

        @hookimpl
        def swarmlab_observe(self, decision):
            self.seen += 1

        @hookimpl
        def swarmlab_measure(self, view):
            return {"seen": self.seen}

    def measure(*plugins):
        return compare(growing, NODE, candidate_plugins=plugins, seeds=1, skip_estimates=True).runs[0]["seen"]

    assert measure(Broken, Counting) == measure(Counting, Broken) == measure(Counting) > 0
