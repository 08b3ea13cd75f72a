"""Effects and events between the mover and the connection to a stock Docker Swarm, and the table of all writes.

The parts that act are those of SwarmKit's `manager/`. Any later instance takes back what a killed one has left. The
manual has the same table, in `docs/your-cluster/docker-swarm.md`.

| effect | writes | who else acts on it | who may copy it | left after a kill |
|---|---|---|---|---|
| `MarkNode` | label, pause | `scheduler`, `jobs` | `docker node update` | a paused node |
| `UnmarkNode` | the owner's node | `constraintenforcer`, `global` | nobody | its check, for the next instance |
| `WriteService` | `EVICT` | `update`, `restart`, `scheduler` | `docker service update` | few nodes, slow updates |
| | `RETURN`, `PROBE` | the same | the same | the same |
| | the owner's spec | `update` keeps one task of a slot | nobody | a temporary spec for rollbacks |
| | the same again | nobody | nobody | nothing |
| | the last good spec | `update` takes an update back | `docker service update` | an update that is not made |
| | the copied update, parked | `update` adds a task that waits | `docker service update` | no node for new tasks |
| | the copied update | `update`, with the owner's settings | nobody | nothing |
| | a rollback to the same spec | `replicated` fills lost slots | nobody | the status of a rollback |
| `RemoveTask` | | `replicated` fills the slot; the agent deletes its volumes | nobody | nothing |

Each write of a service replaces its spec for rollbacks. While a spec excludes a node, any change of that node lets
`constraintenforcer` stop the service's tasks there. `csi` acts on new and ended tasks only. So does `allocator`, but it
then writes the source or the target if an overlay network leaves or arrives, with the effects of `UnmarkNode`. Before a
write, `swarmlab.manager.bystanders` and `promises` look for other tasks that it would stop; afterwards, `side_effects`.
"""

from collections.abc import Mapping

from swarmlab import api
from swarmlab.attached_swarm.spec_edits import Json
from swarmlab.component import Effect, Event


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


class RemoveTask(Effect, frozen=True):
    """Remove a task of a service, at SwarmKit's control socket. `ServiceWritten` follows."""

    service: api.ServiceId
    task: api.TaskId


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
    """The result of `WriteService` or `RemoveTask`. After an error, it may have happened, unless it was overtaken."""

    service: api.ServiceId
    error: str = ""
    #: The service has a newer version than the one that was read.
    overtaken: bool = False


class RemainsRead(Event, frozen=True):
    """The services and nodes with temporary parts, of any instance. The store has them without these."""

    services: tuple[api.ServiceId, ...] = ()
    marks: Mapping[api.NodeId, str] = {}
