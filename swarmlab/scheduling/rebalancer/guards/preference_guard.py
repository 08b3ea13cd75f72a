"""Refuses moves that make a Kubernetes pod meet its soft preferences less, whichever strategy plans them."""

from functools import cached_property

import numpy as np

from swarmlab import api
from swarmlab.formats.kubernetes.rules import POD_LABEL
from swarmlab.plugin import Group, Move, Refusals, read_only
from swarmlab.scheduling.scheduler.pods.default_spread import is_less_spread
from swarmlab.scheduling.scheduler.pods.pod_filter import PodFilter, filter_of
from swarmlab.scheduling.scheduler.pods.preference_costs import find_worsened, steady_costs
from swarmlab.scheduling.scheduler.views.view import SchedulerView


class PreferenceGuard:
    """Checks one plan's moves against the soft preferences of pods. Workloads that violate a hard rule are exempt."""

    def __init__(self, view: SchedulerView) -> None:
        self._view = view
        self._refusals: dict[api.ServiceId, list[Refusals]] = {}

    @cached_property
    def _violating(self) -> frozenset[api.ServiceId]:
        return frozenset(each.service_id for each in self._view.violations())

    def _filter_of(self, group: Group) -> PodFilter | None:
        is_guarded = POD_LABEL in group.labels and group.service not in self._violating
        return filter_of(group, self._view.table.base) if is_guarded else None

    def refusals(self, group: Group) -> list[Refusals]:
        """Return filters that exclude the nodes which meet a pod preference less, so that strategies choose others.

        The reference is the best of the nodes that have the most pods of the group.

        Spread preferences are left out, since they change with each move. Only `check` covers them.
        """
        if group.service not in self._refusals:
            found = self._refusals[group.service] = []
            pod, counts = self._filter_of(group), self._view.nodes.tasks_of(group.service)
            if pod is not None and counts.any():
                for each in steady_costs(pod, group.service, self._view.table):
                    worse = each.costs > each.costs[counts == counts.max()].min()
                    if np.any(worse):
                        found.append(
                            Refusals(read_only(worse), f"{each.name} is met less", plugin="moves", kind="closed")
                        )
        return self._refusals[group.service]

    def check(self, done: SchedulerView, move: Move) -> api.Reason | None:
        """Return a refusal that names the pod preference which the move worsens on the branch `done`; else None."""
        pod = self._filter_of(done.group_of(move.service)) if done.table.base.pod_services else None
        source, target = done.nodes.index(move.source), done.nodes.index(move.to)
        if pod is None or source is None or target is None:
            return None
        table = done.without_tasks((move.task,)).table
        name = find_worsened(pod, move.service, table, source, target)
        group = done.group_of(move.service)
        is_default = not name and done.rules(group).spreads_by_default(group)
        if is_default and is_less_spread(pod, move.service, table, source, target):
            name = "the default spreading by zone and node"
        return api.Reason("policy", "{} is met less on the target", (name,)) if name else None
