"""`bench roadef` on the command line: files, output formats and errors."""

import json
from pathlib import Path

import pytest

from swarmlab.cli.main import main

# One process compiles the search.
pytestmark = [pytest.mark.slow, pytest.mark.xdist_group("numba")]

#: The example in the definition of the challenge, as in `tests/studies/reproduce/roadef/challenge.py`.
EXAMPLE = """\
2  1 100  0 10
4
0 0 30 400 16 80 0 1 4 5
0 0 10 240 8 160 1 0 3 4
1 1 15 100 12 80 4 3 0 2
1 2 10 100 8 80 5 4 2 0
2  2 0  1 1 0
3  0 12 10 1000  0 10 20 100  1 6 200 1
1  0 1 20 10
1 10 100
"""


@pytest.fixture
def folder(tmp_path: Path) -> Path:
    """A data folder with the example."""
    roadef = tmp_path / "roadef"
    roadef.mkdir()
    (roadef / "model_example.txt").write_text(EXAMPLE)
    (roadef / "assignment_example.txt").write_text("0 3 0\n")
    (roadef / "reference.json").write_text('{"instances": {"example": {"best_listed": 2411}}}')
    return roadef


def _words(folder: Path, *more: str) -> list[str]:
    model, initial = folder / "model_example.txt", folder / "assignment_example.txt"
    return ["bench", "roadef", "--instance", str(model), "--initial", str(initial), *more]


@pytest.mark.long
def test_one_instance(folder: Path, capsys: pytest.CaptureFixture[str]) -> None:
    """The result is the optimum of the example, in the format of the initial file."""
    output = folder / "new.txt"
    assert main(_words(folder, "--iterations", "20000", "--output", str(output), "-o", "json")) == 0
    shown = json.loads(capsys.readouterr().out)
    assert output.read_text() == "0 2 1\n"
    assert (shown["bench"], shown["instance"]) == ("roadef", "example")
    assert (shown["initial_cost"], shown["cost"], shown["best_known"], shown["gap"]) == (4200, 2411, 2411, 0.0)
    assert shown["iterations"] >= 20000
    assert not shown["interrupted"]
    assert {"seconds", "cpu_seconds", "seed", "output", "peak_rss_bytes"} <= set(shown)


def test_an_output_of_any_name_can_be_the_next_initial_file(folder: Path) -> None:
    output = str(folder / "new.gz")
    assert main(_words(folder, "--iterations", "100", "--output", output)) == 0
    assert main([*_words(folder)[:-1], output, "--iterations", "100"]) == 0


@pytest.mark.long
def test_one_instance_as_a_table(folder: Path, capsys: pytest.CaptureFixture[str]) -> None:
    assert main(_words(folder, "--iterations", "20000", "--jobs", "2")) == 0
    lines = dict(line.split(maxsplit=1) for line in capsys.readouterr().out.splitlines())
    assert (lines["initial_cost"], lines["cost"], lines["gap"]) == ("4200", "2411", "0.0")


def test_all_of_a_folder(folder: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]) -> None:
    monkeypatch.setenv("SWARMLAB_DATA", str(folder.parent))
    (folder / "model_other.txt").write_text(EXAMPLE)
    (folder / "assignment_other.txt").write_text("0 2 0\n")
    assert main(["bench", "roadef", "--all", "--iterations", "20000", "--output", str(folder / "new")]) == 0
    shown = capsys.readouterr()
    table = [line.split() for line in shown.out.splitlines()]
    assert table[0] == ["INSTANCE", "INITIAL", "COST", "BEST", "KNOWN", "GAP", "SECONDS"]
    assert table[1][:5] == ["example", "4,200", "2,411", "2,411", "0.0000"]
    assert table[2][:2] == ["other", "3,200"]
    assert table[-1] == ["mean", "gap:", "0.0000", "sum:", "0.0000", "instances:", "1"]
    assert shown.err.startswith("example: 2411, gap 0.0000, ")
    assert (folder / "new" / "assignment_example.txt").read_text() == "0 2 1\n"
    assert main(["bench", "roadef", "--all", "--data", str(folder), "--iterations", "9", "-q", "-o", "json"]) == 0
    shown = capsys.readouterr()
    found = json.loads(shown.out)
    assert [one["instance"] for one in found["instances"]] == ["example", "other"]
    assert found["gap_mean"] == found["gap_sum"] == found["instances"][0]["gap"]
    assert "gap" not in found["instances"][1]
    assert shown.err == ""


@pytest.mark.parametrize(
    ("words", "code", "message"),
    [
        ([], 2, "wanted: either --instance with --initial, or --all"),
        (["--all", "--instance", "x"], 2, "wanted: either --instance with --initial, or --all"),
        (["--instance", "x"], 2, "--instance and --initial need each other"),
        (["--instance", "x", "--initial", "y", "--data", "z"], 2, "--data needs --all"),
        (["--all", "--seconds", "1", "--iterations", "1"], 2, "--seconds and --iterations cannot be combined"),
        (["--all", "--seconds", "0"], 2, "--seconds: '0', wanted: a number of seconds, more than 0"),
        (["--instance", "/no/x", "--initial", "/no/y"], 9, "/no/x: cannot read the file: No such file or directory"),
        (["--all", "--data", "/no"], 9, "/no: no model_*.txt found"),
    ],
)
def test_what_is_refused(words: list[str], code: int, message: str, capsys: pytest.CaptureFixture[str]) -> None:
    assert main(["bench", "roadef", *words]) == code
    assert message in capsys.readouterr().err


def test_a_file_that_is_wrong(folder: Path, capsys: pytest.CaptureFixture[str]) -> None:
    (folder / "assignment_example.txt").write_text("0 3\n7\n")
    assert main(_words(folder)) == 7
    assert "assignment_example.txt, line 2, number 1 of it: '7', wanted: the machine of process 2, 0 to 3" in (
        capsys.readouterr().err
    )


def test_a_gap_above_the_tolerance_fails(folder: Path, capsys: pytest.CaptureFixture[str]) -> None:
    """With an impossible best known cost, the gap is 100 x (2411 - 1151) / 4200 = 30."""
    (folder / "reference.json").write_text('{"instances": {"example": {"best_listed": 1151}}}')
    words = ["reproduce", "roadef", "--data", str(folder), "--iterations", "20000", "-q"]
    assert main([*words, "--tolerance", "31"]) == 0
    assert main(words) == 1
    assert "Failed: example: gap 30.0000, wanted: at most 5" in capsys.readouterr().err


def test_interrupted_is_its_own_exit_code(
    folder: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    """The results up to then are shown."""
    from swarmlab.studies.reproduce import roadef_runs as roadef

    whole = roadef.solve_with_seeds

    def stopped(*words: object) -> object:
        from msgspec.structs import replace

        return replace(whole(*words), interrupted=True)  # type: ignore[arg-type]

    monkeypatch.setattr(roadef, "solve_with_seeds", stopped)
    assert main(_words(folder, "--iterations", "100", "-o", "json")) == 130
    assert json.loads(capsys.readouterr().out)["interrupted"] is True
