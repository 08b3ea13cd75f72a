"""The samples of the plugin guides and of docs/reference/vectorized-api.md work as described."""

import re
from pathlib import Path

import pytest

from swarmlab.plugin_host.host import Host
from swarmlab.testing import SchedulerHarness, a_node, a_service, a_task, assert_conforms, tasks_of

DOCS = Path(__file__).parents[2] / "docs"
PAGES = "guides/plugins", "guides/custom-strategies", "guides/custom-rebalancers", "reference/vectorized-api"
TEXT = "".join((DOCS / f"{page}.md").read_text() for page in PAGES)
SAMPLES = dict(re.findall(r"```python (\w+)\.py\n(.*?)```", TEXT, re.DOTALL))


@pytest.mark.parametrize("source", [SAMPLES["most_free_cpu"], SAMPLES["largest_first"]], ids=["score", "place"])
def test_the_strategies_keep_all_promises(tmp_path: Path, source: str) -> None:
    file = tmp_path / "sample.py"
    file.write_text(source)
    assert_conforms(str(file), cases=5)


def test_the_strategy(tmp_path: Path) -> None:
    """At most one task of a service on a node; the others stay pending with a reason."""
    file = tmp_path / "sample.py"
    file.write_text(SAMPLES["one_each"])
    web = a_service("web", 4)
    harness = SchedulerHarness(
        [a_node(f"n{number}") for number in range(3)], web, host=Host.load(f"{file}:OneEach", strict=True)
    )
    harness.create(*tasks_of(web, 4))
    assert harness.on() == {"n0": 1, "n1": 1, "n2": 1}
    assert harness.pending() == {"web.04": "no suitable node (strategy one-each held it back)"}


def test_the_filter(tmp_path: Path) -> None:
    file = tmp_path / "sample.py"
    file.write_text(SAMPLES["night_shift"])
    night, day = a_service("night", labels={"shift": "night"}), a_service("day")
    nodes = [a_node("n0", labels={"quiet": "yes"}), a_node("n1")]
    harness = SchedulerHarness(nodes, [night, day], host=Host.load("spread", [str(file)], strict=True))
    harness.create(*tasks_of(night, 2))
    harness.create(a_task("d", day))
    assert harness.on("night") == {"n0": 0, "n1": 2}
    assert harness.on("day") == {"n0": 1, "n1": 0}


@pytest.mark.parametrize("source", [SAMPLES["prefer_ssd"], SAMPLES["ssd_columns"]], ids=["plain", "columns"])
def test_the_scorer(tmp_path: Path, source: str) -> None:
    """Other nodes get only what those with an SSD have no room for."""
    file = tmp_path / "sample.py"
    file.write_text(source)
    web = a_service("web", 4, cpus=1)
    nodes = [a_node("n0"), a_node("n1", cpus=3, labels={"disk": "ssd"})]
    harness = SchedulerHarness(nodes, web, host=Host.load("spread", [str(file)], strict=True))
    harness.create(*tasks_of(web, 4))
    assert harness.on() == {"n0": 1, "n1": 3}
    assert_conforms("spread", [str(file)], cases=5)


def test_the_plugins_for_affinity_and_moves_are_short() -> None:
    """tests/across/test_hooks.py runs them on clusters."""
    assert max(len(SAMPLES[name].splitlines()) for name in ("keep_apart", "best_move", "old_tasks")) <= 15
    assert (Path(__file__).parents[2] / "examples/plugins/best_move.py").read_text() == SAMPLES["best_move"]


def test_the_limit(tmp_path: Path) -> None:
    file = tmp_path / "sample.py"
    file.write_text(SAMPLES["three_per_rack"])
    web = a_service("web", 7)
    nodes = [a_node(f"n{number}", labels={"rack": rack}) for number, rack in enumerate("aab")]
    harness = SchedulerHarness(nodes, web, host=Host.load("binpack", [str(file)], strict=True))
    harness.create(*tasks_of(web, 7))
    assert (harness.on()["n0"] + harness.on()["n1"], harness.on()["n2"]) == (3, 3)
    assert harness.pending() == {"web.07": "no suitable node (three in each rack are enough on 3 nodes)"}
