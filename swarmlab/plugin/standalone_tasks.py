"""The standalone tasks (those without a service) of the candidates of a cost function.

A trace can have thousands of kinds of them, so they are stored as a sparse list, not as a row for each kind. Equal
tasks share a *template*: their `TaskView` as JSON, without an id, a node and times. A template is compared, hashed and
sent to the plugin process as one string, and is decoded only if a cost function reads the task.
"""

from collections import Counter
from collections.abc import Container, Iterable, Mapping, Sequence
from functools import lru_cache

import msgspec
import numpy as np
from msgspec.structs import replace

from swarmlab import api
from swarmlab.plugin.decisions import Counts, Ints, Texts
from swarmlab.plugin.groups import Group
from swarmlab.plugin.objects import TaskView

#: Maximum number of decoded templates in the cache.
MAX_TEMPLATES = 20_000


def to_template(task: TaskView) -> str:
    """Return the task as JSON, without the id, node and times, which a cost function must not read."""
    template = TaskView(
        id=api.TaskId(""),
        service=task.service,
        node_id=api.NodeId(""),
        state=api.TaskState.PENDING,
        desired_state=api.TaskState.RUNNING,
        labels={**task.kind.labels, **task.labels} if task.kind else task.labels,
        reservation=task.reservation,
        limits=task.limits,
        image=task.image,
        kind=task.kind,
    )
    return msgspec.json.encode(template, order="deterministic", enc_hook=dict).decode()


@lru_cache(MAX_TEMPLATES)
def decode_template(template: str) -> TaskView:
    """Decode a template, the JSON from `to_template`, into a `TaskView`."""
    return msgspec.json.decode(template, type=TaskView)


class StandaloneTasks(api.Value, frozen=True, eq=False, kw_only=True):
    """The tasks without a service in `NodeContents`, for a strategy that builds candidates. Provisional."""

    #: The templates: each distinct task as JSON, without its id, node and times.
    templates: Texts
    #: For each template: the name of its task kind.
    names: Texts
    #: For each template: the number of tasks of its kind in the whole cluster.
    totals: Ints
    #: For each placed task: the index of its node, ascending. All candidates on that node have the task.
    nodes: Ints
    #: For each placed task: the index of its template.
    entries: Counts
    #: For each task that a candidate adds: the index of that candidate, ascending.
    added_candidates: Counts
    #: For each task that a candidate adds: the index of its template.
    added_entries: Counts

    @classmethod
    def of(cls, tasks: Iterable[tuple[int, str, str]]) -> StandaloneTasks:
        """Build the table from (node index, kind name, template) of each task, sorted by node."""
        nodes, entries, names, totals = list[int](), list[int](), list[str](), Counter[str]()
        indexes: dict[str, int] = {}
        for node, name, template in tasks:
            if template not in indexes:
                indexes[template] = len(names)
                names.append(name)
            nodes.append(node)
            entries.append(indexes[template])
            totals[name] += 1
        return cls(
            templates=np.array([*indexes], np.object_),
            names=np.array(names, np.object_),
            totals=np.array([totals[name] for name in names], np.int64),
            nodes=np.array(nodes, np.int64),
            entries=np.array(entries, np.int32),
            added_candidates=np.zeros(0, np.int32),
            added_entries=np.zeros(0, np.int32),
        )

    def with_groups(self, groups: Sequence[Group]) -> StandaloneTasks:
        """Return a copy with a template appended for each pending group, and the groups' tasks added to `totals`."""
        totals = Counter(dict(zip(self.names.tolist(), self.totals.tolist(), strict=True)))
        for group in groups:
            totals[group.service_name] += group.count
        names = [*self.names, *(group.service_name for group in groups)]
        templates = [*self.templates, *(to_template(TaskView.of_group(group)) for group in groups)]
        return replace(
            self,
            templates=np.array(templates, np.object_),
            names=np.array(names, np.object_),
            totals=np.array([totals[name] for name in names], np.int64),
        )

    def select(self, nodes: Ints, added: Counts) -> StandaloneTasks:
        """Return the table for one candidate per entry of `nodes`, without unused templates. Nodes may repeat.

        `added` counts each candidate's extra tasks: a row per candidate, and a column per group of `with_groups`.
        """
        is_held = np.isin(self.nodes, nodes)
        held = self.entries[is_held]
        rows, columns = added.nonzero()
        counts = added[rows, columns]
        new = columns.repeat(counts) + len(self.templates) - added.shape[1]
        is_used = np.zeros(len(self.templates), np.bool_)
        is_used[held] = is_used[new] = True
        indexes = is_used.cumsum(dtype=np.int32) - 1
        return StandaloneTasks(
            templates=self.templates[is_used],
            names=self.names[is_used],
            totals=self.totals[is_used],
            nodes=self.nodes[is_held],
            entries=indexes[held],
            added_candidates=rows.astype(np.int32).repeat(counts),
            added_entries=indexes[new],
        )

    def count_kind(self, kind: str, nodes: Ints) -> tuple[Ints, int]:
        """Return the number of tasks of a kind on each candidate, and in the whole cluster.

        `nodes` has the node of each candidate. The cluster total may be 0 if no candidate has a task of the kind.
        """
        matches = self.names == kind
        held = np.bincount(self.nodes[matches[self.entries]], minlength=nodes.max(initial=0) + 1)
        added = np.bincount(self.added_candidates[matches[self.added_entries]], minlength=len(nodes))
        return held[nodes] + added, int(self.totals[matches].max(initial=0))

    def list_templates(self, nodes: Ints) -> list[tuple[str, ...]]:
        """Return the templates of each candidate's tasks, sorted so that equal candidates give equal tuples."""
        held = _split(self.templates[self.entries], self.nodes, nodes)
        added = _split(self.templates[self.added_entries], self.added_candidates, np.arange(len(nodes)))
        return [tuple(sorted(old + new)) for old, new in zip(held, added, strict=True)]


def _split(templates: Texts, owners: Ints | Counts, wanted: Ints) -> list[list[str]]:
    """Return a list of templates for each node or candidate in `wanted`.

    `owners` has the node or candidate of each template, ascending.
    """
    texts = templates.tolist()
    firsts, ends = owners.searchsorted(wanted).tolist(), owners.searchsorted(wanted, "right").tolist()
    return [texts[first:end] for first, end in zip(firsts, ends, strict=True)]


class TemplateCache:
    """The templates of each node's tasks. They are computed again only for nodes whose tasks have changed."""

    def __init__(self) -> None:
        #: Version of the cached tasks, to pass as `since` to `ClusterView._list_node_tasks`.
        self.stamp = 0
        #: {index of a node: (service, kind, template) of each task}
        self._tasks: dict[int, list[tuple[api.ServiceId, str, str]]] = {}

    def update(self, stamp: int, changed: Mapping[int, Sequence[TaskView]]) -> None:
        """Store the new version and the tasks of the changed nodes, as `ClusterView._list_node_tasks` returns them."""
        self.stamp = stamp
        for at, tasks in changed.items():
            self._tasks[at] = [(task.service, task.kind.name if task.kind else "", to_template(task)) for task in tasks]

    def read(self, services: Container[api.ServiceId]) -> StandaloneTasks:
        """Return the tasks whose service is not in `services`: those without a service, or with a removed one."""
        tasks = ((at, task) for at in sorted(self._tasks) for task in self._tasks[at])
        return StandaloneTasks.of((at, kind, text) for at, (service, kind, text) in tasks if service not in services)
