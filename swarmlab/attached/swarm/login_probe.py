"""Finds out whether a task has an earlier registry login than its service, so that any move would replace it."""

from msgspec import Struct

from swarmlab import api
from swarmlab.attached.swarm.move_attempt import UPDATED, MoveAttempt, PendingReturns, SpecWrite
from swarmlab.attached.swarm.reading import ServiceReading, is_running
from swarmlab.attached.swarm.spec_edits import EVICT, Json, find_label
from swarmlab.attached.swarm.temporary_specs import find_open_nodes, is_restored, to_next_probe_spec, to_probe_spec
from swarmlab.framework.store import Snapshot
from swarmlab.scheduling.moves import START_FIRST

#: SwarmKit needs far less to create a task after a write.
PROBE_TIME = api.SECOND

RENEWED_LOGIN = api.Reason(
    "policy",
    "its registry login was renewed, or the Engine was upgraded to 25 or later, after its tasks started, so Docker "
    "would replace tasks on any node; they can move after a deployment, or 'docker service update --force SERVICE'",
)


class LoginFacts(Struct):
    """All that is known of the logins of one service. It holds until the owner writes that, perhaps with a new one."""

    #: No task has an earlier registry login.
    has_passed: bool = False
    #: The probe was made to bring a replica back.
    is_for_return: bool = False
    #: The version of the service after an earlier probe for a return. The replica may run again by the end of a probe.
    #: Its next return needs no probe, or that would repeat without end.
    probed_version: int | None = None
    #: The version of the service at the last reading; None if this instance has since removed the remains.
    version: int | None = None
    #: The write under way repeats the present spec, which removes the remains.
    is_repeating: bool = False
    #: How many more writes by others lead to a new probe. A second instance cleans up after each one, without end.
    probes_left: int = 2

    def on_written(self, *, has_failed: bool) -> None:
        if self.is_repeating and not has_failed:
            self.version = None
        self.is_repeating = False

    def on_read(self, reading: ServiceReading) -> None:
        """Forget the result after a write by others. While a move has remains, a new version is Docker's report."""
        is_written = self.version not in (None, reading.version) and not reading.has_remains
        if is_written and self.has_passed and self.probes_left:
            self.has_passed, self.probes_left = False, self.probes_left - 1
        self.version = reading.version

    def find_probe(
        self, view: Snapshot, reading: ServiceReading, now: api.Instant, *, is_for_return: bool
    ) -> SpecWrite | None:
        """Return the probe that has to come before a move or a return; None if none is needed."""
        if is_for_return:
            self.has_passed |= self.probed_version == reading.version
            self.probed_version = None
        if self.has_passed or not needs_probe(reading):
            return None
        self.is_for_return |= is_for_return
        spec = to_probe_spec(reading, find_open_nodes(view))
        probe = LoginProbe(spec, reading, now, self)
        probe.is_requested = not is_for_return
        return SpecWrite(spec, probe)

    def to_lasting(self) -> LoginFacts | None:
        """Return what has to be kept when the mover is done with the service; None if nothing."""
        version = self.version if self.has_passed and self.is_for_return else self.probed_version
        return None if version is None else LoginFacts(probed_version=version)


class LoginProbe(MoveAttempt):
    """The wait for a new task that must not come; see `to_probe_spec`."""

    def __init__(self, spec: Json, reading: ServiceReading, now: api.Instant, logins: LoginFacts) -> None:
        super().__init__(find_label(spec), START_FIRST, reading, now)
        self._logins = logins
        live, placement = reading.live, spec["TaskTemplate"].get("Placement")
        #: SwarmKit skips the slots whose tasks have this spec. Each change adds one, so repeated probes come to an end.
        self._skipped_slots = {task.get("Slot") for task in live}
        self._skipped_slots -= {task.get("Slot") for task in live if task["Spec"].get("Placement") != placement}
        self._tested = self._find_tested(reading)
        #: SwarmKit may have spent the write on a replica that does not run. Then it has tested no other task.
        self._is_spent = False

    def _find_tested(self, reading: ServiceReading) -> set[str]:
        return {task["ID"] for task in reading.live if task.get("Slot") not in self._skipped_slots}

    def follow(self, reading: ServiceReading, now: api.Instant) -> None:
        if reading.label != self.label or reading.has_owner_update:
            self.end(now, UPDATED)
        elif any(any(map(is_running, slot)) for slot in reading.doubled_slots):
            self.end(now, RENEWED_LOGIN, "service")
        elif self._find_tested(reading) != self._tested:
            self._is_spent = True
            self.end(now)
        elif api.between(self.begun_at, now) >= PROBE_TIME:
            self.end(now)
        self._logins.has_passed = self.ended_at is not None and self.why is None and not self._is_spent

    def find_successor(
        self, view: Snapshot, reading: ServiceReading, returns: PendingReturns, now: api.Instant
    ) -> SpecWrite | None:
        if self._is_spent and returns.moves:
            spec = to_next_probe_spec(reading)
            probe = LoginProbe(spec, reading, now, self._logins)
            probe.overlay_nodes = self.overlay_nodes
            return SpecWrite(spec, probe)
        if self.is_requested or reading.label != self.label:
            return None
        return returns.next_direct_step(view, reading, now)

    def needs_rewrite(self, reading: ServiceReading) -> bool:
        return _may_roll_back_to_probe(reading)

    def conclude(self, returns: PendingReturns) -> bool:
        """Only a probe that has failed ends what it was made for."""
        if self.why is not None and not self.is_requested:
            returns.moves.clear()
        return self.why is not None and self.is_requested


def needs_probe(reading: ServiceReading) -> bool:
    """Return whether one of several tasks may have an earlier login. One with another placement cannot."""
    placement, live = reading.placement, reading.live
    # A rollback that Docker makes by itself deletes the previous spec.
    was_written = reading.previous_spec is not None or reading.is_rollback
    return was_written and len(live) > 1 and any(task["Spec"].get("Placement") == placement for task in live)


def _may_roll_back_to_probe(reading: ServiceReading) -> bool:
    """Return whether the spec after a probe starts a replica. If that fails, Docker may bring the probe back."""
    parts, live = reading.previous_parts, reading.live
    if parts is None or parts.kind == EVICT or not is_restored(reading):
        return False
    if (reading.spec.get("UpdateConfig") or {}).get("FailureAction") != "rollback":
        return False
    starting = {task.get("Slot") for task in live} - {task.get("Slot") for task in live if is_running(task)}
    return bool(starting) and reading.update_state in ("", "updating")
