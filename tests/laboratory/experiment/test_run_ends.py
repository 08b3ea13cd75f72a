"""A run follows its waiting tasks, and nothing in its result is later than its period."""

import json
from types import SimpleNamespace

import pytest
from msgspec.structs import replace
from support.command_line import run_command

from swarmlab import api
from swarmlab.laboratory import run_workload
from swarmlab.laboratory.experiment.execution import results
from swarmlab.laboratory.experiment.meters import reason_recorder
from swarmlab.laboratory.experiment.meters.task_meter import TaskMeter
from swarmlab.laboratory.experiment.runs import WITHOUT_ESTIMATES, Interrupted, Run
from swarmlab.laboratory.experiment.simulate import simulate
from swarmlab.laboratory.traces import MachineEvent
from swarmlab.laboratory.traces.sources import open_trace
from swarmlab.plugin import hookimpl
from swarmlab.plugin_host.host import Host
from swarmlab.scheduling.moves import MOVE_FROM
from swarmlab.testing import a_node, a_service, a_task

HEAD = "arrival,lifetime,count,cpus,service"
NODE = "1x4cpu/8GiB"


def a_run(workload, **more):
    return Run(**{"workload": workload, "cluster": NODE, "strategy": "spread", "metrics": WITHOUT_ESTIMATES, **more})


@pytest.fixture
def stuck(table):
    """The fourth task starts after 100 s, and the last one never does. The third one ends after ten hours."""
    return table(HEAD, "0,,1,1,", "0,100,1,2,", "0,10h,1,1,", "1,50,1,2,", "2,1,1,4,")


def test_a_result_records_and_stores_its_periods(stuck, tmp_path):
    results.save(simulate(a_run(stuck, cluster=f"{NODE}@idle_watts=1")), tmp_path)
    result = results.load(tmp_path)
    seconds = {period: end / api.SECOND for period, end in result.ends.items()}
    assert seconds == {"averages": 105, "starts": 36_030, "totals": 36_000}
    assert (result.metrics["unplaced"], result.lower_bounds) == (0.2, ("makespan_seconds",))


@pytest.mark.parametrize("block", [2, 2000])
def test_the_records_end_with_the_averages(stuck, monkeypatch, block):
    monkeypatch.setattr(reason_recorder, "_BLOCK", block)
    run = a_run(stuck, samples=True, scene=True, reasons=True)
    followed = simulate(run)
    cut = simulate(replace(run, horizon=followed.ends["averages"]))
    assert followed.log_sha256 == cut.log_sha256
    assert (followed.reasons.waits, followed.reasons.placements) == (cut.reasons.waits, cut.reasons.placements)
    assert (followed.samples, followed.scene.json) == (cut.samples, cut.scene.json)
    assert 100 < followed.scene.series["placed"][-1][0] < 107.2
    assert len(followed.scene.series["placed"]) < 400


def test_the_placement_is_that_after_the_last_start(table):
    workload = table(HEAD, "0,100,1,4,first", "1,100,2,2,second", "2,,1,9,huge")
    words = ["sim", "run", workload, "--cluster", NODE, "--placement", "--explain=first", "--explain=second"]
    result = json.loads(run_command([*words, "--skip-estimates", "-o", "json"]).out)
    assert result["tasks"] == {"huge": {"(pending)": 1}, "second": {"node-1": 2}}
    assert [one["verdict"] for one in result["explanations"].values()] == ["placed", "placed"]


@pytest.mark.slow
def test_an_export_thins_out_its_scrapes_in_a_backlog(table, tmp_path):
    words = ["sim", "run", table(HEAD, "0,12h,2,4,"), "--cluster", NODE, "--skip-estimates"]
    run_command([*words, "--export", "openmetrics", f"{tmp_path}/run.om"])
    assert 1400 < (tmp_path / "run.om").read_text().count("\nswarmlab_raft_leader") < 1500


@pytest.mark.slow
def test_an_export_ends_with_the_averages(stuck, tmp_path):
    run_command(["sim", "run", stuck, "--cluster", NODE, "--export", "openmetrics", f"{tmp_path}/run.om"])
    assert (tmp_path / "run.om").read_text().count("\nswarmlab_raft_leader") == 8


