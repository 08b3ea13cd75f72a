"""Runs the overlays of a process: between the managers, the overlay process, the executor and the Docker API.

**The problem.** A task and the records of its overlays arrive on separate streams, and another process writes the
kernel. A container must not start before its tunnel and its isolation exist.

**The idea.** The executor waits twice: in `resolve` for the records, before the Engine creates the bridge, and in
`set_up` for the overlay process, before the container starts. The managers get only a version that is in the kernel
(`confirms`).

**The states.** It is closed until `open`, and then reports the facts of the machine. It connects to the overlay process
with the first overlay, or with the first records if that process runs already. `close` leads back to the beginning.
"""

import asyncio
from collections.abc import Awaitable, Callable, Iterator
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import Any

from msgspec.structs import replace

from swarmlab import api
from swarmlab.edges.loop_driver import cancel_and_wait
from swarmlab.own_cluster.overlay import host
from swarmlab.own_cluster.overlay.process import OverlayProcess
from swarmlab.own_cluster.overlay.state import OverlaySite, pool_of

#: Seconds between two readings of the machine's routes and MTU.
_FACTS_SECONDS = 3.0
#: Time for the records of a task to arrive, or to be in effect.
_READY_SECONDS = 20.0

#: Sends an `AttachNetworkRequest` or a `DetachNetworkRequest` to a manager, and returns the response.
ChangeAttachment = Callable[[Any], Awaitable[Any]]


