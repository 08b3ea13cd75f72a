"""Events of a network that stays in the store until its tasks have ended."""

from swarmlab import api
from swarmlab.own_cluster.docker_api.events import _visible_event, to_docker
from swarmlab.scheduling.allocator.networks import to_removed


def test_clients_get_one_removal_with_the_name_of_the_network() -> None:
    network = api.Network(id=api.NetworkId("id1"), spec=api.NetworkSpec(annotations=api.Annotations("back")))
    changes = [
        api.WatchEvent(action=api.WatchActionKind.WATCH_ACTION_UPDATE, object=to_removed(network), old_object=network),
        api.WatchEvent(action=api.WatchActionKind.WATCH_ACTION_REMOVE, object=to_removed(network)),
    ]
    [event] = map(to_docker, filter(None, map(_visible_event, changes)))
    assert (event["Action"], event["Actor"]["Attributes"]) == ("remove", {"name": "back"})