def test_a_task_that_starts_just_after_the_planned_end_is_followed(table):
    result = simulate(a_run(table(HEAD, "0,6.5,1,4,", "1,,1,4,")))
    assert (result.metrics["unfinished"], result.ends["averages"]) == (0, api.seconds(11.5))


def test_a_replica_that_fits_nowhere_is_not_followed(table):
    assert simulate(a_run(table(HEAD, "0,9h,1,1,", "0,,2,9,huge"))).ends["starts"] == api.seconds(5)


def test_a_global_task_that_fits_nowhere_hides_no_waiting_task(table):
    trace = open_trace(table(HEAD, "0,,1,9,agent", "0,60,2,4,web") + " | machines:3x4cpu/8GiB")
    agent = replace(
        trace.kinds[0], rules=replace(a_service("agent").spec, replicated=None, global_=api.GlobalService())
    )
    events = tuple(MachineEvent(at=0, machine=machine, event="stop") for machine in (1, 2))
    trace = replace(trace, kinds=(agent, trace.kinds[1]), events=events)
    assert simulate(a_run("given", cluster=""), trace=trace).metrics["placed"] == 2


def test_a_node_that_changes_while_it_is_down_loses_its_tasks_once():
    down = replace(a_node("n1"), status=api.NodeStatus(state=api.NodeState.DOWN))
    task = a_task("t", a_service("web"), node="n1", state=api.TaskState.RUNNING)
    meter = TaskMeter(SimpleNamespace(events=SimpleNamespace(start=0), host=Host.load("spread")), 0)
    changes = [api.Change(api.ChangeKind.UPDATED, down, old) for old in (a_node("n1"), down)]
    meter.on_commit(SimpleNamespace(changes=changes, view=SimpleNamespace(tasks_on=lambda _: [task])))
    assert meter.restarts == 1


def test_moves_do_not_extend_the_averages(table):
    trace = open_trace(table(HEAD, "0,,4,1,web", "0,1h,1,0.1,", "0,,2,3,", "1,,1,7,") + " | machines:2x8cpu/8GiB")
    trace, clusters = replace(trace, events=(MachineEvent(at=api.seconds(9), machine=1, event="start"),)), []
    run = a_run("given", cluster="", strategy="rebalance", parameters={"rebalancer.return-wait": "5m"})
    result = simulate(run, trace=trace, watch=lambda cluster, _: clusters.append(cluster))
    assert clusters[0].moves
    assert (result.ends["averages"], result.metrics["moves"]) == (api.seconds(14), 0)


def test_the_new_task_of_a_move_is_not_unplaced():
    web = a_service("web")
    task = replace(a_task("t", web), annotations=api.Annotations(labels={MOVE_FROM: "old"}))
    meter = TaskMeter(SimpleNamespace(events=SimpleNamespace(start=0), moves=0, host=Host.load("spread")), 0)
    assert [meter.read([one], 9, 9)["unplaced"] for one in (task, a_task("t", web))] == [0, 1]


def test_a_node_that_fails_while_it_is_off_has_not_booted(table):
    workload = table(HEAD, "0,10,1,1,") + " | failures:mtbf=5h,mttr=1h,span=48h"
    result = simulate(a_run(workload, cluster=f"{NODE}@boot_time=1s", plugins=("sleep",)))
    assert (result.has_outages, result.metrics["boots"]) == (True, 0)


def test_sim_place_shows_what_does_not_fit_at_once(table):
    assert "(pending)" in run_command(["sim", "place", table(HEAD, "0,60,6,2,"), "--cluster", NODE]).out


def test_a_custom_metric_may_fail_only_after_the_averages(stuck):
    def measure(fatal_cpus):
        def swarmlab_measure(view):
            return {"mine": 1 / (int(view.nodes.cpu_free.sum()) - fatal_cpus * 10**9)}

        return run_workload(stuck, NODE, plugins=hookimpl(swarmlab_measure), skip_estimates=True)

    def fail_later(view):
        return {"mine": 1 / (view.now % api.HOUR < 50 * api.SECOND)}

    assert measure(3).metrics["mine"] < 0
    with pytest.raises(api.PluginError, match="ZeroDivisionError"):
        run_workload(stuck, NODE, plugins=SimpleNamespace(swarmlab_measure=hookimpl(fail_later)))


