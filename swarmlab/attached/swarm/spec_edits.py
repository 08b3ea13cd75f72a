"""Adds the temporary parts of a move to a service's spec, and removes them. Pure functions on Docker's JSON.

A label of the spec has what to restore, so any later run can do that. `temporary_specs` chooses the parts.

All JSON is used as it was read. Read and write it with the Engine's own API version: an older one drops newer fields,
and each field that changes restarts all tasks.
"""

import copy
import hashlib
from collections import Counter
from typing import Any

import msgspec

from swarmlab import api
from swarmlab.scheduling.moves import START_FIRST

Json = dict[str, Any]

#: Label of a service during a move: what to restore, as JSON.
RESTORE = "swarmlab.move.restore"
#: Label of the spec with which an update was taken back; see `copied_updates`.
REPEAT = "swarmlab.move.repeat"
#: Its value until the repetition is due. Then it is `to_digest` of the last good spec.
NOT_DUE = "true"
#: Kinds of temporary specs. That of earlier releases excludes the id of the source, which has to stay paused.
EVICT, RETURN, PROBE, EARLIER = "evict", "return", "probe", ""
#: No second task is replaced before this is over.
DELAY_NS = 24 * api.HOUR
#: Update settings during a move, apart from the order.
MOVE_UPDATE: Json = {"Parallelism": 1, "Delay": DELAY_NS, "FailureAction": "continue"}
#: Docker's settings of updates, and of rollbacks, for services without any.
DEFAULT_UPDATE: Json = {"Parallelism": 1, "FailureAction": "pause", "Monitor": 5 * api.SECOND, "Order": "stop-first"}


#: Fields that do not count when a task is compared with its service. Docker shows the runtime of services only.
_IGNORED: Json = {"Placement": None, "Runtime": None}
#: Beginning of a constraint that excludes one node.
EXCLUDED = "node.id!="
#: Earlier releases would remove only some of the temporary parts. With these update settings, they write nothing.
_FOR_LATER_RELEASES: Json = {"Order": "only a later release of swarmlab can restore this service"}


class TemporaryParts(api.Value, frozen=True):
    """The label of a service during a move."""

    #: The added constraint that makes a task leave.
    constraint: str
    #: Version of the service before the move, so that no two labels are equal.
    version: int
    #: `MaxReplicas` during the move, and before it.
    max_replicas: tuple[int, int]
    #: Of the kind `EARLIER`: `UpdateConfig` before the move.
    update: Json | None
    order: str = START_FIRST
    kind: str = EARLIER
    #: The node that a task leaves, and those that further constraints exclude.
    leaves: str = ""
    closed: tuple[str, ...] = ()
    #: The same for the other kinds of release 0.3.0.
    before: Json | None = None
    #: `to_digest` and `to_placement_digest` before the move. Earlier releases have neither.
    digest: str = ""
    placement_digest: str = ""
    #: {"UpdateConfig" or "RollbackConfig", if the move changes it: its value before the move}
    settings: dict[str, Json | None] | None = None

    @property
    def source(self) -> api.NodeId:
        """The node that a task leaves."""
        return api.NodeId(self.constraint.removeprefix(EXCLUDED) if self.kind == EARLIER else self.leaves)

    @property
    def constraints(self) -> list[str]:
        """All constraints that the move adds."""
        return [*filter(None, [self.constraint]), *(f"{EXCLUDED}{node}" for node in self.closed)]

    @property
    def owner_settings(self) -> dict[str, Json | None]:
        """`settings`, also from the label of an earlier release."""
        return self.settings or {"UpdateConfig": self.update if self.kind == EARLIER else self.before}

    @property
    def temporary_settings(self) -> dict[str, Json]:
        """The fields that the move sets in each of the `owner_settings`."""
        return {"UpdateConfig": {**MOVE_UPDATE, "Order": self.order}, "RollbackConfig": {"Order": START_FIRST}}


# --- temporary specs


def with_parts(service: Json, parts: TemporaryParts) -> Json:
    """Return the spec of the service with these parts, and with the label that has what they replace."""
    spec: Json = copy.deepcopy(service["Spec"])
    placement = spec["TaskTemplate"]["Placement"]
    parts = msgspec.structs.replace(
        parts,
        version=service["Version"]["Index"],
        update=_FOR_LATER_RELEASES,
        before=_FOR_LATER_RELEASES,
        settings={key: spec.get(key) for key in _choose_settings(spec, parts)},
        digest=parts.digest or to_digest(spec["TaskTemplate"]),
        placement_digest=parts.placement_digest or to_placement_digest(spec),
    )
    if parts.constraints:
        placement["Constraints"] = [*(placement.get("Constraints") or ()), *parts.constraints]
    if parts.max_replicas[0]:
        placement["MaxReplicas"] = parts.max_replicas[0]
    spec |= {key: _to_temporary_setting(key, parts) for key in parts.owner_settings}
    spec["Labels"] = {**(spec.get("Labels") or {}), RESTORE: msgspec.json.encode(parts).decode()}
    return spec


