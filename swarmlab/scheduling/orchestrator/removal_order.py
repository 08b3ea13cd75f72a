"""The order in which a scale-down removes replicas. Only the simulation of Docker uses another order."""

from collections.abc import Callable, Mapping, Sequence
from typing import Any, NamedTuple

import numpy as np

from swarmlab import api
from swarmlab.plugin import Flags, Floats, Ints

#: {slot: its active tasks}
Slots = Mapping[int, Sequence[api.Task]]
#: The name of a rule, and its value for each replica or node.
NamedColumn = tuple[str, Floats]


class ReplicaTable(NamedTuple):
    """The slots of a shrinking service, as columns."""

    slot: Ints
    is_running: Flags
    #: Whether the slot has exactly one task, and that task has a node.
    is_placed: Flags
    #: For a placed slot, the index of its node; otherwise -1.
    node: Ints
    #: Shape (spread preferences, slots), outermost preference first: the slot's domain code; -1 if it is not placed.
    domains: Ints
    #: Number of other tasks whose hard affinity needs the replica; -1 if none does and it violates a hard term itself.
    weight: Ints

    def select(self, rows: Flags) -> ReplicaTable:
        """Return a table with only the slots that the mask `rows` selects."""
        columns: list[Any] = [column[..., rows] for column in self]
        return ReplicaTable(*columns)

    def with_weights(self, weights: Mapping[int, int]) -> ReplicaTable:
        """Return the table with its `weight` column set from {slot: weight}. The default is 0."""
        return self._replace(weight=np.array([weights.get(number, 0) for number in self.slot.tolist()], np.int64))


class ReplicaScores(NamedTuple):
    """Scale-down scores: one column per kind of rule, one value per replica. The highest score is removed first."""

    #: Which alternative of its hard terms `A else B` the replica's node matches. Higher is a later alternative.
    fallback: Floats
    #: By how many tasks the replica's domains exceed their limits.
    excess: Floats
    #: The sum of the scores from the plugins' hook `swarmlab_scale_down`.
    hook: Floats
    #: The rank of the replica's node by the scores and soft terms that take precedence; 0 is best.
    dislike: Floats
    #: The result of `Strategy.score_removals`.
    strategy: Floats
    #: The values of single rules, for the log. They have no rows for the slots without a score.
    by_rule: Sequence[NamedColumn] = ()
    #: For each rule that may count replicas, the domain of each node.
    domains: Sequence[Ints] = ()

    @classmethod
    def of_ties(cls, count: int) -> ReplicaScores:
        """Return all-zero scores for `count` replicas, for when no rule has a preference."""
        zeros = np.zeros(count)
        return cls(zeros, zeros, zeros, zeros, zeros)

    def to_rows(self, is_scored: Flags) -> ReplicaScores:
        """Return the scores expanded to all slots, with zeros for the slots where `is_scored` is false."""
        table = np.zeros((5, len(is_scored)))
        table[:, is_scored] = self.fallback, self.excess, self.hook, self.dislike, self.strategy
        fallback, excess, hook, dislike, strategy = table
        return ReplicaScores(fallback, excess, hook, dislike, strategy, self.by_rule, self.domains)


def sort_replicas(replicas: ReplicaTable, scores: ReplicaScores | None = None) -> Ints:
    """Return the row indices of the replicas in the order of their removal.

    The highest key goes first, and later keys break its ties. Local data outranks all keys, and is not handled here:
    the orchestrator itself shrinks a service whose data pins its replicas.
    """
    scores = scores or ReplicaScores.of_ties(len(replicas.slot))
    safety = (
        ~replicas.is_running,  # 1. Replicas that are not running.
        -replicas.weight,  # 2. Replicas that no hard affinity needs.
        ~replicas.is_placed,  # 3. Replicas that an update is replacing.
        scores.fallback,  # 4. Replicas on a later alternative of `A else B`.
    )
    policies = (
        scores.excess,  # 6. Replicas in a domain above its limit.
        scores.hook,  # 7. The plugins' hook `swarmlab_scale_down`.
        scores.dislike,  # 8. The scores and soft terms that take precedence.
        scores.strategy,  # 9. `Strategy.score_removals`.
    )
    # 10. Docker's rule: the node with the most replicas, and then the highest slot.
    docker = count_ahead(replicas.node, (*safety, *policies, replicas.slot)), replicas.slot
    # 5. The fullest domain of each spread preference. It is computed last, since keys 6 to 10 rank within a domain.
    spread: tuple[Ints, ...] = ()
    for codes in replicas.domains[::-1]:
        spread = count_ahead(codes, (*safety, *spread, *policies, *docker)), *spread
    key = (*safety, *spread, *policies, *docker)
    return np.lexsort(key[::-1])[::-1]


def count_ahead(domains: Ints, keys: Sequence[Ints | Floats | Flags]) -> Ints:
    """Return for each row its rank within its domain, sorted by `keys`: the number of rows that come before it.

    For example, domains [0, 0, 1] with the key [7, 3, 5] give [1, 0, 0].
    """
    order = np.lexsort((*keys[::-1], domains))
    ahead = np.empty(len(domains), np.int64)
    ahead[order] = np.arange(len(order)) - np.searchsorted(domains[order], domains[order])
    return ahead


def sort_slot_nodes(slots: Slots, replicas: ReplicaTable, scores: ReplicaScores | None = None) -> dict[int, api.NodeId]:
    """Return {slot: its node}, beginning with the replica that would be removed last."""
    order = replicas.slot[sort_replicas(replicas, scores)[::-1]].tolist()
    return {number: task.node_id for number in order for task in slots[number] if task.node_id}


def read_replicas(
    slots: Slots, find_domains: Callable[[api.NodeId], tuple[str, ...]], find_index: Callable[[api.NodeId], int | None]
) -> ReplicaTable:
    """Return the table of the slots, in their order.

    Args:
        slots: The slots of one service.
        find_domains: Returns a node's value for each spread preference.
        find_index: Returns a number for a node; None if there is no such node.
    """
    levels = len(find_domains(api.NodeId("")))
    nodes, domains = np.full(len(slots), -1, np.int64), np.full((levels, len(slots)), -1, np.int64)
    rows_on: dict[api.NodeId, list[int]] = {}
    for row, (task, *others) in enumerate(slots.values()):
        if not others:
            rows_on.setdefault(task.node_id, []).append(row)
    codes: dict[tuple[str, ...], int] = {}
    for node, rows in rows_on.items():
        if (index := find_index(node)) is not None:
            nodes[rows], path = index, find_domains(node)
            for level in range(levels):
                domains[level, rows] = codes.setdefault(path[: level + 1], len(codes))

    running = {task.slot for tasks in slots.values() for task in tasks if task.status.state is api.TaskState.RUNNING}
    is_running = np.array([number in running for number in slots], np.bool_)
    return ReplicaTable(np.array([*slots], np.int64), is_running, nodes >= 0, nodes, domains, np.zeros_like(nodes))
