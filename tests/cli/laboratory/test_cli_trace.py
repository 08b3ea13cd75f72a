"""The trace commands: files, statistics, drawings and errors."""

import json
from pathlib import Path

import pytest

from swarmlab.cli.exit_codes import Exit
from swarmlab.cli.main import main

TASKS = """arrival,lifetime,cpus,memory,service
0,1h,2,1GiB,web
0,1h,2,1GiB,web
30m,30m,0.5,4GiB,
1h,,-1,1GiB,
1h,,1,2GiB,
"""


def test_a_sheet_is_imported_and_its_bad_row_reported(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    sheet, saved = tmp_path / "tasks.csv", tmp_path / "saved.json"
    sheet.write_text(TASKS)
    assert main(["trace", "import", f"{sheet}?invalid=skip", str(saved), "--strict"]) == Exit.INVALID
    assert not saved.exists()
    assert main(["trace", "import", f"{sheet}?invalid=skip", str(saved)]) == Exit.OK
    out, err = capsys.readouterr()
    assert out == f"{saved}: tasks 4, kinds 3, machines 0\n"
    wrong = f"Rows left out: 1\n  {sheet}:5: cpus is '-1', wanted: a number of CPUs such as 0.5\n"
    assert err == f"{wrong}Error: rows that cannot be read: 1; nothing was written because of --strict\n{wrong}"
    assert main(["trace", "info", str(saved), "--cluster", "2x4cpu/4GiB", "-o", "json"]) == Exit.OK
    found = json.loads(capsys.readouterr().out)
    assert (found["tasks"], found["endless"], found["running_peak"], found["left_out"]) == (4, 1, 3, 1)
    assert found["too_large"] == 0
    assert main(["trace", "info", str(saved), "--cluster", "9x1cpu/8GiB+1x4cpu/3GiB/gpu=1"]) == Exit.OK
    assert "too large:    0" not in capsys.readouterr().out
    assert main(["trace", "info", str(saved), "--cluster", "9x1cpu/3GiB+9x0.5cpu/8GiB"]) == Exit.OK
    assert "\ntoo large:    2 tasks request more than any machine has\n" in capsys.readouterr().out
    assert found["resources"] == {
        "cpus": {"peak": 4.5, "mean": 4.25, "capacity": 8.0},
        "memory": {"peak": 6 * 2**30, "mean": 4 * 2**30, "capacity": 8 * 2**30},
    }
    assert main(["trace", "info", str(saved), "--cluster", "2x4cpu/4GiB"]) == Exit.OK
    assert capsys.readouterr().out.splitlines()[1:] == [
        "span:         1h",
        "tasks:        4",
        "batches:      4",
        "kinds:        3",
        "services:     1",
        "lifetimes:    p50 1h, p90 1h, p99 1h, max 1h",
        "endless:      1",
        "at one time:  at most 3",
        "machines:     2",
        "",
        "RESOURCE   MEAN   PEAK   MACHINES HAVE   MEAN SHARE   PEAK SHARE",
        "cpus       4.25   4.5    8               53.1%        56.2%",
        "memory     4GiB   6GiB   8GiB            50.0%        75.0%",
        "",
        "KIND          CPUS   MEMORY   TASKS   SHARE",
        "web           2      1GiB     2       50.0%",
        "0.5cpu-4GiB   0.5    4GiB     1       25.0%",
        "1cpu-2GiB     1      2GiB     1       25.0%",
    ]


def test_a_workload_is_generated_and_drawn(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    text = "poisson:tasks=6,cpu=choice:1:4,lifetime=endless | machines:3x4cpu/8GiB"
    assert main(["trace", "generate", text, str(tmp_path / "made")]) == Exit.OK
    assert sorted(file.name for file in (tmp_path / "made").iterdir()) == ["machines.csv", "tasks.csv"]
    capsys.readouterr()
    assert main(["trace", "show", str(tmp_path / "made")]) == Exit.OK
    shown = capsys.readouterr().out
    assert "tasks by CPUs\n<= 1 " in shown
    assert "tasks by lifetime\nendless █" in shown
    assert max(map(len, shown.splitlines())) <= 80
    assert main(["trace", "show", str(tmp_path / "made"), "-o", "json"]) == Exit.OK
    found = json.loads(capsys.readouterr().out)
    assert (sum(found["arrivals"]), found["running"][-1], found["lifetimes"]) == (6, 6, {"endless": 6})


def test_formats_and_generators_are_listed(capsys: pytest.CaptureFixture[str]) -> None:
    assert main(["trace", "generate"]) == Exit.OK
    assert "\nfailures: Add random node failures and repairs\n" in capsys.readouterr().out
    assert main(["trace", "import"]) == Exit.OK
    assert "\nopenb " in capsys.readouterr().out
    assert main(["trace", "import", "poisson"]) == Exit.USAGE
    assert main(["trace", "generate", "azure:x", "y"]) == Exit.INVALID
    assert main(["trace", "info", "none.csv"]) == Exit.NOT_FOUND
    assert capsys.readouterr().err.splitlines()[-1] == "Error: none.csv: no such file or directory"
