"""Plugin `prefer`: preferred nodes, by a label of the service.

The label `swarmlab.prefer` holds expressions, best first: "node.labels.dc == 1, node.labels.dc == 2". The first
expression that a node matches sets its score. Nodes that match none score 0, and are used when the others are full.
"""

from collections.abc import Mapping, Sequence
from typing import Any

import numpy as np

from swarmlab.plugin import Group, NodeTable, Option, Scores, hookimpl, read_only

LABEL = "swarmlab.prefer"

is_stateless = True
is_static = True


@hookimpl
def swarmlab_add_options() -> Sequence[Option]:
    """Return the options: the weight of the score, and whether it takes precedence."""
    return (
        Option("weight", 1.0, "weight relative to other scores, >= 0"),
        Option("decides", False, "the score takes precedence, and the strategy only breaks ties"),
    )


@hookimpl
def swarmlab_score(group: Group, nodes: NodeTable, options: Mapping[str, Any]) -> Scores | None:
    """Score each node by the first expression that it matches: 1, 2/3 and 1/3 for three expressions, else 0."""
    expressions = [item for item in group.labels.get(LABEL, "").split(",") if "==" in item]
    if not expressions:
        return None
    values = np.zeros(len(nodes))
    for rank, expression in reversed(list(enumerate(expressions))):
        key, _, value = (part.strip() for part in expression.partition("=="))
        codes, texts = nodes.domain(key)
        holds = np.array([text.casefold() == value.casefold() for text in texts], np.bool_)
        values[holds[codes]] = 1.0 - rank / len(expressions)
    return Scores(read_only(values), options["prefer.weight"], decides=options["prefer.decides"])
