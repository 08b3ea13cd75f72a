"""Strategy `spread`: SwarmKit's order of nodes."""

from collections.abc import Sequence

from swarmlab.plugin import (
    FAILURES,
    ClusterView,
    Floats,
    Group,
    Ints,
    Plan,
    SortKeys,
    Strategy,
    level_nodes,
    place_in_turn,
    rank_nodes,
    recent_failures,
)


def sort_keys(group: Group, view: ClusterView) -> SortKeys:
    """Return the order of the nodes. The lowest value comes first, and each key breaks the ties of the one before."""
    setbacks = recent_failures(group, view)
    if (ranks := view.preference_ranks(group)) is not None:  # Only pods of Kubernetes have them.
        setbacks = setbacks.astype(int) * len(ranks) + ranks
    own_tasks = view.nodes.tasks_of(group.service)
    scores_of_plugins = [-view.scores(group)] if view.score_parts(group) else []
    other_tasks = view.nodes.tasks - own_tasks
    # `level_nodes` adds each placed task to the second key, so that one must stay second.
    return setbacks, own_tasks, *scores_of_plugins, other_tasks


class Spread(Strategy):
    """Spreads the tasks of each service evenly, as Docker Swarm does."""

    name = "spread"
    aim = "spread"
    pod_spreading = "always"
    # These promises let the host leave out calls. `swarmlab plugin check` tests them.
    is_stateless = True
    places_in_order = True
    places_singly = True

    def place(self, groups: Sequence[Group], view: ClusterView) -> Plan:
        return place_in_turn(groups, view, lambda group, view: level_nodes(group, view, sort_keys(group, view)))

    # The other methods must describe the order of `place`, as for `swarmlab explain`. A copy may leave them out.

    def order(self, group: Group, view: ClusterView) -> SortKeys:
        return sort_keys(group, view)

    def rank(self, group: Group, view: ClusterView) -> Ints | Floats:
        return rank_nodes(sort_keys(group, view))

    def formula(self) -> str:
        return (
            f"least first: recent failures (from {FAILURES} on), tasks of the service, -(sum of weight x score of the "
            "score plugins), tasks, id"
        )