class OverlayRunner:
    """The overlays of all nodes of this process. The overlay process starts with the first one.

    Args:
        directory: Gets the log of the overlay process.
        group: Runs its tasks.
        on_change: Called after `confirms` or `facts` may have changed.
    """

    def __init__(self, directory: Path, group: asyncio.TaskGroup, on_change: Callable[[], None]) -> None:
        self._log = directory / "overlay.log"
        self._group = group
        self._on_change = on_change
        #: None while no node of this process carries overlays.
        self._site: OverlaySite | None = None
        self._process: OverlayProcess | None = None
        self._tasks: dict[str, asyncio.Task[None]] = {}
        #: What the machine reports, without the results of the overlay process.
        self._facts = api.NodeNetwork()
        #: The address at which the managers say that it is reached.
        self._address = ""
        #: The network drivers that it adds to those of the Engine.
        self.drivers: tuple[str, ...] = ()
        #: Version of the last message with records.
        self._version = 0
        self._workers: list[ChangeAttachment] = []
        self._changed = asyncio.Event()

    def open(self, cluster: str, advertised: api.NodeNetwork) -> None:
        """Begin to carry the overlays of a cluster, or go on with another advertised address."""
        if self._site is not None:
            self._facts = replace(
                self._facts, address=advertised.address, is_detected=advertised.is_detected, outage=""
            )
            return
        self._site = OverlaySite(cluster, host.machine_id())
        self._process = OverlayProcess(self._site, self._log, self._notify)
        self._facts, self._address = replace(advertised, machine=self._site.machine), advertised.address
        # No packet of a cluster at the loopback leaves its machine.
        encrypts = api.is_loopback(advertised.address) or host.has_wireguard()
        self.drivers = (api.OWN_OVERLAY, api.ENCRYPTED_OVERLAY) if encrypts else (api.OWN_OVERLAY,)
        self._read_facts()
        self._tasks["facts"] = self._group.create_task(self._poll_facts(), name="routes of the machine")

    async def close(self, *, remove: bool = False) -> None:
        """End its work. With `remove`, also end the overlays on this machine; otherwise they go on with containers."""
        process, tasks = self._process, self._tasks
        self._site, self._process, self._tasks, self._version, self.drivers = None, None, {}, 0, ()
        for task in tasks.values():
            await cancel_and_wait(task)
        if process is not None and remove and ("process" in tasks or process.is_running):
            await process.leave()
        elif process is not None:
            process.release()

    @contextmanager
    def serving(self, worker: ChangeAttachment) -> Iterator[None]:
        """Request the addresses of containers through this worker, until the end of the context."""
        self._workers.append(worker)
        try:
            yield
        finally:
            self._workers.remove(worker)

    # The managers

    @property
    def facts(self) -> api.NodeNetwork | None:
        """What the machine reports now; None if it carries no overlays."""
        if self._process is None:
            return None
        report = self._process.report
        return replace(
            self._facts,
            public_key=report.public_key,
            failed_probes=report.failed_probes,
            errors=report.errors,
            is_partial=not report.number,
        )

    async def withdraw_tasks(self) -> None:
        """Give the other machines time to drop the tasks of a node that leaves, if it is alone on its machine."""
        if self._process is None:
            return
        state = self._process.state
        own = [node.id for node in state.nodes.values() if node.machine == self._facts.machine and not node.is_down]
        if len(own) == 1 < len(state.nodes) and any(task.node_id in own for task in state.tasks.values()):
            self._facts = replace(self._facts, outage="it is leaving the cluster")
            self._notify()
            await asyncio.sleep(api.WITHDRAWAL_SECONDS)

    def set_address(self, address: str) -> None:
        """Use the address at which the managers say that this machine is reached."""
        self._address = address or self._address
        self._read_facts()

    def apply(self, message: api.RoutesMessage) -> None:
        """Use the records of a message of the managers."""
        process = self._process
        if process is None or (message.overlay is None and not message.complete):
            return
        process.send(message.version, message.overlay, is_complete=message.complete)
        if "process" not in self._tasks and (process.state.networks or process.is_running):
            self._tasks["process"] = self._group.create_task(process.run(), name="overlay")
        self._version = message.version
        self._notify()

    def confirms(self, version: int) -> int:
        """Return `version`, that of the last message, or the earlier one whose records are in effect."""
        if self._process is None or "process" not in self._tasks or self._process.version == self._version:
            return version
        return min(self._process.version, self._version - 1)

    async def _poll_facts(self) -> None:
        while True:
            await asyncio.sleep(_FACTS_SECONDS)
            self._read_facts()

    def _read_facts(self) -> None:
        if self._site is not None:
            mtu, routes = host.read_mtu(self._site, self._address), host.read_routes(self._site)
            before, self._facts = self._facts, replace(self._facts, mtu=mtu, routes=routes)
            if before != self._facts:
                self._notify()

    def _notify(self) -> None:
        self._changed.set()
        self._changed = asyncio.Event()
        self._on_change()

    # The executor

    async def resolve(self, task: api.Task) -> api.Task:
        """Wait for the records of a task. Return it with the present MTU in the options of its overlays.

        Raises:
            ExecutorError: They do not come, or this machine cannot have one of its networks.
        """
        process = self._require_process()
        await self._wait(lambda: task.id in process.state.tasks, "the managers have not sent its addresses")
        self._read_facts()
        attachments = []
        for attachment in task.networks:
            network = attachment.network
            if network is not None and api.is_own_overlay(network):
                subnet = pool_of(network).subnet
                if (route := api.overlapping_route(self._facts.routes, subnet)) is not None:
                    raise api.ExecutorError(
                        f"network {api.name_of(network)}: subnet {subnet} overlaps with the route to {route.subnet} on "
                        f"{route.device} of this machine"
                    )
                options = {**api.driver_options(network), api.MTU_OPTION: str(process.state.mtu_of(network))}
                network = replace(network, driver_state=api.Driver(api.OWN_OVERLAY, options))
            attachments.append(replace(attachment, network=network))
        return replace(task, networks=tuple(attachments))

    async def set_up(self, task: api.Task) -> None:
        """Wait until the bridges of a task, which the Engine has now, are overlays. Raises `ExecutorError`."""
        process = self._require_process()
        number = process.send()
        await self._wait(lambda: process.report.number >= number, "the overlay process does not answer")
        errors = process.report.errors
        for network in (one.network for one in task.networks if one.network is not None):
            if api.is_own_overlay(network) and (error := errors.get(network.id) or errors.get("")):
                raise api.ExecutorError(f"network {api.name_of(network)}: {error}")

    def _require_process(self) -> OverlayProcess:
        if self._process is None:
            raise api.ExecutorError("this node carries no overlays")
        return self._process

    async def _wait(self, holds: Callable[[], bool], failure: str) -> None:
        try:
            async with asyncio.timeout(_READY_SECONDS):
                while not holds():
                    await self._changed.wait()
        except TimeoutError:
            raise api.ExecutorError(f"overlay: {failure} within {_READY_SECONDS:g} s", temporary=True) from None

    # The Docker API

    @property
    def networks(self) -> tuple[api.Network, ...]:
        """The overlays of the cluster, sorted by id."""
        networks = self._process.state.networks if self._process is not None else {}
        return tuple(networks[key] for key in sorted(networks) if not networks[key].pending_delete)

    async def attach(self, request: api.AttachContainerRequest) -> api.AttachContainerResponse:
        """Get an address for a container of this machine, as a task that runs no program.

        Raises:
            Precondition: The network is not available here.
            SwarmlabError: The errors of the managers.
        """
        process = self._process
        if process is None or not self._workers:
            raise api.Precondition("this node carries no overlays; 'swarmlab doctor' says why")
        worker = self._workers[0]
        addresses = (request.address,) if request.address else ()
        config = api.NetworkAttachmentConfig(target=request.network_id, addresses=addresses)
        # The container does not exist yet. Its controller finds it by the address.
        task_id = (await worker(api.AttachNetworkRequest(config, "pending"))).attachment_id

        def is_ready() -> bool:
            return task_id in process.state.tasks and process.state.tasks[task_id].is_serving

        try:
            await self._wait(is_ready, "")
        except api.ExecutorError:
            with suppress(api.SwarmlabError):  # Then the task ends by itself, since no container has its address.
                await worker(api.DetachNetworkRequest(task_id))
            wanted = f"the address {request.address}" if request.address else "an address"
            raise api.Precondition(
                f"the container has not got {wanted} within {_READY_SECONDS:g} s: another container may have it, or "
                "the subnet may be full ('swarmlab doctor')"
            ) from None
        return api.AttachContainerResponse(process.state.tasks[task_id].addresses[0].address)
