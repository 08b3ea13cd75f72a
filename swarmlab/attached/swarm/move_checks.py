"""What a requested move would write in a Docker Swarm, and why it must not begin."""

from collections.abc import Collection, Mapping

from swarmlab import api
from swarmlab.attached.swarm.promises import find_objection
from swarmlab.attached.swarm.reading import ServiceReading
from swarmlab.attached.swarm.service_move import MoveRequest
from swarmlab.framework.store import Snapshot
from swarmlab.plugin import Move
from swarmlab.scheduling.moves import TASKS_CHANGED
from swarmlab.scheduling.rebalancer.guards.bystanders import (
    explain_node_write,
    explain_pause,
    find_bystander,
    find_changed_overlay,
    find_displaced,
    find_misplaced_sibling,
    has_siblings,
)
from swarmlab.scheduling.rebalancer.state import load_state

#: Its node is excluded for the whole move, so SwarmKit would stop the others, too.
NOT_ALONE = api.Reason("room", "it would have to leave its capacity to another task, beside tasks of its own service")


def find_overlays(view: Snapshot, move: Move, moving: Collection[api.ServiceId]) -> dict[api.NodeId, str]:
    """Return {source or target: an overlay network that the move takes from it, or brings to it}.

    `moving`: the services with a move under way, whose tasks may leave meanwhile.
    """
    leaving = set(moving) - {move.service}
    overlays = {move.to: find_changed_overlay(view, move.service, move.to, leaving)}
    if not has_siblings(view, move.service, move.source):
        overlays[move.source] = find_changed_overlay(view, move.service, move.source, {*leaving, move.service})
    return {node: name for node, name in overlays.items() if name}


def check_nodes(view: Snapshot, move: Move, overlays: Mapping[api.NodeId, str], *, marks: bool) -> api.Reason | None:
    """Return how the writes of nodes would disturb another task; None if they would not. `marks`: the source."""
    for node, overlay in ({move.source: "", **overlays} if marks else overlays).items():
        if effect := find_bystander(view, node):
            return explain_node_write(view, node, effect, overlay)
    if not marks:
        return None
    return explain_pause(view, move.source, find_displaced(view, move.source) - {move.service})


def check_request(view: Snapshot, request: MoveRequest, reading: ServiceReading) -> api.Reason | None:
    """Return why the request must not begin after this reading of its service; None if it may."""
    move = request.move
    if blocked := load_state(view).blocking_reason:
        return api.Reason("other", "{}", (blocked,))
    # The spec for rollbacks may be that of the probe.
    if why := find_objection(ServiceReading({**reading.service, "PreviousSpec": None}, reading.tasks)):
        return why
    if reading.live_ids != request.planned_tasks:
        return TASKS_CHANGED
    if not api.node_takes_tasks(view.node(move.to)):
        return api.Reason("target", "the target takes no tasks")
    owners = view.service(reading.id)
    if owners is not None and (why := find_misplaced_sibling(view, owners, move.source)):
        return why
    return NOT_ALONE if move.releases and reading.count_on(move.source) > 1 else None
