"""The executor that runs tasks as containers of a local Docker Engine."""

import asyncio
import logging
import os
from collections.abc import Callable, Collection

from msgspec.structs import replace

from swarmlab import api
from swarmlab.api.images import PULL_VARIABLE
from swarmlab.control_plane.agent.exec import AddressesFound, Controller, Dependencies, EngineChanged
from swarmlab.edges.docker import EngineApiError
from swarmlab.formats.docker_json import description_from_info
from swarmlab.own_cluster.executors.container_spec import container_of
from swarmlab.own_cluster.executors.docker.attachment import AttachmentController
from swarmlab.own_cluster.executors.docker.container import NODE_LABEL
from swarmlab.own_cluster.executors.docker.controller import ContainerContext, ContainerEngine, DockerController
from swarmlab.own_cluster.executors.docker.engine_events import TASK_LABEL
from swarmlab.own_cluster.executors.docker.image_puller import ImagePuller, pull_policy
from swarmlab.own_cluster.executors.docker.networks import (
    CLUSTER_LABEL,
    NETWORK_MODES,
    TaskOverlays,
    container_networks,
    machine_driver,
)
from swarmlab.own_cluster.executors.node_facts import NodeFacts, declared_resources
from swarmlab.own_cluster.executors.task_files import TaskFiles, private_directory

_log = logging.getLogger(__name__)
#: Podman has these without listing them.
_PODMAN_PLUGINS = (
    *(api.PluginDescription("Network", name) for name in NETWORK_MODES),
    api.PluginDescription("Log", "json-file"),
)


class DockerExecutor:
    """Runs tasks as containers of `engine`. Other nodes and programs may use the same engine.

    The containers carry the label of the node. They outlive this object; `adopt` of a later one finds them. The creator
    of `engine` closes it. `pull` is the pull policy for tasks without the label `swarmlab.pull`.
    `overlays` is None on a node that carries none. `post` receives the addresses of attached containers, and
    whether the engine answers.
    """

    def __init__(
        self,
        engine: ContainerEngine,
        facts: NodeFacts,
        pull: str | None = None,
        *,
        overlays: TaskOverlays | None = None,
        post: Callable[[AddressesFound | EngineChanged], None] = lambda _: None,
    ) -> None:
        self.engine = engine
        self.files = TaskFiles(private_directory("docker", facts.cluster, facts.node_id))
        self._facts = facts
        self._pulls = ImagePuller(engine)
        self._present: set[api.TaskId] = set()
        self._post = post
        policy = pull_policy({}, pull or os.environ.get(PULL_VARIABLE, "missing"))
        self._context = ContainerContext(
            engine,
            facts,
            self.files,
            self._pulls,
            policy,
            self._present,
            overlays,
            lambda task_id, networks: post(AddressesFound(task_id, networks)),
        )

    async def describe(self) -> api.NodeDescription:
        """Return the engine's description of its machine, changed by the node's `facts`."""
        info = await self.engine.info()
        if (info.get("Swarm") or {}).get("LocalNodeState") not in (None, "", "inactive"):
            _log.warning("engine_in_swarm_mode url=%s", self.engine.url)
        found = description_from_info(info)
        assert found.resources is not None
        assert found.engine is not None
        plugins = {
            plugin for plugin in found.engine.plugins if plugin.type != "Network" or plugin.name in NETWORK_MODES
        }
        if await self.engine.is_podman():
            plugins.update(_PODMAN_PLUGINS)
        plugins.add(api.PluginDescription(type="Network", name=machine_driver(info["ID"])))
        return replace(
            found,
            hostname=self._facts.hostname or found.hostname,
            resources=declared_resources(
                self._facts, found.resources.nano_cpus, found.resources.memory_bytes, found.resources.generic
            ),
            engine=replace(
                found.engine,
                labels=dict(sorted({**found.engine.labels, **self._facts.labels}.items())),
                plugins=tuple(sorted(plugins, key=lambda plugin: (plugin.type, plugin.name))),
            ),
        )

    async def adopt(self, tasks: Collection[api.TaskId]) -> None:
        """Find the containers of `tasks` that an earlier process left, and remove the node's other ones."""
        events = self.engine.events
        await events.open()
        found = await containers(self.engine, self._facts.cluster, self._facts.node_id)
        await _remove(self.engine, [container for container, task in found if task not in tasks])
        self._present.clear()
        self._present.update(task for _, task in found if task in tasks)
        self.files.remove_others(tasks)
        if not events.answers:  # The agent begins with an Engine, and gets only changes.
            await events.ping()
        events.subscribers.append(self._on_engine_changed)

    def _on_engine_changed(self) -> None:
        self._post(EngineChanged(self.engine.events.answers))

    def controller(self, task: api.Task, dependencies: Dependencies) -> Controller:
        """Return the controller of a task. One that is no container and no attachment is a final `ExecutorError`."""
        if task.spec.attachment is not None and self._context.overlays is not None:
            return AttachmentController(self._context, task)
        container_of(task)
        return DockerController(self._context, task, dependencies)

    async def configure(self, node: api.Node | None, keys: tuple[api.EncryptionKey, ...]) -> None:
        """Do nothing: containers on the engine's own networks need none of it."""

    async def close(self) -> None:
        """Cancel the pulls. Containers go on."""
        if self._on_engine_changed in self.engine.events.subscribers:
            self.engine.events.subscribers.remove(self._on_engine_changed)
        await self._pulls.close()

    def uses_host_network(self, task: api.Task) -> bool:
        return any(name == "host" for name, _ in container_networks(task))

    async def kill_all(self) -> None:
        """Remove every container of the node at once, with its files, as if the node had died."""
        await remove_containers(self.engine, self._facts.cluster, self._facts.node_id)
        self._present.clear()
        self.files.remove_others(())


async def containers(engine: ContainerEngine, cluster: str, node: str = "") -> list[tuple[str, api.TaskId]]:
    """Return ids and tasks of the containers of one node or the whole cluster, sorted by task."""
    labels = [f"{CLUSTER_LABEL}={cluster}"] + ([f"{NODE_LABEL}={node}"] if node else [])
    found = await engine.list_json("/containers/json", label=labels)
    return sorted(
        ((one["Id"], api.TaskId(one["Labels"].get(TASK_LABEL, ""))) for one in found),
        key=lambda pair: (pair[1], pair[0]),
    )


async def remove_containers(engine: ContainerEngine, cluster: str, node: str = "") -> int:
    """Kill and delete the containers of one node or the whole cluster, and its unused networks.

    Return the number of containers.
    """
    found = await containers(engine, cluster, node)
    await _remove(engine, [container for container, _ in found])
    await engine.networks.remove_unused(cluster)
    return len(found)


async def _remove(engine: ContainerEngine, ids: Collection[str]) -> None:
    async def one(container: str) -> None:
        try:
            await engine.request("DELETE", f"/containers/{container}", {"v": "1", "force": "1"})
        except EngineApiError as error:
            if error.status not in (404, 409):  # removed already, or being removed
                raise

    results = await asyncio.gather(*(one(container) for container in ids), return_exceptions=True)
    for result in results:
        if isinstance(result, BaseException):
            raise result
