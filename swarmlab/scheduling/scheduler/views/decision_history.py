"""Decision history: the reasons of the latest scheduling decisions. In memory, and limited in size."""

import heapq
from bisect import bisect_left
from collections.abc import Collection, Sequence
from itertools import islice, zip_longest

import msgspec
import numpy as np
from msgspec.structs import replace

from swarmlab import api
from swarmlab.plugin import (
    ClusterView,
    Counts,
    Flags,
    Floats,
    Group,
    Ints,
    Placement,
    Proof,
    Refusals,
    Strategy,
    rank_nodes,
    spread_keys,
)
from swarmlab.plugin.filling import first_true_indices
from swarmlab.plugin_host.host import Host
from swarmlab.plugin_host.stepwise_view import StepwiseView
from swarmlab.scheduling.scheduler.columns.demand import group_prefix
from swarmlab.scheduling.scheduler.columns.node_table import BranchNodeTable
from swarmlab.scheduling.scheduler.rules.filters import count_shortages, refusal_texts, unmasked

#: Most entries of one record: chosen nodes, runner-up nodes, refused nodes, and combinations of refusing filters.
MAX_CHOSEN = 16
MAX_NEXT_BEST = 3
MAX_REFUSED_NODES = 3
MAX_REFUSAL_COUNTS = 16
#: Up to this many candidate nodes are sorted by all keys at once. More are first narrowed down key by key.
MAX_SORTED_NODES = 500
#: Sort keys are recorded for at most this many tasks on one node.
MAX_KEYED_TASKS = 16
#: Size limit of an encoded record. A longer one loses entries from its end.
MAX_BYTES = 8_192
#: Most records that the history keeps, and (roughly) most tasks that it maps to records.
MAX_RECORDS = 4_096
MAX_TASKS = 200_000

#: Values of `DecisionRecord.how`. BY_ORDER: each task went to the best node in the strategy's order. AS_A_WHOLE: the
#: strategy planned all tasks together, and its node order does not reproduce the plan. TOO_DEEP: more than
#: `MAX_KEYED_TASKS` tasks went to one node, so some sort keys are missing. BY_STEPS: the nodes were scored again for
#: each task, and only the first task's scores are stored.
BY_ORDER, AS_A_WHOLE, TOO_DEEP, BY_STEPS = "order", "whole", "deep", "steps"


class NodeEvaluation(api.Value, frozen=True):
    """One candidate node of a decision, with its counts and scores from just before the decision."""

    node: api.NodeId
    #: Number of tasks that the decision placed on the node.
    placed: int
    #: The node's active tasks: of the group's service, and in total.
    service_tasks: int
    tasks: int
    #: Recent failures of the group's tasks on the node.
    failures: int
    #: (scorer, weight x value)
    scores: tuple[tuple[str, float], ...] = ()
    #: Number of the group's tasks that the node had capacity for.
    room: int = 0
    #: The node's sort keys in the strategy's order: one tuple for its first new task, one for its second, and so on.
    order_keys: tuple[tuple[float, ...], ...] = ()
    #: The node's values of the labels that the group is spread over.
    branch: tuple[str, ...] = ()


class RefusedNode(api.Value, frozen=True):
    """A refused node, with all reasons."""

    node: api.NodeId
    #: (filter, text that says why it refuses the node)
    reasons: tuple[tuple[str, str], ...]


class RefusalCount(api.Value, frozen=True):
    """The number of nodes that exactly this combination of filters refused."""

    filters: tuple[str, ...]
    nodes: int


