"""Contexts that the components of one daemon share."""

import asyncio
from abc import ABC, abstractmethod
from collections.abc import Callable, Mapping
from contextlib import AbstractAsyncContextManager, AsyncExitStack
from typing import Any, NamedTuple, Self

from swarmlab import api
from swarmlab.agent import CALL_TIMEOUT
from swarmlab.daemon.config import Address
from swarmlab.edges.loop_driver import FailureSignal
from swarmlab.edges.tls.security_config import SecurityConfig
from swarmlab.node import Manager

#: Extra time for answers and heartbeats between nodes of one process. They are late only because the process is, and a
#: node that ends closes its connections. Workers that gave up would connect again, which makes it later still.
EMBEDDED_GRACE = api.Duration(2 * api.MINUTE)


class StackedContext(ABC):
    """An async context. On exit, and if its start fails, all that `_start` put on the stack ends in reverse order."""

    _stack: AsyncExitStack

    async def __aenter__(self) -> Self:
        async with AsyncExitStack() as stack:
            await self._start(stack)
            self._stack = stack.pop_all()
        return self

    async def __aexit__(self, *failure: object) -> None:
        await self._stack.aclose()

    @abstractmethod
    async def _start(self, stack: AsyncExitStack) -> None:
        """Start, and put on the stack all that must end."""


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
