"""Gives an update its safety net back if it has copied the temporary spec of a move.

`docker service update` reads a spec, changes it, and writes it. During a move, it copies the temporary parts. Docker
then replaces one task and waits. To remove these parts takes a write, which would make the new version the one for
rollbacks. So the mover takes the update back, and repeats it without them:

| write | spec | spec for rollbacks |
|---|---|---|
| by the owner | new, temporary | last good, temporary |
| `to_reverted_spec` | last good, with the label `REPEAT` | new, temporary |
| `to_parked_spec`, once all replicas run | new, with no node for a new task | last good, with the label |
| `find_due_write` | last good | new, parked |
| `find_due_write` | new | last good |

Docker then makes the update with the owner's settings. In each row, Docker has both versions, and the label shows any
instance which write is next. If a further update comes before all replicas run, `merge_updates` combines both. A
rollback cancels the update: `find_cancelled`. The last three writes follow each other at once.
No label holds a part of the tasks' spec: that may have secrets, and proxies and monitoring read labels.

A task of the new version that has already replaced its predecessor is not taken back unless it fails: it may have
migrated data. If it runs for the `monitor` of the service, the update goes on; only the tasks then have the last good
version, and a rollback takes it from them.
"""

from typing import NamedTuple

import msgspec

from swarmlab import api
from swarmlab.attached.swarm.move_attempt import BEGIN_TIMEOUT
from swarmlab.attached.swarm.reading import FAILURES, ServiceReading, find_live, is_running
from swarmlab.attached.swarm.spec_edits import (
    NOT_DUE,
    Json,
    differs,
    find_label,
    find_repeat_label,
    to_digest,
    to_owner_spec,
    to_placement_digest,
    with_repeat_label,
)
from swarmlab.attached.swarm.temporary_specs import find_repair


class RevertedUpdate(NamedTuple):
    """An update that was taken back: the owner's specs before and after it."""

    at: api.Instant
    before: Json
    after: Json


class UpdateRepetition(msgspec.Struct):
    """What an instance stores about the copied update of one service, beyond what Docker has."""

    #: The update while it waits for the replicas, and during the last two writes.
    reverted: RevertedUpdate | None = None
    due: RevertedUpdate | None = None

    def follow_due(self, reading: ServiceReading, now: api.Instant) -> bool:
        """Return whether the spec of `find_due_write` may be written now.

        The waiting task of the parked spec has to go first: it could take a node that the update frees.
        """
        spec, before = reading.spec, reading.service["PreviousSpec"]
        good, parked = (spec, before) if find_label(spec) is None else (before, spec)
        self.reverted, self.due = None, self.due or RevertedUpdate(now, to_owner_spec(good), to_owner_spec(parked))
        is_waiting = any(not task.get("NodeID") for task in reading.live)
        return parked is spec or not is_waiting or now > api.after(self.due.at, BEGIN_TIMEOUT)

    def follow(self, reading: ServiceReading, now: api.Instant) -> tuple[Json | None, bool]:
        """Return the spec of an update that waits for its repetition, and whether one is lost."""
        repeat, is_overwritten = find_repeat(reading), _is_overwritten(reading)
        if repeat is not None and self.reverted is None:
            self.reverted = RevertedUpdate(now, to_owner_spec(reading.spec), repeat)
        elif self.reverted is not None and is_overwritten:
            repeat = merge_updates(self.reverted, reading.spec)
        is_lost = repeat is None and is_overwritten and bool(self.reverted or find_repair(reading))
        if self.due is not None and not reading.is_rollback:
            is_lost = is_lost or _is_overtaken(reading, self.due)
        self.reverted, self.due = None if repeat is None else self.reverted, None
        return repeat, is_lost


def to_reverted_spec(reading: ServiceReading) -> Json | None:
    """Return the spec that takes back an update of the tasks which has copied a temporary spec; None without one."""
    spec, before, parts = to_owner_spec(reading.spec), reading.previous_spec, reading.parts
    if before is None or parts is None or reading.label != find_label(before):
        return None
    good = to_owner_spec(before)
    digests = to_digest(spec["TaskTemplate"]), to_digest(good["TaskTemplate"])
    if parts.digest and parts.digest not in digests:
        good = _recover_spec(reading)
        if not good:
            return None
    elif (
        reading.is_rollback
        or digests[0] == parts.digest != digests[1]
        # Two changes of the placement: the first one may have been the mistake.
        or (digests[0] == digests[1] and to_placement_digest(good) != parts.placement_digest)
        or all(spec.get(key) == good.get(key) for key in ("TaskTemplate", "EndpointSpec"))
    ):
        return None
    return with_repeat_label(good)


