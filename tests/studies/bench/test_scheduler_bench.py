"""Benchmark of the scheduler: reports complete runs only."""

import sys

import pytest

from swarmlab.plugin import UnknownPlugin
from swarmlab.studies.bench import scheduler_bench

FIELDS = {
    "nodes",
    "tasks",
    "services",
    "one_off",
    "distinct",
    "all_hooks",
    "own_process",
    "strategy",
    "seed",
    "seconds_total",
    "seconds_decide",
    "seconds_commit",
    "seconds_cpu",
    "placed",
    "groups",
    "peak_rss_bytes",
}


@pytest.mark.parametrize(
    ("services", "distinct", "groups"),
    [(0, False, 1), (0, True, 200), (7, False, 7)],
    ids=["one-off", "distinct", "services"],
)
def test_all_tasks_are_placed_and_the_durations_add_up(services: int, distinct: bool, groups: int) -> None:
    found = scheduler_bench(nodes=20, tasks=200, services=services, strategy="binpack", distinct=distinct)
    assert set(found) == FIELDS
    assert (found["placed"], found["groups"], found["one_off"]) == (200, groups, services == 0)
    assert found["seconds_total"] == pytest.approx(found["seconds_decide"] + found["seconds_commit"], abs=2e-4)
    assert found["seconds_commit"] > 0
    assert found["peak_rss_bytes"] > 10_000_000


def test_run_with_pending_tasks_raises_an_error() -> None:
    with pytest.raises(RuntimeError, match="0 of 30 tasks were placed"):
        scheduler_bench(nodes=3, tasks=30, constraints=["node.labels.tier == gold"])


def test_unknown_strategy_is_rejected() -> None:
    with pytest.raises(UnknownPlugin, match="spraed"):
        scheduler_bench(nodes=1, tasks=1, strategy="spraed")


def test_more_services_than_tasks() -> None:
    assert scheduler_bench(nodes=2, tasks=3, services=5)["placed"] == 3


def test_plugins_may_run_in_their_own_process() -> None:
    """The plugin with all hooks is a file, which this process does not import then."""
    sys.modules.pop("swarmlab_file_hooks", None)
    assert scheduler_bench(nodes=3, tasks=9, all_hooks=True, own_process=True)["placed"] == 9
    assert "swarmlab_file_hooks" not in sys.modules
