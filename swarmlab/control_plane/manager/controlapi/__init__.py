"""Control API: validates requests of users and converts them to changes.

Duty: checks whether a request is valid now, creates ids, and returns the changes to commit.
Takes: a snapshot, the parts of the request, a random generator for ids, the time.
Gives: `(Changes, answer)` for requests that change something, only the answer for others; errors of `swarmlab.api`.
Never: commits, waits, or keeps state between two requests.

Errors that every function may raise: InvalidSpec if the request is not valid, NotFound if the object does not exist,
OutOfSequence if it has a newer version than the request names, NameConflict if another object of the kind has the name.
The functions list the others, and special cases of these.

The answer to a change is the requested object. The store sets its version and times, so the server reads the object
again after the commit. The store also repeats the checks of names and versions, because the view may be outdated by
then.
"""

from swarmlab.control_plane.manager.controlapi.clusters import (
    choose_strategy,
    get_cluster,
    list_clusters,
    update_cluster,
)
from swarmlab.control_plane.manager.controlapi.lookup import get_object
from swarmlab.control_plane.manager.controlapi.networks import (
    create_network,
    get_network,
    list_networks,
    remove_network,
)
from swarmlab.control_plane.manager.controlapi.nodes import get_node, list_nodes, remove_node, update_node
from swarmlab.control_plane.manager.controlapi.payloads import (
    create_config,
    create_secret,
    get_secret,
    list_configs,
    list_secrets,
    remove_config,
    remove_secret,
    update_config,
    update_secret,
)
from swarmlab.control_plane.manager.controlapi.resources import (
    create_extension,
    create_resource,
    list_resources,
    remove_extension,
    remove_resource,
    update_resource,
)
from swarmlab.control_plane.manager.controlapi.services import (
    create_service,
    get_service,
    list_service_statuses,
    list_services,
    remove_service,
    scale_service,
    update_service,
)
from swarmlab.control_plane.manager.controlapi.tasks import attach_network, detach_network, list_tasks, remove_task
from swarmlab.control_plane.manager.controlapi.volumes import create_volume, list_volumes, remove_volume, update_volume
from swarmlab.control_plane.manager.controlapi.warnings import service_warnings

__all__ = [
    "attach_network",
    "choose_strategy",
    "create_config",
    "create_extension",
    "create_network",
    "create_resource",
    "create_secret",
    "create_service",
    "create_volume",
    "detach_network",
    "get_cluster",
    "get_network",
    "get_node",
    "get_object",
    "get_secret",
    "get_service",
    "list_clusters",
    "list_configs",
    "list_networks",
    "list_nodes",
    "list_resources",
    "list_secrets",
    "list_service_statuses",
    "list_services",
    "list_tasks",
    "list_volumes",
    "remove_config",
    "remove_extension",
    "remove_network",
    "remove_node",
    "remove_resource",
    "remove_secret",
    "remove_service",
    "remove_task",
    "remove_volume",
    "scale_service",
    "service_warnings",
    "update_cluster",
    "update_config",
    "update_node",
    "update_resource",
    "update_secret",
    "update_service",
    "update_volume",
]
