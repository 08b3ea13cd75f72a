"""Connects to the cluster behind the control socket, and finds the objects that arguments name."""

import argparse
from collections.abc import AsyncIterator, Callable, Collection, Iterable, Sequence
from contextlib import asynccontextmanager
from typing import TYPE_CHECKING, Any

from swarmlab import api
from swarmlab.api.images import without_digest
from swarmlab.cli.connection.attachment import attached_socket
from swarmlab.cli.connection.kubectl_commands import find_instead, refuse_on_kubernetes
from swarmlab.cli.connection.paths import socket_path
from swarmlab.cli.exit_codes import Exit, Unreachable
from swarmlab.edges.stacked_context import CleanupStack
from swarmlab.formats.notation.errors import CommandError, quote, suggest_names
from swarmlab.framework.file_presence import may_exist
from swarmlab.scheduling.facts.job_labels import has_slot_number
from swarmlab.scheduling.facts.service_health import newest_first, place_of, slot_name

if TYPE_CHECKING:
    from swarmlab.edges.grpc.client import Client as Client
    from swarmlab.framework.store import Snapshot
else:
    Client = object  # Only `connect` imports the module of the client, which is slow.


@asynccontextmanager
async def connect(options: argparse.Namespace) -> AsyncIterator[Client]:
    """Yield a client of the cluster at --socket, $SWARMLAB_SOCKET or the default socket.

    If no cluster has run there, and the Engine that the 'docker' command uses manages a swarm, yield a client of it.
    With --kube, yield a client of that Kubernetes cluster. `options.attaches_itself` becomes whether the server of the
    client ends with this command.

    Raises:
        Unreachable: No cluster answers there, or the connection is lost.
        Unsupported: The cluster is Kubernetes, and the command does not apply to it.
    """
    async with CleanupStack() as stack:
        path = usual = socket_path(options.socket)
        if is_kube(options):
            from swarmlab.cli.connection.kubernetes_attachment import kubernetes_socket

            path = await stack.enter_async_context(kubernetes_socket(options, path))
        elif not may_exist(path):
            nothing = f"no cluster runs at {path}; start one with 'swarmlab', or name its socket with --socket"
            path = await stack.enter_async_context(attached_socket(options, nothing))
        options.attaches_itself = path != usual
        from swarmlab.edges.grpc.client import Client

        try:
            client = await stack.enter_async_context(Client(path))
            if find_instead(options.words):
                refuse_on_kubernetes(options.words, await client.status())
            yield client
        except api.StateError as error:
            raise Unreachable(str(error)) from error


def is_kube(options: argparse.Namespace) -> bool:
    """Return whether the command has the flag --kube."""
    return getattr(options, "kube", None) is not None


def find_object[T: api.StoreObject](
    kind: str, objects: Sequence[T], word: str, name: Callable[[T], str] = api.name_of
) -> T:
    """Return the object that `word` names: by whole id, by name in any case, or by a unique start of its id.

    Raises:
        NotFound: There is none; the message suggests similar names.
        CommandError: There are several.
    """
    for one in objects:
        if one.id == word:
            return one
    named = [one for one in objects if name(one).lower() == word.lower()]
    matching = named or [one for one in objects if word and one.id.startswith(word)]
    if len(matching) == 1:
        return matching[0]
    if matching:
        ids = ", ".join(sorted(one.id for one in matching))
        raise CommandError(f"{kind} {quote(word)} is ambiguous; use one of these ids: {ids}", Exit.CONFLICT)
    raise api.NotFound(f"{kind} not found: {quote(word)}{suggest_names(word, sorted({name(one) for one in objects}))}")


def kind_of(options: argparse.Namespace) -> str:
    """Return the kind of object that the command is for: its first word, such as "node"."""
    return str(options.words).partition(" ")[0]


async def list_objects(client: Client, kind: str) -> Sequence[Any]:
    """Return all objects of a kind."""
    found: Sequence[api.StoreObject] = await getattr(client, f"list_{kind}s")()
    return found


async def find_named(client: Client, options: argparse.Namespace) -> list[Any]:
    """Return the objects that the arguments of the command name. Raises as `find_object`."""
    kind = kind_of(options)
    everything = await list_objects(client, kind)
    return [find_object(kind, everything, word) for word in options.names]


async def find_node(client: Client, word: str) -> api.Node:
    """Return the node with that id, host name or start of an id."""
    return find_object("node", await client.list_nodes(), word)


async def find_service(client: Client, word: str) -> api.Service:
    """Return the service with that id, name or start of an id."""
    return find_object("service", await client.list_services(), word)


