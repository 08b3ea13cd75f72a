"""Scores the replicas of a shrinking service, each on a what-if branch that lacks only that replica.

A *holder* is a node that has a replica. If a score reads other nodes, only such a branch shows the value of a replica,
such as the last one of a zone. A score in the object API is called there for the one node. A vectorized score computes
all nodes each time, so results are cached: a node is scored again if its score for a new task has changed, and before
it loses a replica.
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
from swarmlab.plugin_host.hooks.validation import MAX_SCORE
from swarmlab.plugin_host.host import Host
from swarmlab.plugin_host.placement.ladders import score_node
from swarmlab.scheduling.scheduler.views.view import SchedulerView

#: Up to this many nodes are scored individually. Among more nodes that look alike, this many are sampled.
MAX_SCORED = 16
#: After a removal, a smooth score rises at most this many times as much for a remaining replica as for a new task. For
#: `1 / (1 + replicas)`, the factor is at most 3.
_MAX_RISE_FACTOR = 4
#: For each score function, its result for one node as a tuple; empty if the function gave no result there.
_Results = tuple[tuple[float, ...], ...]


class HolderScores:
    """Caches the plugins' scores of each node's replica during one scale-down. `group` is one task of the service."""

    def __init__(self, group: Group, host: Host) -> None:
        self._group, self._host = group, host
        self._results: dict[int, _Results] = {}
        #: {node index: (its total score for a new task, its number of replicas)} at the last `read`.
        self._states: dict[int, tuple[float, int]] = {}
        #: {node index: number of the branch on which it was last scored}
        self._branches: dict[int, int] = {}

    def read(self, samples: Mapping[int, api.TaskId], present: Floats, view: SchedulerView) -> list[Scores]:
        """Return each plugin's scores, in which each node is scored as if its sample replica were gone.

        `samples` is {node index: one of its replicas}. `present` has each node's total score for a new task.
        """
        replicas = view.nodes.tasks_of(self._group.service)
        states = {node: (present.item(node), replicas.item(node)) for node in samples}
        for nodes, calls in self._list_outdated(states):
            scored = nodes[:: -(-len(nodes) // calls)]
            found = {node: self._call_scores(node, samples[node], view) for node in scored}
            if self._has_hidden_rise(nodes[0], found[nodes[0]], states[nodes[0]][0]):
                found |= {node: self._call_scores(node, samples[node], view) for node in nodes[1:MAX_SCORED]}
            # Give unsampled nodes the lowest result. If too low, `confirm` corrects it; if too high, nothing would.
            self._results |= dict.fromkeys(nodes, min(found.values())) | found
        self._states = states
        columns = zip(*map(self._results.__getitem__, samples), strict=True)
        return [
            Scores(_to_values(column, [*samples], len(replicas)), plugin=function.plugin, decides=True)
            for function, column in zip(self._host.hooks.scorers, columns, strict=True)
        ]

    def confirm(self, node: int, task: api.TaskId, view: SchedulerView) -> bool:
        """Score the node again unless it is up to date. Return whether the scores from the last `read` were right."""
        if self._branches.get(node) == view.branch:
            return True
        before, self._results[node] = self._results[node], self._call_scores(node, task, view)
        return self._results[node] == before

    def _has_hidden_rise(self, node: int, results: _Results, total: float) -> bool:
        """Return whether a replica's score has risen far more than `total`, its node's score for a new task.

        The node may then have the last replica of a domain, so its result must not be copied to other nodes.
        """
        if node not in self._states:
            return False
        rise = _sum_firsts(results) - _sum_firsts(self._results[node])
        return rise > _MAX_RISE_FACTOR * max(total - self._states[node][0], 0)

    def _list_outdated(self, states: Mapping[int, tuple[float, int]]) -> Iterator[tuple[list[int], int]]:
        """Yield (nodes that look alike and need new scores, how many of them to actually score)."""
        is_small, is_plain = len(states) <= MAX_SCORED, all(each.is_plain for each in self._host.hooks.scorers)
        has_emptied = len(states) < len(self._states)
        kinds = defaultdict[tuple[float, _Results | None], list[int]](list)
        for node, (total, replicas) in states.items():
            # A node's only replica may now be the last of its domain, which the score for a new task does not show.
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
    """Convert one score's results for `nodes` to an array of `size` nodes.

    As in a placement, a tuple's first entry is its value, and later entries break ties.
    """
    distinct = [*{*results} - {()}]
    padded = dict(zip(distinct, zip(*zip_longest(*distinct, fillvalue=0.0), strict=True), strict=True))
    rows = sorted({*padded.values()})
    firsts = [row[0] for row in rows]
    numbers = dict(zip(rows, raise_apart(firsts) if any(row[1:] for row in rows) else firsts, strict=True))
    values = np.full(size, np.nan)
    values[nodes] = [numbers[padded[each]] if each else np.nan for each in results]
    return fill_undefined(values).clip(-MAX_SCORE, MAX_SCORE)
