"""All requests for the swarm and its objects."""

from swarmlab.docker_api import networks, objects, services, swarm, tasks
from swarmlab.docker_api.requests import HandlerTable

TABLE: HandlerTable = {
    **swarm.HANDLERS,
    **services.HANDLERS,
    **tasks.HANDLERS,
    **objects.HANDLERS,
    **networks.HANDLERS,
}
