"""Docker's JSON of nodes, services, tasks and all other objects of a swarm.

Duty: converts between the objects of `swarmlab.api` and the JSON of Docker's API.
Takes: objects, or parsed JSON.
Gives: JSON for `msgspec.json.encode`, or objects; `InvalidDockerJson` names the wrong field.
Never: sends or receives; `edges/docker` is the client, `docker_api` the server.
"""

from swarmlab.formats.docker_json.codec import (
    InvalidDockerJson,
    enum_word,
    format_time,
    from_json,
    parse_enum,
    parse_time,
    to_json,
)
from swarmlab.formats.docker_json.networks import network_from_json, network_to_json
from swarmlab.formats.docker_json.objects import (
    LOCAL_STATES,
    cluster_from_json,
    cluster_to_json,
    description_from_info,
    node_from_json,
    service_from_json,
    service_to_json,
)
from swarmlab.formats.docker_json.specs import (
    parse_service_spec,
    service_spec_from_json,
    service_spec_to_json,
    task_spec_from_json,
    task_spec_to_json,
)
from swarmlab.formats.docker_json.tasks import TaskReader, TaskWriter

__all__ = [
    "LOCAL_STATES",
    "InvalidDockerJson",
    "TaskReader",
    "TaskWriter",
    "cluster_from_json",
    "cluster_to_json",
    "description_from_info",
    "enum_word",
    "format_time",
    "from_json",
    "network_from_json",
    "network_to_json",
    "node_from_json",
    "parse_enum",
    "parse_service_spec",
    "parse_time",
    "service_from_json",
    "service_spec_from_json",
    "service_spec_to_json",
    "service_to_json",
    "task_spec_from_json",
    "task_spec_to_json",
    "to_json",
]
