"""Node table of a pool: its only node, with the load that `PoolLoop` has counted."""

from collections.abc import Sequence
from typing import Any

import numpy as np
from msgspec.structs import replace

from swarmlab import api
from swarmlab.plugin.decisions import Counts, Flags, Floats, Ints, Texts, read_only
from swarmlab.plugin.groups import Group
from swarmlab.plugin.nodes import WHOLE, NodeTable
from swarmlab.plugin.objects import NodeView
from swarmlab.plugin_host.queues.job_placer import GPU, Units


class PoolNodeTable(NodeTable):
    """A pool's node table: the single node of `empty`, at the given age, with `tasks` tasks that reserve `used`."""

    def __init__(self, empty: NodeTable, age: api.Duration, used: Units, tasks: int) -> None:
        self._empty, self._age, self._used, self._tasks = empty, age, used, tasks

    def __len__(self) -> int:
        return 1

    def __getitem__(self, index: int) -> NodeView:
        return self._bind(replace(self._empty[index], age=self._age), index % len(self))

    @property
    def ids(self) -> Sequence[api.NodeId]:
        return self._empty.ids

    @property
    def hostnames(self) -> Sequence[str]:
        return self._empty.hostnames

    def index(self, node: Any) -> int | None:
        return self._empty.index(node)

    @property
    def cpu_total(self) -> Ints:
        return self._empty.cpu_total

    @property
    def cpu_free(self) -> Ints:
        return read_only(self.cpu_total - self._used[0])

    @property
    def memory_total(self) -> Ints:
        return self._empty.memory_total

    @property
    def memory_free(self) -> Ints:
        return read_only(self.memory_total - self._used[1])

    @property
    def tasks(self) -> Counts:
        return read_only(np.array([self._tasks], np.int32))

    @property
    def ready(self) -> Flags:
        return self._empty.ready

    @property
    def suspect(self) -> Flags:
        return self._empty.suspect

    def tasks_of(self, service: str) -> Counts:
        return self._empty.tasks_of(service)

    def failures_of(self, group: Group) -> Counts:
        return self._empty.failures_of(group)

    def label(self, key: str) -> Texts:
        return self._empty.label(key)

    def domain(self, key: str) -> tuple[Counts, tuple[str, ...]]:
        return self._empty.domain(key)

    @property
    def generic_kinds(self) -> tuple[str, ...]:
        return self._empty.generic_kinds

    def generic_total(self, kind: str) -> Ints:
        return self._empty.generic_total(kind)

    def generic_free(self, kind: str) -> Ints:
        return read_only(self.generic_total(kind) - (self._used[2] // WHOLE if kind == GPU else 0))

    def usage(self, kind: str) -> Floats:
        columns = {"cpu": (self.cpu_total, self.cpu_free), "memory": (self.memory_total, self.memory_free)}
        total, free = columns.get(kind) or (self.generic_total(kind), self.generic_free(kind))
        return read_only((total - free) / total if total.item() else np.ones(1))