@pytest.mark.slow
def test_a_paper_and_an_evaluation_mark_a_lower_bound(table, tmp_path):
    stuck = table(HEAD, "0,,1,1,", "0,10h,1,1,", "2,1,1,4,", *(f"{minute}m,1,1,1," for minute in range(1, 9)))
    words = ["--workload", stuck, "--cluster", NODE, "--metric=makespan", "--seeds=2", "--jobs=1"]
    run_command(["ab", *words, "--candidate=binpack", f"--paper={tmp_path}/paper"])
    assert (tmp_path / "paper/table.tex").read_text().count(r"\geq 36031") == 2
    assert (tmp_path / "paper/table.csv").read_text().count(",0,makespan_seconds,") == 2
    assert "only a lower bound" in run_command(["evaluate", "binpack", *words]).out


def test_a_backlog_shows_progress_and_can_be_interrupted(table):
    run, shares = a_run(table(HEAD, "0,60,16,1,"), cluster=f"{NODE}@idle_watts=1"), []
    simulate(run, progress=shares.append)
    assert shares == sorted(shares)
    assert {0.4375, 0.625, 0.8125, 1.0} <= set(shares)

    def interrupt(share):
        if share == 0.625:
            raise KeyboardInterrupt

    with pytest.raises(Interrupted) as caught:
        simulate(run, progress=interrupt)
    result = caught.value.outcome
    assert (result.done, result.metrics["unplaced"], result.lower_bounds) == (0.625, 0.5, ("makespan_seconds",))
    assert len(result.ends) == 3
    assert result.metrics["unserved_time"] > 0


@pytest.mark.parametrize(("horizon", "shown"), [("0", " 120 "), ("200s", " 120 "), ("90s", ">= 120 "), ("9s", ">= 69")])
def test_the_makespan_of_unfinished_work_is_marked(table, horizon, shown):
    workload = table(HEAD, "0,60,8,1,", "0,60,1,9,")
    report = run_command(["sim", "run", workload, "--cluster", NODE, "--horizon", horizon, "--skip-estimates"]).out
    [row] = [line for line in report.splitlines() if line.startswith("makespan")]
    assert shown in row
    assert (">=" in row) == (">=" in shown)


@pytest.mark.parametrize(("cpus", "horizon", "is_bound"), [(1, 0, False), (1, 9, True), (9, 0, False)])
def test_an_earlier_result_shows_a_lower_bound_by_its_unfinished_work(table, cpus, horizon, is_bound):
    result = simulate(a_run(table(HEAD, "0,60,8,1,", f"0,60,1,{cpus},"), horizon=api.seconds(horizon)))
    result = replace(result, lower_bounds=None)
    assert (result.is_lower_bound("makespan_seconds"), result.is_lower_bound("placed")) == (is_bound, False)


@pytest.mark.slow
@pytest.mark.parametrize(
    ("nodes", "horizon", "rule", "verdict", "bounds"),
    [
        ((1, 2), "0", "--metric=makespan", "better", []),
        ((1, 2), "150s", "--metric=makespan", "inconclusive", ["baseline"]),
        ((1, 2), "30s", "--metric=makespan", "inconclusive", ["baseline", "candidate"]),
        ((1, 2), "30s", "--gate=makespan<=+1%", "inconclusive", ["baseline", "candidate"]),
        ((1, 2), "30s", "--metric=waiting", "better", ["baseline", "candidate"]),
        ((2, 1), "150s", "--metric=makespan", "worse", ["candidate"]),
        ((2, 1), "30s", "--metric=makespan", "worse", ["baseline", "candidate"]),
        ((2, 1), "150s", "--gate=makespan<=+1%", "worse", ["candidate"]),
        ((1, 2), "30s", "--metric=makespan --metric=nodes_used:lower", "worse", ["baseline", "candidate"]),
    ],
)
def test_a_lower_bound_is_never_better_or_the_same(table, nodes, horizon, rule, verdict, bounds):
    clusters = f"--cluster={nodes[0]}x4cpu/8GiB", f"--candidate-cluster={nodes[1]}x4cpu/8GiB"
    words = [
        "ab",
        "--workload",
        table(HEAD, "0,60,16,1,"),
        *clusters,
        *rule.split(),
        f"--horizon={horizon}",
        "--seeds=2",
    ]
    [comparison] = json.loads(run_command([*words, "--jobs=1", "--skip-estimates", "-o", "json"]).out)["comparisons"]
    [makespan] = [effect for effect in comparison["effects"] if effect["metric"] == "makespan_seconds"]
    assert (comparison["verdict"], makespan.get("lower_bounds", [])) == (verdict, bounds)
    assert (makespan["verdict"] == "inconclusive") == ("baseline" in bounds)
    assert all((gate["verdict"] == "failed") == (verdict == "worse") for gate in comparison.get("gates", ()))