class DecisionRecord(api.Value, frozen=True, kw_only=True):
    """Record of one decision about one group."""

    version: int
    at: api.Instant
    #: Empty if the tasks were preassigned.
    strategy: str
    group: str
    #: Number of tasks that were placed, and of nodes that got any.
    placed: int = 0
    nodes: int = 0
    #: Number of feasible nodes.
    suitable: int = 0
    chosen: tuple[NodeEvaluation, ...] = ()
    #: The best nodes that got no task, best first.
    next_best: tuple[NodeEvaluation, ...] = ()
    #: (scorer, weight)
    weights: tuple[tuple[str, float], ...] = ()
    #: Names of the scores that take precedence over the strategy.
    deciders: tuple[str, ...] = ()
    #: `BY_ORDER`, `AS_A_WHOLE`, `TOO_DEEP` or `BY_STEPS`; empty if the strategy has no order.
    how: str = ""
    shortages: tuple[api.Shortage, ...] = ()
    #: All refused nodes by the filters that refused them, most nodes first.
    refused: tuple[RefusalCount, ...] = ()
    #: The nodes that the fewest filters refused.
    misses: tuple[RefusedNode, ...] = ()
    #: Quality of the plan, if the strategy proves it.
    proof: Proof | None = None


class RecordedNodes(api.Value, frozen=True, eq=False):
    """Values of a record's nodes, copied from the columns: first the chosen nodes, then the runners-up."""

    #: The ids of all nodes of the cluster, and the indexes of the recorded nodes among them.
    ids: Sequence[api.NodeId]
    places: Ints
    #: Number of tasks that each chosen node got.
    placed: Ints
    #: The fields of `NodeEvaluation`, as arrays with an entry for each recorded node.
    service_tasks: Counts
    tasks: Counts
    failures: Counts
    room: Ints
    scores: Sequence[tuple[str, Floats]]
    order_keys: Sequence[Sequence[Ints | Floats]]
    #: For each label that the group is spread over: (the code of each recorded node, the label value of each code).
    domains: Sequence[tuple[Counts, Sequence[str]]]

    def to_evaluations(self) -> tuple[NodeEvaluation, ...]:
        """Return the evaluation of each node."""
        rounded = [(name, np.round(values, 6).tolist()) for name, values in self.scores]
        keys = [list(zip(*(key.tolist() for key in level), strict=True)) for level in self.order_keys]
        columns = (self.places, self.placed, self.service_tasks, self.tasks, self.failures, self.room)
        return tuple(
            NodeEvaluation(
                node=self.ids[place],
                placed=count,
                service_tasks=service_tasks,
                tasks=tasks,
                failures=failed,
                scores=tuple((name, values[row]) for name, values in rounded),
                room=room,
                order_keys=tuple(level[row] for level in keys[: count + 1]),
                branch=tuple(texts[codes[row]] for codes, texts in self.domains),
            )
            for row, (place, count, service_tasks, tasks, failed, room) in enumerate(
                zip_longest(*(column.tolist() for column in columns), fillvalue=0)
            )
        )


class LazyDecisionRecord:
    """A decision record that is built when it is first read: a round creates many, and few are read."""

    __slots__ = ("_nodes", "_record")

    def __init__(self, record: DecisionRecord, nodes: RecordedNodes | None = None) -> None:
        #: While `_nodes` is set, this record still lacks its chosen and runner-up nodes.
        self._record = record
        self._nodes = nodes

    @property
    def strategy(self) -> str:
        """Name of the strategy that made the decision; empty if the tasks were preassigned."""
        return self._record.strategy

    @property
    def group(self) -> str:
        """Id of the group that the decision is about."""
        return self._record.group

    def with_proof(self, proof: Proof) -> LazyDecisionRecord:
        """Return a copy with `proof`, the solver's statement about the quality of the plan."""
        return LazyDecisionRecord(replace(self._record, proof=proof), self._nodes)

    def build(self) -> DecisionRecord:
        """Return the record, of at most `MAX_BYTES`."""
        recorded, self._nodes = self._nodes, None
        if recorded is not None:
            nodes, number = recorded.to_evaluations(), len(recorded.placed)
            record = replace(self._record, chosen=nodes[:number], next_best=nodes[number:])
            counts = {node.node: node.placed for node in record.chosen}
            if nodes and nodes[0].order_keys and not record.how:
                if max(counts.values()) > MAX_KEYED_TASKS:
                    how = TOO_DEEP
                else:
                    how = BY_ORDER if derive_counts(record) == counts else AS_A_WHOLE
                record = replace(record, how=how)
            self._record = truncate_record(record)
        return self._record


