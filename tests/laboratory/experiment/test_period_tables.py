"""`task_periods.csv` and `node_periods.csv`: their rows, and the ways to get them."""

import csv
import gc
import stat
import tempfile
import tracemalloc
from pathlib import Path

import pandas as pd
import pytest
from support.command_line import run_command

from swarmlab import api
from swarmlab.laboratory import compare, load_result, load_runs, run_workload
from swarmlab.laboratory.ab import trial_folder
from swarmlab.laboratory.ab.trial_folder import TrialFolder
from swarmlab.laboratory.experiment import period_tables
from swarmlab.laboratory.experiment.execution import results
from swarmlab.laboratory.experiment.players import player
from swarmlab.laboratory.experiment.runs import Interrupted, Run
from swarmlab.laboratory.experiment.simulate import simulate

TABLES = ("task_periods", "node_periods")
TASKS, CLUSTER = "poisson:rate=1/s,tasks=12,lifetime=exponential:5s", "2x2cpu/8GiB"
POLICIES = Path(__file__).parents[3] / "examples" / "policies"
JOBS = "poisson:rate=30/h,tasks=30,lifetime=exponential:10m | jobs:request=uniform:1:2"


@pytest.fixture(autouse=True)
def in_own_directory(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)


def record(workload, cluster="", **options):
    return run_workload(workload, cluster, period_tables=True, skip_estimates=True, **options)


def play(services, *events, nodes=2, strategy="spread"):
    text = (
        f"nodes: [{{name: w, count: {nodes}}}]\nservices: {{{services}}}\nevents: [{', '.join(events)}]\nuntil: 90s\n"
    )
    Path("story.yml").write_text(text)
    return record("story.yml", strategy=strategy)


def play_table(text, cluster, **options):
    Path("input.csv").write_text(text)
    return record("input.csv", cluster, **options)


def select(rows, *columns):
    return sorted((tuple(row[column] for column in columns) for row in rows), key=str)


def run_sim(*flags, workload=TASKS, cluster=CLUSTER):
    return run_command(["sim", "run", "--workload", workload, "--cluster", cluster, "--skip-estimates", *flags])


def run_ab(*flags):
    words = ["ab", "--workload", TASKS, "--cluster", CLUSTER, "--candidate=binpack", "--seeds=2", "--report-only"]
    return run_command([*words, "--skip-estimates", *flags])


# --- rows


def test_the_rows_of_a_backlog():
    result = play_table("arrival,lifetime,cpus\n1,10,2\n2,100,2\n3,5,2\n4,5,9\n", "1x2cpu/8GiB", horizon="20s")
    times = "arrival_seconds", "placed_seconds", "start_seconds", "end_seconds", "release_seconds"
    assert select(result.task_periods, *times, "node", "cpus", "mode", "end_cause") == [
        (1, 1, 1, 11, 11, "node-1", 2, "standalone", "finished"),
        (2, 11, 11, 20, 20, "node-1", 2, "standalone", "run_ended"),
        (3, None, None, 20, None, None, 2, "standalone", "run_ended"),
        (4, None, None, 20, None, None, 9, "standalone", "rejected"),
    ]
    assert select(result.node_periods, "node", "start_seconds", "end_seconds", "state", "failed", "cpus", "memory") == [
        ("node-1", 0, 20, "ready", False, 2, 8 << 30)
    ]


@pytest.mark.parametrize("cluster", ["1x2cpu/8GiB", "2x1cpu/8GiB"])
@pytest.mark.parametrize(
    ("text", "horizon", "wanted"),
    [
        ("job,arrival,lifetime,cpus,count\na,0,50,1,2\nhuge,1,5,9,1\nb,2,5,1,1\n", 0, [0, 0, 48, None]),
        ("job,arrival,lifetime,cpus,count\na,0,50,1,2\nb,2,5,1,1\n", "20s", [0, 0, 18]),
        ("job,arrival,lifetime,cpus,count,cancel_after\na,0,50,1,2,\nb,2,5,1,1,10\n", 0, [0, 0, None]),
        ("arrival,lifetime,cpus\n0,50,1\n0,60,1\n2,5,1\n", 0, [0, 0, 48]),
    ],
    ids=["rejected", "horizon", "cancelled", "tasks"],
)
def test_pending_seconds_are_those_of_the_metrics(text, horizon, wanted, cluster):
    result = play_table(text, cluster, **({"horizon": horizon} if horizon else {}))
    assert [wait for [wait] in select(result.task_periods, "pending_seconds")] == wanted
    assert result.metrics["pending_seconds_p99"] == max(wait or 0 for wait in wanted)


