"""What the Docker mover can promise for a service. Pure functions on Docker's JSON."""

import json
import re
from datetime import datetime

from swarmlab import api
from swarmlab.api.quantities import format_duration
from swarmlab.api.service_labels import STACK_LABEL
from swarmlab.attached.swarm.reading import ServiceReading
from swarmlab.attached.swarm.spec_edits import Json, to_owner_spec
from swarmlab.formats.docker_json import service_from_json
from swarmlab.plugin import MoveRules
from swarmlab.scheduling.facts.mounts import find_own_name, find_shared_writes
from swarmlab.scheduling.moves import ORDER, START_FIRST, STOP_FIRST, MovePromise

#: SwarmKit starts a new task a minute after its creation, even if the old one still stops. The old one gets its signal
#: some seconds after that creation.
LONGEST_GRACE = api.Duration(55 * api.SECOND)
_DEFAULT_GRACE = 10 * api.SECOND
#: Docker's default time before the first health check; and the shortest one that a plan mentions.
_DEFAULT_CHECK, _LONG_CHECK = 30 * api.SECOND, 10 * api.SECOND

_NO_PLACEMENT = (
    "its spec has no Placement, and Docker's managers crash for good if one is added and later omitted; any constraint "
    "in the service's definition lets it move"
)
_USES_SLOT = (
    f"its spec uses the slot number, and two tasks have the same one during a move; {ORDER}={STOP_FIRST} avoids that"
)
_LONG_GRACE = (
    "it has to stop first and may need more than 55s for that, but Docker starts the new task after a minute; shorten "
    f"its stop grace period, or set {ORDER}={START_FIRST} if two tasks may run together"
)
_COPIED_ORDER = "an update during the move would stop a second replica first, although its updates start first"
#: What a deployment during a move costs, whatever the mover does; see `_find_deployment_risk`.
_ROLLED_BACK = (
    "if a deployment of its stack is rolled back during a move, Docker may stop the old task before the new one runs"
)
_TWO_MISSING = "a deployment during a move would stop a second replica, since both stop first"
_SLOT = re.compile(r"\{\{[^}]*\.Slot\b")


def make_promise(
    reading: ServiceReading, now: api.Instant, rollback_time: api.Duration, *, can_remove: bool
) -> MovePromise:
    """Return the promise for a service.

    Args:
        reading: The service. One that is being moved is judged as its owner left it.
        now: The current time.
        rollback_time: How long automatic moves leave a service alone after a deployment.
        can_remove: SwarmKit's control socket is there, and the service's image is known to declare no volume.
    """
    spec = to_owner_spec(reading.spec)
    removes = can_remove and is_removable(spec)
    refused = {START_FIRST: _USES_SLOT} if _uses_slot(spec) else {}
    grace = (spec["TaskTemplate"].get("ContainerSpec") or {}).get("StopGracePeriod")
    if (_DEFAULT_GRACE if grace is None else grace) > LONGEST_GRACE:
        refused[STOP_FIRST] = _LONG_GRACE
    deployed, recent = None if removes else _deployed_at(reading), ""
    if deployed is not None and now < api.after(deployed, rollback_time):
        recent = f"it was updated less than {rollback_time // api.MINUTE} minutes ago, and may be rolled back"
        recent += "; 'swarmlab attach --rollback-time' sets this time"
    copies_order = not removes and _has_safer_updates(spec)
    container, labels = spec["TaskTemplate"].get("ContainerSpec") or {}, spec.get("Labels") or {}
    writes = (
        bool(container.get("Mounts")) and find_shared_writes(service_from_json(reading.service).spec.task) is not None
    )
    risk, on_request = _find_deployment_risk(spec, writes=writes), recent
    if copies_order:
        on_request = f"{_COPIED_ORDER}; move it with 'swarmlab rebalance apply', or remove its label {ORDER}"
    elif risk and labels.get(MoveRules.POLICY) != "auto" and labels.get(ORDER) != STOP_FIRST:
        on_request = (
            f"{risk}; move it with 'swarmlab rebalance apply', or accept that with the label {MoveRules.POLICY}=auto"
        )
    own_name = find_own_name(container.get("Hostname") or "", *(container.get("Env") or ())) if writes else ""
    wait = _find_check_interval(spec)
    notes = {
        "updated a short time ago; after a move, 'docker service rollback' does nothing": bool(recent),
        _COPIED_ORDER: copies_order,
        risk: bool(risk),
        f"{own_name} changes with the move, so the new task misses any data that is kept under that name": bool(
            own_name
        ),
        "a new task may start before the old one has ended": removes,
        "a new registry login after the move restarts the moved task once": not removes,
        f"a new task may serve only after its first health check, in {format_duration(wait)}": wait >= _LONG_CHECK,
    }
    return MovePromise(
        objection=str(find_objection(reading, removes=removes) or ""),
        only_on_request=on_request,
        refused_orders=refused,
        # The order of its updates does not count: stop-first is Docker's default.
        default_order=START_FIRST,
        prepares_first=False,
        picks_task=True,
        edits_placement=not removes,
        removes_task=removes,
        notes=tuple(note for note, holds in notes.items() if holds),
    )


