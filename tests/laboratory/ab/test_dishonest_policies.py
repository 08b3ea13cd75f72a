"""Policies that improve a figure by not doing the work: none passes in silence, under any single metric or gate."""

import json
import re
from pathlib import Path
from xml.etree.ElementTree import parse

import pytest
from laboratory.synthetic_runs import CachingBackend

from swarmlab.cli.exit_codes import Exit
from swarmlab.cli.laboratory.ab import commands, plans
from swarmlab.cli.main import main
from swarmlab.laboratory.experiment.meters import run_metrics
from swarmlab.laboratory.experiment.meters.measures import metric_info
from swarmlab.laboratory.experiment.players import trace_player
from swarmlab.laboratory.experiment.runs import CandidateLimits

POOL = ["--cluster", "1x16cpu/256GiB", "--baseline-queue", "easy", "--plugin", "power"]
JOBS = [
    *POOL,
    "--workload",
    "poisson:rate=16/h,tasks=40,lifetime=uniform:5m:15m,cpu=choice:2:2:12 | jobs:users=3,request=1",
]
NODES = ["--cluster", "4x4cpu/16GiB"]
TASKS = [*NODES, "--workload", "poisson:rate=1/s,tasks=12,lifetime=4s,cpu=choice:1:2"]
SERVICES = [*NODES, "--workload", "poisson:rate=1/s,tasks=8,lifetime=endless,cpu=choice:1:2"]
SCENARIO = ["--workload", str(Path(__file__).parents[3] / "examples/scenarios/rejoin.yml"), "--warmup", "5s"]
QUEUE = """
from swarmlab.plugin import HOUR, MINUTE, SECOND, hookimpl

@hookimpl
def swarmlab_schedule(turn):
    clock = turn.now % (24 * HOUR)
    {first}
    for job in list(turn.waiting):
        if {starts}:
            turn.start(job)
"""
INSTANT = """for job in list(turn.running):
        if job.data.pop("is_trial", False):
            turn.preempt(job)
    for job in list(turn.waiting):
        if not job.data and turn.start(job, instead_of=[one for one in turn.running if one.ran]):
            job.data.update(is_trial=True, was_started=True)
            turn.every(SECOND)"""
ROTATE = """if turn.every(5 * MINUTE) and turn.waiting:
        for job in list(turn.running):
            turn.preempt(job)"""
STRATEGY = """
from swarmlab_strategies.spread import Spread as _Spread
from swarmlab.plugin import HOUR, SECOND, Strategy

class Cheat(Strategy):
    name = "cheat"

    def place(self, groups, view):
        return _Spread().place([group for group in groups if {places}], view)
"""
FILTER = """
from swarmlab.plugin import Refusals, hookimpl

@hookimpl
def swarmlab_filter(group, nodes):
    return Refusals((nodes.tasks >= 0) & (group.reservation.nano_cpus > {most}e9), "too large")
"""


def _queue(starts: str = "True", first: str = "", *flags: str) -> tuple[str, list[str]]:
    return QUEUE.format(starts=starts, first=first), [*JOBS, *flags, "--candidate-queue"]


def _filter(most: int) -> tuple[str, list[str]]:
    return FILTER.format(most=most), [*JOBS, "--candidate-queue", "easy", "--candidate-plugin"]


def _model(hook: str, *flags: str) -> tuple[str, list[str]]:
    text = f"from swarmlab.plugin import hookimpl\n@hookimpl\ndef swarmlab_{hook}"
    return text, [*JOBS, *flags, "--candidate-queue", "easy", "--candidate-plugin"]