def test_a_task_that_never_starts_is_pending_until_its_last_chance():
    result = play_table("arrival,lifetime,cpus,count\n0,,1,1\n0,500,1,1\n2,5,2,1\n", "1x2cpu/8GiB")
    [row] = [row for row in result.task_periods if row["node"] is None]
    assert row["pending_seconds"] == result.metrics["pending_seconds_p99"] < row["end_seconds"] - 2


def test_a_start_delay_is_pending_time():
    Path("delay.py").write_text(
        "from swarmlab.plugin import hookimpl\n\n@hookimpl\ndef swarmlab_start_delay():\n    return 7\n"
    )
    result = play_table("arrival,lifetime,cpus\n1,10,1\n", "1x2cpu/8GiB", plugins="./delay.py")
    assert result.task_periods[0]["pending_seconds"] == result.metrics["pending_seconds_p99"] == 7


def test_only_a_replica_that_fits_on_no_machine_is_rejected():
    result = play_table("arrival,cpus,service\n0,2,web\n1,2,web\n2,9,huge\n", "1x2cpu/8GiB", horizon="20s")
    assert select(result.task_periods, "service", "node", "end_cause") == [
        ("huge", None, "rejected"),
        ("web", "node-1", "run_ended"),
        ("web", None, "run_ended"),
    ]


def test_an_interrupted_run_invents_no_ends():
    def interrupt(_share):
        raise KeyboardInterrupt

    Path("input.csv").write_text("arrival,lifetime,cpus\n0,500,1\n400,5,1\n")
    with pytest.raises(Interrupted) as caught:
        simulate(Run(workload="input.csv", cluster=CLUSTER, strategy="spread", period_tables=True), progress=interrupt)
    [row] = caught.value.outcome.task_periods
    assert (row["start_seconds"], row["end_cause"]) == (0, "run_ended")
    assert row["end_seconds"] < 400


def test_jobs_that_never_enter_the_cluster_have_rows():
    head = "job,arrival,lifetime,cpus,dependencies,cancel_after\n"
    result = play_table(head + "a,0,50,2,,\nhuge,1,5,9,,\nafter,2,5,1,huge,\nhasty,3,5,1,,10\n", "1x2cpu/8GiB")
    assert select(result.task_periods, "job", "arrival_seconds", "end_seconds", "end_cause") == [
        ("a", 0, 50, "finished"),
        ("after", 2, 2, "never_eligible"),
        ("hasty", 3, 13, "cancelled"),
        ("huge", 1, 1, "rejected"),
    ]


@pytest.mark.parametrize(
    ("events", "cause"),
    [
        (["{at: 10s, stop: w1}"], "node_lost"),
        (["{at: 10s, stop: w1}", "{at: 12s, start: w1}"], "node_lost"),
        (["{at: 10s, drain: w1}"], "drained"),
        (["{at: 10s, update: {web: {image: 'app:2'}}}"], "updated"),
    ],
)
def test_a_replacement_names_its_predecessor(events, cause):
    result = play("web: {}", "{at: 5s, join: {name: x}}", *events, nodes=1)
    old, new = sorted(result.task_periods, key=lambda row: row["arrival_seconds"])
    assert (old["arrival_cause"], old["end_cause"], old["predecessor"]) == ("new", cause, None)
    assert (new["arrival_cause"], new["end_cause"], new["predecessor"]) == ("replacement", "run_ended", old["task"])


def test_a_move_and_a_new_replica_in_a_freed_slot():
    events = "{at: 5s, join: {name: x}}", "{at: 40s, scale: {web: 0}}", "{at: 50s, scale: {web: 1}}"
    result = play("web: {replicas: 2}", *events, nodes=1, strategy="rebalance")
    assert select(result.task_periods, "arrival_cause", "end_cause") == [
        ("move", "scaled_down"),
        ("new", "moved"),
        ("new", "run_ended"),
        ("new", "scaled_down"),
    ]
    assert [row["arrival_cause"] for row in result.task_periods if row["pending_seconds"] is None] == ["move"]


def test_a_job_that_loses_one_of_its_nodes():
    Path("trace").mkdir()
    Path("trace/machines.csv").write_text("name,cpus,memory\na,2,8GiB\nb,2,8GiB\n")
    Path("trace/tasks.csv").write_text("job,arrival,lifetime,cpus,count\npair,0,100,2,2\n")
    Path("trace/events.csv").write_text("at,machine,event\n10,a,stop\n40,a,start\n")
    rows = record("trace").task_periods
    assert select(rows, "node", "arrival_cause", "arrival_seconds", "start_seconds", "end_cause") == [
        ("a", "new", 0, 0, "node_lost"),
        ("a", "replacement", 25, 40, "finished"),
        ("b", "new", 0, 0, "peer_lost"),
        ("b", "replacement", 25, 40, "finished"),
    ]


