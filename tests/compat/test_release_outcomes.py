"""Random scenarios end no worse than under the last two releases, unless `worse_outcomes.py` has a reason.

With SWARMLAB_TEST_COMMIT, the search examines that commit instead of the working tree.
Of `--wait`, it compares one poll of each service, and not the timeouts.
"""

import os
import subprocess
import sys
from contextlib import ExitStack
from functools import cache

import msgspec
import pytest
import yaml
from compat.compared_scenarios import draw_compared_scenario
from compat.outcomes import Outcomes
from compat.releases import HERE, RELEASES
from compat.worse_outcomes import HIDDEN, RUNNING, find_worse, is_accepted, to_state
from fleet.earlier_release import unpack_release

from swarmlab.sim.soak.random_scenarios import write_scenario

pytestmark = pytest.mark.slow

#: Each further test process would unpack and compile the releases again.
one_process = pytest.mark.xdist_group("release_outcomes")
WORKING_TREE = ""
EXAMINED = os.environ.get("SWARMLAB_TEST_COMMIT", WORKING_TREE)


@pytest.fixture(scope="module")
def play(tmp_path_factory):
    """Return a function that plays a scenario under a commit. One process of each commit plays all scenarios."""

    @cache
    def start(commit):
        environment = dict(os.environ)
        if commit != WORKING_TREE:
            environment["PYTHONPATH"] = str(unpack_release(commit, tmp_path_factory.mktemp("release")))
        command = [sys.executable, HERE / "outcomes.py"]
        process = subprocess.Popen(command, env=environment, stdin=subprocess.PIPE, stdout=subprocess.PIPE, bufsize=0)
        processes.enter_context(process)
        processes.callback(process.kill)
        return process

    def play(commit, scenario):
        process = start(commit)
        # The text has no default values, and so no fields that only later releases have.
        process.stdin.write(msgspec.json.encode(yaml.safe_load(write_scenario(scenario))) + b"\n")
        try:
            line = process.stdout.readline()
            assert line, f"{commit or 'the working tree'} has crashed in this scenario:\n{write_scenario(scenario)}"
        except BaseException:  # Also a timeout: the next seed must not get this one's answer.
            processes.close()
            start.cache_clear()
            raise
        return msgspec.json.decode(line, type=Outcomes)

    with ExitStack() as processes:
        yield play


def check_seed(play, seed):
    scenario = draw_compared_scenario(seed)
    outcomes, found = play(EXAMINED, scenario), []
    for release in RELEASES[-2:]:
        losses = find_worse(scenario, play(release.commit, scenario), outcomes)
        found += [f"Worse than {release.version}: {each}" for each in losses if not is_accepted(each, release.version)]
    if found:
        pytest.fail("\n".join([*found, "", write_scenario(scenario)]), pytrace=False)


@one_process
@pytest.mark.search(30)
def test_no_outcome_is_worse_than_under_a_release(play, seed):
    check_seed(play, seed)


@one_process
def test_most_scenarios_are_compared_to_their_end(play):
    """A comparison ends at the first difference, so another tie-break could leave only the first rounds."""
    whole = 0
    for scenario in map(draw_compared_scenario, range(8)):
        rounds = zip(play(RELEASES[-1].commit, scenario), play(EXAMINED, scenario), strict=True)
        whole += all(to_state(old) == to_state(new) for old, new in rounds)
    assert whole >= 6


@pytest.mark.long
@pytest.mark.parametrize("seed", range(300))
def test_nor_is_it_in_many_more_scenarios(play, seed):
    check_seed(play, seed)


@one_process
@pytest.mark.parametrize(
    ("seed", "loss", "text"),
    [
        pytest.param(11, RUNNING, "the restart policy does not replace", id="a partner stays on a faulty node"),
        pytest.param(111, HIDDEN, "below the task limit", id="a global job silently skips a full node"),
        pytest.param(67, RUNNING, "waits for its volume cache", id="a job waits for the cache of another"),
    ],
)
def test_the_search_finds_the_regressions_of_0_9_0(play, seed, loss, text):
    """After a change of the generator, the search with SWARMLAB_TEST_COMMIT=8f21e8cf gives new seeds."""
    scenario = draw_compared_scenario(seed)
    found = find_worse(scenario, play("8304cb52", scenario), play("8f21e8cf", scenario))
    assert loss in [worse.loss for worse in found if text in str(worse.new) and not is_accepted(worse, "0.8.0")]
