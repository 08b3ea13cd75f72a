"""Strategy `binpack`: the fullest node that fits."""

from collections.abc import Sequence

import numpy as np

from swarmlab.plugin import (
    ClusterView,
    Floats,
    Group,
    Ints,
    NodeTable,
    Plan,
    Scores,
    SortKeys,
    Strategy,
    fill_nodes,
    place_in_turn,
    rank_nodes,
    read_only,
    recent_failures,
    resource_columns,
    share,
)


def sort_keys(group: Group, view: ClusterView) -> SortKeys:
    """Return the order of the nodes. The lowest value comes first, and each key breaks the ties of the one before."""
    fullness = view.scores(group)  # `BinPack.score`, plus the scores of plugins
    return recent_failures(group, view), -fullness, -view.nodes.guests


class BinPack(Strategy):
    """Packs tasks onto the fullest node where they fit, to keep other nodes empty."""

    name = "binpack"
    aim = "pack"
    # These promises let the host leave out calls. `swarmlab plugin check` tests them.
    is_stateless = True
    places_in_order = True
    places_singly = True
    is_node_local = True

    def score(self, group: Group, nodes: NodeTable, view: ClusterView) -> Scores:  # noqa: ARG002
        """Return each node's largest reserved share, with the task in place (Ghodsi et al., NSDI 2011)."""
        fullness = np.zeros(len(nodes))
        for _, total, free, need in resource_columns(group, nodes):
            fullness = np.maximum(fullness, share(total - free + need, total))
        return Scores(read_only(fullness))

    def place(self, groups: Sequence[Group], view: ClusterView) -> Plan:
        return place_in_turn(groups, view, lambda group, view: fill_nodes(group, view, sort_keys(group, view)))

    # The other methods must describe the order of `place`, as for `swarmlab explain`. A copy may leave them out.

    def order(self, group: Group, view: ClusterView) -> SortKeys:
        return sort_keys(group, view)

    def rank(self, group: Group, view: ClusterView) -> Ints | Floats:
        return rank_nodes(sort_keys(group, view))

    def formula(self) -> str:
        return "max over cpu, memory and each generic kind asked for of (used + need) / total"