def test_a_global_task_restarts_on_its_node_after_a_sleep():
    Path("stack.yml").write_text("services:\n  agent: {image: a, deploy: {mode: global}}\n")
    Path("late.csv").write_text("arrival,lifetime,cpus\n500,10,1\n")
    result = record(
        "stack.yml + late.csv", "1x2cpu/8GiB@boot_time=20s", plugins="sleep", parameters={"sleep.idle_seconds": 60}
    )
    first, second = [row for row in result.task_periods if row["mode"] == "global"][:2]
    assert (first["end_cause"], second["arrival_cause"], second["predecessor"]) == (
        "node_off",
        "restart",
        first["task"],
    )
    assert (second["start_seconds"], second["pending_seconds"]) == (520, None)
    assert [row["state"] for row in result.node_periods][:4] == ["ready", "off", "booting", "ready"]


def test_the_periods_of_a_node():
    events = ["{at: 10s, label: {w1: {rack: a}}}", "{at: 20s, pause: w1}", "{at: 25s, drain: w1}"]
    events += ["{at: 30s, activate: w1}", "{at: 40s, stop: w1}", "{at: 80s, start: w1}"]
    result = play("agent: {mode: global}", *events, nodes=1)
    rows = [row for row in result.node_periods if row["end_seconds"] - row["start_seconds"] > 1]
    assert [(row["state"], row["failed"], row["label.rack"]) for row in rows] == [
        ("ready", False, None),
        ("ready", False, "a"),
        ("paused", False, "a"),
        ("drained", False, "a"),
        ("ready", False, "a"),
        ("ready", True, "a"),
        ("down", True, "a"),
        ("ready", False, "a"),
    ]
    assert set(select(result.task_periods, "mode", "slot")) == {("global", None)}


@pytest.mark.parametrize(
    ("workload", "queue", "cause"),
    ids=["rigid", "elastic"],
    argvalues=[(JOBS, "srtf", "preempted"), (f"{JOBS} | elastic:max=3", str(POLICIES / "equal_shares.py"), "resized")],
)
def test_a_pool_has_the_rows_of_a_whole_cluster(workload, queue, cause, monkeypatch):
    def list_stays():
        rows = record(workload, "1x3cpu/64GiB", queue=queue, horizon="1h").task_periods
        return sorted(rows, key=lambda row: row["task"])

    monkeypatch.setattr(player, "found_virtual_cluster", None)
    of_pool = list_stays()
    monkeypatch.undo()
    monkeypatch.setattr(player, "is_pool_run", lambda *_: False)
    assert of_pool == list_stays()
    assert {cause, "finished", "run_ended"} <= {row["end_cause"] for row in of_pool}


# --- ways to get them


def test_recording_changes_no_result_and_needs_a_request():
    plain, recorded = run_workload(TASKS, CLUSTER, skip_estimates=True), record(TASKS, CLUSTER)
    assert (plain.log_sha256, plain.series) == (recorded.log_sha256, recorded.series)
    assert not plain.packed_tables
    with pytest.raises(api.NotFound, match=r"no task_periods\.csv.*period_tables=True"):
        _ = plain.task_periods
    with pytest.raises(api.NotFound, match=r"no node_periods\.csv.*output=DIR"):
        _ = compare(TASKS, CLUSTER, candidate="binpack", seeds=2, skip_estimates=True).node_periods


@pytest.mark.long
def test_all_ways_give_the_same_tables(monkeypatch):
    wanted = record(TASKS, CLUSTER, strategy="binpack", seed=2)
    monkeypatch.setattr(period_tables, "_BLOCK_ROWS", 4)
    assert run_sim("--strategy=binpack", "--seed=2", "--output=sim").code == 0
    assert run_ab("--jobs=2", "--output=ab").code == 0
    compared = compare(TASKS, CLUSTER, candidate="binpack", seeds=2, skip_estimates=True, output="python", cache=False)
    for table in TABLES:
        rows = getattr(wanted, table)
        assert getattr(load_result("sim"), table) == getattr(load_result("ab/binpack/seed-2"), table) == rows
        assert getattr(compared, table) == [row for run in load_runs("ab") for row in getattr(run.result, table)]
        assert Path(f"ab/{table}.csv").read_bytes() == Path(f"python/{table}.csv").read_bytes()
        frame = pd.read_csv(f"sim/{table}.csv").dropna(axis=1, how="all")
        pd.testing.assert_frame_equal(frame, pd.DataFrame(rows).dropna(axis=1, how="all"))
        for folder in "sim", "ab", "ab/binpack/seed-2":
            assert stat.S_IMODE(Path(folder, f"{table}.csv").stat().st_mode) == 0o600


