"""Messages between managers and the relays of nodes: published ports, and the tasks that serve them."""

import re
from collections.abc import Iterable
from datetime import UTC, datetime

from msgspec.structs import replace

from swarmlab.api.enums import PortProtocol
from swarmlab.api.nodes import NodeNetwork
from swarmlab.api.overlay import OverlayChanges
from swarmlab.api.value import SECOND, Instant, NodeId, PortCode, Reason, ServiceId, TaskId, Value

#: Engine label with the address of the node's relay for other relays: "HOST:PORT". Without a host, the address from
#: which the managers see the node.
RELAY_LABEL = "swarmlab.relay"
#: Error of a port whose tasks run, but do not listen.
NOT_LISTENING = "no task accepts connections: a process has to listen on $PORT, a container on the target port"
#: All reasons why a published port refuses or delays clients on a node. Managers store the text in the node's status,
#: and `find_port_reason` returns the reason of a text. So a text must not begin like another one.
PORT_REASONS = (
    Reason("no-task", "no task of the service runs"),
    Reason("not-listening", NOT_LISTENING),
    Reason("other-relay", "no answer from the relay at {}"),
    Reason("certificate", "this node has no certificate for the relays of other nodes yet"),
    Reason("files", "the relay has reached its limit of open files, so new clients wait"),
    Reason("slow", "many clients wait for more than 0.2 s until a task accepts them"),
    Reason("held", "held by {}"),
    Reason("not-allowed", "only root may open it"),
    Reason("restarts", "the relay ends again and again, last error: {}"),
    Reason("no-relay", "ports in mode ingress need Linux"),
    Reason("other", "cannot listen: {}"),
)

_SINCE = "%Y-%m-%dT%H:%M:%SZ"
#: One of the failures in a `NodeStatus.message`.
_FAILURE = re.compile(
    r"(?:^|; )port (\d+)(?:-(\d+))?/([a-z]+): (.*?)(?: \(since (\d{4}-\d\d-\d\dT\d\d:\d\d:\d\dZ)\))?(?=; port \d|$)"
)


class RouteBackend(Value, frozen=True):
    """A task that serves a published port."""

    task_id: TaskId = TaskId("")
    node_id: NodeId = NodeId("")
    #: host:port, as reached from the task's own node.
    address: str = ""
    #: host:port of the relay of that node; empty: `address` is reached from every node.
    relay: str = ""


class Route(Value, frozen=True):
    """A published port of a service, and the tasks that serve it now, sorted by id."""

    protocol: PortProtocol = PortProtocol.TCP
    port: int = 0
    #: Empty: the port is no longer published.
    service_id: ServiceId = ServiceId("")
    backends: tuple[RouteBackend, ...] = ()


class WatchRoutesRequest(Value, frozen=True):
    """Request of a node for the routes of the cluster."""


class RoutesMessage(Value, frozen=True):
    """All routes, or those that changed since the previous message."""

    #: Rises with every message, also from one leader to the next.
    version: int = 0
    complete: bool = False
    routes: tuple[Route, ...] = ()
    #: None: nothing has changed, or there is no overlay.
    overlay: OverlayChanges | None = None


class PortFailure(Value, frozen=True):
    """A published port that refuses or delays clients on a node."""

    protocol: PortProtocol = PortProtocol.TCP
    port: int = 0
    #: Text of one of `PORT_REASONS`.
    error: str = ""
    #: By the clock of the node; None: unknown.
    since: Instant | None = None


class FailingPorts(Value, frozen=True):
    """Successive published ports that fail for the same reason on a node."""

    protocol: PortProtocol
    first: int
    last: int
    error: str
    #: Begin of the first failure, in whole seconds; None: unknown.
    since: Instant | None = None

    @property
    def ports(self) -> str:
        """The ports as `80/tcp` or `8000-8099/tcp`."""
        last = f"-{self.last}" if self.last != self.first else ""
        return f"{self.first}{last}/{self.protocol.name.lower()}"


def group_port_failures(failures: Iterable[PortFailure]) -> tuple[FailingPorts, ...]:
    """Return the failures with successive ports together."""
    found: list[FailingPorts] = []
    for one in sorted(failures, key=lambda one: (one.protocol, one.port)):
        before = found[-1] if found else None
        since = Instant(one.since // SECOND * SECOND) if one.since is not None else None
        if before and (before.protocol, before.last + 1, before.error) == (one.protocol, one.port, one.error):
            begins = [begin for begin in (before.since, since) if begin is not None]
            found[-1] = replace(before, last=one.port, since=min(begins, default=None))
        else:
            found.append(FailingPorts(one.protocol, one.port, one.port, one.error, since))
    return tuple(found)


def format_port_failures(failures: Iterable[FailingPorts]) -> str:
    """Return the failures as the text of `NodeStatus.message`."""
    return "; ".join(f"port {one.ports}: {one.error}{format_since(one.since)}" for one in failures)


def format_since(since: Instant | None) -> str:
    """Return ` (since 2026-01-31T12:00:00Z)`; empty if the instant is unknown."""
    return f" (since {datetime.fromtimestamp(since // SECOND, UTC):{_SINCE}})" if since is not None else ""


def parse_port_failures(message: str) -> list[FailingPorts]:
    """Return the failures in a `NodeStatus.message`. Other messages contain none."""
    return [
        FailingPorts(PortProtocol[protocol.upper()], int(first), int(last or first), error, _parse_since(since))
        for first, last, protocol, error, since in _FAILURE.findall(message)
    ]


def _parse_since(text: str) -> Instant | None:
    if not text:
        return None
    return Instant(int(datetime.strptime(text, _SINCE).replace(tzinfo=UTC).timestamp()) * SECOND)


def port_reason(code: PortCode, *values: str) -> Reason:
    """Return the reason with a code. `values` are for its text."""
    found = next(one for one in PORT_REASONS if one.code == code)
    return replace(found, values=values)


def find_port_reason(error: str) -> Reason:
    """Return the reason of a `PortFailure.error`. Versions to come may have others: their code is "other"."""
    for reason in PORT_REASONS:
        before, has_value, _ = reason.text.partition("{}")
        if error == reason.text or (has_value and error.startswith(before)):
            return replace(reason, values=(error.removeprefix(before),) if has_value else ())
    return Reason("other", error)


class ReportRoutesRequest(Value, frozen=True):
    """Report of a node: the version that its relay and its overlays use, and all ports that refuse or delay clients."""

    version: int = 0
    failures: tuple[PortFailure, ...] = ()
    #: None: it carries no overlays.
    network: NodeNetwork | None = None


class ReportRoutesResponse(Value, frozen=True):
    """The report was accepted."""
