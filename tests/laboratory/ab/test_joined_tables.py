"""All tables of an A/B test call a run by the same `workload`, `arm` and `seed`."""

import csv
from pathlib import Path

import pytest
from support.command_line import run_command

from swarmlab.laboratory import compare

JOBS, CLUSTER = "poisson:rate=1/m,tasks=6 | jobs", "3x4cpu/8GiB"
TITLES = {"spread": "spread", "spread (2)": "spread + avoid"}
AVOID = """
from swarmlab.plugin import hookimpl

@hookimpl
def swarmlab_score(node):
    return -node.free_cpus
"""


@pytest.fixture(autouse=True)
def beside_a_plugin(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    Path("avoid.py").write_text(AVOID)


def read_rows(file):
    return list(csv.DictReader(Path(file).read_text().splitlines()))


def select(rows, *columns):
    return {tuple(str(row[column]) for column in columns) for row in rows}


def run_sweep(*flags):
    words = ["ab", "--workload", JOBS, "--cluster", "{nodes}x4cpu/8GiB", "--sweep", "nodes=2,3", "--seeds=2"]
    done = run_command([*words, "--candidate-plugin=./avoid.py", "--jobs=1", "--skip-estimates", *flags])
    assert "spread + avoid" in done.out, done.err


def test_the_tables_of_runs_have_the_same_keys():
    run_sweep("--output=out", "--csv=metrics.csv")
    keys = {(workload, arm, seed) for workload in ("nodes=2", "nodes=3") for arm in TITLES for seed in "12"}
    tables = {path.name: read_rows(path) for path in (*Path("out").glob("*.csv"), Path("metrics.csv"))}
    assert tables.keys() >= {"runs.csv", "jobs.csv", "metrics.csv"}
    for name, rows in tables.items():
        assert select(rows, "workload", "arm", "seed") == keys, name
    for name in "runs.csv", "metrics.csv":
        assert select(tables[name], "arm", "title") == set(TITLES.items()), name


@pytest.mark.slow
def test_the_tables_of_a_paper_have_the_names_and_its_latex_has_the_titles():
    run_sweep("--paper=paper", "--csv=metrics.csv")
    keys = "workload", "arm", "title"
    assert select(read_rows("paper/table.csv"), *keys) == select(read_rows("metrics.csv"), *keys)
    changes = select(read_rows("paper/table-changes.csv"), *keys, "baseline_arm", "baseline_title")
    assert changes == {(f"nodes={nodes}", "spread (2)", "spread + avoid", "spread", "spread") for nodes in (2, 3)}
    for name in "table.tex", "table-changes.tex":
        text = Path("paper", name).read_text()
        assert "spread + avoid" in text
        assert "spread (2)" not in text


def test_the_tables_of_compare_join_with_its_files():
    sides = {"baseline_plugins": "./avoid.py", "candidate": "binpack"}
    result = compare(JOBS, CLUSTER, **sides, seeds=2, skip_estimates=True, output="out")
    keys = "workload", "arm", "seed", "title"
    assert select(result.runs, *keys) == select(read_rows("out/runs.csv"), *keys)
    assert select(result.runs, "arm", "title") == {("spread", "spread + avoid"), ("binpack", "binpack")}
    found = select(result.rows, "workload", "arm", "title", "baseline_arm", "baseline_title")
    assert found == {(JOBS, "binpack", "binpack", "spread", "spread + avoid")}
