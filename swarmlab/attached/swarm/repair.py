"""Which write leads back to the owner's spec, after an attempt of any instance.

| Docker has | the way on |
|---|---|
| a temporary spec whose attempt has ended | `SpecRepair.restore` |
| an update that was taken back; see `copied_updates` | `SpecRepair.park_update`, then `SpecRepair.repeat_update` |
| a temporary spec for rollbacks only | `SpecRepair.remove_remains`, unless it `holds_rollback` |

The owner's spec returns only if no running task then stops for one that does not run, or if an update by the owner has
waited too long.

A deployment during a move makes a temporary spec the one for rollbacks. Only a write of the earlier version could put
that version there, and Docker would run it. So the temporary spec stays: if a rollback brings it back, any instance
restores it like any other. Without one, the rollback could stall; see `unsafe_rollbacks`. So `rebalance apply` removes
it, unless the deployment is unfinished: any write resumes a paused update, and so replaces more of the good tasks.
"""

from msgspec import Struct, field

from swarmlab import api
from swarmlab.attached.swarm import copied_updates
from swarmlab.attached.swarm.copied_updates import RevertedUpdate, UpdateRepetition
from swarmlab.attached.swarm.move_attempt import MoveAttempt, SpecWrite, Step, Wait
from swarmlab.attached.swarm.reading import ServiceReading, is_running
from swarmlab.attached.swarm.spec_edits import Json, find_label, find_repeat_label, to_digest, to_owner_spec
from swarmlab.attached.swarm.temporary_specs import find_release, find_repair, find_undo, is_restored, to_parked_spec
from swarmlab.framework.store import Snapshot
from swarmlab.scheduling.moves import MOVE_TIMEOUT, STOP_FIRST

#: If the owner updates a service during a move, one new task has this time to run before the update goes on.
UPDATE_TIMEOUT = api.Duration(api.MINUTE)
#: The fields in which two versions differ. Docker adds defaults to the update settings, so these cannot be compared.
_VERSION_FIELDS = ("TaskTemplate", "EndpointSpec", "Labels", "Mode")


class SpecRepair(Struct):
    """What an instance knows of the repair of one service, beyond what Docker shows."""

    #: This instance has written a temporary spec.
    has_written: bool = False
    #: It has restored the owner's spec, also after a killed instance, and can soon replace the one for rollbacks.
    has_restored: bool = False
    #: The spec for rollbacks has to stay temporary until the owner ends an update that is paused or takes long.
    awaits_owner: bool = False
    #: The last write, if it succeeds, replaces a spec that `holds_rollback`.
    ends_rollback: bool = False
    #: Since when an unfinished update keeps the spec for rollbacks from being replaced.
    blocked_since: api.Instant | None = None
    #: Since when the first task of an update that has copied the temporary spec runs.
    updated_since: api.Instant | None = None
    repetition: UpdateRepetition = field(default_factory=UpdateRepetition)

    @property
    def is_idle(self) -> bool:
        """Whether no write is left, unless it has to wait for an update by the owner."""
        has_remains = (self.has_written or self.has_restored) and not self.awaits_owner
        return not (has_remains or self.repetition.reverted or self.repetition.due)

    def restore(self, view: Snapshot, reading: ServiceReading, attempt: MoveAttempt, now: api.Instant) -> Step | None:
        """Return the step of the first rule that applies; None once the temporary spec of the attempt is gone."""
        ended_at = attempt.ended_at
        assert ended_at is not None, "the attempt has ended"
        is_late = now > api.after(ended_at, UPDATE_TIMEOUT)
        if not is_late and attempt.order == STOP_FIRST and attempt.is_old_task_stopping(view, reading):
            return Wait(now)  # The task that follows the new one would not wait for it.
        if attempt.needs_rewrite(reading):
            return SpecWrite(reading.spec)
        if reading.label is None or reading.label != attempt.label:
            return None
        return (
            _cancel_copied_update(reading)
            or self._take_back_copied_update(view, reading, ended_at, now)
            or (None if is_late else _release_stuck_tasks(reading, attempt, now))
            or self._write_owner_spec(reading, is_late=is_late)
            or _stop_unready_successor(reading, attempt)
            or Wait(ended_at)
        )

    def _take_back_copied_update(
        self, view: Snapshot, reading: ServiceReading, ended_at: api.Instant, now: api.Instant
    ) -> Step | None:
        """An update whose first task has run for the monitor, or was awaited for too long, goes on instead."""
        reverted = copied_updates.to_reverted_spec(reading)
        if not reverted:
            return None
        # The new task of the move may still start. It gets as long as it would without the update.
        is_stuck = now > api.after(ended_at, MOVE_TIMEOUT)
        first, monitor = copied_updates.find_first_updated(reading), _find_monitor(view, reading)
        self.updated_since = (self.updated_since or now) if first is not None and is_running(first) else None
        if first is not None and monitor is not None:
            has_lasted = self.updated_since is not None and now >= api.after(self.updated_since, monitor)
            if is_stuck or has_lasted:
                return None
        if first is not None or not (is_stuck or reading.with_spec(reverted).is_safe_to_restore):
            return Wait(now)
        self.repetition.reverted = RevertedUpdate(now, to_owner_spec(reverted), to_owner_spec(reading.spec))
        return SpecWrite(reverted)

    def _write_owner_spec(self, reading: ServiceReading, *, is_late: bool) -> SpecWrite | None:
        # SwarmKit may keep the new task of an update although it never runs. That is up to the owner.
        if not (reading.is_safe_to_restore or (is_late and reading.has_older_tasks)):
            return None
        self.has_restored = True
        return SpecWrite(to_owner_spec(reading.spec))

    def park_update(self, view: Snapshot, reading: ServiceReading, update: Json, now: api.Instant) -> Step:
        """Begin to repeat an update that was taken back, once all replicas run."""
        assert self.repetition.reverted is not None, "the repetition has returned this update"
        if now > api.after(self.repetition.reverted.at, UPDATE_TIMEOUT) or copied_updates.has_converged(reading):
            return SpecWrite(to_parked_spec(reading, (node.id for node in view.nodes()), update))
        return Wait(now)

    def repeat_update(self, reading: ServiceReading, now: api.Instant) -> Step | None:
        """Return the next step for a parked update; None without one."""
        if due := copied_updates.find_due_write(reading):
            return SpecWrite(due) if self.repetition.follow_due(reading, now) else Wait(now)
        return None

    def remove_remains(self, view: Snapshot, reading: ServiceReading, now: api.Instant) -> SpecWrite | Wait:
        """Replace the temporary spec for rollbacks, or wait for the end of an update."""
        spec = reading.spec if _is_restore_paused(reading, is_own=self.has_restored) else find_repair(reading)
        self.blocked_since = (self.blocked_since or now) if spec is None else None
        # An update whose task finds no node is never paused, and never ends.
        longest = api.Duration(UPDATE_TIMEOUT + (_find_monitor(view, reading) or 0))
        self.awaits_owner = self.blocked_since is not None and (
            reading.update_state in ("paused", "rollback_paused") or now > api.after(self.blocked_since, longest)
        )
        # A new leader calls an update complete before its task runs. The owner may still need the rollback.
        is_unproven = is_deployed_during_move(reading) and reading.live and not any(map(is_running, reading.live))
        if spec is not None:
            if not is_unproven:
                return SpecWrite(spec)
            self.has_written = False  # That may last for ever, so the process does not wait for it.
        self.has_restored &= is_restored(reading) and reading.update_state == "updating"
        return Wait(now if self.has_written or self.has_restored else None)


