"""Stores the promises of a platform's mover in a virtual cluster, so that the rebalancer applies the same guards."""

from collections.abc import Mapping

from msgspec.structs import replace

from swarmlab import api
from swarmlab.control_plane.virtual.virtual_cluster import VirtualCluster
from swarmlab.formats.docker_json.specs import service_spec_to_json
from swarmlab.framework.store import Committed
from swarmlab.scheduling.moves import PROMISE_EXTENSION, PROMISE_KIND, MovePromise, to_promise_resource
from swarmlab.scheduling.rebalancer.guards.docker_promises import UNPINNED_LABEL, make_spec_promise

#: With the id of `PROMISE_EXTENSION`, tasks would also be replaced otherwise than in an arm without moves.
_EXTENSION = replace(PROMISE_EXTENSION, id=api.ExtensionId("swarmlabpromise0000000001"))


def store_promises(cluster: VirtualCluster, promises: Mapping[api.ServiceId, MovePromise]) -> None:
    """Commit the promises that differ from the stored ones."""
    actions: list[api.Action] = []
    for service, promise in promises.items():
        wanted = to_promise_resource(service, promise)
        if (stored := cluster.view.get(api.Resource, wanted.id)) is None:
            actions.append(api.Create(wanted))
        elif stored.payload != wanted.payload:
            actions.append(api.Update(replace(stored, payload=wanted.payload)))
    if actions and cluster.view.by_name(api.Extension, PROMISE_KIND) is None:
        actions.insert(0, api.Create(_EXTENSION))
    if actions:
        cluster.commit(api.Changes.each(actions))


def follow_docker_promises(cluster: VirtualCluster) -> None:
    """Give each service that is created or scaled from now on the promise of the mover for a Docker Swarm."""

    def on_commit(event: Committed) -> None:
        promises = {
            service.id: make_spec_promise(
                service_spec_to_json(service.spec), is_unpinned=UNPINNED_LABEL in service.spec.annotations.labels
            )
            for change in event.changes
            if type(service := change.object) is api.Service and service.spec.replicated is not None
        }
        if promises:
            cluster.events.schedule_at(cluster.events.now, lambda: store_promises(cluster, promises))

    cluster.subscribe(on_commit)
