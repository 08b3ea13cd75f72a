"""A run seeds the global random generators of its plugin process, and no others."""

import json
import random
from pathlib import Path

import numpy as np
import pytest
from support.command_line import run_command

from swarmlab.laboratory import compare, load_runs, run_workload

WORKLOAD, CLUSTER = "poisson:rate=1/s,tasks=12,cpu=1", "4x8cpu/32GiB"
INPUTS = f"--workload {WORKLOAD} --cluster {CLUSTER}"
PLUGIN = """
import random, numpy
from swarmlab.plugin import hookimpl
{head}
early = {draw}()

@hookimpl
def swarmlab_score(node):
    return {draw}()

@hookimpl
def swarmlab_metrics():
    return dict(early=early, late={draw}())
"""
for_each_generator = pytest.mark.parametrize("draw", ["random.random", "numpy.random.random"])


@pytest.fixture(autouse=True)
def _in_folder(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)


def simulate(seed, flags="--skip-estimates"):
    done = run_command(f"sim run -q -o json {INPUTS} --plugin ./mine.py --seed {seed} {flags}".split())
    assert done.code == 0, done.err
    result = json.loads(done.out)
    metrics = result["metrics"]
    return metrics["early"], metrics["late"], result["log_sha256"], metrics.get("compaction")


@for_each_generator
def test_the_seed_decides_all_draws(draw):
    Path("mine.py").write_text(PLUGIN.format(head="", draw=draw))
    first, again, other = simulate(1, ""), simulate(1, ""), simulate(2)
    assert first == again
    assert not set(first) & set(other)


def test_a_plugin_keeps_the_numbers_of_its_own_seed():
    Path("mine.py").write_text(PLUGIN.format(head="random.seed(7)", draw="random.random"))
    assert simulate(1)[0] == random.Random(7).random()


@pytest.mark.long
@for_each_generator
def test_a_run_that_shares_libraries_draws_what_a_single_run_draws(draw):
    pytest.importorskip("sklearn")
    Path("mine.py").write_text(PLUGIN.format(head="import sklearn.base", draw=draw))
    run_command(f"ab -q --jobs 1 --skip-estimates {INPUTS} --candidate-plugin ./mine.py --seeds 2 --output out".split())
    last = list(load_runs("out"))[-1]
    assert (last.result.metrics["early"], last.result.metrics["late"]) == simulate(last.seed)[:2]


def test_a_plugin_that_measures_another_arm_gets_the_seed_of_the_run():
    measure = "import random\nfrom swarmlab.plugin import hookimpl\ndrawn = random.random()\n@hookimpl\n"
    Path("mine.py").write_text(measure + "def swarmlab_measure(cluster): return {'drawn': drawn}")
    run_command(f"ab -q --jobs 1 --skip-estimates {INPUTS} --candidate-plugin ./mine.py --seeds 2 --output out".split())
    first, second, *candidate = (run.result.metrics["drawn"] for run in load_runs("out"))
    assert [first, second] == pytest.approx(candidate)
    assert first != pytest.approx(second)


def test_the_generators_of_a_calling_program_are_untouched():
    def read_states():
        return random.getstate(), repr(np.random.get_state()[1].tolist()), np.random.get_state()[2:]

    Path("mine.py").write_text(PLUGIN.format(head="", draw="float"))
    before = read_states()
    run_workload(WORKLOAD, CLUSTER, "random", plugins="./mine.py", seed=3)
    compare(WORKLOAD, CLUSTER, candidate_plugins="./mine.py", seeds=1, skip_estimates=True)
    assert read_states() == before
