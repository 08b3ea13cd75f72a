"""Reads the inputs and facts of formulas in the manager, with the values that an ordinary call would see."""

from collections.abc import Hashable
from typing import Any

import numpy as np

from swarmlab import api
from swarmlab.plugin.decisions import Flags
from swarmlab.plugin.groups import Group
from swarmlab.plugin.names import find_stack, list_service_names
from swarmlab.plugin.nodes import TableReader
from swarmlab.plugin.objects import CORE, GIB, TaskView
from swarmlab.plugin_host.formulas.formula import Fact, Input
from swarmlab.plugin_host.stepwise_view import StepwiseView


def read_fact(fact: Fact, group: Group, view: StepwiseView) -> Hashable:
    """Return a cache key for a fact, which changes whenever the function would read a different value."""
    match fact.kind:
        case "nodes":
            return view._serials[1]
        case "service":
            return list_service_names(group)
        case "service is":
            # If `task.service == name` is false, `name` is recorded for the warning about unknown names: as a service
            # if the group has one, else as a task kind. So the two cases need different keys.
            return fact.argument in list_service_names(group), bool(group.service)
        case "image":
            return group.image
    labels = TaskView.of_group(group).labels if group.job else group.labels
    return labels.get(fact.argument) if fact.kind == "label" else tuple(labels.items())


class InputReader:
    """Reads the amounts and counts that the formulas of one function need, and caches the lookups."""

    def __init__(self) -> None:
        #: Cache of {(name, stack): service ids}, valid while the services have the version `_serial`.
        self._ids: dict[tuple[str, str], list[api.ServiceId]] = {}
        self._serial = 0
        #: (version of the nodes, cached result of `read_usable`)
        self._usable: tuple[int, Flags | None] = 0, None

    def read_usable(self, view: StepwiseView) -> Flags | None:
        """Return a mask of the nodes that are ready or asleep, and so may get a task; None if all are."""
        serial = view._serials[1]
        if serial != self._usable[0]:
            usable = view.nodes.ready | view.nodes.asleep
            self._usable = serial, None if usable.all() else usable
        return self._usable[1]

    def read(self, step: Input, group: Group, view: StepwiseView) -> Any:
        """Return an input's value: a float for a task's amount, or else a new array with a float per node."""
        nodes = view.nodes
        match step.name:
            case "free_cpus":
                return nodes.cpu_free / CORE
            case "free_memory_gib":
                return nodes.memory_free / GIB
            case "cpus":
                return nodes.cpu_total / CORE
            case "memory_gib":
                return nodes.memory_total / GIB
            case "task cpus":
                return group.reservation.nano_cpus / CORE
            case "task memory_gib":
                return group.reservation.memory_bytes / GIB
            case "needs":
                return float(TaskView.of_group(group).needs(step.argument))
        return self._read_units(step, group, view).astype(np.float64)

    def _read_units(self, step: Input, group: Group, view: StepwiseView) -> Any:
        match step.name:
            case "own count":
                return view.nodes.tasks_of(group.service) if group.service else view.count_kind(group.service_name)
            case "count":
                ids = self._find_ids(step.argument, find_stack(group.labels), view)
                return sum(map(view.nodes.tasks_of, ids)) if ids else view.count_kind(step.argument)
            case "tasks":
                return view.count_active()
        return TableReader(view.nodes).read_units(step.argument, is_free=step.name == "free")

    def _find_ids(self, name: str, stack: str, view: StepwiseView) -> list[api.ServiceId]:
        if self._serial != view._serials[2]:
            self._ids, self._serial = {}, view._serials[2]
        if (name, stack) not in self._ids:
            self._ids[name, stack] = [service.id for service in view._find_services(name, stack)]
        return self._ids[name, stack]
