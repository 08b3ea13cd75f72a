"""The agent's transcripts: tests/scenarios/agent/*.txt."""

from pathlib import Path

import pytest
from agent_harness import AgentHarness
from support.transcripts import play, scenario_files


@pytest.mark.parametrize("path", scenario_files("agent"), ids=lambda path: path.stem)
def test_agent_scenario(path: Path, pytestconfig: pytest.Config) -> None:
    play(path, AgentHarness(), rewrite=bool(pytestconfig.getoption("--rewrite")))
