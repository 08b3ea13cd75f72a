"""Effects and events between the mover and the connection to a stock Docker Swarm.

`docs/internals/docker-moves.md` has the table of all writes: who else acts on each, and what a kill leaves behind.
"""

from collections.abc import Mapping

from swarmlab import api
from swarmlab.attached.swarm.spec_edits import Json
from swarmlab.framework.component import Effect, Event


class ReadService(Effect, frozen=True):
    """Read a service and its tasks. `ServiceRead` follows."""

    service: api.ServiceId


class ReadNode(Effect, frozen=True):
    """Read all that a write of the node acts on: the nodes, the services, and the node's tasks. `NodeRead` follows."""

    node: api.NodeId
    #: The service whose move is to leave the node; empty: the node was written a moment ago.
    service: api.ServiceId = api.ServiceId("")


class WriteService(Effect, frozen=True):
    """Write the spec of a service if it still has this version. `ServiceWritten` follows."""

    service: api.ServiceId
    version: int
    spec: Json
    #: Request a rollback instead. The spec for rollbacks has the same tasks as this one.
    rolls_back: bool = False


class ServiceRead(Event, frozen=True):
    """Docker's JSON of a service and all its tasks. The store has them, too.

    `data` is None if the service is gone, or after an error.
    """

    service: api.ServiceId
    data: Json | None
    tasks: tuple[Json, ...]
    error: str = ""


class NodeRead(Event, frozen=True):
    """The store has what `ReadNode` has requested, unless there is an error."""

    node: api.NodeId
    service: api.ServiceId
    error: str = ""


class ServiceWritten(Event, frozen=True):
    """The result of `WriteService`. After an error, it may have happened, unless it was overtaken."""

    service: api.ServiceId
    error: str = ""
    #: The service has a newer version than the one that was read.
    overtaken: bool = False


class RemainsRead(Event, frozen=True):
    """The services and nodes with temporary parts, of any instance. The store has them without these.

    A service that `holds_rollback` is not among them.
    """

    services: tuple[api.ServiceId, ...] = ()
    marks: Mapping[api.NodeId, str] = {}


class RollbacksGivenUp(Event, frozen=True):
    """No instance will be left to restore a temporary spec, so none may stay for rollbacks. These services have one."""

    services: tuple[api.ServiceId, ...]
