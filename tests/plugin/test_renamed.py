"""Old names of exported objects work, and emit a warning with the new name."""

import importlib
import warnings
from typing import Any

import pytest

from swarmlab.api.renamed import RENAMED
from swarmlab.laboratory import run_workload
from swarmlab.plugin import ClusterView, Host, QueuedJob, Strategy, Turn
from swarmlab.plugin.hosting.queues import queue_runner
from swarmlab.testing import SchedulerHarness, a_node, a_service


@pytest.mark.parametrize(("module", "old", "new"), [(m, old, new) for m in RENAMED for old, new in RENAMED[m].items()])
def test_an_old_name_is_the_new_object(module: str, old: str, new: str) -> None:
    package = importlib.import_module(module)
    with pytest.warns(DeprecationWarning, match=rf"^{module}\.{old} is deprecated: use {new}$") as caught:
        found = getattr(package, old)
    assert found is getattr(package, new)
    assert caught[0].filename == __file__
    assert new in package.__all__
    assert old not in package.__all__


def test_an_unknown_name_is_no_old_name() -> None:
    import swarmlab.plugin

    with pytest.raises(AttributeError, match=r"module 'swarmlab\.plugin' has no attribute 'Kep'"):
        swarmlab.plugin.Kep  # noqa: B018


def test_a_strategy_written_with_old_names_decides_as_before() -> None:
    """It defines `standing` and calls the inherited method; the host calls it by the new name."""
    with pytest.warns(DeprecationWarning, match=r"^Mine\.standing is deprecated: use rank$"):

        class Mine(Strategy):
            name = "mine"

            def standing(self, group: Any, view: Any) -> Any:
                return super().standing(group, view) * 2

            def score(self, group: Any, nodes: Any, view: Any) -> Any:
                return None

    class Further(Mine):
        name = "further"

    class Own(Mine):
        name = "own"

        def rank(self, group: Any, view: Any) -> Any:
            return super().rank(group, view) + 1

    class View:
        def scores(self, group: Any) -> int:
            return group

    with pytest.warns(DeprecationWarning, match=r"^Strategy\.standing is deprecated: use rank$"):
        assert (Mine().rank(3, View()), Further().rank(3, View()), Own().rank(3, View())) == (-6, -6, -5)  # type: ignore
    with warnings.catch_warnings():
        warnings.simplefilter("ignore", DeprecationWarning)
        assert (Mine().standing(3, View()), Own().standing(3, View())) == (-6, -6)
    host = Host(Mine(), {})
    assert host.strategy.name == "mine"


def test_members_of_a_view_have_their_old_names() -> None:
    web = a_service("web", 2)
    harness = SchedulerHarness([a_node("n0")], web)
    view = harness.seen()
    group = view.group_of(web.id, 2)
    with pytest.warns(DeprecationWarning, match=r"^ClusterView\.(room|hurried|wishes) is deprecated: use"):
        assert (view.room(group).tolist(), view.hurried, view.wishes(group)) == ([2], False, ())
    with pytest.warns(DeprecationWarning, match="is deprecated"):
        assert (view.serial > 0, view.find_services("web")[0].id, view.list_node_tasks()[1]) == (True, web.id, {})
    assert len(ClusterView.__renamed__) == 6


def test_the_events_of_a_harness_have_their_old_name() -> None:
    harness = SchedulerHarness()
    assert harness.heap is harness.events


def test_turns_and_jobs_can_be_created_by_their_exported_classes(monkeypatch: pytest.MonkeyPatch) -> None:
    arguments = {"workload": "poisson:rate=90/h,tasks=30,cpu=2 | jobs", "cluster": "1x4cpu/64GiB", "queue": "easy"}
    expected = run_workload(**arguments).jobs
    monkeypatch.setattr(queue_runner, "CountingTurn", Turn)
    monkeypatch.setattr(queue_runner, "TrackedJob", QueuedJob)
    assert (len(expected), run_workload(**arguments).jobs) == (30, expected)
