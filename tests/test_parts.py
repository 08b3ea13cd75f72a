"""The parts of `.ci/run` have each case once, and do the same alone as in a whole run. Some job runs each test."""

import os
import re
import shlex
import shutil
import subprocess
import sys
from collections import Counter
from pathlib import Path

import pytest
import yaml
from interop.main import select_files
from support.suite.durations import ROOT, read_long_seconds
from support.suite.parts import CHECKS, OVERLAY_LOAD, assign_shards, parse_part


def read_matrix(workflow, key):
    return yaml.safe_load((ROOT / ".github/workflows" / workflow).read_text())["jobs"]["run"]["strategy"]["matrix"][key]


PARTS, SCHEDULED = read_matrix("ci.yml", "part"), read_matrix("long.yml", "target")
PYTHONS = ("python3.14", "python3.15")
LONG_SHARDS = [parse_part(target.replace(" SHARD=", ":")) for target in SCHEDULED if target.startswith("long")]


@pytest.fixture
def run(tmp_path):
    """Return a function that runs `.ci/run` with a `make` that only prints its command, and fails for some."""
    (tmp_path / "make").write_text('#!/bin/bash\necho make "$@"\n! [[ $* =~ ^($FAILING)$ ]]\n')
    (tmp_path / "make").chmod(0o755)
    for python in PYTHONS:
        (tmp_path / python).symlink_to(shutil.which("true"))

    def run(*parts, failing="nothing"):
        environment = os.environ | {"PATH": f"{tmp_path}:{os.environ['PATH']}", "FAILING": failing}
        return subprocess.run([ROOT / ".ci/run", *parts], env=environment, capture_output=True, text=True)

    return run


def list_commands(done):
    """Return the commands of a run, after the installation."""
    install, *others = (line for line in done.stdout.splitlines() if line.startswith("make "))
    assert install.startswith("make install")
    return others


def test_a_whole_run_has_the_commands_of_the_jobs_of_the_workflow(run):
    whole = run()
    assert whole.returncode == 0
    assert [[command] for command in list_commands(whole)] == [list_commands(run(part)) for part in PARTS]
    assert "make test" in list_commands(whole)


def test_failed_parts_stop_no_other_and_are_named_last(run):
    done = run("check", "slow:1/2", "quick", failing="check|slow SHARD=1/2")
    assert (done.returncode, list_commands(done)) == (1, ["make check", "make slow SHARD=1/2", "make test"])
    assert done.stdout.endswith(":\n.ci/run check\n.ci/run slow:1/2\n")


def test_a_missing_second_python_is_named_in_the_summary(run, tmp_path):
    for python in PYTHONS:
        (tmp_path / python).unlink()
        (tmp_path / python).symlink_to(shutil.which("false"))
    done = run("second-python", "quick")
    assert (done.returncode, list_commands(done)) == (0, ["make test"])
    assert re.search(r"== install.*\n== second-python: NOT RUN: there is no python3\.1[45] on the PATH", done.stdout)


def test_the_second_python_is_the_other_version_in_an_environment_of_its_own(run, tmp_path):
    first = subprocess.check_output([ROOT / ".venv/bin/python", "-V"], text=True)
    [second] = (python for python in PYTHONS if python.removeprefix("python") not in first)
    environment = os.environ | {"PATH": f"{tmp_path}:{os.environ['PATH']}"}
    command = subprocess.check_output([ROOT / ".ci/second-python", "test"], env=environment, text=True)
    assert command == f"make --keep-going VENV=.venv/{second} PYTHON={second} test\n"


@pytest.mark.parametrize(("working", "chosen"), [(PYTHONS, "python3.14"), (PYTHONS[1:], "python3.15"), ((), "python3")])
def test_make_chooses_a_supported_python_that_runs(working, chosen, tmp_path):
    for python in PYTHONS:
        (tmp_path / python).symlink_to(sys.executable if python in working else shutil.which("false"))
    environment = {"PATH": f"{tmp_path}:{os.environ['PATH']}"}
    words = ["make", "--dry-run", f"VENV={tmp_path}/new", "run"]
    assert f"\n{chosen} -m venv " in subprocess.check_output(words, cwd=ROOT, env=environment, text=True)


@pytest.mark.parametrize(
    ("file", "is_repeated"),
    [
        ("tests/strategies/optimal/test_optimal.py", True),
        ("tests/studies/reproduce/test_machine_bound.py", True),
        ("tests/test_searches.py", False),
    ],
)
def test_the_second_python_repeats_the_files_with_or_tools(file, is_repeated):
    assert parse_part("solver").has_file(file) == is_repeated