@pytest.mark.parametrize("flags", [["--output=second"], ["--output=first", "--resume", "--no-cache"]])
def test_reused_runs_have_their_tables(flags, run_cache):
    run_ab("--jobs=1", "--output=first")
    wanted = [Path(f"first/{table}.csv").read_text() for table in TABLES]
    for path in Path("first").rglob("*_periods.csv"):
        path.unlink()
    assert "Reused 4 of 4 runs" in run_ab("--jobs=1", *flags).err
    assert [Path(flags[0].partition("=")[2], f"{table}.csv").read_text() for table in TABLES] == wanted
    assert wanted[0].count("\n") == 1 + 4 * 12


def test_a_comparison_finds_its_tables_from_another_directory(monkeypatch):
    compared = compare(TASKS, CLUSTER, candidate="binpack", seeds=2, skip_estimates=True, output="python", cache=False)
    monkeypatch.chdir("python")
    assert len(compared.task_periods) == 4 * 12


def test_with_a_page_all_runs_have_tables_and_the_first_ones_have_samples():
    assert run_ab("--jobs=1", "--html=page.html", "--output=ab").code == 0
    found = {(run.seed, run.result.run.samples, len(run.result.task_periods)) for run in load_runs("ab")}
    assert found == {(1, True, 12), (2, False, 12)}


def test_runs_with_other_labels_and_resources_share_one_table():
    run_ab("--jobs=1", f"--candidate-cluster={CLUSTER}/gpu=2@rack=-a", "--output=ab")
    rows = period_tables.read_table(Path("ab/node_periods.csv"))
    assert set(select(rows, "resource.gpu", "label.rack")) == {(0, None), (2, "-a")}


def test_an_arm_of_an_earlier_release_is_named_as_missing():
    folder = TrialFolder(Path("ab"), [TASKS], {"old": "spread@v1", "new": "spread"})
    folder.add(0, "old", run_workload(TASKS, CLUSTER, skip_estimates=True))
    folder.add(0, "new", record(TASKS, CLUSTER))
    folder.finish()
    assert list(folder.arms_without_tables) == ["spread@v1"]
    assert set(pd.read_csv("ab/task_periods.csv").arm) == {"new"}


def test_text_of_users_is_no_formula():
    name = '=1+1,"x"\ny'
    with Path("input.csv").open("w", newline="") as file:
        csv.writer(file).writerows([("job", "arrival", "lifetime", "cpus"), (name, 0, 5, 1)])
    assert run_sim("--output=sim", workload="input.csv", cluster="1x2cpu/8GiB@rack=-a").code == 0
    assert pd.read_csv("sim/task_periods.csv").job.tolist() == [f"'{name}"]
    assert pd.read_csv("sim/node_periods.csv")["label.rack"].tolist() == ["'-a"]
    assert load_result("sim").task_periods[0]["job"] == name


@pytest.mark.parametrize("command", [run_sim, run_ab])
@pytest.mark.parametrize("table", TABLES)
def test_a_table_of_the_user_stays(command, table):
    own = Path(f"{table}.csv")
    own.write_text("node,start_seconds\na,1\n")
    assert "would be lost" in command("--output=.").err
    assert own.read_text() == "node,start_seconds\na,1\n"


@pytest.mark.parametrize(
    ("command", "file"),
    [
        (run_sim, "task_periods.csv"),
        (run_sim, "node_ids.csv"),
        (run_ab, "node_periods.csv"),
        (run_ab, "runs.csv"),
        (run_ab, "spread/seed-1/task_periods.csv"),
    ],
)
def test_a_table_with_a_column_of_the_user_stays(command, file):
    command("--output=results")
    path = Path("results", file)
    pd.read_csv(path).assign(note="mine").to_csv(path, index=False)
    assert f"{path} is not a result of such a run and would be lost" in command("--output=results").err
    assert "mine" in path.read_text()


def test_tables_with_labels_and_resources_are_replaced():
    Path("nodes.csv").write_text('name,cpus,memory,gpu,labels\nn,2,8GiB,1,"a,b=c"\n')
    assert [run_sim("--output=results", cluster="nodes.csv").code for _ in range(2)] == [0, 0]