def record_placement(
    view: StepwiseView, group: Group, placement: Placement, host: Host, strategy: Strategy | None
) -> LazyDecisionRecord:
    """Return the reasons of a placement, read from the view before it. `strategy`: None for preassigned tasks."""
    capacity, table = view.capacity(group), view.nodes
    assert isinstance(table, BranchNodeTable), "a view of the scheduler"
    chosen, counts = placement.nodes, placement.counts
    if len(chosen) > 1:
        most = (-counts).argsort(kind="stable")[:MAX_CHOSEN]
        chosen, counts = chosen[most], counts[most]
    left = capacity > 0
    suitable = int(np.count_nonzero(left))
    left[placement.nodes] = False
    places, is_stepwise = chosen, view.is_stepwise(placement)
    levels: list[tuple[Ints | Floats, ...]] = []
    if strategy is not None and len(counts):
        levels = _list_sort_keys(view, group, capacity, host, strategy, 1 if is_stepwise else counts.item(0))
        if levels:
            deciding = view._list_keys(group, capacity) if is_stepwise else []
            zeros = table.base.zeros  # Count columns that are all 0 share this array, and cannot affect the order.
            order = [key for key in (*deciding, *levels[0]) if key is not zeros]
            wanted = host.explained_nodes or MAX_NEXT_BEST
            others = _find_untied(left, deciding[0], wanted) if deciding else None
            places = np.concatenate((chosen, _find_best_nodes(left, order, wanted) if others is None else others))
            if deciding:
                levels = [(_rank_few(deciding, places), *levels[0])]
    refused, parts = view.refusals(group), view.score_parts(group)
    record = DecisionRecord(
        version=view.version,
        at=view.now,
        strategy=strategy.name if strategy is not None else "",
        group=group.id,
        placed=placement.total,
        nodes=len(placement.nodes),
        suitable=suitable,
        weights=tuple([(part.plugin, part.weight) for part in parts]),
        deciders=tuple([part.plugin for part in parts if part.decides]),
        how=BY_STEPS if is_stepwise and placement.total > 1 else "",
    )
    if refused:
        rows = refused_rows(refused)
        record = replace(
            record,
            shortages=count_shortages(refused),
            refused=count_refusals(refused, rows),
            misses=nearest_refusals(table, group, refused, rows, host.explained_nodes or MAX_REFUSED_NODES),
        )
    nodes = RecordedNodes(
        table.ids,
        places,
        counts,
        table.tasks_of(group.service)[places],
        table.tasks[places],
        table.failures_of(group)[places],
        capacity[places],
        [(part.plugin, part.weight * part.values[places]) for part in parts],
        [[key[places] for key in keys] for keys in levels],
        [(codes[places], texts) for codes, texts in map(table.domain, spread_keys(group.preferences))]
        if group.preferences
        else (),
    )
    return LazyDecisionRecord(record, nodes)


def derive_counts(record: DecisionRecord) -> dict[api.NodeId, int]:
    """Replay a decision from its recorded sort keys, and return {node: tasks}.

    Each task goes to the node with the lowest key, and ties go to the lower id. Only the recorded nodes take part, and
    each spread domain gets as many tasks as it got in the decision. If the record's `how` is `BY_ORDER`, the result
    equals the decision.
    """
    evaluations = (*record.chosen, *record.next_best)
    counts: dict[api.NodeId, int] = {}
    for branch in dict.fromkeys(evaluation.branch for evaluation in evaluations):
        inside = [evaluation for evaluation in evaluations if evaluation.branch == branch]
        left = sum(evaluation.placed for evaluation in inside)
        heap = [
            (evaluation.order_keys[0], evaluation.node, evaluation)
            for evaluation in inside
            if evaluation.order_keys and evaluation.room > 0
        ]
        heapq.heapify(heap)
        while heap and left:
            _, node, evaluation = heap[0]
            held = counts[node] = counts.get(node, 0) + 1
            left -= 1
            if held < evaluation.room and held < len(evaluation.order_keys):
                heapq.heapreplace(heap, (evaluation.order_keys[held], node, evaluation))
            else:
                heapq.heappop(heap)
    return counts


