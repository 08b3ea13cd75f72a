"""Safe libraries are imported once, pure metrics are computed once, and placements are inputs and results."""

from collections import Counter
from pathlib import Path

import pytest
from support.command_line import run_command

from swarmlab.laboratory import load_runs, run_workload
from swarmlab.laboratory.experiment.execution.results import read_rows
from swarmlab.plugin import hookimpl
from swarmlab.plugin_host.host import Host

CLUSTER, SERVICES = "3x4cpu/8GiB", "services:count=2,replicas=1,cpu=1"
LOG = "with open('log', 'a') as log: log.write('{} ')\n"
PLUGIN = """
import os, random, sys, numpy
from swarmlab.plugin import hookimpl
sys.path.append("mark")
sys.path.insert(0, "site-packages")
{before}
import {name} as heavy
heavy.loads += 1
@hookimpl
def swarmlab_metrics():
    import {name}.lazy
    return dict(loads=heavy.loads, marks=sys.path.count("mark"), drawn=heavy.draw())
"""
LIBRARY = "import os, random, numpy\nloads, draw = 0, random.random\nos.environ['MODE'] = 'set'\n"
MEASURE = "from swarmlab.plugin import hookimpl\n@hookimpl\ndef swarmlab_measure(cluster): return {}\n"


@pytest.fixture(autouse=True)
def in_folder(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)


def ab(flags):
    return run_command(f"ab --jobs 1 --skip-estimates --report-only --cluster {CLUSTER} --output out {flags}".split())


@pytest.mark.slow
@pytest.mark.parametrize(
    ("name", "line", "before", "is_shared", "draws"),
    [
        ("sklearn", "import rich.style", "", True, 3),
        ("sklearn", "random.random()", "", False, 3),
        ("sklearn", "draw = numpy.random.random", "", True, 3),
        ("sklearn", "", "random.seed(1)", True, 1),
        ("sklearn", "random.random()", "random.seed(1)", False, 1),
        ("sklearn", "", "os.environ['THREADS'] = '1'", False, 3),
        ("sklearn", "import _thread, time; _thread.start_new_thread(time.sleep, (99,))", "", False, 3),
        ("sklearn", "from unlisted import draw", "", False, 3),
        ("other", "draw = numpy.random.default_rng().random", "", False, 3),
        ("other", "draw = numpy.random.default_rng(1).random", "", False, 1),
        ("other", "draw = os.getpid().__float__", "", False, 3),
    ],
)
def test_each_run_gets_what_a_fresh_import_gives(name, line, before, is_shared, draws):
    package = Path("site-packages", name)
    package.mkdir(parents=True)
    (package / "__init__.py").write_text(LOG.format("heavy") + LIBRARY + line)
    (package / "lazy.py").write_text(LOG.format("lazy"))
    package.with_name("unlisted.py").write_text("import random; draw = random.Random().random")
    Path("mine.py").write_text(LOG.format("mine") + PLUGIN.format(name=name, before=before))
    # Both arms have the plugin, so no copy of it measures them.
    done = ab(f"--workload {SERVICES} --seeds 3 --plugin ./mine.py --candidate-cluster 9x8cpu/32GiB")
    imports = Counter(Path("log").read_text().split())
    assert (imports["heavy"] == 2, imports["lazy"] == 2) == (is_shared, is_shared), done.err
    runs, loads = [run.result.metrics for run in load_runs("out")][3:], imports["mine"] // 6
    assert [(run["loads"], run["marks"]) for run in runs] == [(loads, loads)] * 3
    assert len({run["drawn"] for run in runs}) == draws


@pytest.mark.parametrize(
    ("before", "model"),
    [
        ("import config; config.K = 3", "from config import K"),
        ("import csv; csv.field_size_limit(3)", "import csv; K = csv.field_size_limit()"),
        ("os.environ.setdefault('K', '3')", "import os; K = int(os.environ.get('K', 0))"),
    ],
)
def test_a_helper_is_imported_after_the_code_that_configures_it(before, model):
    Path("lib").mkdir()
    Path("lib/config.py").write_text("K = 0")
    Path("lib/model.py").write_text(model)
    head = f"import os, sys; sys.path.append('lib'); {before}; import model\n"
    Path("mine.py").write_text(head + MEASURE.format("dict(k=model.K)"))
    ab(f"--workload {SERVICES} --seeds 1 --candidate-plugin ./mine.py")
    assert [run.result.metrics["k"] for run in load_runs("out")] == [3, 3]


@pytest.mark.parametrize("other", ["calls", "./clock.py"])
def test_a_pure_metric_is_cached_beside_an_impure_one(other, monkeypatch):
    Path("pure.py").write_text(MEASURE.format("dict(own=len(cluster.tasks))"))
    Path("clock.py").write_text(MEASURE.format("dict(now=cluster.now_seconds)"))
    calls, sample = Counter(), Host.sample_measures
    monkeypatch.setattr(Host, "sample_measures", lambda *given: calls.update([given[2][0].plugin]) or sample(*given))
    assert run_workload(SERVICES, CLUSTER, plugins=["./pure.py", other], skip_estimates=True).metrics["own"] == 2
    assert 10 * calls["pure"] < calls[Path(other).stem]


SAMPLES = []


class Reads:
    @hookimpl
    def swarmlab_measure(self, cluster):
        return {"read": len(SAMPLES)}


class Writes:
    @hookimpl
    def swarmlab_measure(self, cluster):
        SAMPLES.append(0)
        return {"written": len(SAMPLES)}


@pytest.mark.parametrize("plugins", [(Writes, Reads), ("./own/writes.py", "./own/reads.py")])
def test_a_cached_metric_follows_the_state_that_another_one_changes(plugins):
    Path("own").mkdir()
    Path("own/__init__.py").write_text("S = []")
    for name, value in ("reads", "dict(read=len(S))"), ("writes", "dict(written=S.append(0) or len(S))"):
        Path(f"own/{name}.py").write_text("from . import S\n" + MEASURE.format(value))
    metrics = run_workload(SERVICES, CLUSTER, plugins=plugins, skip_estimates=True).metrics
    assert metrics["read"] == pytest.approx(metrics["written"], abs=1)


@pytest.mark.parametrize(("row", "is_late"), [("0,db,1,1,", False), ("9,db,1,1,node-3", True)])
def test_the_column_node_is_the_start_and_the_results_have_each_placement(row, is_late):
    Path("tasks.csv").write_text(f"arrival,service,count,cpus,node\n0,web,2,1,node-2\n{row}\n")
    done = ab("--workload tasks.csv --seeds 1 --candidate binpack -o wide")
    assert ("since they arrive after 0: 1" in done.out, "not used" in done.out) == (is_late, False)
    rows = [row[1:3] for row in read_rows(Path("out/binpack/seed-1/placements.csv"))]
    assert rows == [["service", "node"], ["web", "node-2"], ["web", "node-2"], ["db", "node-2"]]


def test_the_recorded_node_of_a_job_is_no_start():
    Path("jobs.csv").write_text("job,arrival,lifetime,cpus,node\n1,0,10,1,node-2\n")
    assert run_workload("jobs.csv", CLUSTER, skip_estimates=True).notes == ("jobs.csv: columns not used: node",)


@pytest.mark.parametrize("flag", ["--decision-timeout", "--run-timeout"])
def test_a_timeout_names_its_flag(flag):
    Path("slow.py").write_text("import threading\n" + MEASURE.format("threading.Event().wait()"))
    done = run_command(["sim", "run", SERVICES, "--cluster", CLUSTER, "--plugin=./slow.py", flag, "200ms"])
    assert f"({flag} raises the limit)" in done.err
