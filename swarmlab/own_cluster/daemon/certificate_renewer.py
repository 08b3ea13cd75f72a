"""Renews the certificate of a node: timers and calls for `RenewalScheduler`."""

import asyncio
import random
from collections.abc import Awaitable, Callable
from typing import Self

from swarmlab import api
from swarmlab.control_plane.ca.renewal import (
    NodeReceived,
    Renew,
    RenewalFailed,
    RenewalRequested,
    RenewalScheduler,
    Renewed,
)
from swarmlab.edges.loop_driver import LoopTimers, cancel_and_wait
from swarmlab.edges.tls.credentials import Credentials
from swarmlab.framework.component import CancelTimer, Event, Record, SetTimer, TimerFired
from swarmlab.own_cluster.daemon.process_context import ProcessContext


class CertificateRenewer:
    """Renews the node's certificate in time, and when the managers request it.

    An async context: it starts with the present certificate, and cancels a pending renewal on exit.

    Args:
        context: Clock, records and tasks of the process.
        present: Returns the credentials in use.
        request: Requests new ones. Raises `SwarmlabError`; then the renewal is repeated later.
        update: Uses new ones.
    """

    def __init__(
        self,
        context: ProcessContext,
        present: Callable[[], Credentials],
        request: Callable[[], Awaitable[Credentials]],
        update: Callable[[Credentials], None],
    ) -> None:
        self._context = context
        self._present = present
        self._request = request
        self._update = update
        self._timers = LoopTimers(
            context.clock, context.failure_signal.guard(lambda _, name: self._post(TimerFired(name)))
        )
        self._scheduler = RenewalScheduler(random.SystemRandom())
        self._calls: set[asyncio.Task[None]] = set()

    async def __aenter__(self) -> Self:
        self._post(self._renewed_event())
        return self

    async def __aexit__(self, *failure: object) -> None:
        self._timers.close()
        await cancel_and_wait(*self._calls)

    def on_node_received(self, node: api.Node) -> None:
        self._post(NodeReceived(node))

    def renew_now(self) -> None:
        self._post(RenewalRequested())

    def _post(self, event: Event) -> None:
        owner = self._scheduler.name
        for effect in self._scheduler.step(event, self._context.clock()):
            match effect:
                case SetTimer(name, at):
                    self._timers.set(owner, name, at)
                case CancelTimer(name):
                    self._timers.cancel(owner, name)
                case Record(name, fields):
                    self._context.record(owner, name, fields)
                case Renew():
                    self._begin()

    def _renewed_event(self) -> Renewed:
        credentials = self._present()
        start, end = credentials.validity()
        return Renewed(role=credentials.identity().role, not_before=start, not_after=end)

    def _begin(self) -> None:
        call = self._context.group.create_task(self._renew(), name="renewal")
        self._calls.add(call)
        call.add_done_callback(self._calls.discard)

    async def _renew(self) -> None:
        try:
            self._update(await self._request())
        except api.SwarmlabError as error:
            self._post(RenewalFailed(str(error)))
        else:
            self._post(self._renewed_event())
