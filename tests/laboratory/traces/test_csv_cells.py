"""Users' texts are no formulas in any table, and are read back unchanged."""

import csv
import io

import pytest
from hypothesis import example, given
from hypothesis import strategies as st

from swarmlab.cli.main import main
from swarmlab.laboratory.ab.trial_folder import load_runs
from swarmlab.laboratory.traces.files.csv_cells import unescape_cell, write_csv_rows
from swarmlab.laboratory.traces.sources import open_trace


def written(cell):
    file = io.StringIO()
    write_csv_rows(file, [[cell, 1]])
    return next(csv.reader(io.StringIO(file.getvalue())))[0]


@given(st.text("'=+-@ \t\r\n1e.,\"a", max_size=6))
@example("a\r=1+1")
def test_each_text_is_read_back(text):
    assert unescape_cell(written(text)) == text


@pytest.mark.parametrize("cell", ["ann", "a=b", "'t Hooft", "-", "", "-3", "-1.5e-07", "-inf", -2, -0.5])
def test_ordinary_cells_stay(cell):
    assert written(cell) == str(cell)


def test_no_table_has_a_formula(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    names, out = ["=2*3", "+A1", "-1+B2", "@SUM(1)"], tmp_path / "out"
    rows = [f"{name},{name},{name},{at},60,1" for at, name in enumerate(names)]
    (tmp_path / "=log.csv").write_text("\n".join(["job,user,queue,arrival,lifetime,cpus", *rows]))
    flags = "--workload =log.csv --cluster 2x1cpu/1GiB --candidate binpack --seeds 2 --jobs 1 --output out"
    assert main(["ab", *flags.split(), "--csv", "out/all.csv"]) == 0
    assert main(["trace", "import", "=log.csv", "out/trace.csv"]) == 0
    cells = {cell for path in out.rglob("*.csv") for row in csv.reader(path.read_text().splitlines()) for cell in row}
    assert {f"'{name}" for name in [*names, "=log.csv"]} <= cells
    assert not [cell for cell in cells if cell.startswith(("=", "+", "-1+", "@"))]
    run = next(load_runs(out))
    assert (run.workload, [job.user for job in run.result.jobs]) == ("=log.csv", names)
    assert [job.name for job in open_trace("out/trace.csv").jobs] == names


def test_usage_finds_its_service_again(tmp_path):
    (tmp_path / "tasks.csv").write_text("arrival,service,cpus\n0,=web,1\n")
    (tmp_path / "usage.csv").write_text("at,service,cpus\n0,=web,2\n60,=web,3\n")
    (out := tmp_path / "out").mkdir()
    assert main(["trace", "import", str(tmp_path), str(out)]) == 0
    assert ",=" not in (out / "usage.csv").read_text()
    assert open_trace(str(out)).usage.amounts[0].tolist() == [2e9, 3e9]
