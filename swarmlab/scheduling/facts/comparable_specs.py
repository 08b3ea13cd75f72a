"""How a cluster compares the specs of tasks: by their meaning, or literally if it follows Docker."""

from swarmlab import api
from swarmlab.api.spec_meaning import normalize_spec
from swarmlab.framework.store import Snapshot
from swarmlab.scheduling.facts.data_nodes import follows_docker


def to_comparable(task: api.TaskSpec, endpoint: api.EndpointSpec | None, view: Snapshot) -> api.ServiceSpec:
    """Return a service spec with this task and endpoint, normalized so that equivalent specs compare equal.

    A cluster that follows Docker compares specs literally, so nothing is normalized there.
    """
    spec = api.ServiceSpec(task=task, endpoint=endpoint)
    if follows_docker(view):
        return spec

    def find_network_id(target: str) -> str:
        network = view.network(api.NetworkId(target)) or view.by_name(api.Network, target)
        return target if network is None else network.id

    return normalize_spec(spec, find_network_id)


def is_same_task_spec(one: api.TaskSpec, other: api.TaskSpec, view: Snapshot) -> bool:
    """Return whether the two task specs are equivalent in this cluster, so that no task needs replacing."""
    return one == other or to_comparable(one, None, view) == to_comparable(other, None, view)
