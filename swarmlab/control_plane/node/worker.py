"""A worker: the agent, connected to a manager and an executor."""

import random
from collections.abc import Callable, Sequence
from typing import Any, NamedTuple

from swarmlab import api
from swarmlab.control_plane.agent import CALL_TIMEOUT, Agent
from swarmlab.control_plane.agent.exec import (
    Configure,
    Describe,
    Execute,
    Interrupt,
    Persist,
    RecordsRestored,
    Retire,
    TaskRecord,
)
from swarmlab.control_plane.node.ports import Ports
from swarmlab.framework.component import (
    CancelTimer,
    ComponentRunner,
    Disconnected,
    Event,
    Received,
    Record,
    Send,
    SetTimer,
    TimerFired,
    derived_rng,
    effect_handler,
)

#: The agent's address for its current manager.
MANAGER = "manager"


class WorkerConfig(api.Value, frozen=True, kw_only=True):
    """Identity of a worker."""

    node_id: api.NodeId
    hostname: str
    #: Seed of the agent's random generator, together with the node's id.
    seed: int = 0
    call_timeout: api.Duration = CALL_TIMEOUT


class WorkerPorts(NamedTuple):
    """Further ports of a worker: its executor, its disk, and a callback after it has left."""

    execute: Callable[[Execute], None]
    interrupt: Callable[[Interrupt], None]
    describe: Callable[[], None]
    configure: Callable[[Configure], None]
    persist: Callable[[Persist], None]
    retire: Callable[[], None]


class WorkerNode:
    """A worker from its start to its stop. After a restart, a new object restores the stored records."""

    def __init__(self, config: WorkerConfig, ports: Ports, worker_ports: WorkerPorts) -> None:
        timers = ports.timers(lambda _, timer: self.post(TimerFired(timer)))
        rng: random.Random = derived_rng(config.seed, f"agent/{config.node_id}")
        self._agent = Agent(config.hostname, rng, node_id=config.node_id, call_timeout=config.call_timeout)
        self.metrics_snapshot = self._agent.metrics_snapshot
        self._runner = ComponentRunner(
            [self._agent],
            dict(
                [
                    effect_handler(SetTimer, lambda source, effect: timers.set(source, effect.name, effect.at)),
                    effect_handler(CancelTimer, lambda source, effect: timers.cancel(source, effect.name)),
                    effect_handler(Send, lambda _, effect: ports.send(effect.to, effect.message, effect.call)),
                    effect_handler(Record, lambda source, effect: ports.record(source, effect.name, effect.fields)),
                    effect_handler(Execute, lambda _, effect: worker_ports.execute(effect)),
                    effect_handler(Interrupt, lambda _, effect: worker_ports.interrupt(effect)),
                    effect_handler(Describe, lambda *_: worker_ports.describe()),
                    effect_handler(Configure, lambda _, effect: worker_ports.configure(effect)),
                    effect_handler(Persist, lambda _, effect: worker_ports.persist(effect)),
                    effect_handler(Retire, lambda *_: worker_ports.retire()),
                ]
            ),
            ports.clock,
        )

    def start(self, kept: Sequence[TaskRecord] = ()) -> None:
        """Start with the records from before the restart."""
        self.post(RecordsRestored(tuple(kept)))

    def post(self, event: Event) -> None:
        """Send the agent an event: `Executed`, `Described`, `LeaveRequested`."""
        self._runner.post(self._agent.name, event)

    def receive(self, message: Any, call: int) -> None:
        self.post(Received(MANAGER, message, call))

    def disconnected(self) -> None:
        """Report that the connection to the manager is closed."""
        self.post(Disconnected(MANAGER))

    @property
    def connected(self) -> bool:
        return self._agent.connected
