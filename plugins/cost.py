"""Plugin `cost`: prefers cheaper nodes, by a node label that holds the price.

The cheapest ready node scores 1, the most expensive one 0, the others in proportion. A node without a valid price
counts as the most expensive. Any unit of price works, as long as all nodes use the same unit.
"""

import math
from collections.abc import Mapping, Sequence
from typing import Any

import numpy as np

from swarmlab.plugin import NodeTable, Option, Scores, hookimpl, read_only

is_stateless = True
is_static = True


@hookimpl
def swarmlab_add_options() -> Sequence[Option]:
    """Return the options: the node attribute with the price, and the weight and precedence of the score."""
    return (
        Option("key", "node.labels.price", "node attribute that holds the price"),
        Option("weight", 1.0, "weight relative to other scores, >= 0"),
        Option("decides", False, "the score takes precedence, and the strategy only breaks ties"),
    )


@hookimpl
def swarmlab_score(nodes: NodeTable, options: Mapping[str, Any]) -> Scores | None:
    """Return the score of each node by its price; None if no ready node has a valid price."""
    places, texts = nodes.domain(options["cost.key"])
    prices = np.array([price(text) for text in texts])[places]
    known = prices[nodes.ready & np.isfinite(prices)]
    if not len(known):
        return None
    low, high = float(known.min()), float(known.max())
    values = np.clip((high - prices) / (high - low), 0.0, 1.0) if high > low else (prices <= low).astype(np.float64)
    return Scores(read_only(values), options["cost.weight"], decides=options["cost.decides"])


def price(text: str) -> float:
    """Return the number in `text`; infinity if it is not a number, or negative."""
    try:
        found = float(text)
    except ValueError:
        return math.inf
    return found if found >= 0 else math.inf
