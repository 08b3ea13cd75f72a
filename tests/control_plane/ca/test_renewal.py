"""Schedule of renewals: in the second half of the validity, on request, and until the role is right."""

import random
from collections.abc import Sequence

from msgspec.structs import replace

from swarmlab.api import (
    HOUR,
    Certificate,
    Instant,
    IssuanceState,
    IssuanceStatus,
    Node,
    NodeId,
    NodeRole,
    NodeSpec,
    after,
    seconds,
)
from swarmlab.control_plane.ca.renewal import NodeReceived, Renew, RenewalFailed, RenewalScheduler, Renewed
from swarmlab.framework.component import CancelTimer, Effect, Event, Record, SetTimer, TimerFired
from swarmlab.testing import START, Timers, VirtualClock

LIFE = 100 * HOUR
ME = Node(id=NodeId("n"), spec=NodeSpec(desired_role=NodeRole.WORKER))


class RenewalHarness:
    """A scheduler in virtual time; `said` has (seconds, text) of renewals and records."""

    def __init__(self, seed: int = 1) -> None:
        self.time = VirtualClock()
        self.log: list[tuple[float, str]] = []
        self.timers = Timers(self.time, lambda _, timer: self.post(TimerFired(timer)))
        self.renewal = RenewalScheduler(random.Random(seed))

    def post(self, event: Event) -> None:
        self._do(self.renewal.step(event, self.time.now))

    def issue(self, role: NodeRole = NodeRole.WORKER) -> None:
        self.post(Renewed(role=role, not_before=self.time.now, not_after=after(self.time.now, LIFE)))

    def tell(self, *, rotate: bool = False, role: NodeRole = NodeRole.WORKER) -> None:
        state = IssuanceState.ROTATE if rotate else IssuanceState.ISSUED
        certificate = Certificate(status=IssuanceStatus(state))
        self.post(NodeReceived(replace(ME, spec=NodeSpec(desired_role=role), certificate=certificate)))

    def renewals(self) -> list[float]:
        return [at for at, what in self.log if what == "renew"]

    def _do(self, effects: Sequence[Effect]) -> None:
        for effect in effects:
            match effect:
                case SetTimer(name, at):
                    self.timers.set("renewal", name, at)
                case CancelTimer(name):
                    self.timers.cancel("renewal", name)
                case Renew():
                    self.log.append((self.time.elapsed, "renew"))
                case Record(name):
                    self.log.append((self.time.elapsed, name))


def test_a_certificate_is_renewed_between_half_and_four_fifths_of_its_validity() -> None:
    moments = []
    for seed in range(200):
        harness = RenewalHarness(seed)
        harness.issue()
        harness.time.advance(LIFE)
        moments += [at / 3600 for at in harness.renewals()[:1]]
    assert len(moments) == 200
    assert 50 <= min(moments) < 52
    assert 78 < max(moments) <= 80


def test_an_expired_certificate_is_renewed_at_once() -> None:
    harness = RenewalHarness()
    harness.post(Renewed(role=NodeRole.WORKER, not_before=Instant(START - LIFE), not_after=Instant(START - 1)))
    harness.time.advance(0)
    assert harness.renewals() == [0.0]


def test_a_requested_renewal_starts_once_after_a_short_delay() -> None:
    harness = RenewalHarness()
    harness.issue()
    harness.tell(rotate=True)
    harness.tell(rotate=True)
    harness.time.advance(seconds(10))
    assert harness.renewals() == [0.5]
    harness.issue()
    harness.tell()
    harness.time.advance(seconds(10))
    assert harness.renewals() == [0.5]


def test_a_request_during_a_renewal_starts_another_one() -> None:
    harness = RenewalHarness()
    harness.issue()
    harness.tell(rotate=True)
    harness.time.advance(seconds(1))
    harness.tell(rotate=True)
    harness.issue()
    harness.time.advance(seconds(1))
    assert harness.renewals() == [0.5, 1.5]


def test_failures_are_retried_with_back_off() -> None:
    """Random below a bound of 5 s that doubles up to 1 h, and above half of it."""
    harness = RenewalHarness()
    harness.issue()
    for failures in range(14):
        log, again = harness.renewal.step(RenewalFailed("no manager answers"), harness.time.now)
        assert isinstance(log, Record)
        assert isinstance(again, SetTimer)
        wait = (again.at - harness.time.now) / 1e9
        bound = min(5 * 2**failures, 3600)
        assert bound / 2 <= wait < bound
        assert log.fields == {"error": "no manager answers", "retry_ns": again.at - harness.time.now}


def test_renewals_repeat_until_the_certificate_has_the_role() -> None:
    harness = RenewalHarness()
    harness.issue()
    harness.tell(role=NodeRole.MANAGER)
    harness.time.advance(seconds(1))
    assert harness.renewals() == [0.5]
    harness.issue(NodeRole.WORKER)
    harness.time.advance(seconds(6))
    assert len(harness.renewals()) == 2
    harness.issue(NodeRole.MANAGER)
    harness.time.advance(seconds(3600))
    assert len(harness.renewals()) == 2


def test_a_warning_is_recorded_when_a_fifth_of_the_validity_is_left() -> None:
    harness = RenewalHarness()
    harness.issue()
    harness.time.advance(LIFE)
    assert (80 * 3600.0, "certificate-expiring") in harness.log
