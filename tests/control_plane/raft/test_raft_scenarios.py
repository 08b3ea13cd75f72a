"""Runs the transcripts in tests/scenarios/raft/*.txt."""

from pathlib import Path

import pytest
from support.transcripts import play, scenario_files
from transcript_interpreter import TranscriptInterpreter


@pytest.mark.parametrize("path", scenario_files("raft"), ids=lambda path: path.stem)
def test_raft_scenario(path: Path, pytestconfig: pytest.Config) -> None:
    play(path, TranscriptInterpreter(), rewrite=bool(pytestconfig.getoption("--rewrite")))
