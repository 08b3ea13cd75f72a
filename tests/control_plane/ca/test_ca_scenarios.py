"""The authority's transcripts: tests/scenarios/ca/*.txt."""

from pathlib import Path

import pytest
from ca_harness import CAHarness
from support.transcripts import play, scenario_files


@pytest.mark.parametrize("path", scenario_files("ca"), ids=lambda path: path.stem)
def test_ca_scenario(path: Path, pytestconfig: pytest.Config) -> None:
    play(path, CAHarness(), rewrite=bool(pytestconfig.getoption("--rewrite")))
