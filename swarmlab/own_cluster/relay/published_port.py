"""A published port: its tasks get the connections of clients in turn."""

import asyncio
import logging
from bisect import bisect_right
from collections import deque
from collections.abc import Callable
from functools import partial

from swarmlab import api
from swarmlab.own_cluster.relay.connector import TaskConnector
from swarmlab.own_cluster.relay.datagrams import DatagramFlow
from swarmlab.own_cluster.relay.poller import READ, Poller
from swarmlab.own_cluster.relay.stream import SocketEnd, StreamEnd, join

_log = logging.getLogger(__name__)

#: Time for which a client waits for a task. A program may start slowly, or be replaced.
WAIT_SECONDS = 10.0
#: Pauses after which a task that refused is tried again: the first, the growth and the last one.
_FIRST_PAUSE, _GROWTH, _LAST_PAUSE = 0.02, 1.5, 0.25
#: A port is reported if a client has waited for the first time, or was refused within the second one.
_PATIENCE_SECONDS, REPORT_SECONDS = 1.0, 60.0
#: A port is slow if clients wait for longer than this on average. The weight of a client is the second number, and a
#: single one counts for at most a second, so that it does not make the port slow.
_SLOW_SECONDS, _SLOW_WEIGHT = 0.2, 0.125

#: A connection of a client, or its datagrams.
ClientEnd = SocketEnd | DatagramFlow


class WaitingClient:
    """A client without a task."""

    __slots__ = ("end", "since")

    def __init__(self, end: ClientEnd, since: float) -> None:
        self.end = end
        self.since = since


