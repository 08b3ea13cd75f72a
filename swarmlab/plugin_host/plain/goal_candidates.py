"""Presents each *candidate* of a search, a node with a hypothetical set of tasks, to an object API cost function."""

from collections.abc import Mapping
from typing import Any

import numpy as np
from msgspec.structs import replace

from swarmlab import api
from swarmlab.plugin.decisions import Counts
from swarmlab.plugin.groups import Group
from swarmlab.plugin.node_contents import NodeContents
from swarmlab.plugin.objects import CORE, GIB, NodeView, ServiceView, TaskView
from swarmlab.plugin.standalone_tasks import MAX_TEMPLATES, decode_template
from swarmlab.plugin_host.host_view import HostView
from swarmlab.plugin_host.plain.bound_objects import AssumedTask
from swarmlab.plugin_host.plain.plain_objects import PlainObjects
from swarmlab.plugin_host.plain.view_reader import ViewReader


class ServiceRows:
    """Maps services to the rows of `NodeContents.counts`. Reused by all calls of a search with the same `rows`."""

    def __init__(self, objects: PlainObjects[ViewReader], rows: Mapping[str, int]) -> None:
        self._objects = objects
        # Use the stored services: reading a bound service's image would be recorded as a read by the plugin.
        services = [vars(each)["_stored"] for each in objects.services.read_all().values()]
        self.by_id: dict[api.ServiceId, int] = {each.id: rows.get(each.name, -1) for each in services}
        self._unpinned_services: list[ServiceView] = [each for each in services if not each.is_node_bound]
        self._unpinned_rows = np.array([self.by_id[each.id] for each in self._unpinned_services], np.int64)
        self._replicas: dict[api.ServiceId, TaskView] = {}

    def list_tasks(self, counts: Counts, candidate: int) -> list[TaskView]:
        """Return the replicas that a candidate puts on its node, except those of services bound to their nodes."""
        tasks: list[TaskView] = []
        if self._unpinned_services:
            own = counts[self._unpinned_rows, candidate]
            for place in own.nonzero()[0].tolist():
                tasks += [self._bind_replica(self._unpinned_services[place])] * own.item(place)
        return tasks

    def _bind_replica(self, service: ServiceView) -> TaskView:
        if service.id not in self._replicas:
            task = TaskView.of_group(Group(id="", service=service.id, reservation=service.reservation))
            task = replace(task, image=service.image, limits=service.limits)
            self._replicas[service.id] = self._objects.bind_task(task, cls=AssumedTask)
        return self._replicas[service.id]


class CandidateReader(ViewReader):
    """Reader that shows a cost function the hypothetical node content that `select` chose last.

    `rows` can be passed from an earlier call with the same services, to avoid rebuilding it.
    """

    def __init__(
        self, objects: PlainObjects[ViewReader], view: HostView, contents: NodeContents, rows: ServiceRows | None
    ) -> None:
        super().__init__(objects, view)
        self._contents, self._number = contents, 0
        self.rows = rows or ServiceRows(objects, contents.rows)
        count = len(contents.node)
        #: The templates of the standalone tasks of each candidate.
        self.templates = contents.standalone.list_templates(contents.node) if contents.standalone else [()] * count
        #: The node of the selected candidate.
        self.node_id = api.NodeId("")
        #: {task template: its task object}. The cache is kept across calls.
        self._standalone_tasks: dict[str, TaskView] = objects.nodes.cache.setdefault(AssumedTask, {})

    def select(self, number: int) -> NodeView:
        """Make the objects show the candidate `number`, and return its node."""
        contents, self._number = self._contents, number
        at: int = contents.node.item(number)
        self.free_cpus[at] = (self.table.cpu_total.item(at) - contents.cpu.item(number)) / CORE
        self.free_memory_gib[at] = (self.table.memory_total.item(at) - contents.memory.item(number)) / GIB
        node = self.objects.nodes.all[at]
        self.node_id = node.id
        return node

    def count(self, at: int, service: str | ServiceView) -> int:  # noqa: ARG002
        if (name := self.find_kind(service)) is not None:
            kinds = (decode_template(template).kind for template in self.templates[self._number])
            return sum(kind is not None and kind.name == name for kind in kinds)
        rows = (self.rows.by_id.get(each, -1) for each in self.find_ids(service))
        return sum(self._contents.counts.item(row, self._number) for row in rows)

    def list_tasks(self, at: int | None = None) -> list[TaskView]:  # noqa: ARG002
        contents = self._contents
        tasks = self.rows.list_tasks(contents.counts, self._number)
        tasks += map(self._bind_standalone, self.templates[self._number])
        if contents.standalone is None and len(tasks) < contents.tasks.item(self._number):
            raise api.InvalidSpec("the candidates lack their tasks without a service, wanted: view.node_contents()")
        return tasks

    def _bind_standalone(self, template: str) -> TaskView:
        cache = self._standalone_tasks
        if template not in cache:
            if len(cache) >= MAX_TEMPLATES:
                cache.clear()
            cache[template] = self.objects.bind_task(decode_template(template), cls=AssumedTask)
        return cache[template]

    def list_replicas(self, service: api.ServiceId, *, only_movable: bool) -> list[TaskView]:
        if only_movable:
            self._refuse()
        return [task for task in self.list_tasks() if vars(task)["_stored"].service == service]

    def _refuse(self, *_: Any, **__: Any) -> Any:
        raise api.InvalidSpec("a candidate of swarmlab_cost has only labels, tasks, CPUs and memory, as reserved")

    measure_node = measure_task = find_targets = _refuse

    def count_free(self, at: int, kind: str) -> float:  # noqa: ARG002
        raise api.InvalidSpec(
            f"node.free({kind!r}) is unknown in a cost function, wanted: node.total({kind!r}), "
            f"and task.needs({kind!r}) for each of node.tasks"
        )
