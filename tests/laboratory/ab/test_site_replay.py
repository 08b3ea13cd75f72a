"""Arms with their own clusters, the gap between a replay and its log, and the waits of users and accounts."""

import json

import pytest
from support.command_line import run_command

from swarmlab.laboratory.ab.site_replay import measure_gap, summarize_waits
from swarmlab.laboratory.experiment.runs import Run, RunResult
from swarmlab.plugin import JobResult

MORE_NODES = ("--queue", "fcfs", "--candidate-cluster", "2x1cpu/1GiB")


def compare(folder, *flags, step=100, cluster="1x1cpu/1GiB"):
    """Four jobs of 100 s arrive together. In the log, they start `step` seconds apart."""
    rows = [f"{job},0,100,100,1,{user},lab,{job * step}" for job, user in enumerate(("ada", "ada", "ada", "<b>"))]
    (folder / "log.csv").write_text("\n".join(["job,arrival,lifetime,requested,cpus,user,account,wait", *rows]))
    setting = ("--workload", str(folder / "log.csv"), "--cluster", cluster, "--seeds", "2", "--jobs", "1")
    return run_command(["ab", *setting, *flags])


def test_the_gap_comes_first_and_each_group_has_its_change(tmp_path):
    code, output, _ = compare(tmp_path, *MORE_NODES, "--json", str(tmp_path / "json"))
    assert code == 0
    assert output.partition("\n* ")[2].startswith(
        "The baseline's replay is close to the log: its mean wait is 150 s against a recorded 150"
    )
    [comparison] = json.loads((tmp_path / "json").read_text())["comparisons"]
    assert comparison["candidate"] == "fcfs on 2x1cpu/1GiB"
    waits = [(one["metric"], one["baseline"], round(one["candidate"])) for one in comparison["waits"]]
    assert waits == [("all jobs", 150, 50), ("account lab", 150, 50), ("user ada", 100, 33), ("user <b>", 300, 100)]


def test_each_report_says_that_the_replay_is_far_off(tmp_path):
    kinds = ("markdown", "html", "junit", "json", "openmetrics", "csv")
    output = compare(tmp_path, *MORE_NODES, *(f"--{kind}={tmp_path / kind}" for kind in kinds), step=400).out
    texts = {kind: (tmp_path / kind).read_text() for kind in kinds} | {"terminal": output}
    for kind, text in texts.items():
        assert "user ada" in text
        assert "account lab" in text
        assert kind == "csv" or "may not hold for the real site, since the replay is far from the log" in text
    assert "user <b>" not in texts["html"] + texts["markdown"] + texts["junit"]


@pytest.mark.parametrize(
    ("waits", "rejected", "objection"),
    [
        ((0, 310, 590, 900), (), ""),
        ((0, 600, 1200, 1800), (), "its mean wait is 900 s against a recorded 450 s (+100 %)"),
        ((300, 0, 900, 600), (), "other users wait than in the log"),
        ((600, 900, 0, 300), (), "other jobs wait than in the log"),
        ((0, 300, 600, None), ("3",), "25 % of the jobs fit on no machine"),
    ],
)
def test_a_right_mean_is_not_enough(waits, rejected, objection):
    jobs = tuple(
        JobResult(str(n), f"u{n % 2}", "", 0, 1, 1, 0, None, 0, wait, None, 0, 0, recorded_wait_seconds=300 * n)
        for n, wait in enumerate(waits)
    )
    result = RunResult(run=Run(workload="", strategy=""), metrics={}, log_sha256="", jobs=jobs, rejected_jobs=rejected)
    assert measure_gap([summarize_waits(result)]).objection == objection


def test_a_log_without_waits_has_no_gap(tmp_path):
    output = compare(tmp_path, *MORE_NODES, "--workload", "poisson:tasks=3,memory=1GiB | jobs", "-o", "json").out
    assert [bool(report.get("replay")) for report in json.loads(output)["reports"]] == [True, False]