def test_a_single_run_keeps_the_tables_of_an_ab_test():
    run_ab("--jobs=1", "--output=results")
    wanted = Path("results/task_periods.csv").read_text()
    assert "has the results of `ab`, which would be lost" in run_sim("--output=results").err
    assert Path("results/task_periods.csv").read_text() == wanted
    assert run_ab("--jobs=1", "--output=results", "--resume").code == 0


@pytest.mark.parametrize("text", ["run,score\n", "x" * 200_000, ""], ids=["table", "long", "empty"])
def test_a_single_run_ignores_the_runs_csv_of_a_user(text):
    Path("runs.csv").write_text(text)
    assert run_sim("--output=.").code == 0


def test_an_ab_test_keeps_the_tables_of_a_single_run():
    run_sim("--output=results")
    assert "is a result of `sim run` and would be lost" in run_ab("--output=results").err
    assert len(load_result("results").task_periods) == 12


@pytest.mark.parametrize(
    ("text", "error"), [(None, api.NotFound), ("", api.InvalidSpec), ("a,b\n1\n", api.InvalidSpec)]
)
def test_a_damaged_table_is_named(text, error):
    run_sim("--output=sim")
    path = Path("sim/task_periods.csv")
    path.unlink() if text is None else path.write_text(text)
    with pytest.raises(error, match=r"sim/task_periods\.csv: "):
        _ = load_result("sim").task_periods


@pytest.fixture
def saved_tables(tmp_path, monkeypatch):
    """For each saved table: its bytes in memory, and the number of tables in the temporary directory then."""
    scratch, found, save = tmp_path / "scratch", [], results.save

    def count_and_save(result, *arguments, **options):
        spooled = len(list(scratch.rglob("task_periods.csv.blocks")))
        found.extend((len(table.blocks), spooled) for table in result.packed_tables.values())
        save(result, *arguments, **options)

    scratch.mkdir()
    monkeypatch.setattr(tempfile, "tempdir", str(scratch))
    monkeypatch.setattr(results, "save", count_and_save)
    monkeypatch.setattr(trial_folder, "save", count_and_save)
    yield found
    assert not list(scratch.rglob("*.blocks"))


@pytest.mark.parametrize("flag", ["--scenario", "--workload"])
def test_the_rows_of_a_scenario_are_not_in_memory(flag, saved_tables):
    Path("story.yml").write_text("nodes: [{name: w}]\nservices: {web: {}}\nuntil: 10s\n")
    assert run_command(["sim", "run", flag, "story.yml", "--skip-estimates", "--output=sim"]).code == 0
    assert saved_tables == [(0, 1)] * 2


def test_the_rows_of_new_cached_and_resumed_runs_are_not_in_memory(saved_tables, run_cache):
    run_ab("--jobs=1", "--output=first")
    assert "Reused 4" in run_ab("--jobs=1", "--output=second").err
    assert "Reused 4" in run_ab("--jobs=1", "--output=second", "--resume", "--no-cache").err
    compare(TASKS, CLUSTER, candidate="binpack", seeds=2, skip_estimates=True, output="python", cache=False)
    assert saved_tables == [(0, 1)] * 2 * 4 * 4


def test_a_stored_run_with_damaged_rows_is_repeated():
    run_ab("--jobs=1", "--no-cache", "--output=ab")
    wanted, stored = Path("ab/task_periods.csv").read_text(), min(Path("ab/.runs").iterdir())
    stored.write_bytes(stored.read_bytes()[:-10])
    assert "Reused 3 of 4" in run_ab("--jobs=1", "--no-cache", "--output=ab", "--resume").err
    assert Path("ab/task_periods.csv").read_text() == wanted


def test_spooled_rows_take_no_memory(tmp_path):
    packer = period_tables.TablePacker(period_tables.NODES, tmp_path)
    tracemalloc.start()
    for number in range(10_000):
        packer.add(f"n{number**3},0,1,ready,False,True", (("cpus", number),), dict)
    table = packer.finish()
    gc.collect()  # It empties the interpreter's free lists.
    size, _ = tracemalloc.get_traced_memory()
    tracemalloc.stop()
    assert size < Path(table.spool).stat().st_size / 2
    assert Path(table.spool).stat().st_size < 10_000 * 20, "the rows are compressed together"
    assert (
        sum(part.count("\n") for part in period_tables.unpack_csv(period_tables.NODES, table, ("w", "a", 0))) == 10_001
    )
