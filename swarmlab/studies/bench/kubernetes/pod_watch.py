"""Follows what schedulers write to pods, as any client of the API server sees it."""

import asyncio
import time
from contextlib import AsyncExitStack, aclosing

import msgspec

from swarmlab.edges.kubernetes import ListPage, WatchBatch
from swarmlab.edges.loop_driver import cancel_and_wait
from swarmlab.edges.stacked_context import StackedContext
from swarmlab.studies.bench.kubernetes.control_plane import BenchPlane


class _WatchedPart(msgspec.Struct, rename="camel"):
    """The fields of interest in a pod's metadata, spec, status or condition."""

    name: str = ""
    node_name: str = ""
    nominated_node_name: str = ""
    conditions: tuple[_WatchedPart, ...] = ()
    reason: str = ""


class _WatchedPod(msgspec.Struct):
    metadata: _WatchedPart
    spec: _WatchedPart
    status: _WatchedPart


_POD = msgspec.json.Decoder(_WatchedPod)


class PodWatch(StackedContext):
    """An async context that follows all pods. After entry, it has the first list."""

    def __init__(self, plane: BenchPlane) -> None:
        self._plane = plane
        #: {pod: node} of the bound pods, and the first node that was nominated for a pod.
        self.node_of: dict[str, str] = {}
        self.hint_of: dict[str, str] = {}
        #: The pods that are bound, or were found unschedulable.
        self.decided: set[str] = set()
        #: Times of the first and the last binding, by `time.monotonic`.
        self.first_at = self.last_at = 0.0
        self._is_listed = False
        self._following: asyncio.Task[None]

    async def _start(self, stack: AsyncExitStack) -> None:
        self._following = asyncio.create_task(self._follow(), name="watch of pods")
        stack.push_async_callback(cancel_and_wait, self._following)
        await self.wait_for_decisions(0)

    async def wait_for_decisions(self, count: int, *, only_bound: bool = False) -> None:
        """Wait until this many pods are decided, or bound. Raises as `BenchPlane.wait_until`."""
        counted = self.node_of if only_bound else self.decided

        async def holds() -> bool:
            if self._following.done():
                self._following.result()
            return self._is_listed and len(counted) >= count

        await self._plane.wait_until(holds, f"the placement of {count} pods", counted.__len__)

    async def _follow(self) -> None:
        # After a broken watch, the next list has all that was missed.
        async with aclosing(self._plane.client.follow("/api/v1/pods")) as items:
            async for item in items:
                if isinstance(item, ListPage):
                    for raw in item.items:
                        self._record(_POD.decode(raw))
                    self._is_listed |= item.is_last
                elif isinstance(item, WatchBatch):
                    for _, raw in item.events:
                        self._record(_POD.decode(raw))

    def _record(self, pod: _WatchedPod) -> None:
        name, node = pod.metadata.name, pod.spec.node_name
        if pod.status.nominated_node_name:
            self.hint_of.setdefault(name, pod.status.nominated_node_name)
        if node and name not in self.node_of:
            self.node_of[name] = node
            self.last_at = time.monotonic()
            self.first_at = self.first_at or self.last_at
        if node or any(condition.reason == "Unschedulable" for condition in pod.status.conditions):
            self.decided.add(name)