def _find_monitor(view: Snapshot, reading: ServiceReading) -> api.Duration | None:
    """Return the `monitor` of the owner's updates; None if the view lacks the service."""
    service = view.service(reading.id)
    return None if service is None else api.update_config(service.spec).monitor or api.Duration(0)


def _cancel_copied_update(reading: ServiceReading) -> SpecWrite | None:
    good = copied_updates.find_cancelled(reading)
    return SpecWrite(good) if good else None


def _release_stuck_tasks(reading: ServiceReading, attempt: MoveAttempt, now: api.Instant) -> Step | None:
    if not reading.is_safe_to_restore or (release := find_release(reading)) is None:
        return None
    # Without a state, SwarmKit has yet to act on the last write.
    return _continue_with(attempt, release) if reading.update_state else Wait(now)


def _stop_unready_successor(reading: ServiceReading, attempt: MoveAttempt) -> SpecWrite | None:
    undo = find_undo(reading)
    return _continue_with(attempt, undo) if undo else None


def _continue_with(attempt: MoveAttempt, spec: Json) -> SpecWrite:
    """Make this the temporary spec of the attempt, so that the same rules remove it."""
    attempt.label = find_label(spec)
    return SpecWrite(spec)


def is_deployed_during_move(reading: ServiceReading) -> bool:
    """Return whether the spec for rollbacks is a temporary one of an earlier version."""
    parts = reading.previous_parts
    return parts is not None and parts.digest not in ("", to_digest(reading.spec["TaskTemplate"]))


def holds_rollback(reading: ServiceReading) -> bool:
    """Return whether all that is left of a move is the spec for rollbacks, and that leads to an earlier version."""
    spec, before = reading.spec, reading.previous_spec
    if before is None or not reading.has_remains or reading.label or find_repeat_label(spec):
        return False
    if copied_updates.find_due_write(reading):
        return False
    if is_deployed_during_move(reading.with_spec(before)):  # It is an update that has copied the temporary parts.
        return is_deployed_during_move(reading)
    earlier = to_owner_spec(before)
    return any(earlier.get(key) != spec.get(key) for key in _VERSION_FIELDS)


def _is_restore_paused(reading: ServiceReading, *, is_own: bool) -> bool:
    """Return whether a paused update only restores the spec before a move, so that a write may resume it.

    `is_own`: this instance has made the write that restores it.
    """
    if reading.update_state != "paused" or not is_restored(reading):
        return False
    # The owner may have deployed the same spec with a new login. That replaces the tasks with another placement.
    running, placement = filter(is_running, reading.live), reading.placement
    is_same = is_own or all(task["Spec"].get("Placement") == placement for task in running)
    return is_same and not reading.has_older_tasks and reading.is_safe_to_restore
