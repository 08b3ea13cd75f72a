"""The controller of an attachment: a task that holds an address on an overlay for a container of a user.

Only the managers give addresses, and the Engine needs one to create the container. So the task comes first, and polls
for the container with its address. It ends if none appears within `CREATE_SECONDS`, or when that container is removed
or disconnected. A stopped container keeps its address.
"""

import asyncio
from collections.abc import AsyncIterator, Mapping
from typing import Any

import msgspec

from swarmlab import api
from swarmlab.control_plane.agent.exec import LogOptions, RuntimeStatus, TaskLogLine
from swarmlab.edges.docker import EngineApiError
from swarmlab.own_cluster.executors.docker.controller import ContainerContext
from swarmlab.own_cluster.executors.docker.networks import container_addresses, engine_name
from swarmlab.own_cluster.executors.docker.resolv_conf import set_name_server

#: Time for the container to be created, and the seconds between two looks at it before and after its first start.
CREATE_SECONDS = 10.0
_POLL_SECONDS = {False: 0.1, True: 1.0}
_GONE = 404


class AttachmentController:
    """Keeps the network on the Engine, and reports the names of the container that has the address."""

    def __init__(self, node: ContainerContext, task: api.Task) -> None:
        if len(task.networks) != 1 or not api.is_own_overlay(network := task.networks[0].network):
            raise api.ExecutorError("this node attaches containers only to overlays of swarmlab's own nodes")
        assert network is not None, "it is an overlay"
        self._node = node
        self._engine = node.engine
        self._task = task
        self._network = network
        self._address = task.networks[0].addresses[0].partition("/")[0]
        self._container = ""

    async def prepare(self) -> None:
        overlays, networks = self._node.require_overlays(), self._engine.networks
        networks.held[self._task.id] = engine_name(self._network)
        async with networks.created(await overlays.resolve(self._task), self._node.facts.cluster):
            pass
        await overlays.set_up(self._task)

    async def start(self) -> None:
        """Do nothing: the user starts the container."""

    async def wait(self) -> None:
        loop = asyncio.get_running_loop()
        deadline, started = loop.time() + CREATE_SECONDS, None
        while (inspected := await self._inspect()) is not None or (not self._container and loop.time() < deadline):
            if inspected is not None:
                # The right DNS server depends on the container's networks, and each start rewrites the file.
                setup = inspected["State"]["StartedAt"], sorted(inspected["NetworkSettings"]["Networks"])
                if inspected["State"]["Running"] and started != setup:
                    started = setup
                    set_name_server(inspected, self._node.require_overlays().networks)
                self._node.on_addresses(self._task.id, container_addresses(inspected, self._task))
            await asyncio.sleep(_POLL_SECONDS[started is not None or loop.time() > deadline])
        await self.remove()

    async def shutdown(self) -> None:
        """Disconnect the container, since its address is released."""
        if (inspected := await self._inspect()) is not None:
            body = msgspec.json.encode({"Container": inspected["Id"], "Force": True})
            await self._engine.request("POST", f"/networks/{engine_name(self._network)}/disconnect", body=body)
            others = [one for one in self._node.require_overlays().networks if one.id != self._network.id]
            set_name_server(inspected, others)

    terminate = shutdown

    async def remove(self) -> None:
        await self.shutdown()
        self._engine.networks.held.pop(self._task.id, None)
        await self._engine.networks.remove_unused(self._node.facts.cluster)

    async def status(self) -> RuntimeStatus:
        return RuntimeStatus(api.ContainerStatus(container_id=self._container))

    async def logs(self, options: LogOptions) -> AsyncIterator[TaskLogLine]:  # noqa: ARG002
        """Return no lines: the container belongs to its user."""
        return
        yield

    async def close(self) -> None:
        """Do nothing: it holds no resource."""

    async def _inspect(self) -> dict[str, Any] | None:
        """Return the inspection of the container with the address; None if there is none."""
        name = engine_name(self._network)
        listed = [] if self._container else await self._engine.list_json("/containers/json", network=[name])
        self._container = next((one["Id"] for one in listed if self._has_address(one)), self._container)
        if not self._container:
            return None
        try:
            inspected: dict[str, Any] = await self._engine.get_json(f"/containers/{self._container}/json")
        except EngineApiError as error:
            if error.status != _GONE:
                raise
            return None
        return inspected if self._has_address(inspected) else None

    def _has_address(self, container: Mapping[str, Any]) -> bool:
        networks = (container.get("NetworkSettings") or {}).get("Networks") or {}
        wanted = (networks.get(engine_name(self._network)) or {}).get("IPAMConfig") or {}
        return bool(wanted.get("IPv4Address") == self._address)
