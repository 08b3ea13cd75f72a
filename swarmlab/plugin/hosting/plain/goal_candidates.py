"""Shows a plain goal each node with what it would hold as one candidate of a search."""

from functools import cached_property
from typing import Any

import numpy as np
from msgspec.structs import replace

from swarmlab import api
from swarmlab.plugin.decisions import Ints
from swarmlab.plugin.groups import Group
from swarmlab.plugin.hosting.plain.bound_objects import AssumedTask
from swarmlab.plugin.hosting.plain.plain_objects import PlainObjects
from swarmlab.plugin.hosting.plain.view_reader import ViewReader
from swarmlab.plugin.node_contents import NodeContents
from swarmlab.plugin.objects import CORE, GIB, NodeView, ServiceView, TaskView
from swarmlab.plugin.standalone_tasks import MOST_TEMPLATES, decode_template
from swarmlab.plugin.views import ClusterView


class CandidateReader(ViewReader):
    """Reads the candidate that was selected last."""

    def __init__(self, objects: PlainObjects[ViewReader], view: ClusterView, contents: NodeContents) -> None:
        super().__init__(objects, view)
        self._contents, self._number = contents, 0
        services = objects.services.read_all().values()
        self._rows = {each.id: contents.rows.get(vars(each)["_stored"].name, -1) for each in services}
        count = len(contents.node)
        #: The templates of the standalone tasks of each candidate.
        self.templates = contents.standalone.list_templates(count) if contents.standalone else [()] * count
        #: The node of the selected candidate.
        self.node_id = api.NodeId("")
        #: Caches of task objects, by service and by template. The second one outlasts the call.
        self._replica_tasks: dict[api.ServiceId, TaskView] = {}
        self._standalone_tasks: dict[str, TaskView] = objects.nodes.cache.setdefault(AssumedTask, {})

    def select(self, number: int) -> NodeView:
        """Return the node of one candidate."""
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
        rows = (self._rows.get(each, -1) for each in self.find_ids(service))
        return sum(self._contents.counts.item(row, self._number) for row in rows)

    def list_tasks(self, at: int | None = None) -> list[TaskView]:  # noqa: ARG002
        contents, tasks = self._contents, list[TaskView]()
        services, rows = self._guest_services
        if services:
            counts = contents.counts[rows, self._number]
            for place in counts.nonzero()[0].tolist():
                tasks += [self._bind_replica(services[place])] * counts.item(place)
        tasks += map(self._bind_standalone, self.templates[self._number])
        if contents.standalone is None and len(tasks) < contents.tasks.item(self._number):
            raise api.InvalidSpec("the candidates lack their tasks without a service, wanted: view.node_contents()")
        return tasks

    @cached_property
    def _guest_services(self) -> tuple[list[ServiceView], Ints]:
        """The services that are not bound to their nodes, as they are stored, and their rows."""
        services = [vars(each)["_stored"] for each in self.objects.services.read_all().values()]
        guests = [service for service in services if not service.is_node_bound]
        return guests, np.array([self._rows[service.id] for service in guests], np.int64)

    def _bind_replica(self, service: ServiceView) -> TaskView:
        if service.id not in self._replica_tasks:
            task = TaskView.of_group(Group(id="", service=service.id, reservation=service.reservation))
            task = replace(task, image=service.image, limits=service.limits)
            self._replica_tasks[service.id] = self.objects.bind_task(task, cls=AssumedTask)
        return self._replica_tasks[service.id]

    def _bind_standalone(self, template: str) -> TaskView:
        cache = self._standalone_tasks
        if template not in cache:
            if len(cache) >= MOST_TEMPLATES:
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
