"""Totals cover finite tasks until they end, and custom metrics are independent of each other."""

import json
from types import SimpleNamespace

import pytest
from support.command_line import run_command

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


@pytest.mark.parametrize(("lifetime", "horizon", "share"), [("9h", "0", "88.9"), ("90m", "0", ""), ("9h", "5h", "")])
def test_a_note_names_the_horizon_if_most_of_a_total_comes_late(table, lifetime, horizon, share):
    workload = table(HEAD, f"0,{lifetime},1,4,1GiB,", "1h,1s,1,4,1GiB,")
    notes = run_workload(workload, NODE, horizon=horizon, skip_estimates=True).notes
    wanted = f"{share} % of their node hours accrued after the last arrival or start. To leave that out, set --horizon"
    assert [wanted in note for note in notes] == ([True] if share else [])


@pytest.mark.slow
def test_a_late_total_of_any_seed_is_reported_and_its_decisions_count(tmp_path):
    for seed, lifetime in enumerate(["2s", "9h", "8h"], 1):
        (tmp_path / f"day{seed}.csv").write_text(f"{HEAD}\n0,{lifetime},1,4,1GiB,\n")
    words = ["ab", f"--workload={tmp_path}/day{{seed}}.csv", "--cluster=2x8cpu/8GiB@boot_time=1s", "--seeds=3"]
    report = run_command([*words, "--candidate-plugin=sleep", "--metric=node_hours", "--jobs=1", "-o", "wide"]).out
    assert "at seed 2: Totals such as energy" in report
    assert "at seed 3" not in report
    assert "the same decisions" not in report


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
