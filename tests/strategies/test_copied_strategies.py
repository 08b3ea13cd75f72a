"""`spread.py` and `binpack.py` are examples: a copy of the file is a strategy of one's own."""

import re
from pathlib import Path

import numpy as np
import pytest

from swarmlab.laboratory import run_scenario
from swarmlab.plugin import level_nodes
from swarmlab.testing import SchedulerHarness, a_node, a_service

ROOT = Path(__file__).parents[2]


@pytest.mark.parametrize("name", ["spread", "binpack"])
def test_a_copy_decides_as_the_original(name, tmp_path):
    text = (ROOT / f"strategies/{name}.py").read_text()
    assert re.findall(r"\._\w+|from \.|swarmlab\.plugin\.\w+|swarmlab_strategies", text) == []
    copy, scenario = tmp_path / "mine.py", ROOT / "examples/scenarios/rejoin.yml"
    copy.write_text(text.replace(f'name = "{name}"', 'name = "mine"'))
    assert run_scenario(scenario, str(copy), 1).tasks == run_scenario(scenario, name, 1).tasks


@pytest.mark.parametrize("types", [(int, int), (int, float, int)])
def test_keys_that_cannot_be_levelled_are_refused(types):
    view = SchedulerHarness([a_node("n0")], a_service("web")).seen()
    with pytest.raises(ValueError, match="wanted three or more, the second one a count"):
        level_nodes(view.group_of("web", 2), view, tuple(np.zeros(1, each) for each in types))


@pytest.mark.parametrize("sign", [1, -1])
def test_an_amount_is_not_levelled_as_a_count(sign):
    view = SchedulerHarness([a_node("n0")], a_service("web")).seen()
    with pytest.raises(ValueError, match="in its second key, wanted a count of the node's tasks"):
        level_nodes(view.group_of("web", 2), view, (view.nodes.tasks, np.array([sign * 10**9]), view.nodes.tasks))