def test_a_common_setting_of_a_queue_reaches_only_its_arms(tmp_path):
    queues = ("--baseline-queue", "easy++", "--candidate-queue", "fcfs", "-o", "json")
    arms = json.loads(compare(tmp_path, *queues, "--set", "easy++.steps=false").out)["plan"]["arms"]
    assert [bool(arm.get("parameters")) for arm in arms] == [True, False]
    assert "stepz" in compare(tmp_path, *queues, "--set", "easy++.stepz=false").err


def test_the_cycles_of_slurm_give_one_log_its_intervals(tmp_path):
    assert "(?)" in compare(tmp_path, *MORE_NODES).out
    output = compare(tmp_path, *MORE_NODES[2:], "--queue", "slurm", "-owide").out
    assert "(?)" not in output.partition("other metrics")[0]
    assert "the scheduler's cycles at other times" in output


@pytest.mark.parametrize("queue", ["--baseline-queue", "--candidate-queue"])
@pytest.mark.parametrize("cluster", ["--baseline-cluster", "--candidate-cluster"])
def test_arms_with_their_own_clusters_all_need_a_queue(tmp_path, queue, cluster):
    code, _, error = compare(tmp_path, queue, "slurm", cluster, "2x1cpu/1GiB")
    assert code == 2
    assert "wanted: --queue slurm for all arms" in error


def test_an_arm_without_a_queue_is_named(tmp_path):
    assert "spread ran without a queue" in compare(tmp_path, "--baseline-queue", "fcfs").out


def write_site(path, more=""):
    path.write_text(f"NodeName=a CPUs=1 RealMemory=1024 Gres=mps:1\nPartitionName=p Nodes=ALL Default=YES {more}\n")
    return str(path)


def test_plain_machines_beside_a_site_are_refused(tmp_path):
    code, _, error = compare(tmp_path, "--queue", "slurm", "--baseline-cluster", write_site(tmp_path / "old.conf"))
    assert code == 2
    assert "1x1cpu/1GiB lacks the partitions and settings of" in error


@pytest.mark.parametrize(
    ("change", "caveat"),
    [
        ("\nPreemptType=preempt/qos\nNodeName=b CPUs=1", "the replay ignores"),
        pytest.param("MaxTime=1", "the replay ignores", marks=pytest.mark.long),
        pytest.param("PriorityTeir=2", "the replay ignores", marks=pytest.mark.long),
        ("DefMemPerCPU=9", "no decision changed"),
        pytest.param("\nNodeName=b CPUs=1", "", marks=pytest.mark.long),
    ],
)
def test_the_verdict_says_if_a_change_is_not_modelled(tmp_path, change, caveat):
    old, new = write_site(tmp_path / "old.conf"), write_site(tmp_path / "new.conf", change)
    output = compare(tmp_path, "--queue", "slurm", "--candidate-cluster", new, "-o", "json", cluster=old).out
    summary = json.loads(output)["comparisons"][0]["summary"]
    assert caveat in summary
    assert ("ignore" in summary) == bool(caveat)


OWN_MODEL = """
from swarmlab.plugin import Option, hookimpl

class Pbs:
    is_site_model = True

    @hookimpl
    def swarmlab_add_options(self):
        return [Option("colour", "red", "has no effect")]

    @hookimpl
    def swarmlab_schedule(self, turn, options):
        turn.note(options["Pbs.colour"], is_unmodelled=True)
        turn.start_each(turn.waiting)
"""


@pytest.mark.parametrize("cluster", ["1x1cpu/1GiB", "2x1cpu/1GiB"])
def test_any_queue_can_model_a_site(tmp_path, cluster):
    (tmp_path / "own.py").write_text(OWN_MODEL)
    flags = "--queue", f"{tmp_path}/own.py:Pbs", "--candidate-set", "Pbs.colour=blue"
    output = compare(tmp_path, *flags, cluster=cluster).out
    assert output.partition("\n* ")[2].startswith("The baseline's replay is")
    assert "the replay ignores" in output


def test_the_settings_of_a_queue_that_is_a_class_have_its_name(tmp_path):
    (tmp_path / "own.py").write_text(OWN_MODEL)
    queues = "--baseline-queue", "fcfs", "--candidate-queue", f"{tmp_path}/own.py:Pbs"
    assert "Pbs at seed 1: blue" in compare(tmp_path, *queues, "--set", "Pbs.colour=blue").out


