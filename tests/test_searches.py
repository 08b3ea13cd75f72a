"""Seeds of random searches: equal in each run, and kept once they failed."""

import importlib
import re
import shutil
import subprocess
import sys
from pathlib import Path

import hypothesis
import pytest
from hypothesis import strategies as st

TESTS = """
import pytest
from hypothesis import given, strategies

@pytest.mark.search(9)
def test_half_of_the_seeds(seed):
    assert seed < 500_000

@given(strategies.integers(0, 10**9))
def test_negative_numbers(number):
    assert number < 0
"""


def run(folder: Path, *options: str) -> tuple[list[str], str]:
    """Return the cases that ran, and the output."""
    command = [sys.executable, "-m", "pytest", "-rA", "-p", "no:cacheprovider", "--rootdir", ".", "tests", *options]
    output = subprocess.run(command, cwd=folder, capture_output=True, text=True, check=False).stdout
    return sorted(re.findall(r"^(?:PASSED|FAILED) (\S+)", output, re.MULTILINE)), output


@pytest.mark.long
def test_a_seed_that_failed_runs_always(tmp_path: Path) -> None:
    folder = tmp_path / "tests"
    (folder / "support" / "suite").mkdir(parents=True)
    shutil.copy(Path(__file__).parent / "support/suite/searches.py", folder / "support" / "suite")
    (folder / "conftest.py").write_text('pytest_plugins = ["support.suite.searches"]\n')
    (folder / "test_random.py").write_text(TESTS)
    kept = folder / "failed_seeds.txt"
    kept.touch()
    cases, output = run(tmp_path)
    assert len(cases) == 10
    lines = kept.read_text().splitlines()
    assert len(lines) == 2
    for line in lines:
        test, seed = line.split()
        assert f"make test TESTS='{test} --seed {seed}'" in output
        assert run(tmp_path, "--seed", seed, "-k", test.partition("::")[2])[0] == [f"{test}[seed={seed}]"]
    others, _ = run(tmp_path, "--draw", "other seeds")
    assert set(others) & set(cases) == {"{}[seed={}]".format(*line.split()) for line in lines}


def test_examples_do_not_depend_on_the_imported_modules(tmp_path, monkeypatch):
    def draw():
        found = []

        def note(number):
            found.append(number)

        hypothesis.seed(1)(hypothesis.settings(max_examples=200)(hypothesis.given(st.integers())(note)))()
        return found

    before = draw()
    (tmp_path / "many_constants.py").write_text(f"NUMBERS = {list(range(10**6, 10**6 + 999))}\n")
    monkeypatch.syspath_prepend(tmp_path)
    importlib.import_module("many_constants")
    assert draw() == before
