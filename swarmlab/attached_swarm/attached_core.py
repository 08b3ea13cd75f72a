"""The deciding components for a Docker Swarm that its own managers keep running."""

import random
from collections.abc import Callable, Sequence
from zlib import crc32

import msgspec
from msgspec.structs import replace

from swarmlab import api
from swarmlab.attached_swarm.mover import SwarmMover
from swarmlab.attached_swarm.mover_messages import StopMoves
from swarmlab.component import Component, Effect, EffectHandler, Event
from swarmlab.manager.rebalancer.state import find_move_of
from swarmlab.node import DecisionCore, ManagerConfig, Ports
from swarmlab.plugin import Host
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
        self._mover = SwarmMover(can_remove=can_remove)
        config = ManagerConfig(
            manager_id="attached", seed=seed, debounce=_AT_ONCE, latency=_AT_ONCE, places=False, mover=SwarmMover.name
        )
        super().__init__(config, host, ports, ImmediateProposer())

    def _create_components(self, _: Callable[[str], random.Random]) -> Sequence[Component]:
        return self._mover, self._scheduler, self._rebalancer

    def _effect_handlers(self) -> Sequence[tuple[type[Effect], EffectHandler]]:
        return self._handlers

    def report(self, event: Event) -> None:
        """Send an answer of Docker to the mover."""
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
        return replace(plan, check_index=_check_index(plan))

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
        return super().rebalance_apply(replace(order, check_index=0))

    def explain(self, task_id: api.TaskId) -> api.Explanation:
        """Explain the placement of the task. Docker's managers have chosen its node, unless a move has."""
        found, task = super().explain(task_id), self.view.task(task_id)
        move = find_move_of(self.view, task) if task is not None else None
        if move is None or found.verdict != "placed":
            return found
        return replace(found, summary=f"moved to {found.hostname}: {move.reason}")


def _check_index(plan: api.RebalancePlan) -> int:
    """Return a number > 0 that other moves do not have."""
    moves = [(move.task, move.target) for move in plan.moves]
    return crc32(msgspec.json.encode((plan.strategy, moves))) or 1