def refused_rows(refused: Sequence[Refusals]) -> Ints:
    """Return the indexes of all refused nodes, ascending."""
    if not refused:
        return np.zeros(0, np.int64)
    return np.flatnonzero(~unmasked([refusal.mask for refusal in refused], 0))


def count_refusals(refused: Sequence[Refusals], rows: Ints) -> tuple[RefusalCount, ...]:
    """Count the refused nodes by the combination of filters that refused them. `rows` has these nodes' indexes."""
    if not len(rows):
        return ()
    names = list(dict.fromkeys(refusal.plugin for refusal in refused))[:62]
    if len(names) == 1:
        return (RefusalCount((names[0],), len(rows)),)
    codes = np.zeros(len(rows), np.int64)
    for refusal in refused:
        if refusal.plugin in names:
            codes |= refusal.mask[rows].astype(np.int64) << names.index(refusal.plugin)
    found, counts = np.unique(codes[codes > 0], return_counts=True)
    counted = sorted(zip((-counts).tolist(), found.tolist(), strict=True))
    return tuple(
        RefusalCount(tuple(name for bit, name in enumerate(names) if code >> bit & 1), -count)
        for count, code in counted[:MAX_REFUSAL_COUNTS]
    )


def nearest_refusals(
    table: BranchNodeTable, group: Group, refused: Sequence[Refusals], rows: Ints, most: int = MAX_REFUSED_NODES
) -> tuple[RefusedNode, ...]:
    """Return up to `most` refused nodes, those with the fewest refusals first. `rows`: indexes of all refused nodes."""
    if not len(rows):
        return ()
    filters = np.zeros(len(rows), np.int16)  # numpy sorts 16-bit integers stably in linear time.
    for refusal in refused:
        filters += refusal.mask[rows]
    nearest = rows[filters.argsort(kind="stable")[:most]].tolist()
    return tuple(
        RefusedNode(table.ids[place], tuple(refusal_texts(group, table, refused, place).items())) for place in nearest
    )


#: The fields that `truncate_record` shortens, in this order, each with the number of entries to keep at least.
_SHORTENED = (("chosen", 1), ("next_best", 0), ("misses", 0), ("refused", 0), ("shortages", 0), ("chosen", 0))


