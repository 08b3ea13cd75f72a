"""Shows a plain goal each node with what it would hold as one candidate of a search."""

from typing import Any

from msgspec.structs import replace

from swarmlab import api
from swarmlab.plugin.groups import Group
from swarmlab.plugin.hosting.plain.bound_objects import AssumedTask, SizelessTask
from swarmlab.plugin.hosting.plain.plain_objects import PlainObjects
from swarmlab.plugin.hosting.plain.view_reader import ViewReader
from swarmlab.plugin.node_contents import NodeContents
from swarmlab.plugin.objects import CORE, GIB, NodeView, ServiceView, TaskView
from swarmlab.plugin.views import ClusterView


class CandidateReader(ViewReader):
    """Reads the candidate that was selected last."""

    def __init__(self, objects: PlainObjects[ViewReader], view: ClusterView, contents: NodeContents) -> None:
        super().__init__(objects, view)
        self._contents, self._number = contents, 0
        services = objects.services.read_all().values()
        self._rows = {each.id: contents.rows.get(vars(each)["_stored"].name, -1) for each in services}

    def select(self, number: int) -> NodeView:
        """Return the node of one candidate."""
        contents, self._number = self._contents, number
        at: int = contents.node.item(number)
        self.free_cpus[at] = (self.table.cpu_total.item(at) - contents.cpu.item(number)) / CORE
        self.free_memory_gib[at] = (self.table.memory_total.item(at) - contents.memory.item(number)) / GIB
        return self.objects.nodes.all[at]

    def count(self, at: int, service: str | ServiceView) -> int:  # noqa: ARG002
        if self.find_kind(service) is not None and self.count_all(service).any():
            raise api.InvalidSpec(
                f"swarmlab_cost counts {service}, wanted a service: a candidate has no kinds of tasks"
            )
        rows = (self._rows.get(each, -1) for each in self.find_ids(service))
        return sum(self._contents.counts.item(row, self._number) for row in rows)

    def list_tasks(self, at: int | None = None) -> list[TaskView]:  # noqa: ARG002
        contents, objects, tasks = self._contents, self.objects, list[TaskView]()
        counts = contents.counts[:, self._number].tolist()
        node = objects.nodes.all[contents.node.item(self._number)].id
        blank = replace(TaskView.of_group(Group(id=""), node), kind=None)
        for service in (objects.services.read_all()[each] for each, row in self._rows.items() if counts[row]):
            if not service.is_node_bound:
                task = replace(blank, service=service.id, reservation=service.reservation, image=service.image)
                task = replace(task, limits=service.limits)
                tasks += [objects.bind_task(task, cls=AssumedTask)] * counts[self._rows[service.id]]
        others = int(contents.tasks[self._number]) - len(tasks)
        return tasks + [objects.bind_task(blank, cls=SizelessTask)] * others if others else tasks

    def list_replicas(self, service: api.ServiceId, *, only_movable: bool) -> list[TaskView]:
        if only_movable:
            self._refuse()
        return [task for task in self.list_tasks() if vars(task)["_stored"].service == service]

    def _refuse(self, *_: Any, **__: Any) -> Any:
        raise api.InvalidSpec("a candidate of swarmlab_cost has only labels, tasks, CPUs and memory, as reserved")

    measure_node = measure_task = find_targets = count_free = _refuse
