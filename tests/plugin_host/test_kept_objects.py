"""What a plugin keeps from one call to the next."""

import numpy as np
import pytest

from swarmlab.laboratory.experiment.runs import Run
from swarmlab.laboratory.experiment.simulate import simulate
from swarmlab.plugin import Placement, PluginError, Refusals, Scores
from swarmlab.testing import SchedulerHarness, a_node, a_service
from tests.plugin.hook_builders import a_host


def test_a_hook_may_reuse_its_result_array():
    values, mask = np.zeros(2), np.zeros(2, bool)
    host = a_host(
        score=lambda nodes: Scores(np.divide(nodes.tasks, 4, out=values)),
        filter=lambda nodes: Refusals(np.equal(nodes.tasks, 0, out=mask), "empty"),
    )
    view = SchedulerHarness([a_node("n0"), a_node("n1")], a_service("web"), host=host).seen()
    group = view.group_of("web")
    branches = [view.after(Placement.of(group.id, np.array(added))) for added in ([1, 0], [0, 2])]
    results = [(each.scores(group), each.refusals(group)[-1].mask) for each in branches]
    assert np.array(results).tolist() == [[[0.25, 0], [False, True]], [[0, 0.5], [True, False]]]


def test_only_the_branches_of_a_view_have_its_serial():
    harness = SchedulerHarness([a_node("n0")], a_service("web"))
    view = harness.seen()
    assert view.after(Placement.of(view.group_of("web").id, np.ones(1, int))).serial == view.serial
    assert harness.seen().serial != view.serial


KEEPS_A_VIEW = """
from swarmlab.plugin import hookimpl
views = []
@hookimpl
def swarmlab_score(view):
    views.append(view)
    if len(views) > 1:
        views[0].nodes.cpu_free
"""


def test_a_view_of_an_earlier_call_says_that_it_has_expired(tmp_path):
    (file := tmp_path / "mine.py").write_text(KEEPS_A_VIEW)
    with pytest.raises(PluginError, match="from an earlier call, and has expired"):
        simulate(
            Run(workload="poisson:tasks=3,rate=1/m", cluster="2x4cpu/8GiB", strategy="spread", plugins=(str(file),))
        )
