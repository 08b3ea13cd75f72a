"""Schedule of the renewals of a node's certificate.

A certificate is renewed at a random time between 50 and 80 % of its validity, so that nodes which joined together do
not renew together. A manager requests an earlier renewal with the certificate state ROTATE, or with a desired role that
differs from the certificate's. The node retries a renewal that fails, and one whose certificate does not have the
desired role yet. Source: SwarmKit `ca/renewer.go`.
"""

import random
from collections.abc import Sequence

from swarmlab import api
from swarmlab.framework.component import CancelTimer, Effect, Event, Record, SetTimer, TimerFired

#: Share of its validity after which a certificate is renewed, in percent.
EARLIEST, LATEST = 50, 80
#: Remaining share of the validity at which a warning is recorded, in percent.
WARNING = 20
#: Back-off between two attempts: random below a bound that doubles from the first to the longest.
BACKOFF_FIRST, BACKOFF_LONGEST = api.Duration(5 * api.SECOND), api.Duration(1 * api.HOUR)
#: Delay of a renewal that a manager requests, since such requests often come together.
SOON = api.Duration(500 * api.MILLISECOND)

_RENEW, _WARN = "renew", "warn"


class Renew(Effect, frozen=True):
    """Request a new certificate from the managers. The component receives `Renewed` or `RenewalFailed`, once."""


class Renewed(Event, frozen=True, kw_only=True):
    """The node has a certificate. Sent at its start, and after each renewal."""

    role: api.NodeRole
    not_before: api.Instant
    not_after: api.Instant


class RenewalFailed(Event, frozen=True):
    """The managers issued no certificate."""

    error: str


class NodeReceived(Event, frozen=True):
    """A manager sent this node its object."""

    node: api.Node


class RenewalRequested(Event, frozen=True):
    """The node itself needs a new certificate."""


class RenewalScheduler:
    """Decides when the node renews its certificate. Its first event is a `Renewed` for the present certificate."""

    name = "renewal"

    def __init__(self, rng: random.Random) -> None:
        self._rng = rng
        self._current: Renewed | None = None
        #: Role that the managers want; None until they have sent it.
        self._wanted: api.NodeRole | None = None
        #: Whether a renewal is pending.
        self._is_pending = False
        #: Whether the managers want another renewal after the pending one.
        self._is_requested = False
        self._failures = 0

    def step(self, event: Event, now: api.Instant) -> Sequence[Effect]:
        match event:
            case Renewed():
                return self._renewed(event, now)
            case RenewalFailed(error):
                return self._failed(error, now)
            case NodeReceived(node):
                return self._on_node_received(node, now)
            case RenewalRequested():
                return self._request(now)
            case TimerFired(timer) if timer == _RENEW:
                return self._renew()
            case TimerFired(timer) if timer == _WARN:
                return self._warn(now)
        return []

    def _renewed(self, event: Renewed, now: api.Instant) -> list[Effect]:
        first = self._current is None
        self._current = event
        self._is_pending = False
        validity = api.between(event.not_before, event.not_after)
        warn = api.after(event.not_before, validity * (100 - WARNING) // 100)
        effects: list[Effect] = [SetTimer(_WARN, warn)]
        if not first:
            effects.append(
                Record(
                    "certificate-renewed",
                    {"role": event.role.name.lower(), "left_ns": api.between(now, event.not_after)},
                )
            )
        if self._differs():
            # The role manager has not changed the node's role yet.
            return [*effects, self._retry_timer(now)]
        self._failures = 0
        if self._is_requested:
            self._is_requested = False
            return [*effects, SetTimer(_RENEW, api.after(now, SOON))]
        share = self._rng.randrange(EARLIEST * 1000, LATEST * 1000)
        return [*effects, SetTimer(_RENEW, max(now, api.after(event.not_before, validity * share // 100_000)))]

    def _failed(self, error: str, now: api.Instant) -> list[Effect]:
        self._is_pending = False
        retry = self._retry_timer(now)
        return [Record("renewal-failed", {"error": error, "retry_ns": api.between(now, retry.at)}), retry]

    def _on_node_received(self, node: api.Node, now: api.Instant) -> list[Effect]:
        before, self._wanted = self._wanted, node.spec.desired_role
        rotate = node.certificate.status.state is api.IssuanceState.ROTATE
        changed = self._wanted != before and self._differs()
        if self._current is None or not (rotate or changed):
            return []
        return self._request(now) if rotate or not self._is_pending else []

    def _request(self, now: api.Instant) -> list[Effect]:
        if self._is_pending or self._current is None:
            # The pending certificate may have been signed before this request.
            self._is_requested = True
            return []
        self._failures = 0
        return [SetTimer(_RENEW, api.after(now, SOON))]

    def _renew(self) -> list[Effect]:
        if self._is_pending or self._current is None:
            return []
        self._is_pending, self._is_requested = True, False
        return [CancelTimer(_RENEW), Renew()]

    def _warn(self, now: api.Instant) -> list[Effect]:
        if self._current is None:
            return []
        return [Record("certificate-expiring", {"left_ns": api.between(now, self._current.not_after)})]

    def _differs(self) -> bool:
        return self._current is not None and self._wanted is not None and self._wanted != self._current.role

    def _retry_timer(self, now: api.Instant) -> SetTimer:
        bound = min(BACKOFF_LONGEST, BACKOFF_FIRST * 2 ** min(self._failures, 20))
        self._failures += 1
        return SetTimer(_RENEW, api.after(now, self._rng.randrange(bound // 2, bound)))
