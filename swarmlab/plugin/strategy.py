"""Base class of strategies: a strategy decides how many tasks each node gets."""

import heapq
from collections.abc import Callable, Iterable, Mapping, Sequence
from typing import Any, ClassVar

import numpy as np

from swarmlab.api.renamed import RenamedMembers
from swarmlab.plugin.decisions import (
    Counts,
    DeferredGroups,
    Floats,
    Ints,
    Move,
    Moves,
    PendingEvaluation,
    Placement,
    Plan,
    Proof,
    Scores,
    Trigger,
)
from swarmlab.plugin.filling import spread_over
from swarmlab.plugin.groups import Group
from swarmlab.plugin.nodes import NodeTable
from swarmlab.plugin.placing import place_in_turn, place_on_first_node, place_on_node
from swarmlab.plugin.views import ClusterView

#: Version (major, minor) of this API. Additions raise the minor number; removed or changed members raise the major one.
API: tuple[int, int] = (1, 3)
#: Values of `Strategy.aim` that name no metric.
AIMS = ("", "none", "spread", "pack")


def _overridable(method: Callable[..., Any]) -> Callable[..., Any]:
    """Let type checkers accept an override with other arguments, such as those of the object API."""
    return method


class Strategy(RenamedMembers):
    """Base class of all strategies. Set `name`, and define `score` or `place`; define `rebalance` to move tasks.

    Parameters are the keyword arguments of the constructor. Each needs a default, whose type is the parameter's type.
    One instance serves one cluster or arm. Decide only from the arguments: the same view must give the same plan.
    """

    __renamed__ = {  # noqa: RUF012
        "judge": "evaluate",
        "judging": "begin_evaluation",
        "standing": "rank",
        "think": "plan_in_background",
    }

    #: Name by which users select the strategy: lower case letters, digits, "-", "_" and ".".
    name: ClassVar[str] = ""
    #: Aim: "spread", "pack", "none" if any placement suits it, or empty if unspecified. A strategy that moves tasks is
    #: not used with one that places them with the opposite aim: each would undo the other's decisions. `ab`
    #: judges a candidate by its aim. Since plugin API 1.3 it can be a metric, such as "fragmentation_gpu:lower".
    aim: str = ""
    #: Version of the API that the strategy is written for.
    api: ClassVar[tuple[int, int]] = API
    #: Timeout of `place` and `rebalance` in a live cluster, which decides nothing else meanwhile; 0: the host's 5 s.
    deadline_seconds: ClassVar[float] = 0.0
    #: Interval of regular calls of `rebalance`, such as `10 * MINUTE`; 0: it is called only after changes.
    rebalance_every: int = 0
    #: `place` and `score` draw no random numbers, and no call changes the result of a later one. A simulation then
    #: leaves out the plans that must fail. Subclasses do not inherit it.
    is_stateless: ClassVar[bool] = False
    #: `place` takes the groups one by one in their order, places all tasks that have room, and does nothing for a job
    #: without room, as the inherited method does. A simulation then omits such groups. Subclasses do not inherit it.
    places_in_order: ClassVar[bool] = False
    #: `place` has the same result for a group as for its tasks one by one. The host then calls it for each task if a
    #: filter or score may change meanwhile. A class with its own `place` does not inherit it. Since plugin API 1.2.
    places_singly: ClassVar[bool] = True
    #: The `score` of a node depends neither on the tasks of other nodes nor on earlier calls. It is then called once
    #: for each fill level, with one more task on every node. Subclasses do not inherit it. Since plugin API 1.2.
    is_node_local: ClassVar[bool] = False
    #: `place` gets groups of several priorities together, and serves the higher ones first. Since plugin API 1.1.
    plans_priorities: ClassVar[bool] = False
    #: Arguments of the constructor, for a new start after an interruption; None: unknown.
    _created_with: Mapping[str, Any] | None = None

    @_overridable
    def score(self, group: Group, nodes: NodeTable, view: ClusterView) -> Scores | None:  # noqa: ARG002
        """Return the score of each node for the next task of `group`, or None for no opinion.

        The host adds the scores of the plugins. The inherited `place` calls `score` again after each task.
        """
        return None

    @_overridable
    def place(self, groups: Sequence[Group], view: ClusterView) -> Plan:
        """Return a plan: the number of tasks of each group for each node.

        The inherited method places the groups in the given order. Each task goes to the node with room that has the
        best score at that point; the lower id wins a tie. If the group has spread preferences, they choose the branch
        first. Tasks without room are left out of the plan, and with them all tasks of their group if it has a `job`.

        Args:
            groups: Groups to place, in this order; oldest first.
            view: View for the whole batch.

        Returns:
            Placements that fit when applied in order. The host validates them.
        """
        return place_in_turn(groups, view, self._best_first)

    def plan_in_background(self, groups: Sequence[Group], view: ClusterView) -> DeferredGroups | None:  # noqa: ARG002
        """Start planning `groups` in the background, for strategies that need long to decide.

        A live cluster calls this at most once in a round, before `place` gets new tasks or those of a drain. Return the
        groups that stay pending meanwhile; the host calls again after the returned duration, or when the cluster
        changes. `place` gets all other groups, such as the next task of a rolling update, and must return at once with
        the best plan so far. A simulation never calls this: its time stands still, so `place` may take as long as it
        needs. The inherited method returns None: all groups are placed at once. Provisional.
        """
        return None

    @_overridable
    def rebalance(self, view: ClusterView, trigger: Trigger) -> Moves | Move | Iterable[Move] | None:  # noqa: ARG002
        """Return or yield moves of running tasks to other nodes. The inherited method returns none."""
        return Moves()

    def rank(self, group: Group, view: ClusterView) -> Ints | Floats:
        """Return the rank of each node for the next task of `group`: the lowest number comes first, then the lower id.

        Explanations use it to name the next best node; no decision depends on it. Inherited: the negated scores.
        """
        return -view.scores(group)

    def order(self, group: Group, view: ClusterView) -> tuple[Ints | Counts | Floats, ...]:
        """Return the sort keys of the nodes for the next task of `group`: most significant first, lowest value first.

        The lower id wins a tie. Unlike those of `rank`, the numbers must be comparable between two branches of one
        view, so that explanations can name the next node after each task. No decision depends on them. Inherited:
        `rank`.
        """
        return (self.rank(group, view),)

    def evaluate(self, plan: Plan, groups: Sequence[Group], view: ClusterView, by: str) -> Proof | None:  # noqa: ARG002
        """Return how far `plan`, made by the strategy `by` for `groups` on `view`, is from the best one; see `Proof`.

        Used only to evaluate the plans of other strategies, never to decide. The inherited method returns None:
        unknown.
        """
        return None

    def begin_evaluation(
        self,
        plan: Plan,  # noqa: ARG002
        groups: Sequence[Group],  # noqa: ARG002
        view: ClusterView,  # noqa: ARG002
        by: str,  # noqa: ARG002
    ) -> PendingEvaluation | None:
        """Start the same evaluation as `evaluate` in the background. A live cluster evaluates a sample of its plans so.

        The inherited method returns None: unknown. Provisional.
        """
        return None

    def formula(self) -> str:
        """Return the formula of a node's score or order in one line, with the weights in use; shown to users.

        The inherited method returns an empty string.
        """
        return ""

    def describe_placement(self, group: Group, view: ClusterView) -> str:  # noqa: ARG002
        """Return in a few words how the strategy now places tasks of `group`; `explain` shows it.

        The inherited method returns an empty string. Provisional.
        """
        return ""

    # Copies of the shipped strategies of release 0.5 call these.
    _in_turn, _on_first_node = staticmethod(place_in_turn), staticmethod(place_on_first_node)

    def _best_first(self, group: Group, view: ClusterView) -> Placement | None:
        capacity = view.capacity(group)
        if not np.count_nonzero(capacity):
            return None
        if group.count == 1 and not group.preferences:
            return place_on_first_node(group, capacity, (-view.scores(group),))
        nodes, levels, branch = view.nodes, [view.scores(group)], view
        is_local = (is_node_local(type(self)) or type(self).score is Strategy.score) and view.has_static_scorers

        def leaf(inside: Ints, count: int) -> Ints:
            nonlocal branch
            if group.count == 1 or is_local or view.is_estimate:
                return _best_of(inside, count, group, view, capacity, levels)
            held = np.zeros(len(inside), np.int64)
            while held.sum() < count and (room := capacity[inside] - held).any():
                held[best := np.where(room > 0, branch.scores(group)[inside], -np.inf).argmax()] += 1
                branch = branch.after(place_on_node(group, inside.item(best)))
            return held

        if not group.preferences:
            return Placement.of(group.id, leaf(np.arange(len(nodes), dtype=np.int64), group.count))
        own = nodes.tasks_of(group.service)
        return Placement.of(group.id, spread_over(group.preferences, nodes, own, capacity, group.count, leaf))


def is_node_local(cls: type) -> bool:
    """Return `Strategy.is_node_local` of exactly this class."""
    return vars(cls).get("is_node_local") is True


def _best_of(inside: Ints, count: int, group: Group, view: ClusterView, capacity: Ints, levels: list[Floats]) -> Ints:
    """Return the tasks for each node in `inside`. `levels` caches the scores of each fill level."""
    held = np.zeros(len(capacity), np.int64)
    usable = inside[capacity[inside] > 0]
    heap = list(zip((-levels[0][usable]).tolist(), usable.tolist(), strict=True))
    heapq.heapify(heap)
    while heap and count:
        _, node = heap[0]
        held[node] = level = held.item(node) + 1
        count -= 1
        if level >= capacity.item(node) or not count:
            heapq.heappop(heap)
            continue
        if level == len(levels):
            levels.append(_scores_at(group, view, capacity, level))
        heapq.heapreplace(heap, (-levels[level].item(node), node))
    return held[inside]


def _scores_at(group: Group, view: ClusterView, capacity: Ints, level: int) -> Floats:
    """Return the scores with `level` more tasks on every node that has room for them."""
    return view.after(Placement.of(group.id, np.minimum(capacity, level))).scores(group)