def is_removable(spec: Json) -> bool:
    """Return whether a move may remove a task, and leave the spec as it is.

    SwarmKit then starts the new task while the old one still stops, so the two must not share a volume or a name. And
    it chooses the node, which is good enough only for one of several replicas.
    """
    template = spec["TaskTemplate"]
    has_mounts = bool((template.get("ContainerSpec") or {}).get("Mounts"))
    needs_no_steering = spec["Mode"].get("Replicated", {}).get("Replicas", 0) > 1 or template.get("Placement") is None
    stops_first = (spec.get("Labels") or {}).get(ORDER) == STOP_FIRST
    return stops_first and needs_no_steering and not has_mounts and not _uses_slot(spec)


def find_objection(reading: ServiceReading, *, removes: bool = False) -> api.Reason | None:
    """Return why no task of the service can be moved now; None if one can. `removes`: the spec is not written."""
    spec = reading.spec
    replicas = spec["Mode"].get("Replicated", {}).get("Replicas")
    if replicas is None:
        return api.Reason("policy", "only tasks of replicated services are moved")
    if not removes and spec["TaskTemplate"].get("Placement") is None:
        return api.Reason("policy", _NO_PLACEMENT)
    if reading.has_remains:
        return None
    if reading.is_updating:
        return api.Reason("update", "its update is {}", (reading.update_state,))
    if reading.has_older_tasks:
        return api.Reason("update", "some of its tasks have an older spec: each write would restart them")
    live = reading.live
    running = {task.get("Slot") for task in live if task["Status"]["State"] == "running"}
    # A removal lacks a replica itself. The rebalancer lets no task stop first while too many are missing.
    if not removes and (len(running) != replicas or len(live) != replicas):
        return api.Reason("other", "{} of its {} replicas run", (len(running), replicas))
    return None


def _find_deployment_risk(spec: Json, *, writes: bool) -> str:
    """Return how a deployment during a move lacks one more replica than without it; empty if it does not.

    `docker stack deploy` replaces the whole spec, and Docker acts on it before the mover can. `writes`: to a mount.
    """
    update, labels = spec.get("UpdateConfig") or {}, spec.get("Labels") or {}
    has_several = spec["Mode"].get("Replicated", {}).get("Replicas", 0) > 1
    if update.get("Order") != START_FIRST:
        if not has_several:  # The deployment stops the only replica by itself.
            return ""
        if labels.get(ORDER, STOP_FIRST if writes else START_FIRST) == STOP_FIRST:
            return _TWO_MISSING
    return _ROLLED_BACK if _is_rolled_back(update, labels) and labels.get(ORDER) != STOP_FIRST else ""


def _is_rolled_back(update: Json, labels: Json) -> bool:
    return update.get("FailureAction") == "rollback" and STACK_LABEL in labels


def _has_safer_updates(spec: Json) -> bool:
    """Return whether the updates of several replicas start first, while their moves stop first."""
    orders = (spec.get("UpdateConfig") or {}).get("Order"), (spec.get("Labels") or {}).get(ORDER)
    return orders == (START_FIRST, STOP_FIRST) and spec["Mode"].get("Replicated", {}).get("Replicas", 0) > 1


def _find_check_interval(spec: Json) -> api.Duration:
    """Return the interval of the health check in the spec of a service with one replica; 0 for any other."""
    check = (spec["TaskTemplate"].get("ContainerSpec") or {}).get("Healthcheck") or {}
    is_single = spec["Mode"].get("Replicated", {}).get("Replicas") == 1
    has_check = (check.get("Test") or ["NONE"])[0] != "NONE"
    return api.Duration((check.get("Interval") or _DEFAULT_CHECK) if is_single and has_check else 0)


def _uses_slot(spec: Json) -> bool:
    return bool(_SLOT.search(json.dumps(spec["TaskTemplate"])))


def _deployed_at(reading: ServiceReading) -> api.Instant | None:
    """Return when the last change ended that a rollback would undo; None if there is none, or it only scaled."""
    before = reading.previous_spec
    if before is None or reading.has_remains or _without_counts(before) == _without_counts(reading.spec):
        return None
    return api.Instant(round(datetime.fromisoformat(reading.service["UpdatedAt"]).timestamp()) * api.SECOND)


def _without_counts(spec: Json) -> Json:
    return {**spec, "Mode": None, "TaskTemplate": {**spec["TaskTemplate"], "ForceUpdate": None}}
