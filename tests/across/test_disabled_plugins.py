"""Replays, the rebalancer and the page follow `plugin disable` and `plugin enable`."""

import pytest
from control_plane.recording.test_replayer import ScenarioRecorder

from swarmlab.laboratory.experiment.replay import replay
from swarmlab.serving.page.waiting_moves import find_waiting_moves

NOT_W3 = "def swarmlab_filter(node): return node.name != 'w3'"
ONE_AT_A_TIME = "def swarmlab_schedule(turn):\n    if turn.waiting and not turn.running: turn.start(turn.waiting[0])"


@pytest.fixture
def start(swarm, tmp_path):
    def start(flags, hook=NOT_W3):
        (tmp_path / "mine.py").write_text(f"from swarmlab.plugin import hookimpl\n@hookimpl\n{hook}\n")
        return swarm(f"{flags} {tmp_path}/mine.py")

    return start


@pytest.mark.parametrize("is_disabled_first", [False, True])
@pytest.mark.parametrize(
    ("flag", "hook", "mode"),
    [("--plugin", NOT_W3, "replicated"), ("--queue", ONE_AT_A_TIME, "replicated-job")],
    ids=["filter", "queue"],
)
def test_a_replay_decides_the_same(start, flag, hook, mode, is_disabled_first):
    cluster = start(flag, hook)
    cluster.type(f"plugin {'disable' if is_disabled_first else 'enable'} mine")
    recorder = ScenarioRecorder(cluster.cluster.host)
    cluster.in_server(lambda: recorder.follow(cluster.cluster))
    create = f"service create --detach --mode {mode} --replicas 3 --name"
    cluster.type(f"{create} first any", "plugin disable mine", f"{create} free any")
    cluster.type("plugin enable mine", f"{create} ruled any")
    assert cluster.running("ruled") != cluster.running("free") == {"w1": 1, "w2": 1, "w3": 1}
    found = replay(recorder.frames)
    assert (found.differences, found.faults) == ((), ())
    assert found.same == found.placements >= 6


def test_a_plan_follows_an_enable_at_once(start):
    cluster = start("--strategy rebalance --plugin")
    cluster.type("plugin disable mine", "service create --name web --replicas 3 any")
    cluster.pass_time("1h")
    assert "w3" in cluster.running("web")
    cluster.type("plugin enable mine")
    assert "w3" not in cluster.running("web")


def test_the_page_shows_no_waiting_moves_while_a_rule_is_disabled(start):
    cluster = start("--strategy rebalance --plugin")
    cluster.type("rebalance set mode=plan", "node update --availability drain w1")
    cluster.type("service create --name web --replicas 4 any", "node update --availability active w1")
    cluster.pass_time("10m")
    host = cluster.cluster.host.clone()  # As on a follower, no scheduler tells it of the changes.

    def count_moves():
        return cluster.in_server(lambda: find_waiting_moves(cluster.view, host, cluster.cluster.events.now).count)

    cluster.type("plugin disable mine")
    assert count_moves() == 0
    cluster.type("plugin enable mine")
    assert count_moves() == 2