def find_cancelled(reading: ServiceReading) -> Json | None:
    """Return the last good spec if a rollback has brought a copied update back, in place of the version before it."""
    before = reading.previous_spec
    if reading.label is None or not reading.is_rollback:
        return None
    if before is None:  # Docker has rolled back by itself. The same update would fail again, without end.
        return _recover_spec(reading) or None
    if _is_parked(reading.spec, before):  # Without a label, the next write would be the last one of the table.
        return with_repeat_label(before, "cancelled")
    if find_repeat_label(before):
        return to_owner_spec(before)
    # An update that went on has its own copy of the temporary spec as the one for rollbacks.
    is_own_copy = not differs(before["TaskTemplate"], reading.spec["TaskTemplate"])
    return (_recover_spec(reading) or None) if is_own_copy else None


def _recover_spec(reading: ServiceReading) -> Json:
    """Return the owner's spec with the version before the move, from a task; empty if it has that, or no task has."""
    spec, parts = to_owner_spec(reading.spec), reading.parts
    if parts is None or parts.digest == to_digest(spec["TaskTemplate"]):
        return {}
    template = next((task["Spec"] for task in reading.tasks if to_digest(task["Spec"]) == parts.digest), None)
    kept = {key: value for key, value in spec["TaskTemplate"].items() if key in ("Placement", "Runtime")}
    return {**spec, "TaskTemplate": {**template, **kept}} if template else {}


def find_first_updated(reading: ServiceReading) -> Json | None:
    """Return the task of the copied update that has replaced its predecessor; None if there is none, or one failed."""
    template = reading.spec["TaskTemplate"]
    updated = [
        task
        for task in reading.tasks
        if not differs(template, task["Spec"]) and task["Spec"].get("Placement") == template.get("Placement")
    ]
    if any(task["Status"]["State"] in FAILURES for task in updated):
        return None
    served = {task.get("Slot") for task in reading.live if is_running(task) and task not in updated}
    return next((task for task in find_live(updated) if task.get("NodeID") and task.get("Slot") not in served), None)


def find_repeat(reading: ServiceReading) -> Json | None:
    """Return the owner's spec of an update that was taken back, and has to be repeated; None if there is none."""
    before = reading.previous_spec
    is_reverted = find_repeat_label(reading.spec) == NOT_DUE and reading.label is None
    if reading.is_rollback:
        return None
    return to_owner_spec(before) if is_reverted and before is not None and find_label(before) is not None else None


def _is_parked(spec: Json, good: Json) -> bool:
    """Return whether the first spec parks an update of the second."""
    return find_repeat_label(spec) == to_digest(good)


def find_due_write(reading: ServiceReading) -> Json | None:
    """Return the next spec of a repetition that has begun; None without one, or if the owner has written since."""
    spec, before = reading.spec, reading.previous_spec
    if before is None or reading.is_rollback:
        return None
    is_first = find_label(before) is None and _is_parked(spec, to_owner_spec(before))
    return to_owner_spec(before) if is_first or _is_parked(before, spec) else None


def _is_overtaken(reading: ServiceReading, due: RevertedUpdate) -> bool:
    """Return whether a further update has come before the last write of this repetition."""
    if reading.previous_spec != due.before:
        return False
    spec, update = reading.spec, due.after
    has_other_settings = any(update.get(key) != spec.get(key) for key in ("Mode", "EndpointSpec", "Labels"))
    return has_other_settings or differs(update["TaskTemplate"], spec["TaskTemplate"])


def _is_overwritten(reading: ServiceReading) -> bool:
    """Return whether a further update has copied the spec that took the first one back."""
    return find_repeat_label(reading.spec) == find_repeat_label(reading.previous_spec) == NOT_DUE


def merge_updates(first: RevertedUpdate, spec: Json) -> Json | None:
    """Return the spec of a second update with the changes of the first; None if both change the same field.

    A second update that changes nothing may have been meant to undo the first, so that gives None, too.
    """
    second = to_owner_spec(spec)
    return None if second == first.before else _merge(first.before, first.after, second)


def _merge(base: Json, first: Json, second: Json) -> Json | None:
    merged = {}
    for key in {**first, **second}:
        old, one, two = base.get(key), first.get(key), second.get(key)
        if one in (old, two) or two == old:
            value = one if two == old else two
        elif not (isinstance(one, dict) and isinstance(two, dict)) or (value := _merge(old or {}, one, two)) is None:
            return None
        if value is not None:
            merged[key] = value
    return merged


def has_converged(reading: ServiceReading) -> bool:
    """Return whether each replica has one task, which runs and has the spec of the service."""
    live = reading.live
    is_complete = len(live) == reading.replicas and all(map(is_running, live))
    return is_complete and not reading.has_older_tasks