class PublishedPort:
    """Joins clients with the tasks of a service.

    A client's own connection finds out whether a task accepts connections. While all refuse, one client after the other
    tries again, and the others wait without any work.

    Args:
        on_joined: Receives the seconds that a client waited.
        on_refused: Called for each client that got no task.
    """

    def __init__(
        self,
        route: api.Route,
        poller: Poller,
        connector: TaskConnector,
        on_joined: Callable[[float], None],
        on_refused: Callable[[], None],
    ) -> None:
        self.route = route
        self._poller = poller
        self._connector = connector
        self._on_joined, self._on_refused = on_joined, on_refused
        self._loop = asyncio.get_running_loop()
        self._waiting: deque[WaitingClient] = deque()
        #: {task that refused: (its pause, the end of the pause)}
        self._pauses: dict[api.TaskId, tuple[float, float]] = {}
        self._timer: asyncio.TimerHandle | None = None
        #: When a client got no task.
        self._refused_at = -REPORT_SECONDS
        #: {relay of another node: when it refused a client last, after which it accepted none}
        self._refusing: dict[str, float] = {}
        #: Moving average of the seconds that clients waited, and when the last one got a task.
        self._delay = self._joined_at = 0.0
        self._last = api.TaskId("")

    @property
    def is_failing(self) -> bool:
        """Whether clients wait, or were refused a moment ago."""
        now = self._loop.time()
        is_waiting = bool(self._waiting) and now - self._waiting[0].since > _PATIENCE_SECONDS
        return is_waiting or now - self._refused_at < REPORT_SECONDS

    @property
    def is_slow(self) -> bool:
        """Whether many clients have waited before they got a task."""
        return self._delay > _SLOW_SECONDS and self._loop.time() - self._joined_at < WAIT_SECONDS

    @property
    def refusing_relays(self) -> set[str]:
        """The relays of other nodes that refused clients a moment ago, for whatever reason."""
        earliest = self._loop.time() - REPORT_SECONDS
        return {relay for relay, at in self._refusing.items() if at > earliest}

    @property
    def has_trouble(self) -> bool:
        """Whether one of the others says so."""
        return bool(self._refusing) or self.is_failing or self.is_slow

    def serve(self, end: ClientEnd) -> None:
        """Join a new client with the next task."""
        client = WaitingClient(end, self._loop.time())
        if self._waiting:
            self._wait(client)
        else:
            self._assign(client)

    def change(self, route: api.Route) -> set[api.TaskId]:
        """Use other tasks for new connections. Return the tasks that no longer serve."""
        before = {backend.task_id for backend in self.route.backends}
        self.route = route
        tasks = {backend.task_id for backend in route.backends}
        relays = {backend.relay for backend in route.backends} if self._refusing else ()
        self._refusing = {relay: at for relay, at in self._refusing.items() if relay in relays}
        self._pauses.clear()
        if self._timer is not None:  # Without tasks, it waits for the first client's timeout, and would retry none.
            self._timer.cancel()
            self._timer = None
        if tasks - before:
            self._refused_at = -REPORT_SECONDS  # The new ones have refused nobody.
        self._assign_waiting()
        return before - tasks

    def close(self) -> None:
        """Reset the clients that wait."""
        if self._timer is not None:
            self._timer.cancel()
        while self._waiting:
            self._refuse(self._waiting.popleft())

    def find_backend(self, task_id: api.TaskId) -> api.RouteBackend | None:
        return next((backend for backend in self.route.backends if backend.task_id == task_id), None)

    # Tasks

    def _next_backend(self) -> api.RouteBackend | None:
        """Return the task whose turn it is; None if all have refused a moment ago."""
        backends, now = self.route.backends, self._loop.time()
        start = bisect_right(backends, self._last, key=lambda backend: backend.task_id)
        for place in range(start, start + len(backends)):
            backend = backends[place % len(backends)]
            _, until = self._pauses.get(backend.task_id, (0.0, 0.0))
            if until <= now:
                self._last = backend.task_id
                return backend
        return None

    def _assign(self, client: WaitingClient) -> None:
        """Request a connection to the next task. If there is none, the client waits."""
        if client.end.is_closed:
            return
        backend = self._next_backend()
        if backend is None:
            self._wait(client)
            return
        try:
            self._connector.connect(self.route, backend, partial(self._on_connected, client, backend))
        except Exception:  # The other clients of the port go on.
            _log.exception("relay_client_failed")
            self._refuse(client)

    def _on_connected(self, client: WaitingClient, backend: api.RouteBackend, end: StreamEnd | None) -> None:
        if end is None:
            self._pause(backend.task_id)
            if backend.relay:
                self._refusing[backend.relay] = self._loop.time()
            # Not at once, since a service may have thousands of tasks that refuse.
            self._poller.defer(partial(self._assign, client))
            return
        if client.end.is_closed:
            end.abort()
            return
        self._joined_at = self._loop.time()
        seconds = self._joined_at - client.since
        self._on_joined(seconds)
        self._delay += _SLOW_WEIGHT * (min(seconds, 1.0) - self._delay)
        self._pauses.pop(backend.task_id, None)
        self._refusing.pop(backend.relay, None)
        self._refused_at = -REPORT_SECONDS
        if isinstance(client.end, DatagramFlow):
            client.end.task_id = backend.task_id
        try:
            join(end, client.end)
            if isinstance(client.end, SocketEnd):
                client.end.on_ready(READ)  # Its first bytes are usually there. So the next round has nothing to do.
        except Exception:
            _log.exception("relay_client_failed")
            end.lose()
        if self._waiting:
            self._poller.defer(self._assign_waiting)

    def serve_again(self, flow: DatagramFlow) -> None:
        """Join a client of UDP with another task, since nothing listens at the first one."""
        self._pause(flow.task_id)
        self._poller.defer(partial(self._assign, WaitingClient(flow, flow.since)))

    def _pause(self, task_id: api.TaskId) -> None:
        pause, _ = self._pauses.get(task_id, (0.0, 0.0))
        pause = min(max(_GROWTH * pause, _FIRST_PAUSE), _LAST_PAUSE)
        self._pauses[task_id] = pause, self._loop.time() + pause

    # Clients that wait

    def _wait(self, client: WaitingClient) -> None:
        if isinstance(client.end, SocketEnd):
            client.end.watch()
        if self._waiting and client.since < self._waiting[0].since:
            self._waiting.appendleft(client)  # It has just tried again.
        else:
            self._waiting.append(client)
        self._schedule()

    def _schedule(self) -> None:
        """Look at the clients again when the first task may be tried, or the first client has waited too long."""
        if self._timer is not None or not self._waiting:
            return
        tasks = (self._pauses.get(backend.task_id, (0.0, 0.0))[1] for backend in self.route.backends)
        at = min(self._waiting[0].since + WAIT_SECONDS, min(tasks, default=float("inf")))
        self._timer = self._loop.call_at(max(at, self._loop.time() + _FIRST_PAUSE / 2), self._on_timer)

    def _on_timer(self) -> None:
        self._timer = None
        earliest = self._loop.time() - WAIT_SECONDS
        while self._waiting and (self._waiting[0].since <= earliest or self._waiting[0].end.is_closed):
            self._refuse(self._waiting.popleft())
        if self._waiting:
            self._assign(self._waiting.popleft())
        self._schedule()

    def _assign_waiting(self) -> None:
        """Give all clients a turn."""
        waiting, self._waiting = self._waiting, deque()
        for client in waiting:
            self._assign(client)

    def _refuse(self, client: WaitingClient) -> None:
        if not client.end.is_closed:
            self._refused_at = self._loop.time()
            self._on_refused()
            client.end.refuse()
