"""The deciding components for a Docker Swarm that its own managers keep running."""

import random
from collections.abc import Callable, Iterator, Sequence
from zlib import crc32

import msgspec
from msgspec.structs import replace

from swarmlab import api
from swarmlab.attached_swarm.mover import ServiceRead, ServiceWritten, StopMoves, SwarmMover
from swarmlab.attached_swarm.paused_nodes import NodePaused, PausedNodesRead
from swarmlab.attached_swarm.spec_edits import is_removable
from swarmlab.component import Component, Effect, EffectHandler
from swarmlab.docker_json import service_spec_to_json
from swarmlab.node import DecisionCore, ManagerConfig, Ports
from swarmlab.plugin import Host, MoveRules
from swarmlab.store import ImmediateProposer

#: Each commit with new tasks gets a scheduling round of its own: the next commit has the nodes that Docker has chosen.
_AT_ONCE = api.Duration(0)


class AttachedCore(DecisionCore):
    """Explains where Docker's managers place tasks, plans moves, and makes them with the specs of services.

    Args:
        handlers: Read and write services for the mover.
        can_remove: They also remove tasks.
    """

    def __init__(
        self,
        seed: int,
        host: Host,
        ports: Ports,
        handlers: Sequence[tuple[type[Effect], EffectHandler]],
        *,
        can_remove: bool,
    ) -> None:
        self._handlers = handlers
        self._can_remove = can_remove
        self._mover = SwarmMover(can_remove=can_remove)
        config = ManagerConfig(manager_id="attached", seed=seed, debounce=_AT_ONCE, latency=_AT_ONCE, places=False)
        super().__init__(config, host, ports, ImmediateProposer())

    def _create_components(self, _: Callable[[str], random.Random]) -> Sequence[Component]:
        return self._mover, self._scheduler, self._rebalancer

    def _effect_handlers(self) -> Sequence[tuple[type[Effect], EffectHandler]]:
        return self._handlers

    def report(self, event: ServiceRead | ServiceWritten | NodePaused | PausedNodesRead) -> None:
        """Tell the mover what Docker has answered."""
        self._post(SwarmMover.name, event)

    def stop_moves(self) -> None:
        """Begin no further move."""
        self._post(SwarmMover.name, StopMoves())

    @property
    def is_moving(self) -> bool:
        """Whether anything of a move is left to do."""
        return not self._mover.is_idle

    def rebalance_plan(self, order: api.RebalanceOrder) -> api.RebalancePlan:
        """Return the moves, as a manager does. Their check index follows from them, so it holds in another process."""
        plan = super().rebalance_plan(order)
        return replace(plan, check_index=_check_index(plan), notes=tuple(self._notes(plan)))

    def rebalance_apply(self, order: api.RebalanceOrder) -> api.RebalancePlan:
        """Start a plan, as a manager does.

        Raises:
            OutOfSequence: The plan differs from the one that the caller saw.
            Precondition: Docker's managers might undo such moves.
        """
        if order.room_for or order.repair:
            raise api.Precondition(
                "Docker's managers place the tasks of this swarm, and might undo these moves; 'swarmlab rebalance "
                "apply' makes those that agree with them"
            )
        if order.check_index and not order.given:
            now = self.rebalance_plan(replace(order, check_index=0)).check_index
            if now != order.check_index:
                raise api.OutOfSequence(
                    f"the plan is stale, and nothing was done: its check index is {now} now, not {order.check_index}; "
                    "'swarmlab rebalance plan' with the same flags shows the new one"
                )
        plan = super().rebalance_apply(replace(order, check_index=0))
        return replace(plan, notes=tuple(self._notes(plan)))

    def _notes(self, plan: api.RebalancePlan) -> Iterator[str]:
        """Yield what the moves cost, beyond those of a cluster of swarmlab."""
        found = (self.view.service(key) for key in dict.fromkeys(move.service for move in plan.moves))
        services = [service for service in found if service is not None]
        for service in services:
            recent = service.spec.annotations.labels.get(MoveRules.DELAY)
            if recent:
                yield f"{api.name_of(service)}: {recent}; after a move, 'docker service rollback' does nothing"
            if self._can_remove and is_removable(service_spec_to_json(service.spec)):
                yield f"{api.name_of(service)}: a new task may start before the old one has ended"
        unchecked = [api.name_of(service) for service in services if not _has_health_check(service)]
        if unchecked:
            yield f"without a health check, a new task counts as soon as it runs: {', '.join(unchecked)}"


def _has_health_check(service: api.Service) -> bool:
    container = service.spec.task.container
    return container is not None and container.healthcheck is not None and container.healthcheck.test != ("NONE",)


def _check_index(plan: api.RebalancePlan) -> int:
    """Return a number > 0 that other moves do not have."""
    moves = [(move.task, move.target) for move in plan.moves]
    return crc32(msgspec.json.encode((plan.strategy, moves))) or 1
