"""The standalone tasks (those without a service) of the candidates of a cost function.

A trace can have thousands of kinds of them, so they are stored as a sparse list, not as a row for each kind. Equal
tasks share a *template*: their `TaskView` as JSON, without an id, a node and times. A template is compared, hashed and
sent to the plugin process as one string, and is decoded only if a cost function reads the task.
"""

from collections import Counter
from collections.abc import Container, Iterable, Mapping, Sequence
from functools import lru_cache
from itertools import pairwise

import msgspec
import numpy as np

from swarmlab import api
from swarmlab.plugin.decisions import Counts, Ints, Texts
from swarmlab.plugin.groups import Group
from swarmlab.plugin.objects import TaskView

#: Most templates that are cached in decoded form.
MOST_TEMPLATES = 20_000


def to_template(task: TaskView) -> str:
    """Return the part of a task that a cost function may read."""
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


@lru_cache(MOST_TEMPLATES)
def decode_template(template: str) -> TaskView:
    """Return the task of a template."""
    return msgspec.json.decode(template, type=TaskView)


class StandaloneTasks(api.Value, frozen=True, eq=False, kw_only=True):
    """The tasks without a service in `NodeContents`, for a strategy that builds candidates. Provisional."""

    #: For each template: its JSON.
    templates: Texts
    #: For each template: the name of its kind.
    names: Texts
    #: For each template: the tasks of its kind in the whole cluster.
    totals: Ints
    #: For each task: the index of its candidate, ascending.
    candidates: Ints
    #: For each task: the index of its template.
    entries: Ints

    @classmethod
    def of(cls, tasks: Iterable[tuple[int, str, str]]) -> StandaloneTasks:
        """Return the tasks of a cluster. Each is (index of its node, kind, template), sorted by node."""
        candidates, entries, names, totals = list[int](), list[int](), list[str](), Counter[str]()
        indexes: dict[str, int] = {}
        for node, name, template in tasks:
            if template not in indexes:
                indexes[template] = len(names)
                names.append(name)
            candidates.append(node)
            entries.append(indexes[template])
            totals[name] += 1
        return cls(
            templates=np.array([*indexes], np.object_),
            names=np.array(names, np.object_),
            totals=np.array([totals[name] for name in names], np.int64),
            candidates=np.array(candidates, np.int64),
            entries=np.array(entries, np.int64),
        )

    def with_groups(self, groups: Sequence[Group]) -> StandaloneTasks:
        """Return a copy whose last templates are those of these pending groups, whose tasks count in `totals`."""
        totals = Counter(dict(zip(self.names.tolist(), self.totals.tolist(), strict=True)))
        for group in groups:
            totals[group.service_name] += group.count
        names = [*self.names, *(group.service_name for group in groups)]
        templates = [*self.templates, *(to_template(TaskView.of_group(group)) for group in groups)]
        return StandaloneTasks(
            templates=np.array(templates, np.object_),
            names=np.array(names, np.object_),
            totals=np.array([totals[name] for name in names], np.int64),
            candidates=self.candidates,
            entries=self.entries,
        )

    def select(self, candidates: Ints, added: Counts) -> StandaloneTasks:
        """Return these candidates, which may repeat, with only the templates that they use.

        `added` has further tasks: a row for each candidate, and a column for each group of `with_groups`.
        """
        firsts = self.candidates.searchsorted(candidates)
        sizes = self.candidates.searchsorted(candidates, "right") - firsts
        owners = np.arange(len(candidates)).repeat(sizes)
        held = self.entries[np.arange(len(owners)) + (firsts - sizes.cumsum() + sizes)[owners]]
        rows, columns = added.nonzero()
        counts = added[rows, columns]
        owners = np.concatenate((owners, rows.repeat(counts)))
        new = columns.repeat(counts) + len(self.templates) - added.shape[1]
        used, entries = np.unique(np.concatenate((held, new)), return_inverse=True)
        order = owners.argsort(kind="stable")
        return StandaloneTasks(
            templates=self.templates[used],
            names=self.names[used],
            totals=self.totals[used],
            candidates=owners[order],
            entries=entries[order],
        )

    def count_kind(self, kind: str, candidates: int) -> tuple[Ints, int]:
        """Return the tasks of a kind in each of so many candidates, and in the cluster unless none of them has any."""
        matches = self.names == kind
        counts = np.bincount(self.candidates[matches[self.entries]], minlength=candidates)
        return counts, int(self.totals[matches].max(initial=0))

    def list_templates(self, candidates: int) -> list[tuple[str, ...]]:
        """Return the templates of the tasks of each of so many candidates. Equal candidates have the same order."""
        templates = self.templates[self.entries].tolist()
        bounds = self.candidates.searchsorted(np.arange(candidates + 1)).tolist()
        return [tuple(sorted(templates[first:end])) for first, end in pairwise(bounds)]


class TemplateCache:
    """The templates of each node's tasks. They are computed again only for nodes whose tasks have changed."""

    def __init__(self) -> None:
        #: As in `ClusterView._list_node_tasks`.
        self.stamp = 0
        #: {index of a node: (service, kind, template) of each task}
        self._tasks: dict[int, list[tuple[api.ServiceId, str, str]]] = {}

    def update(self, stamp: int, changed: Mapping[int, Sequence[TaskView]]) -> None:
        """Apply a result of `ClusterView._list_node_tasks(self.stamp)`."""
        self.stamp = stamp
        for at, tasks in changed.items():
            self._tasks[at] = [(task.service, task.kind.name if task.kind else "", to_template(task)) for task in tasks]

    def read(self, services: Container[api.ServiceId]) -> StandaloneTasks:
        """Return the tasks that belong to none of these services. A task can outlast its service."""
        tasks = ((at, task) for at in sorted(self._tasks) for task in self._tasks[at])
        return StandaloneTasks.of((at, kind, text) for at, (service, kind, text) in tasks if service not in services)
