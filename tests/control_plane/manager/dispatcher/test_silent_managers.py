"""A node is not DOWN while it may be waiting for a follower that hangs."""

import pytest
from dispatcher_harness import DispatcherHarness

from swarmlab import api


@pytest.mark.parametrize(
    ("period", "silent", "node", "earliest", "latest"),
    [
        (2, "", "n1", 5.4, 6.6),
        (2, "m1", "n1", 5.4, 6.6),  # The leader knows that it runs.
        (2, "", "m2", 5.4, 6.6),
        (2, "m2", "n1", 9, 9),
        (2, "m2 m3", "n1", 14, 14),
        (1, "m2", "n1", 7, 7),
        (5, "m2", "n1", 15, 16.5),
        (5, "m2 m3", "n1", 20, 20),
    ],
)
@pytest.mark.parametrize("last_beats", [0, 2], ids=["hung-before", "hangs-after-its-heartbeat"])
@pytest.mark.parametrize("last_call", ["beat", "session"])
def test_time_until_down(period, silent, node, earliest, latest, last_beats, last_call):
    harness, names = DispatcherHarness(), ["m1", "m2", "m3", "n1"]
    harness(f"cluster period={period}s")
    for name in names:
        harness(f"node {name}")
    harness("managers m1 m2 m3 standalone")
    harness("lead")
    for name in names:
        harness(f"session {name} 1")
    harness(f"advance {period}s")
    harness(f"{last_call} {node} 2")
    tenths = 0
    while harness.store.view.node(node).status.state is not api.NodeState.DOWN:
        periods, rest = divmod(tenths, 10 * period)
        for name in names:
            if rest == 0 and name != node and (name not in silent or periods < last_beats):
                harness(f"beat {name} 2")
        harness("advance 100ms")
        tenths += 1
    assert earliest <= tenths / 10 <= latest + 0.1
