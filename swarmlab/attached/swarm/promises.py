"""What the Docker mover can promise for a service. Pure functions on Docker's JSON."""

from datetime import datetime

from msgspec.structs import replace

from swarmlab import api
from swarmlab.api.images import is_pinned
from swarmlab.attached.swarm.reading import ServiceReading
from swarmlab.attached.swarm.repair import holds_rollback
from swarmlab.attached.swarm.spec_edits import Json, to_owner_spec
from swarmlab.scheduling.facts.service_health import describe_update
from swarmlab.scheduling.moves import MovePromise
from swarmlab.scheduling.rebalancer.guards.docker_promises import make_spec_promise

_NO_PLACEMENT = (
    "its spec has no Placement, and Docker's managers crash for good if one is added and later omitted; any constraint "
    "in the service's definition lets it move"
)


def make_promise(reading: ServiceReading, now: api.Instant, rollback_time: api.Duration) -> MovePromise:
    """Return the promise for a service.

    Args:
        reading: The service. One that is being moved is judged as its owner left it.
        now: The current time.
        rollback_time: How long automatic moves leave a service alone after a deployment.
    """
    spec = to_owner_spec(reading.spec)
    deployed, recent = _deployed_at(reading), ""
    if deployed is not None and now < api.after(deployed, rollback_time):
        recent = f"it was updated less than {rollback_time // api.MINUTE} minutes ago, and may be rolled back"
        recent += "; 'swarmlab attach --rollback-time' sets this time"
    container = spec["TaskTemplate"].get("ContainerSpec") or {}
    promise = make_spec_promise(spec, is_unpinned=not is_pinned(container.get("Image", "")), recent=recent)
    return replace(promise, objection=str(find_objection(reading) or ""))


def find_objection(reading: ServiceReading) -> api.Reason | None:
    """Return why no task of the service can be moved now; None if one can."""
    spec = reading.spec
    replicas = spec["Mode"].get("Replicated", {}).get("Replicas")
    if replicas is None:
        return api.Reason("policy", "only tasks of replicated services are moved")
    if spec["TaskTemplate"].get("Placement") is None:
        return api.Reason("policy", _NO_PLACEMENT)
    if _is_moving(reading):
        return None
    if reading.is_updating:
        return api.Reason("update", "its {}", (describe_update(reading.update_state),))
    if reading.has_older_tasks:
        return api.Reason("update", "some of its tasks have an older spec: each write would restart them")
    live = reading.live
    running = {task.get("Slot") for task in live if task["Status"]["State"] == "running"}
    if len(running) != replicas or len(live) != replicas:
        return api.Reason("other", "{} of its {} replicas run", (len(running), replicas))
    return None


def _is_moving(reading: ServiceReading) -> bool:
    return reading.has_remains and not holds_rollback(reading)


def _deployed_at(reading: ServiceReading) -> api.Instant | None:
    """Return when the last change ended that a rollback would undo; None if there is none, or it only scaled."""
    before = reading.previous_spec
    if before is None or _is_moving(reading) or _without_counts(before) == _without_counts(reading.spec):
        return None
    return api.Instant(round(datetime.fromisoformat(reading.service["UpdatedAt"]).timestamp()) * api.SECOND)


def _without_counts(spec: Json) -> Json:
    return {**spec, "Mode": None, "TaskTemplate": {**spec["TaskTemplate"], "ForceUpdate": None}}