@pytest.mark.slow
@pytest.mark.solver
def test_the_second_python_repeats_only_the_marked_cases_of_a_slow_file():
    repeated = collect("--part=solver", "tests/integration/test_live_strategies.py")
    assert {case.rpartition("[")[2].partition("]")[0] for case in repeated} == {"optimal", "optimal-moves", "make-room"}


def test_nothing_runs_if_a_part_is_unknown(run):
    done = run("quick", "clean")
    assert (done.returncode, done.stdout) == (2, "")


@pytest.mark.parametrize("text", ["slow:0/2", "slow:3/2", "slow:1", "quick:1/2", "long:7/6"])
def test_a_shard_must_exist(text):
    with pytest.raises(pytest.UsageError, match="wanted"):
        parse_part(text)


def collect(*arguments):
    done = subprocess.run(
        [ROOT / ".ci/test", *arguments, "--collect-only", "--verbosity=-1"], capture_output=True, text=True
    )
    assert done.returncode == 0, done.stdout + done.stderr
    return Counter(line for line in done.stdout.splitlines() if line.startswith("tests/"))


@pytest.mark.long
@pytest.mark.timeout(1800)
def test_the_parts_have_each_case_exactly_once(run):
    """`make coverage` and `make second-python` only run some of them again."""
    commands = [each for each in list_commands(run()) if each not in ("make coverage", "make second-python")]
    found = Counter()
    for command in commands:
        recipe = subprocess.check_output([*command.split(), "--dry-run", "TESTS="], cwd=ROOT, text=True)
        [line] = (line for line in recipe.splitlines() if line.startswith(".ci/test "))
        found += collect(*(word for word in shlex.split(line)[1:] if word != "--slow"))
    wanted = collect("-m", "not long")
    assert wanted
    assert (list(wanted - found), list(found - wanted)) == ([], [])


def test_shards_take_equal_times():
    assert assign_shards({"a": 1, "b": 2, "c": 3, "d": 6}, 2) == {"a": 2, "b": 2, "c": 2, "d": 1}


def dry_run(target):
    """Return the commands of a target of the Makefile."""
    command = ["make", "--dry-run", "--assume-old=.venv/.installed", *target.split()]
    return subprocess.check_output(command, cwd=ROOT, text=True)


def list_files_with(pattern):
    """Return the files of the tests in which a line begins with this pattern."""
    paths = sorted(ROOT.glob("tests/**/*.py"))
    return [path.relative_to(ROOT).as_posix() for path in paths if re.search(f"(?m)^{pattern}", path.read_text())]


def test_some_job_runs_each_file_with_tests():
    """The long cases of a file are in one shard. A file whose name hides it from pytest needs a target of its own."""
    named = " ".join(dry_run(target) for target in SCHEDULED if not target.startswith("long")).split()
    for file in list_files_with("(async )?def test_"):
        if Path(file).match("test_*.py"):
            assert sum(shard.has_file(file) for shard in LONG_SHARDS) == (file not in CHECKS), file
        else:
            assert file in named


def test_the_scheduled_interop_runs_each_file_with_chapters():
    """The long cases of tests/interop, which `make long` leaves out, are all chapters."""
    assert [file for file in list_files_with(r".*mark\.long") if "/interop/" in file] == ["tests/interop/chapters.py"]
    assert "interop" in SCHEDULED
    reached = {f"tests/interop/{file.name}.py" for file in select_files([])}
    assert set(list_files_with("CHAPTERS")) <= reached


def test_a_long_shard_runs_its_load_tests_alone_and_leaves_out_nothing_else():
    side_by_side, alone = re.findall(r"\.ci/test ([^;|]*)", dry_run("long SHARD=2/6"))
    assert re.findall(r"--ignore (\S+)", side_by_side) == ["tests/interop", OVERLAY_LOAD]
    assert (alone.split()[-1], " -n " in alone) == (OVERLAY_LOAD, False)
    assert all("--part=long:2/6 " in command for command in (side_by_side, alone))


def test_by_the_recorded_times_no_long_shard_takes_half_an_hour():
    """On two cores."""
    for shard in LONG_SHARDS:
        seconds = {file: each for file, each in read_long_seconds().items() if shard.has_file(file)}
        alone = seconds.pop(OVERLAY_LOAD, 0)
        assert alone + sum(seconds.values()) / 2 < 30 * 60, shard


@pytest.mark.long
def test_the_long_shards_have_each_long_case_exactly_once():
    found = sum((collect(f"--part=long:{shard.shard}/{shard.shards}") for shard in LONG_SHARDS), Counter())
    assert found == collect("-m", "long") != Counter()
