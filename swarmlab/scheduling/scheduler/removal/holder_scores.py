"""The scores of a shrinking service's nodes, each on the branch that lacks one replica of that node alone.

Only that branch shows what a score that reads other nodes thinks of a replica, such as the last one of a zone. A plain
score is called there for the one node. A vectorized one computes all nodes each time, so results are kept: a node is
scored again if its score for the next task has changed, and before it loses a replica.
"""

from collections import defaultdict
from collections.abc import Iterator, Mapping, Sequence
from functools import partial
from itertools import zip_longest

import numpy as np

from swarmlab import api
from swarmlab.plugin import Floats, Group, Scores
from swarmlab.plugin_host.calls.result_forms import fill_undefined, raise_apart
from swarmlab.plugin_host.hooks.hook_implementations import HookFunction
from swarmlab.plugin_host.hooks.validation import LARGEST_SCORE
from swarmlab.plugin_host.host import Host
from swarmlab.plugin_host.placement.ladders import score_node
from swarmlab.scheduling.scheduler.views.view import SchedulerView

#: Up to so many nodes are each scored by themselves. Of more nodes that seem alike, so many stand for the rest.
MAX_SCORED = 16
#: A smooth score rises at most so many times as much for a replica as for the next task; `1 / (1 + replicas)`: 3.
_STEEPEST = 4
#: For each score, its entries for one node; none if it has no say there.
_Results = tuple[tuple[float, ...], ...]


class HolderScores:
    """The results for one scale-down. `group`: a task of the service."""

    def __init__(self, group: Group, host: Host) -> None:
        self._group, self._host = group, host
        self._results: dict[int, _Results] = {}
        #: {node: its total for the next task, and its replicas} at the last `read`.
        self._states: dict[int, tuple[float, int]] = {}
        #: {node: the branch of its last call}
        self._branches: dict[int, int] = {}

    def read(self, samples: Mapping[int, api.TaskId], present: Floats, view: SchedulerView) -> list[Scores]:
        """Return the scores for `samples`, {node: one of its replicas}. `present`: the totals for the next task."""
        replicas = view.nodes.tasks_of(self._group.service)
        states = {node: (present.item(node), replicas.item(node)) for node in samples}
        for nodes, calls in self._list_outdated(states):
            scored = nodes[:: -(-len(nodes) // calls)]
            found = {node: self._call_scores(node, samples[node], view) for node in scored}
            if self._has_hidden_rise(nodes[0], found[nodes[0]], states[nodes[0]][0]):
                found |= {node: self._call_scores(node, samples[node], view) for node in nodes[1:MAX_SCORED]}
            # A result that is too low is corrected when its node is chosen; one that is too high would stay.
            self._results |= dict.fromkeys(nodes, min(found.values())) | found
        self._states = states
        columns = zip(*map(self._results.__getitem__, samples), strict=True)
        return [
            Scores(_to_values(column, [*samples], len(replicas)), plugin=function.plugin, decides=True)
            for function, column in zip(self._host.hooks.scorers, columns, strict=True)
        ]

    def confirm(self, node: int, task: api.TaskId, view: SchedulerView) -> bool:
        """Return whether the node has the scores that `read` has returned. If not, the next `read` is right."""
        if self._branches.get(node) == view.branch:
            return True
        before, self._results[node] = self._results[node], self._call_scores(node, task, view)
        return self._results[node] == before

    def _has_hidden_rise(self, node: int, results: _Results, total: float) -> bool:
        """Return whether a node's results have risen far more than its `total` for the next task.

        It may then have the last replica of a domain, and cannot stand for other nodes.
        """
        if node not in self._states:
            return False
        rise = _sum_firsts(results) - _sum_firsts(self._results[node])
        return rise > _STEEPEST * max(total - self._states[node][0], 0)

    def _list_outdated(self, states: Mapping[int, tuple[float, int]]) -> Iterator[tuple[list[int], int]]:
        """Yield sets of nodes that seem alike and need new scores, each with its number of calls."""
        is_small, is_plain = len(states) <= MAX_SCORED, all(each.is_plain for each in self._host.hooks.scorers)
        has_emptied = len(states) < len(self._states)
        kinds = defaultdict[tuple[float, _Results | None], list[int]](list)
        for node, (total, replicas) in states.items():
            # A single replica may have become the last one of a domain, which the score for the next task hides.
            if is_small and (is_plain or (has_emptied and replicas == 1)):
                yield [node], 1
            elif self._states.get(node) != (total, replicas):
                kinds[total, self._results.get(node)].append(node)
        for (_, known), nodes in kinds.items():
            yield nodes, MAX_SCORED if known is None else 1

    def _call_scores(self, node: int, task: api.TaskId, view: SchedulerView) -> _Results:
        self._branches[node] = view.branch
        branch = view.without_tasks((task,), self._group.service)
        return tuple(self._call_score(function, node, branch) for function in self._host.hooks.scorers)

    def _call_score(self, function: HookFunction, node: int, branch: SchedulerView) -> tuple[float, ...]:
        group, host = self._group, self._host
        if function.is_plain:
            work = partial(score_node, function, group, branch, host.hooks.options, node)
            return host.call_for_group(function, "swarmlab_score", group, work) or ()
        parts = host.score_by_plugins(group, branch, [function])
        return tuple(part.weight * part.values.item(node) for part in parts if part.decides)


def _sum_firsts(results: _Results) -> float:
    return sum(entries[0] for entries in results if entries)


def _to_values(results: Sequence[tuple[float, ...]], nodes: Sequence[int], size: int) -> Floats:
    """Return one score's results for these nodes as a column. As in a placement, a tuple's first entry is its value."""
    distinct = [*{*results} - {()}]
    padded = dict(zip(distinct, zip(*zip_longest(*distinct, fillvalue=0.0), strict=True), strict=True))
    rows = sorted({*padded.values()})
    firsts = [row[0] for row in rows]
    numbers = dict(zip(rows, raise_apart(firsts) if any(row[1:] for row in rows) else firsts, strict=True))
    values = np.full(size, np.nan)
    values[nodes] = [numbers[padded[each]] if each else np.nan for each in results]
    return fill_undefined(values).clip(-LARGEST_SCORE, LARGEST_SCORE)
