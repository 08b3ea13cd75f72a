"""Derives the `MovePromise` of a live or simulated Docker Swarm from a service spec, given as Docker's JSON."""

import json
from collections.abc import Mapping
from typing import Any

from swarmlab import api
from swarmlab.api.quantities import format_duration
from swarmlab.api.service_labels import STACK_LABEL
from swarmlab.formats.docker_json.specs import service_spec_from_json
from swarmlab.plugin import MoveRules
from swarmlab.scheduling.facts.mounts import SLOT_TEMPLATE, find_own_name, find_shared_writes
from swarmlab.scheduling.moves import ORDER, START_FIRST, STOP_FIRST, MovePromise

#: Label that an export sets on a service whose image has no digest. Without it, a missing digest in a stack file means
#: nothing, since Docker adds the digest on deployment.
UNPINNED_LABEL = "swarmlab.unpinned-image"
#: Longest stop grace period that allows a stop-first move. SwarmKit starts a new task a minute after its creation, even
#: if the old task is still stopping, and the old task gets its signal some seconds after that creation.
MAX_STOP_GRACE = api.Duration(55 * api.SECOND)
_DEFAULT_GRACE = 10 * api.SECOND
#: Docker's default interval before the first health check; and the shortest interval about which a plan warns.
_DEFAULT_CHECK, _LONG_CHECK = 30 * api.SECOND, 10 * api.SECOND

_USES_SLOT = (
    f"its spec uses the slot number, and two tasks have the same one during a move; {ORDER}={STOP_FIRST} avoids that"
)
_LONG_GRACE = (
    "it has to stop first and may need more than 55s for that, but Docker starts the new task after a minute; shorten "
    f"its stop grace period, or set {ORDER}={START_FIRST} if two tasks may run together"
)
_COPIED_ORDER = "an update during the move would stop a second replica first, although its updates start first"
#: Warnings about a deployment during a move, which the mover cannot prevent; see `_find_deployment_risk`.
_ROLLED_BACK = (
    "if a deployment of its stack is rolled back during a move, Docker may stop the old task before the new one runs"
)
_TWO_MISSING = "a deployment during a move would stop a second replica, since both stop first"


def make_spec_promise(spec: Mapping[str, Any], *, is_unpinned: bool, recent: str = "") -> MovePromise:
    """Return the promise for a service whose replicas all run.

    Args:
        spec: Its spec.
        is_unpinned: Its image has no digest.
        recent: Why automatic moves leave it alone after its last deployment.
    """
    refused = {START_FIRST: _USES_SLOT} if _uses_slot(spec) else {}
    grace = (spec["TaskTemplate"].get("ContainerSpec") or {}).get("StopGracePeriod")
    if (_DEFAULT_GRACE if grace is None else grace) > MAX_STOP_GRACE:
        refused[STOP_FIRST] = _LONG_GRACE
    copies_order = _has_safer_updates(spec)
    container, labels = spec["TaskTemplate"].get("ContainerSpec") or {}, spec.get("Labels") or {}
    writes = bool(container.get("Mounts")) and find_shared_writes(service_spec_from_json(spec).task) is not None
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
        "a new registry login after the move restarts the moved task once": True,
        f"a new task may serve only after its first health check, in {format_duration(wait)}": wait >= _LONG_CHECK,
    }
    return MovePromise(
        only_on_request=on_request,
        refused_orders=refused,
        # The order of its updates does not count: stop-first is Docker's default.
        default_order=START_FIRST,
        prepares_first=False,
        picks_task=True,
        edits_placement=True,
        has_unpinned_image=is_unpinned,
        notes=tuple(note for note, holds in notes.items() if holds),
    )


def _find_deployment_risk(spec: Mapping[str, Any], *, writes: bool) -> str:
    """Return a warning if a deployment during a move could take down one extra replica; else an empty string.

    `docker stack deploy` replaces the whole spec, and Docker acts on it before the mover can. `writes`: the service has
    a writable mount that old and new task may share.
    """
    update, labels = spec.get("UpdateConfig") or {}, spec.get("Labels") or {}
    has_several = spec["Mode"].get("Replicated", {}).get("Replicas", 0) > 1
    if update.get("Order") != START_FIRST:
        if not has_several:  # The deployment stops the only replica by itself.
            return ""
        if labels.get(ORDER, STOP_FIRST if writes else START_FIRST) == STOP_FIRST:
            return _TWO_MISSING
    return _ROLLED_BACK if _is_rolled_back(update, labels) and labels.get(ORDER) != STOP_FIRST else ""


def _is_rolled_back(update: Mapping[str, Any], labels: Mapping[str, Any]) -> bool:
    return update.get("FailureAction") == "rollback" and STACK_LABEL in labels


def _has_safer_updates(spec: Mapping[str, Any]) -> bool:
    """Return whether a service with several replicas updates start-first, but has the move order label stop-first."""
    orders = (spec.get("UpdateConfig") or {}).get("Order"), (spec.get("Labels") or {}).get(ORDER)
    return orders == (START_FIRST, STOP_FIRST) and spec["Mode"].get("Replicated", {}).get("Replicas", 0) > 1


def _find_check_interval(spec: Mapping[str, Any]) -> api.Duration:
    """Return the interval of the health check in the spec of a service with one replica; 0 for any other."""
    check = (spec["TaskTemplate"].get("ContainerSpec") or {}).get("Healthcheck") or {}
    is_single = spec["Mode"].get("Replicated", {}).get("Replicas") == 1
    has_check = (check.get("Test") or ["NONE"])[0] != "NONE"
    return api.Duration((check.get("Interval") or _DEFAULT_CHECK) if is_single and has_check else 0)


def _uses_slot(spec: Mapping[str, Any]) -> bool:
    return bool(SLOT_TEMPLATE.search(json.dumps(spec["TaskTemplate"])))
