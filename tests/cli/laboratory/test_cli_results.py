"""`sim show` and `bench verdicts`."""

import json
import re
import shutil
import sys
from pathlib import Path

import pytest

from swarmlab.cli.exit_codes import Exit
from swarmlab.cli.main import main

WORKLOAD = ["--cluster", "4x4cpu/8GiB", "--workload", "poisson:rate=1/s,tasks=12,lifetime=exponential:20s,cpu=1"]


@pytest.fixture(scope="module")
def runs(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """Return a folder with the results of two runs, `spread` and `binpack`."""
    folder = tmp_path_factory.mktemp("runs")
    for name in ("spread", "binpack"):
        assert main(["sim", "run", *WORKLOAD, "--strategy", name, "--output", str(folder / name)]) == Exit.OK
    return folder


def test_two_runs_side_by_side(runs: Path, tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    """Each run has a column; the plots have the requested folder and format."""
    pytest.importorskip("matplotlib")
    folders = [str(runs / name) for name in ("spread", "binpack")]
    assert main(["sim", "show", *folders, "--into", str(tmp_path / "plots"), "--picture", "svg"]) == Exit.OK
    lines = capsys.readouterr().out.splitlines()
    assert lines[0].split() == ["RUN", "spread", "binpack"]
    [moves] = [line.split() for line in lines if line.startswith("moves ")]
    assert moves == ["moves", "0", "0", "lower"]
    text = (tmp_path / "plots/over-time.svg").read_text()
    assert "Allocated" in text
    assert "binpack cpu" in text
    assert (tmp_path / "plots/nodes.svg").is_file()
    assert main(["sim", "show", folders[0], "--plots=false", "-o", "json"]) == Exit.OK
    assert json.loads(capsys.readouterr().out)["run"]["strategy"] == "spread"
    assert main(["sim", "show", str(tmp_path)]) == Exit.NOT_FOUND
    assert "wanted: a directory with manifest.json" in capsys.readouterr().err


def test_runs_are_played(runs: Path, tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    """The runs are repeated side by side; results that cannot be repeated are an error that says why."""
    shutil.copytree(runs, tmp_path, dirs_exist_ok=True)
    folders = [str(tmp_path / name) for name in ("spread", "binpack")]
    page = tmp_path / "page.html"
    assert main(["sim", "show", *folders, "--html", str(page)]) == Exit.OK
    assert capsys.readouterr().out.splitlines() == [
        f"Repeating spread and binpack on {WORKLOAD[3]} with seed 0",
        f"written: {page}; open it in a browser",
    ]
    scene = re.search(r'<script id="scene" type="application/json">(.*?)</script>', page.read_text())
    assert scene is not None
    assert [panel["strategy"] for panel in json.loads(scene[1])["panels"]] == ["spread", "binpack"]
    manifest = tmp_path / "spread/manifest.json"
    stored = manifest.read_text()
    manifest.write_text(stored.replace('"log_sha256": "', '"log_sha256": "0'))
    assert main(["sim", "show", folders[0], "--html", str(page)]) == Exit.STATE
    assert "spread: the repeated run decides otherwise" in capsys.readouterr().err
    manifest.write_text(stored.replace('"seed": 0', '"seed": 1'))
    assert main(["sim", "show", *folders, "--html", str(page)]) == Exit.INVALID
    assert "wanted: the same workload, cluster, seed and horizon" in capsys.readouterr().err


@pytest.fixture
def project(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    """Return a directory with inputs, and with the results `runs/one` of a run that names them by relative paths."""
    (project := tmp_path / "secret-project").mkdir()
    monkeypatch.chdir(project)
    shutil.copy(Path(__file__).parents[3] / "examples/scenarios/rejoin.yml", "story.yml")
    Path("mine.py").write_text(
        "from swarmlab.plugin import *\nclass Mine(Strategy):\n"
        "    name = 'mine'\n    def score(self, task, node):\n        return 0\n"
    )
    assert main(["sim", "run", "--workload", "story.yml", "--strategy", "./mine.py", "--output", "runs/one"]) == Exit.OK
    monkeypatch.chdir(tmp_path)
    return project


def test_inputs_are_found_above_the_results(project: Path, capsys: pytest.CaptureFixture[str]) -> None:
    """They are still protected there. Another file of the same name in the current directory is not taken."""
    Path("story.yml").write_text("another file")
    assert main(["sim", "show", "secret-project/runs/one", "--html", "page.html"]) == Exit.OK
    assert Path("page.html").exists()
    assert main(["sim", "show", "secret-project/runs/one", "--html", str(project / "story.yml")]) == Exit.STATE
    assert "is an input and would be overwritten" in capsys.readouterr().err


def test_a_directory_with_the_name_of_an_input_is_not_read(project: Path) -> None:
    Path("story.yml").mkdir()
    assert main(["sim", "show", str(project / "runs/one"), "--html", "page.html"]) == Exit.OK


@pytest.mark.parametrize("comment", ["", "# A remark changes no decision.\n"])
def test_inputs_are_found_in_the_current_directory(project: Path, comment: str) -> None:
    """Although those beside the results have changed."""
    story = (project / "story.yml").read_text()
    shutil.copy(project / "mine.py", ".")
    Path("story.yml").write_text(comment + story)
    (project / "story.yml").write_text("another file")
    assert main(["sim", "show", "secret-project/runs/one", "--html", "page.html"]) == Exit.OK


def test_results_do_not_name_the_directory_of_their_run(
    project: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    """If their inputs are not found, the error names the file and the way out."""
    monkeypatch.chdir(project)
    assert main(["sim", "run", "--workload", "story.yml", "--strategy", "spread", "--output", "../out"]) == Exit.OK
    assert not [file for file in Path("../out").iterdir() if b"secret-project" in file.read_bytes()]
    assert main(["sim", "show", "../out", "--html", "../page.html"]) == Exit.OK
    monkeypatch.chdir("..")
    for page in ("page.html", "new.html"):
        assert main(["sim", "show", "out", "--html", page]) == Exit.STATE
        error = " ".join(capsys.readouterr().err.split())
        assert "story.yml is missing or has changed, wanted: `sim show` in a directory with the inputs" in error


def test_tables_need_no_matplotlib(
    runs: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    """Only plots that are asked for are an error; the message names the extra."""
    monkeypatch.setitem(sys.modules, "matplotlib", None)
    folder = str(runs / "spread")
    assert main(["sim", "show", folder]) == Exit.OK
    out, err = capsys.readouterr()
    assert "allocation_cpu" in out
    assert "pip install matplotlib" in err
    assert main(["sim", "show", folder, "--plots"]) == Exit.REFUSED


def test_verdicts_on_a_small_workload(capsys: pytest.CaptureFixture[str]) -> None:
    """No difference is found between equal arms; an allocation that is a tenth worse is found."""
    words = ["--seeds", "8", "--pairs", "8", "--comparisons", "10", "--trials", "5", "--change", "10", "--jobs", "1"]
    assert main(["bench", "verdicts", *WORKLOAD, *words]) == Exit.OK
    found = json.loads(capsys.readouterr().out)
    assert (found["comparisons"], found["worse"]) == (10, 0.0)
    assert found["found"]["allocation_cpu"] == 1.0


@pytest.mark.parametrize(
    ("words", "cluster"),
    [([], "20x8cpu/32GiB"), (WORKLOAD, "4x4cpu/8GiB"), (["--workload", "services:count=1 | machines:1x4cpu/8GiB"], "")],
)
def test_verdicts_are_measured_on_a_full_cluster_by_default(words, cluster, monkeypatch) -> None:
    clusters = []

    def run_pairs(setting, *_):
        clusters.append(setting.cluster)
        raise KeyboardInterrupt

    monkeypatch.setattr("swarmlab.laboratory.ab.calibration.run_pairs", run_pairs)
    assert main(["bench", "verdicts", "--jobs", "1", *words]) == Exit.INTERRUPTED
    assert clusters == [cluster]


def test_the_chart_of_jobs_has_the_name_of_the_queue(tmp_path: Path) -> None:
    folder, page = str(tmp_path / "run"), tmp_path / "jobs.html"
    jobs = [*WORKLOAD[:-1], "poisson:tasks=3 | jobs"]
    assert main(["sim", "run", *jobs, "--queue", "sjf", "--output", folder]) == Exit.OK
    assert main(["sim", "show", folder, "--html", str(page)]) == Exit.OK
    assert '"sjf"' in page.read_text()
