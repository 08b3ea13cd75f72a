"""Plugin `prefer`: preferred nodes, by a label of the service.

The label `swarmlab.prefer` holds expressions, best first: "node.labels.dc == 1, node.labels.dc == 2". The first
expression that holds gives a node's score. Nodes where none holds score 0, and are used when the others are full.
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
    """Return the options: how much the preference counts."""
    return (
        Option("weight", 1.0, "weight relative to other scores, >= 0"),
        Option("decides", False, "the score takes precedence, and the strategy only breaks ties"),
    )


@hookimpl
def swarmlab_score(group: Group, nodes: NodeTable, options: Mapping[str, Any]) -> Scores | None:
    """Return 1 for the first expression, less for each later one, 0 if none holds."""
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
