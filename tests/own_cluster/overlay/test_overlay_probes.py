"""When the probes of other machines are sent, and what they conclude. Neither needs a kernel."""

from random import Random
from statistics import mean

import pytest

from swarmlab.own_cluster.overlay.probes import ProbeHistory

PLAIN, ENCRYPTED = (False, "10.0.0.2"), (True, "10.0.0.2")


def history_of(*peers):
    history = ProbeHistory()
    history.set_peers(dict.fromkeys(peers, frozenset({1450})))
    return history


def play(history, rounds, passes):
    """Answer the probes of up to `passes` bytes. Return the sizes that were reported as passing, in their order."""
    reported = []
    for _ in range(rounds):
        for peer, size in list(history.next_round()):
            if size <= passes:
                history.on_answer(peer, size)
        reported.append([failure.passed for failure in history.failures()])
    return [sizes for place, sizes in enumerate(reported) if not place or sizes != reported[place - 1]]


def test_probes_tell_a_blocked_port_from_a_narrow_path():
    history = history_of(PLAIN)
    assert play(history, 20, 1500) == [[]]
    assert play(history, 7, 0) + play(history, 1, 1500) == [[], []], "a short loss is no trouble"
    assert (play(history, 20, 0), history.answering()) == ([[], [0]], frozenset())
    assert play(history, 1, 1500) == [[]]
    assert (play(history, 20, 1365), history.answering()) == ([[], [1350]], {"10.0.0.2"})


@pytest.mark.parametrize("peer", [PLAIN, ENCRYPTED])
def test_a_port_that_was_never_open_is_reported_in_the_ninth_round(peer):
    """WireGuard gets no extra rounds: until the report, new tasks go to the node."""
    history = history_of(peer)
    assert play(history, 8, 0) == [[]]
    assert play(history, 1, 0) == [[0]]


def test_two_machines_that_begin_together_seldom_probe_together():
    """Handshakes of WireGuard cross if they begin within a few milliseconds."""
    history, rng = history_of(ENCRYPTED), Random(1)
    gaps = [abs(history.draw_pause(rng) - history.draw_pause(rng)) for _ in range(1000)]
    assert sum(gap < 0.005 for gap in gaps) < 20


@pytest.mark.parametrize(("peers", "seconds"), [(0, 1), (100, 1), (250, 2.5)])
def test_a_round_takes_a_second_for_each_hundred_peers(peers, seconds):
    history, rng = history_of(*((False, f"10.0.0.{number}") for number in range(peers))), Random(1)
    pauses = [history.draw_pause(rng) for _ in range(1000)]
    assert mean(pauses) == pytest.approx(seconds, rel=0.05)
    assert min(pauses) >= seconds / 2, "an answer needs time"
