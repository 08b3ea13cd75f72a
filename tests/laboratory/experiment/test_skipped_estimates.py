"""`compaction` and `inflation` can be skipped, and a run that they slow down says how."""

import itertools
import json
from types import SimpleNamespace

import pytest
from support.command_line import run_command

from swarmlab.laboratory import compare, run_workload
from swarmlab.laboratory.experiment.meters import run_metrics

SMALL = ("poisson:tasks=2", "2x4cpu/16GiB")
AB = ["ab", "--candidate=binpack", "--seeds=2", "--jobs=1"]
PLUGIN = """
from swarmlab.plugin import hookimpl

aim = "{aim}"

@hookimpl
def swarmlab_score(node):
    return -node.free_cpus
"""
STRATEGY = """
from swarmlab.plugin import Strategy

class Own(Strategy):
    name = "own"
    aim = "{aim}"

    def score(self, task, node):
        return -node.free_cpus
"""


@pytest.fixture(autouse=True)
def _slow_estimates(monkeypatch):
    """Each step takes longer than all before it."""
    monkeypatch.setattr(run_metrics, "time", SimpleNamespace(perf_counter=(9.0**n for n in itertools.count()).__next__))
    monkeypatch.setattr(run_metrics, "SLOW_ESTIMATES", 2)


@pytest.mark.parametrize("skips", [False, True])
@pytest.mark.parametrize("words", [["sim", "run"], AB])
def test_commands(words, skips):
    done = run_command(
        [*words, "--workload", SMALL[0], "--cluster", SMALL[1], "-o", "json", *["--skip-estimates"] * skips]
    )
    assert '"packing"' in done.out
    assert ['"inflation"' in done.out, "--skip-estimates leaves them out" in done.err] == [not skips] * 2


@pytest.mark.parametrize(
    ("words", "has_estimates"),
    [
        (["sim", "run"], False),
        (["sim", "run", "-o", "wide"], False),
        (["sim", "run", "--output", "out"], True),
        ([*AB, "-o", "wide"], False),
        ([*AB, "--output", "out"], True),
        ([*AB, "--json", "out.json"], True),
        ([*AB, "--csv", "out.csv"], True),
    ],
)
def test_only_output_for_programs_has_estimates(words, has_estimates, tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    done = run_command([*words, "--workload", SMALL[0], "--cluster", SMALL[1]])
    written = done.out + "".join(path.read_text() for path in tmp_path.rglob("*") if path.suffix in (".json", ".csv"))
    assert "imbalance" in written
    assert ["inflation" in written, "inflation took most" in done.err] == [has_estimates] * 2


@pytest.mark.parametrize("skips", [False, True])
def test_python(skips, caplog):
    assert ("compaction" in run_workload(*SMALL, skip_estimates=skips).metrics) != skips
    assert ("compaction" in compare(*SMALL, candidate="binpack", seeds=1, skip_estimates=skips).runs[0]) != skips
    assert caplog.text.count("skip_estimates=True") == (0 if skips else 2)


@pytest.mark.parametrize(
    ("aim", "flags", "has_estimates"),
    [
        ("pack", "--candidate=binpack --metric=inflation", True),
        ("pack", "--candidate=binpack --gate=compaction<=+5%", True),
        ("inflation:higher", "--candidate-plugin=./mine.py", True),
        ("inflation:higher", "--baseline-plugin=./mine.py --candidate=binpack", True),
        ("compaction:lower", "--candidate=./own.py:Own", True),
        ("compaction:lower", "--candidate-plugin=./mine.py --metric=packing", False),
        ("pack", "--candidate-plugin=./mine.py", False),
    ],
)
def test_a_judged_estimate_is_not_skipped(aim, flags, has_estimates, tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    (tmp_path / "mine.py").write_text(PLUGIN.format(aim=aim))
    (tmp_path / "own.py").write_text(STRATEGY.format(aim=aim))
    inputs = ["--workload", SMALL[0], "--cluster", SMALL[1], "--seeds=1", "--jobs=1"]
    report = json.loads(run_command(["ab", *inputs, *flags.split(), "--skip-estimates", "-o", "json"]).out)
    assert [{"compaction", "inflation"} <= run["metrics"].keys() for run in report["runs"]] == [has_estimates] * 2
