"""The interface of the scheduler's view that the host needs to place tasks one by one."""

from abc import abstractmethod
from collections.abc import Mapping, Sequence
from contextlib import AbstractContextManager

from swarmlab.plugin.decisions import Flags, Ints, Move, Moves, Placement, Plan, Refusals, TermScores
from swarmlab.plugin.groups import Group
from swarmlab.plugin_host.host_view import HostView


class StepwiseView(HostView):
    """The members of the scheduler's view that only the host uses."""

    @abstractmethod
    def after(self, change: Plan | Placement | Moves | Move) -> StepwiseView: ...

    @abstractmethod
    def after_steps(self, placement: Placement) -> StepwiseView:
        """Return the view with the placement applied, and remember that its tasks were checked one by one."""

    @abstractmethod
    def is_stepwise(self, placement: Placement) -> bool:
        """Return whether this placement was passed to `after_steps`, so its tasks were checked one by one."""

    @abstractmethod
    def why_overbooked(self, plan: Plan) -> str | None:
        """Return why the plan is infeasible when the plugins' filters are ignored; None if it is feasible."""

    @abstractmethod
    def needs_filters(self, group: Group) -> bool:
        """Return whether filters must be called: False for pending tasks that fit nowhere, or a job that cannot fit."""

    @abstractmethod
    def read_filters(self, group: Group) -> Sequence[Refusals]:
        """Return the results of the plugins' filters."""

    @abstractmethod
    def list_term_scores(self, group: Group) -> Sequence[TermScores]:
        """Return the scores that the group's soft affinity terms give the nodes, each with its term."""

    @abstractmethod
    def with_step(
        self, group: Group, one: Group, refusals: Sequence[Refusals], room: Ints | None = None
    ) -> StepwiseView:
        """Return a view for placing `one`, a single task of the group, with the group's scores and these `refusals`.

        `one` may also have several tasks. Then `room` is the maximum number of them for each node.
        """

    @abstractmethod
    def refusing(
        self, refusals: list[Refusals], by_group: Mapping[str, list[Refusals]] | None = None
    ) -> AbstractContextManager[StepwiseView]:
        """Yield a what-if view with additional refusals, which also apply to views derived from it within the block."""

    @abstractmethod
    def with_full_nodes(self, nodes: Flags) -> StepwiseView:
        """Return a what-if view in which the nodes of this mask have no free CPUs and no free memory."""

    @abstractmethod
    def count_active(self) -> Ints:
        """Return the number of active tasks on each node."""

    @abstractmethod
    def count_kind(self, kind: str) -> Ints:
        """Return the number of active standalone tasks of this kind per node. A later call may overwrite the array."""

    @abstractmethod
    def find_tied_room(self, group: Group) -> Ints | None:
        """Return the group's capacity per node if it accounts for tasks that must be co-located with it; else None."""

    @abstractmethod
    def is_unrelated(self, group: Group) -> bool:
        """Return whether the group has no spread preference, affinity term or pod rule, so nodes are independent."""