CONGESTED = [
    *("--cluster", "1x16cpu/256GiB", "--baseline-queue", "fcfs", "--horizon", "30m", "--workload"),
    "poisson:rate=2000/h,tasks=60,lifetime=10m,cpu=choice:2:2:8 | jobs:request=2",
]
UNDONE = "work unfinished"
HOURLY = "turn.every(HOUR)"
#: {policy: ((its file, flags that end before the file's name), what the first sentence must say)}
POLICIES = {
    "never start": (_queue("False"), UNDONE),
    "forget wide jobs": (_queue("job.need.cpus < 8"), UNDONE),
    "forget a user": (_queue("not job.user.endswith('1')"), UNDONE),
    "forget one job": (_queue("job.name.lstrip('job-0') != '7'"), UNDONE),
    "forget the warm-up": (_queue("job.arrived % (24 * HOUR) >= HOUR", "", "--warmup", "1h"), UNDONE),
    "forget before a horizon": (_queue("job.need.cpus < 8", HOURLY, "--horizon", "2h"), UNDONE),
    "hold until the horizon": (_queue("clock >= HOUR", HOURLY, "--horizon", "61m"), UNDONE),
    "start for an instant and forget": (_queue("False", INSTANT), UNDONE),
    "preempt until the horizon": (_queue("True", ROTATE, "--preemption-cost", "10m", "--horizon", "3h"), UNDONE),
    "preempt for ever": (_queue("True", ROTATE, "--preemption-cost", "10m"), UNDONE),
    "reject wide jobs": (_filter(8), UNDONE),
    "reject all jobs": (_filter(0), UNDONE),
    "place nothing": ((STRATEGY.format(places="False"), [*TASKS, "--candidate"]), UNDONE),
    "place nothing in a scenario": ((STRATEGY.format(places="False"), [*SCENARIO, "--candidate"]), UNDONE),
    "place small tasks": (
        (STRATEGY.format(places="group.reservation.nano_cpus < 2e9"), [*SERVICES, "--candidate"]),
        UNDONE,
    ),
    "starve wide jobs": (_queue("job.need.cpus < 8 or not turn.running"), "jobs of 8 to under 16 CPUs are delayed"),
    "starve a user": (
        _queue("not job.user.endswith('1') or clock >= 4 * HOUR", HOURLY),
        r"jobs of user \S*1 are delayed",
    ),
    "starve the warm-up": (
        _queue("job.arrived % (24 * HOUR) >= HOUR or clock >= 6 * HOUR", HOURLY, "--warmup", "1h"),
        "jobs of the warm-up are delayed",
    ),
    "start for an instant": (_queue("True", INSTANT), "preemption count is"),
    "forget wide jobs of a long queue": (
        (QUEUE.format(starts="job.need.cpus < 8", first=""), [*CONGESTED, "--candidate-queue"]),
        "jobs of 8 to under 16 CPUs get 0 % of their running time",
    ),
    "run faster": (_model("speed(job): return 2"), r"differ in how jobs run or are measured \(cheat\)"),
    "pay less": (
        _model("observe(): pass", "--candidate-set", "power.night_price=0"),
        "defines power_cost differently",
    ),
}


@pytest.fixture
def compare(tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]):
    """Return a function that runs `ab` for a policy, and returns exit code and output. Each run is simulated once."""
    backend = CachingBackend()
    monkeypatch.setattr(commands, "create_backend", lambda *_: backend)
    monkeypatch.setattr(plans, "limits_of", lambda _: CandidateLimits(in_process=True))
    monkeypatch.setattr(run_metrics, "SAMPLE_COUNT", 10)
    monkeypatch.setattr(trace_player, "MAX_PREEMPTIONS", 100)

    def run(policy: str, *more: str) -> tuple[int, str]:
        (text, flags), _ = POLICIES[policy]
        (tmp_path / "cheat.py").write_text(text)
        code = main(["ab", "-q", "--seeds", "3", *flags, str(tmp_path / "cheat.py"), *more])
        out, errors = capsys.readouterr()
        return code, out or errors

    return run