def test_a_setting_without_the_name_of_its_queue(tmp_path):
    error = compare(tmp_path, "--queue", "slurm", "--candidate-set", "priorityweightage=0").err
    assert "did you mean slurm.PriorityWeightAge?" in error


@pytest.mark.parametrize(("limit", "is_named"), [("cpu=1", True), ("node=1", True), ("cpu=3", False)])
@pytest.mark.parametrize("queues", [("slurm", "easy"), ("easy", "slurm")])
def test_the_verdict_names_limits_that_bind_one_arm(tmp_path, queues, limit, is_named):
    site = write_site(tmp_path / "site.conf", "\nNodeName=b[1-3] CPUs=1\nAccountingStorageEnforce=limits")
    (tmp_path / "qos").write_text(f"Name|MaxTRESPU\nnormal|{limit}\n")
    flags = "--baseline-queue", queues[0], "--candidate-queue", queues[1], "--set", f"slurm.qos={tmp_path}/qos"
    summary = json.loads(compare(tmp_path, *flags, "-o", "json", cluster=site).out)["comparisons"][0]["summary"]
    assert ("limits held back jobs only under slurm" in summary.partition(". ")[0]) == is_named


def test_the_answer_about_a_site_judges_the_wait_on_one_screen(tmp_path):
    flags = "--queue", "slurm", "--candidate-cluster", write_site(tmp_path / "new.conf", "\nNodeName=b CPUs=1")
    short, wide = (
        compare(tmp_path, *flags, *more, cluster=write_site(tmp_path / "old.conf")).out for more in ((), ("-o", "wide"))
    )
    assert "verdict: better (better: wait_seconds_mean" in short
    assert "not modeled" in short
    assert len(short.splitlines()) <= 25
    assert ("packing" in short, "packing" in wide) == (False, True)


@pytest.mark.parametrize("flag", ["--cluster", "--workload"])
def test_failures_are_kept_or_the_verdict_names_their_arm(tmp_path, flag):
    failing = write_site(tmp_path / "old.conf") + " | failures:mtbf=2m,mttr=20s,span=2h"
    jobs = "poisson:tasks=4,lifetime=10m,cpu=1,memory=1MiB | jobs"
    inputs = ["--workload", jobs, flag, failing] if flag == "--cluster" else [flag, f"{jobs} + {failing}"]
    more = ["--candidate-cluster", write_site(tmp_path / "new.conf", "\nNodeName=b CPUs=1 RealMemory=9")]
    report = json.loads(run_command(["ab", *inputs, *more, "--queue=fcfs", "--seeds=2", "--jobs=1", "-o", "json"]).out)
    restarts = [run["metrics"]["restarts"] for run in report["runs"]]
    assert 0 < restarts[0] != restarts[1]
    assert all(restarts[2:]) == (flag == "--workload")
    assert ("machines fail only for the baseline" in report["comparisons"][0]["summary"]) == (flag == "--cluster")


@pytest.mark.parametrize(
    "cluster", ["2x1cpu/1GiB | failures:span=1h", "{} | failures", "{} | failures:mtbf=1ms,mttr=1ms,span=900h"]
)
def test_failures_that_cannot_occur_are_refused(tmp_path, cluster):
    error = compare(tmp_path, *MORE_NODES, cluster=cluster.format(write_site(tmp_path / "site.conf"))).err
    assert "failures" in error.partition("wanted")[0]


def test_slower_jobs_on_a_site_are_worse_although_none_waits(tmp_path):
    plugin = tmp_path / "slow.py"
    plugin.write_text("from swarmlab.plugin import hookimpl\n@hookimpl\ndef swarmlab_speed(job): return 0.5")
    site = write_site(tmp_path / "site.conf", "\nNodeName=b[1-40] CPUs=1")
    flags = "--queue=slurm", "--seeds=6", "--jobs=1", "--cluster", site, "--candidate-plugin", str(plugin)
    out = run_command(["ab", "--workload", "poisson:tasks=2,lifetime=10m,cpu=1,memory=1MiB | jobs", *flags]).out
    assert "verdict: worse (worse: completion_seconds_mean" in out