async def update_spec(
    client: Client, seen: api.Cluster | api.Config | api.Node | api.Secret | api.Service, spec: Any, **more: Any
) -> None:
    """Give an object a new spec. Only a change of its spec since it was seen is a conflict.

    Managers change the rest of it at any time, such as the state of an update.

    Raises:
        OutOfSequence: Somebody else has changed the spec.
    """
    kind, present = api.KINDS[type(seen)], seen
    while True:
        try:
            await getattr(client, f"update_{kind}")(seen.id, present.meta.version.index, spec, **more)
        except api.OutOfSequence:
            present = await getattr(client, f"get_{kind}")(seen.id)
            if present.spec != seen.spec:
                raise
        else:
            return


async def find_tasks(client: Client, word: str) -> tuple[api.Task, ...]:
    """Return the tasks that `word` names: a task id, name or start of an id; SERVICE.SLOT; or a service.

    For a slot (for a global service: a node), that is the newest task; for a service, the newest task of each slot.
    """
    services = await client.list_services()
    service, _, place = word.rpartition(".")
    whole = [one for one in services if one.spec.annotations.name.lower() == word.lower()]
    if whole:
        return newest_of_slots(await client.list_tasks(api.Filters(service_ids=(whole[0].id,))))
    by_name = [one for one in services if one.spec.annotations.name.lower() == service.lower()]
    if by_name:
        tasks = newest_of_slots(await client.list_tasks(api.Filters(service_ids=(by_name[0].id,))))
        nodes = {node.id: api.name_of(node) for node in await client.list_nodes()} if not place.isdigit() else {}
        in_place = [task for task in tasks if place in place_words(task, nodes.get(task.node_id, ""))]
        if in_place:
            return tuple(in_place)
    everything = await client.list_tasks()
    exact = [task for task in everything if word in (task.id, api.name_of(task))]
    return (exact[0] if exact else find_object("task", everything, word, slot_name),)


def place_words(task: api.Task, hostname: str) -> tuple[str, ...]:
    """Return what may follow `SERVICE.` to name this task: its slot, or its node for a global service."""
    return (str(task.slot),) if has_slot_number(task) else (task.node_id, hostname)


def image_of(spec: api.TaskSpec) -> str:
    """Return the image of the container without its digest; empty without a container."""
    return without_digest(spec.container.image) if spec.container is not None else ""


def newest_of_slots(tasks: Sequence[api.Task]) -> tuple[api.Task, ...]:
    """Return one task for each slot: the newest that should run, else the newest."""
    best: dict[tuple[str, tuple[int, str]], api.Task] = {}
    for task in sorted(newest_first(tasks), key=lambda task: task.desired_state > task.desired_state.COMPLETE):
        best.setdefault((task.service_id, place_of(task)), task)
    return tuple(sorted(best.values(), key=lambda task: (task.service_annotations.name, task.slot, task.id)))


class ObjectNames(dict[str, str]):
    """{id: name} of nodes, services and tasks, for output. An unknown object has its id as its name."""

    @classmethod
    def of(cls, nodes: Iterable[api.Node], services: Iterable[api.Service], tasks: Iterable[api.Task]) -> ObjectNames:
        """Return the names of these objects. That of a task is SERVICE.SLOT, or NAMESPACE/POD."""
        found = cls((node.id, api.name_of(node) or node.id) for node in nodes)
        found.update((service.id, api.name_of(service)) for service in services)
        found.update((task.id, slot_name(task)) for task in tasks)
        return found

    def of_move(self, move: api.RebalanceResult) -> str:
        """Return the name of the task that a move replaces: SERVICE.SLOT, or that of a pod while it is known."""
        return self.get(move.task) or f"{self[move.service]}.{move.slot}"

    def __missing__(self, key: str) -> str:
        return key


async def names_of(client: Client, tasks: Collection[api.TaskId] | None = None) -> ObjectNames:
    """Return the names of all present nodes and services, and of these tasks; None: of all tasks."""
    found = (
        () if tasks is not None and not tasks else await client.list_tasks(api.Filters(id_prefixes=tuple(tasks or ())))
    )
    return ObjectNames.of(await client.list_nodes(), await client.list_services(), found)


def is_heard_from(node: api.Node) -> bool:
    """Return whether the node is ready: the manager gets its heartbeats."""
    return node.status.state is api.NodeState.READY


def is_serving(view: Snapshot, task: api.Task) -> bool:
    """Return whether the task runs, should run, and its node is ready."""
    node = view.node(task.node_id)
    return (
        task.status.state is api.TaskState.RUNNING
        and task.desired_state is api.TaskState.RUNNING
        and node is not None
        and is_heard_from(node)
    )
