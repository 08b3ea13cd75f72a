"""The parts of `.ci/run` have each case once, and do the same alone as in a whole run."""

import os
import shlex
import subprocess
from collections import Counter

import pytest
import yaml
from durations import ROOT
from parts import assign_shards, parse_part

PARTS = yaml.safe_load((ROOT / ".github/workflows/ci.yml").read_text())["jobs"]["run"]["strategy"]["matrix"]["part"]


@pytest.fixture
def run(tmp_path):
    """Return a function that runs `.ci/run` with a `make` that only prints its command, and fails for some."""
    (tmp_path / "make").write_text('#!/bin/bash\necho make "$@"\n! [[ $* =~ ^($FAILING)$ ]]\n')
    (tmp_path / "make").chmod(0o755)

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


def test_nothing_runs_if_a_part_is_unknown(run):
    done = run("quick", "clean")
    assert (done.returncode, done.stdout) == (2, "")


@pytest.mark.parametrize("text", ["slow:0/2", "slow:3/2", "slow:1", "quick:1/2"])
def test_a_shard_must_exist(text):
    with pytest.raises(pytest.UsageError, match="wanted"):
        parse_part(text)


def collect(*arguments):
    done = subprocess.run(
        [ROOT / ".ci/test", *arguments, "--collect-only", "--verbosity=-1"], capture_output=True, text=True
    )
    assert done.returncode == 0, done.stdout + done.stderr
    return Counter(line for line in done.stdout.splitlines() if line.startswith("tests/"))


@pytest.mark.slow
@pytest.mark.timeout(1800)
def test_the_parts_have_each_case_exactly_once(run):
    """`make coverage` only measures some of them again."""
    commands = list_commands(run())
    commands.remove("make coverage")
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
