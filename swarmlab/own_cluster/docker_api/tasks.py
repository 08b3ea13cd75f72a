"""Tasks of Docker's API: list and inspect."""

from swarmlab import api
from swarmlab.edges.grpc.client import Client
from swarmlab.formats.docker_json import TaskWriter
from swarmlab.own_cluster.docker_api import queries
from swarmlab.own_cluster.docker_api.answers import DockerAnswer
from swarmlab.own_cluster.docker_api.errors import with_task_error
from swarmlab.own_cluster.docker_api.objects import find_node
from swarmlab.own_cluster.docker_api.requests import DockerRequest, HandlerTable

_FILTERS = frozenset({"id", "name", "label", "service", "node", "desired-state", "runtime", "_up-to-date"})


async def list_tasks(client: Client, request: DockerRequest) -> DockerAnswer:
    """Return the matching tasks, ended ones included."""
    wanted = queries.filters(request, _FILTERS)
    services = [await queries.find(client, api.Service, text) for text in wanted.get("service", ())]
    nodes = [await find_node(client, text) for text in wanted.get("node", ())]
    tasks = await client.list_tasks(
        queries.object_filters(
            wanted,
            service_ids=tuple([one.id for one in services]),
            node_ids=tuple([one.id for one in nodes]),
            desired_states=queries.words(wanted, "desired-state", api.TaskState),
            runtimes=tuple(wanted.get("runtime", ("container",))),
            up_to_date="true" in wanted.get("_up-to-date", ()),
        )
    )
    write = TaskWriter(request.version)
    return DockerAnswer(value=[write(with_task_error(task)) for task in tasks])


async def inspect_task(client: Client, request: DockerRequest) -> DockerAnswer:
    """Return one task."""
    task = await queries.find_named(client, api.Task, request)
    return DockerAnswer(value=TaskWriter(request.version)(with_task_error(task)))


HANDLERS: HandlerTable = {("GET", "/tasks"): list_tasks, ("GET", "/tasks/{id}"): inspect_task}
