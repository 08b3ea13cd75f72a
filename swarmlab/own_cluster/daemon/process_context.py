"""Contexts that the components of one daemon share."""

import asyncio
from collections.abc import Callable, Mapping
from contextlib import AbstractAsyncContextManager
from typing import Any, NamedTuple

from swarmlab import api
from swarmlab.control_plane.agent import CALL_TIMEOUT
from swarmlab.control_plane.node import Manager
from swarmlab.edges.loop_driver import FailureSignal
from swarmlab.edges.network_address import Address
from swarmlab.edges.tls.security_config import SecurityConfig

#: Extra time for answers and heartbeats between nodes of one process. They are late only because the process is, and a
#: node that ends closes its connections. Workers that gave up would connect again, which makes it later still.
EMBEDDED_GRACE = api.Duration(2 * api.MINUTE)


class ProcessContext(NamedTuple):
    """Clock, random seed, records and task group of a process."""

    #: Seed of all random generators that need not be secret.
    seed: int
    clock: Callable[[], api.Instant]
    #: (component, event name, fields)
    record: Callable[[str, str, Mapping[str, Any]], None]
    #: Runs the background tasks. If one fails, all end.
    group: asyncio.TaskGroup
    #: Ends the group if a callback fails.
    failure_signal: FailureSignal
    #: Extra time for answers and heartbeats on an open connection between a worker and a manager.
    connected_grace: api.Duration = api.Duration(0)

    @property
    def call_timeout(self) -> api.Duration:
        """How long a worker waits for an answer of a manager."""
        return api.Duration(CALL_TIMEOUT + self.connected_grace)


class ManagerContext(NamedTuple):
    """A manager that starts, for what runs beside it."""

    process: ProcessContext
    manager: Manager
    #: The listen address and the advertised one.
    addresses: tuple[Address, Address]
    security: SecurityConfig


#: Runs beside a manager. It is entered before the manager takes part in Raft, and left after it has given up the lead.
ManagerPart = Callable[[ManagerContext], AbstractAsyncContextManager[object]]
