"""The deciding components for a Docker Swarm that its own managers keep running."""

from collections.abc import Sequence

from swarmlab.attached.swarm.mover import SwarmMover
from swarmlab.control_plane.node import Ports
from swarmlab.framework.component import Effect, EffectHandler, Event
from swarmlab.plugin_host.host import Host
from swarmlab.scheduling.moves import REBALANCER, PlanOutdated
from swarmlab.serving.attached_core import AttachedCore


class SwarmCore(AttachedCore):
    """Explains where Docker's managers place tasks, plans moves, and makes them with the specs of services.

    Args:
        handlers: Read and write services for the mover.
    """

    refusal_of_other_moves = (
        "Docker's managers place the tasks of this swarm, and might undo these moves; 'swarmlab rebalance apply' makes "
        "those that agree with them"
    )

    def __init__(
        self, seed: int, host: Host, ports: Ports, handlers: Sequence[tuple[type[Effect], EffectHandler]]
    ) -> None:
        super().__init__(seed, host, ports, handlers, SwarmMover(), places=False)

    def plan_again(self) -> None:
        """Request an automatic plan."""
        self._post(REBALANCER, PlanOutdated())

    def report(self, event: Event) -> None:
        """Send an answer of Docker to the mover."""
        self._post(SwarmMover.name, event)