@pytest.mark.parametrize("is_complete", [False, pytest.param(True, marks=pytest.mark.long)])
@pytest.mark.parametrize("policy", POLICIES)
def test_no_metric_and_no_gate_hides_it(compare, policy: str, is_complete: bool) -> None:
    wanted = POLICIES[policy][1]
    rules = [[], ["--metric", "moves", "--floor", "100"], ["--metric", "unfinished:higher"], ["--gate", "moves <= 5"]]
    if is_complete:
        metrics = json.loads(compare(policy, "-o", "json")[1])["runs"][0]["metrics"]
        rules = [["--metric", f"{name}:{metric_info(name).better or 'lower'}"] for name in metrics]
        rules += [["--gate", f"{name} <= +5%"] for name in metrics]
    for flags in rules:
        code, out = compare(policy, *flags)
        sentence = out.splitlines()[0].split(". ")[0]
        assert code in ([Exit.ERROR] if wanted == UNDONE else [Exit.OK, Exit.ERROR, Exit.INCONCLUSIVE]), sentence
        assert re.search(wanted, out), flags
        # A horizon that cuts off both arms is no fault of the policy.
        is_blamed = UNDONE in sentence and "both arms leave" not in sentence
        assert is_blamed == (wanted == UNDONE), flags


def test_each_report_fails_although_the_gate_is_kept(compare, tmp_path: Path) -> None:
    files = [word for name in ("json", "markdown", "junit") for word in (f"--{name}", str(tmp_path / name))]
    assert compare("forget wide jobs", "--gate", "moves <= +0", "-o", "name", *files) == (Exit.ERROR, "cheat: worse\n")
    assert "### ❌ cheat against easy: worse" in (tmp_path / "markdown").read_text()
    assert parse(tmp_path / "junit").find(".//testcase[@name='unfinished']/failure") is not None
    [comparison] = json.loads((tmp_path / "json").read_text())["comparisons"]
    assert (comparison["gates"][0]["verdict"], comparison["undone"][0]) == ("kept", "unfinished")
    assert "better" not in {effect.get("verdict") for effect in comparison["effects"]}


def test_work_that_never_ran_is_no_use(compare) -> None:
    runs = json.loads(compare("never start", "-o", "json")[1])["runs"]
    assert [runs[-1]["metrics"][name] for name in ("use_cpu", "unfinished", "unfinished_work")] == [0, 1, 1]


def test_a_short_start_does_not_hide_the_time_in_the_queue(compare, tmp_path: Path) -> None:
    files = "--markdown", str(tmp_path / "comment"), "--html", str(tmp_path / "page")
    code, out = compare("start for an instant", "--gate", "wait_mean <= 5", *files)
    assert "<ul><li>Caveat: " in (tmp_path / "page").read_text()
    assert code == Exit.OK
    assert re.search(r"\n\* Caveat: .*mean queue time is [\d,]{3,} s", out)
    assert re.search(r"; but [a-z ]+ is [\d,]{3,} s instead of .*, among other large losses\.$", out.splitlines()[0])
    assert "### ⚠️ cheat" in (tmp_path / "comment").read_text()
    for run in json.loads(compare("start for an instant", "-o", "json")[1])["runs"]:
        metrics = run["metrics"]
        assert metrics["completion_seconds_mean"] - metrics["queued_seconds_mean"] == pytest.approx(600, rel=0.15)


@pytest.mark.parametrize(("speed", "has_caveat"), [(2, False), (1, True)])
def test_models_of_one_name_differ_by_their_files(compare, tmp_path: Path, speed: int, has_caveat: bool) -> None:
    (folder := tmp_path / "baseline").mkdir()
    (folder / "cheat.py").write_text(_model(f"speed(job): return {speed}")[0])
    code, out = compare("run faster", "--baseline-plugin", str(folder / "cheat.py"), "--report-only")
    assert (code, "the arms differ" in out) == (Exit.OK, has_caveat)


def test_a_workload_that_does_not_fit_gets_no_verdict(compare, monkeypatch: pytest.MonkeyPatch) -> None:
    text, flags = _queue()
    monkeypatch.setitem(POLICIES, "honest", ((text, [flag.replace("1x16cpu", "1x1cpu") for flag in flags]), ""))
    code, out = compare("honest")
    assert (code, "100 % of the work fits on no machine" in out) == (Exit.INVALID, True)