def truncate_record(record: DecisionRecord) -> DecisionRecord:
    """Return the record, shortened from its end to at most `MAX_BYTES`."""
    steps = sum(len(evaluation.order_keys) + len(evaluation.scores) for evaluation in record.chosen)
    if steps <= 2 * MAX_CHOSEN and len(record.shortages) <= MAX_REFUSAL_COUNTS:
        return record  # Far below the limit, as most are.
    for name, least in _SHORTENED:
        while len(msgspec.json.encode(record)) > MAX_BYTES and len(getattr(record, name)) > least:
            kept = getattr(record, name)
            record = replace(record, **{name: kept[: len(kept) // 2]})
    return record


def _list_sort_keys(
    view: ClusterView, group: Group, capacity: Ints, host: Host, strategy: Strategy, most: int
) -> list[tuple[Ints | Floats, ...]]:
    """Return the strategy's sort keys of all nodes, for a node's 1st, 2nd, ... new task; empty if it has no order."""
    found: list[tuple[Ints | Floats, ...]] = []
    for level in range(min(most, MAX_KEYED_TASKS)):
        branch = view
        if level:
            branch = view.after(Placement.of(group.id, np.minimum(capacity, level)))
        keys = host.order(strategy, group, branch)
        if keys is None:
            return []
        found.append(keys)
    return found


def _rank_few(keys: Sequence[Floats], places: Ints) -> Ints:
    """Return an array with each node's rank by `keys`, which is valid only at the indexes `places`.

    Equal keys have equal ranks. With a single key, only the lower values are sorted, which is faster.
    """
    if len(keys) > 1:
        return rank_nodes(tuple(keys))
    [key] = keys
    own = key[places].tolist()
    lower = sorted(set(key[key < max(own)].tolist()))
    ranks = np.empty(len(key), np.int64)
    ranks[places] = [bisect_left(lower, value) for value in own]
    return ranks


def _find_untied(left: Flags, key: Floats, count: int) -> Ints | None:
    """Return the indexes of the `count` nodes of the mask `left` with the lowest key, best first, without sorting.

    Return None if there is a tie among them or with the next node, which further keys must break.
    """
    values, places, last = np.where(left, key, np.inf), list[int](), -np.inf
    for _ in range(count + 1):
        at = int(values.argmin())
        if values.item(at) == last:
            return None
        last, values[at] = values.item(at), np.inf
        places.append(at)
    return np.array(places[:count])


def _find_best_nodes(left: Flags, keys: Sequence[Ints | Counts | Floats], count: int) -> Ints:
    """Return the indexes of up to `count` nodes of the mask `left` with the lowest keys, best first, ties by index."""
    for number, key in enumerate(keys):
        lowest = left & (key == key.item(key.argmin()))
        first = first_true_indices(lowest, count)
        if len(first) == count:
            # The most common case: enough nodes tie for the first place.
            if number == len(keys) - 1:
                return first
            left = lowest
            continue
        places = left.nonzero()[0]
        if len(places) > min(MAX_SORTED_NODES + count, 10 * count):  # A partition is then faster than sorting all.
            values = key[places]
            border = np.partition(values, count - 1)[count - 1]
            near = places[values <= border]
            if len(near) > MAX_SORTED_NODES:
                below = _in_order(places[values < border], keys[number:])
                rest = _find_best_nodes(left & (key == border), keys[number + 1 :], count - len(below))
                return np.concatenate((below, rest))
            places = near
        return _in_order(places, keys[number:])[:count]
    return first_true_indices(left, count)


def _in_order(few: Ints, keys: Sequence[Ints | Counts | Floats]) -> Ints:
    """Return the ascending node indexes `few`, stably sorted by `keys`. The first key is the most significant."""
    return few[np.lexsort([key[few] for key in reversed(keys)])]


class DecisionHistory:
    """The last decision about each task."""

    def __init__(self) -> None:
        self._count = 0
        #: {number: record}, oldest first.
        self._records: dict[int, LazyDecisionRecord] = {}
        #: {task: number of its record}, oldest first.
        self._tasks: dict[api.TaskId, int] = {}
        #: (record number, tasks) not yet indexed in `_tasks`. Indexing is lazy: a round adds many, and few are read.
        self._added: list[tuple[int, Sequence[api.TaskId]]] = []
        self._added_tasks = 0

    def add(self, record: LazyDecisionRecord | None, tasks: Sequence[api.TaskId]) -> None:
        """Store the record as the last decision about these tasks. With None, they have no record from now on."""
        self._count += 1
        if record is not None:
            self._records[self._count] = record
            if len(self._records) > MAX_RECORDS:
                del self._records[next(iter(self._records))]
        self._added.append((self._count, tasks))
        self._added_tasks += len(tasks)
        if self._added_tasks > MAX_TASKS:
            self._index_tasks()

    def remove_services(self, services: Collection[api.ServiceId]) -> None:
        """Delete the records of these services, so that they do not evict the records of services that still exist."""
        prefixes = tuple(map(group_prefix, services))
        self._records = {number: one for number, one in self._records.items() if not one.group.startswith(prefixes)}

    def _index_tasks(self) -> None:
        for number, tasks in self._added:
            for task in tasks:
                self._tasks.pop(task, None)  # Reinsert the task, so that it is evicted last.
                self._tasks[task] = number
        self._added, self._added_tasks = [], 0
        if len(self._tasks) > MAX_TASKS:
            self._tasks = dict(islice(self._tasks.items(), len(self._tasks) - MAX_TASKS, None))

    def recent(self, count: int) -> tuple[DecisionRecord, ...]:
        """Return the last records, newest first."""
        return tuple(record.build() for record in islice(reversed(self._records.values()), count))

    def of(self, task: api.TaskId) -> DecisionRecord | None:
        """Return the last decision about the task; None if it is no longer stored."""
        self._index_tasks()
        record = self._records.get(self._tasks.get(task, 0))
        return record.build() if record is not None else None