def _choose_settings(spec: Json, parts: TemporaryParts) -> tuple[str, ...]:
    """Return the settings that the move changes. Its label stores this choice.

    After a deployment during the move, a rollback brings the temporary spec back, and replaces the tasks of the source.
    It takes its order from that spec. If it stopped them first, their successors might find no node. But if the owner's
    updates never run two versions together, its rollbacks must not either.
    """
    is_single = spec["Mode"]["Replicated"]["Replicas"] == 1
    runs_one_version = is_single and (spec.get("UpdateConfig") or {}).get("Order") != START_FIRST
    starts_first = (parts.kind, parts.order) == (EVICT, START_FIRST) and not runs_one_version
    return ("UpdateConfig", "RollbackConfig") if starts_first else ("UpdateConfig",)


def _to_temporary_setting(key: str, parts: TemporaryParts) -> Json:
    # In settings that exist, a missing parallelism means all tasks at once.
    default = DEFAULT_UPDATE if key == "RollbackConfig" else {}
    return {**(parts.owner_settings[key] or default), **parts.temporary_settings[key]}


# --- the owner's spec


def find_label(spec: Json | None) -> str | None:
    """Return the label that identifies the temporary spec; None if this is none."""
    return ((spec or {}).get("Labels") or {}).get(RESTORE)


def read_label(spec: Json) -> TemporaryParts | None:
    """Return the temporary parts of a spec; None if it has no label, or one that is not from a move."""
    try:
        return msgspec.json.decode(find_label(spec) or "", type=TemporaryParts)
    except msgspec.MsgspecError:
        return None


def find_repeat_label(spec: Json | None) -> str:
    """Return the label of a spec that takes back or parks an update; empty for any other."""
    return str(((spec or {}).get("Labels") or {}).get(REPEAT, ""))


def with_repeat_label(spec: Json, text: str = NOT_DUE) -> Json:
    """Return the spec with this value of the label `REPEAT`."""
    return {**spec, "Labels": {**spec["Labels"], REPEAT: text}}


def has_remains(service: Json) -> bool:
    """Return whether a move has left temporary parts in the spec, or in the one that a rollback would restore."""
    specs = service["Spec"], service.get("PreviousSpec")
    return any(find_label(spec) is not None or find_repeat_label(spec) for spec in specs)


def to_owner_spec(spec: Json) -> Json:
    """Return the spec without the temporary parts of a move. Whatever its owner changed meanwhile stays."""
    if find_repeat_label(spec):
        spec = {**spec, "Labels": {key: text for key, text in spec["Labels"].items() if key != REPEAT}}
    if find_label(spec) is None:
        return spec
    parts, spec = read_label(spec), copy.deepcopy(spec)
    del spec["Labels"][RESTORE]
    if parts is None:
        return spec
    # Without a Placement, the write would crash Docker's managers.
    placement = spec["TaskTemplate"]["Placement"] = spec["TaskTemplate"].get("Placement") or {}
    added, constraints = Counter(parts.constraints), []
    for constraint in reversed(placement.pop("Constraints", None) or []):
        added[constraint] -= 1
        if added[constraint] < 0:
            constraints.append(constraint)
    if constraints:
        placement["Constraints"] = constraints[::-1]
    temporary, most = parts.max_replicas
    if placement.get("MaxReplicas") == temporary:
        del placement["MaxReplicas"]
        if most:
            placement["MaxReplicas"] = most
    for key in sorted(parts.owner_settings.keys() & parts.temporary_settings):
        if (setting := _restore_setting(spec.pop(key, None), key, parts)) is not None:
            spec[key] = setting
    return spec


def to_owner_service(service: Json) -> Json:
    """Return the service as if no move was under way: without the temporary parts, and without the update for them."""
    if not has_remains(service):
        return service
    owners = {**service, "Spec": to_owner_spec(service["Spec"])}
    if service.get("PreviousSpec") is not None:
        owners["PreviousSpec"] = to_owner_spec(service["PreviousSpec"])
    return owners if find_label(service["Spec"]) is None else {**owners, "UpdateStatus": None}


def _restore_setting(now: Json | None, name: str, parts: TemporaryParts) -> Json | None:
    """Return the owner's value of a setting: that before the move, with the fields that were changed since."""
    if now is None:
        return None
    before, temporary = parts.owner_settings[name], _to_temporary_setting(name, parts)
    # Docker omits most fields that are 0.
    changed = {key: now.get(key) for key in {**temporary, **now} if (now.get(key) or 0) != (temporary.get(key) or 0)}
    if not changed:
        return before
    return {key: item for key, item in {**(before or DEFAULT_UPDATE), **changed}.items() if item is not None}


# --- comparisons


def differs(template: Json, spec: Json) -> bool:
    """Return whether SwarmKit would replace a task with this spec, wherever it runs."""
    return {**template, **_IGNORED} != {**spec, **_IGNORED}


def to_digest(template: Json) -> str:
    """Return a short text that is equal for two specs of tasks unless one `differs` from the other."""
    return hashlib.sha256(msgspec.json.encode({**template, **_IGNORED}, order="sorted")).hexdigest()[:12]


def to_placement_digest(spec: Json) -> str:
    """Return the same for the other fields of a service that replace tasks: its placement and its ports."""
    return to_digest({"placement": spec["TaskTemplate"].get("Placement"), "ports": spec.get("EndpointSpec")})
