"""Strategy `rebalance`: its plans are stored and sent, so they contain no numbers of numpy."""

import msgspec
from plain_view import PlainService, cluster
from swarmlab_strategies.rebalance.strategy import Rebalance

from swarmlab.plugin import Moves, Trigger


def test_a_plan_can_be_encoded() -> None:
    """One service is not level, and the third node is empty, so both parts of the gain are above 0."""
    level = [(PlainService(f"s{n}", 2), [1, 1, 0]) for n in range(10)]
    moves = Rebalance().rebalance(cluster(3, (PlainService("uneven", 6), [4, 2, 0]), *level), Trigger("join"))
    assert moves.moves
    assert msgspec.json.decode(msgspec.json.encode(moves), type=Moves) == moves
