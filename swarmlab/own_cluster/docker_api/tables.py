"""All requests for the swarm and its objects."""

from swarmlab.own_cluster.docker_api import networks, objects, services, swarm, tasks
from swarmlab.own_cluster.docker_api.requests import HandlerTable

TABLE: HandlerTable = {
    **swarm.HANDLERS,
    **services.HANDLERS,
    **tasks.HANDLERS,
    **objects.HANDLERS,
    **networks.HANDLERS,
}