@pytest.mark.slow
@pytest.mark.parametrize(
    ("last_row", "metric", "verdict"),
    [
        ("0,60,1,1,", "makespan", "better"),
        ("0,1h,1,5,", "makespan", "inconclusive"),
        ("0,1h,1,9,", "makespan", "better"),
        ("1,60,1,9,", "makespan", "better"),
        ("1h,,1,5,", "makespan", "better"),
        ("1,60,1,4,", "pending_p99", "better"),
    ],
)
def test_a_larger_node_is_never_worse(table, last_row, metric, verdict):
    clusters = "--cluster=1x4cpu/8GiB@idle_watts=1", "--candidate-cluster=1x8cpu/8GiB@idle_watts=1"
    # Most of the work may fit only on the larger node.
    workload = f"{table(HEAD, '0,,1,1,', '0,60,20,1,', last_row)}?invalid=skip"
    words = ["ab", "--workload", workload, *clusters, f"--metric={metric}"]
    assert f"verdict: {verdict}" in run_command([*words, "--seeds=2", "--jobs=1"]).out


@pytest.mark.parametrize("hook", ["swarmlab_measure", "swarmlab_metrics"])
def test_a_plugin_keeps_the_name_of_a_later_metric(table, hook):
    def measure(name):
        plugin = SimpleNamespace(**{hook: hookimpl(lambda view: {name: 7.0})})
        return run_workload(table(HEAD, "0,9,1,1,"), f"{NODE}@idle_watts=1", plugins=plugin, skip_estimates=True)

    assert measure("node_hours").metrics["node_hours"] == 7
    for name in ("unplaced", "imbalance_cpu", "slowdown_mean"):
        with pytest.raises(api.PluginError, match=f"gave {name}, which exists"):
            measure(name)


@pytest.mark.parametrize(
    ("rows", "warmup", "end"), [((), 0, 2), (("0,,1,1,",), 0, 5), (("9,1,1,99,",), 0, 9), ((), 3, 5)]
)
def test_totals_end_with_the_last_task_unless_something_follows(table, rows, warmup, end):
    run = a_run(table(HEAD, "0,2,1,1,", *rows), cluster=f"{NODE}@idle_watts=1", warmup=api.seconds(warmup))
    assert simulate(run).ends["totals"] == api.seconds(end)


def test_services_that_arrive_together_are_planned_together(table):
    """If the replicas came first, they would leave no room for the agent on one node."""
    size = "resources: {reservations: {cpus: '1'}}"
    web, agent = (f"{{image: x, deploy: {{{mode}, {size}}}}}" for mode in ("replicas: 4", "mode: global"))
    stack = table("services:", f"  web: {web}", f"  agent: {agent}", name="stack.yml")
    metrics = simulate(a_run(stack, cluster="2x4cpu/8GiB", strategy="binpack")).metrics
    assert (metrics["placed"], metrics["pending_seconds_p99"]) == (6, 0)


def test_a_single_task_and_a_service_are_planned_together(table):
    assigned = set()

    def count(event):
        assigned.add(sum(task.status.state is api.TaskState.ASSIGNED for task in event.view.tasks()))

    simulate(a_run(table(HEAD, "0,,1,1,", "0,,2,1,web")), watch=lambda cluster, _: cluster.subscribe(count))
    assert assigned == {0, 3}
