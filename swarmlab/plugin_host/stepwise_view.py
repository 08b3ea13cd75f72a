"""What the host needs of the scheduler's view to place tasks one by one."""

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
        """Return `after` for a placement whose tasks were checked one by one."""

    @abstractmethod
    def is_stepwise(self, placement: Placement) -> bool:
        """Return whether `after_steps` has got this placement."""

    @abstractmethod
    def why_overbooked(self, plan: Plan) -> str | None:
        """Return `why_infeasible` without the filters of plugins."""

    @abstractmethod
    def needs_filters(self, group: Group) -> bool:
        """Return False for pending tasks that fit nowhere, or for a job that does not fit as a whole."""

    @abstractmethod
    def read_filters(self, group: Group) -> Sequence[Refusals]:
        """Return the results of the plugins' filters."""

    @abstractmethod
    def list_term_scores(self, group: Group) -> Sequence[TermScores]:
        """Return those of `score_parts` that come from terms, each with its term."""

    @abstractmethod
    def with_step(
        self, group: Group, one: Group, refusals: Sequence[Refusals], room: Ints | None = None
    ) -> StepwiseView:
        """Return the view for `one` task of the group, with the group's scores and these results of filters.

        `one` may also be several tasks, of which each node takes at most `room`.
        """

    @abstractmethod
    def refusing(
        self, refusals: list[Refusals], by_group: Mapping[str, list[Refusals]] | None = None
    ) -> AbstractContextManager[StepwiseView]:
        """Yield a new branch with further refusals, which also hold on its branches until the context ends."""

    @abstractmethod
    def with_full_nodes(self, nodes: Flags) -> StepwiseView:
        """Return the branch in which these nodes have no free CPUs and no free memory."""

    @abstractmethod
    def count_active(self) -> Ints:
        """Return the length of each list of `_list_node_tasks`."""

    @abstractmethod
    def count_kind(self, kind: str) -> Ints:
        """Return the tasks without a service and of this kind in each list. The next call may change the column."""

    @abstractmethod
    def find_tied_room(self, group: Group) -> Ints | None:
        """Return the `capacity` of the group if that looks ahead to tasks which must be with it; else None."""

    @abstractmethod
    def is_unrelated(self, group: Group) -> bool:
        """Return whether no preference, term or rule of a pod relates the group's nodes to each other."""
