"""The deciding components for a cluster that others keep running: a Docker Swarm, or Kubernetes."""

import random
from collections.abc import Callable, Sequence
from typing import ClassVar, Protocol
from zlib import crc32

import msgspec
from msgspec.structs import replace

from swarmlab import api
from swarmlab.control_plane.node import DecisionCore, ManagerConfig, Ports
from swarmlab.framework.component import Component, Effect, EffectHandler
from swarmlab.framework.store import ImmediateProposer
from swarmlab.plugin_host.host import Host
from swarmlab.scheduling.moves import StopMoves
from swarmlab.scheduling.rebalancer.state import find_move_of

#: Each commit with new tasks gets a scheduling round of its own: the next one may have the nodes that others chose.
_AT_ONCE = api.Duration(0)


class AttachedMover(Component, Protocol):
    """The component that makes the moves in an attached cluster."""

    @property
    def is_idle(self) -> bool:
        """Whether nothing of a move is left to do."""


class AttachedCore(DecisionCore):
    """Explains where tasks run, plans moves, and has a mover make them. Its store follows the cluster.

    Args:
        handlers: Execute the effects that read and write the cluster.
        places: The scheduler assigns tasks to nodes.
    """

    #: Why moves that make room or repair violations are refused.
    refusal_of_other_moves: ClassVar[str]

    def __init__(
        self,
        seed: int,
        host: Host,
        ports: Ports,
        handlers: Sequence[tuple[type[Effect], EffectHandler]],
        mover: AttachedMover,
        *,
        places: bool,
    ) -> None:
        self._handlers = handlers
        self._mover = mover
        config = ManagerConfig(
            manager_id="attached", seed=seed, debounce=_AT_ONCE, latency=_AT_ONCE, places=places, mover=mover.name
        )
        super().__init__(config, host, ports, ImmediateProposer())

    def _create_components(self, _: Callable[[str], random.Random]) -> Sequence[Component]:
        return self._mover, self._scheduler, self._rebalancer

    def _effect_handlers(self) -> Sequence[tuple[type[Effect], EffectHandler]]:
        return self._handlers

    def stop_moves(self) -> None:
        """Begin no further move."""
        self._post(self._mover.name, StopMoves())

    @property
    def is_moving(self) -> bool:
        """Whether anything of a move is left to do."""
        return not self._mover.is_idle

    @property
    def is_busy(self) -> bool:
        """Whether a move, or the plan that monitors it, is under way."""
        return self.is_moving or self._rebalancer.term.executor.is_busy

    def rebalance_status(self) -> api.RebalanceStatus:
        """Return the status. The mover also works outside of plans: it repairs, and brings replicas back."""
        status = super().rebalance_status()
        return replace(status, moving=self.is_busy)

    def rebalance_plan(self, order: api.RebalanceOrder) -> api.RebalancePlan:
        """Return the moves, as a manager does. Their check index follows from them, so it holds in another process."""
        plan = super().rebalance_plan(order)
        return replace(plan, check_index=_check_index(plan))

    def rebalance_apply(self, order: api.RebalanceOrder) -> api.RebalancePlan:
        """Start a plan, as a manager does.

        Raises:
            OutOfSequence: The plan differs from the one that the caller saw.
            Precondition: The cluster's own scheduler might undo such moves.
        """
        if order.room_for or order.repair:
            raise api.Precondition(self.refusal_of_other_moves)
        if order.check_index and not order.given:
            now = self.rebalance_plan(replace(order, check_index=0)).check_index
            if now != order.check_index:
                raise api.OutOfSequence(
                    f"the plan is stale, and nothing was done: its check index is {now} now, not {order.check_index}; "
                    "'swarmlab rebalance plan' with the same flags shows the new one"
                )
        return super().rebalance_apply(replace(order, check_index=0))

    def explain(self, task_id: api.TaskId) -> api.Explanation:
        """Explain the placement of the task, or the move that has chosen its node."""
        found, task = super().explain(task_id), self.view.task(task_id)
        move = find_move_of(self.view, task) if task is not None else None
        if move is None or found.verdict != "placed":
            return found
        return replace(found, summary=f"moved to {found.hostname}: {move.reason}")


def _check_index(plan: api.RebalancePlan) -> int:
    """Return a number > 0 that other moves do not have."""
    moves = [(move.task, move.target) for move in plan.moves]
    return crc32(msgspec.json.encode((plan.strategy, moves))) or 1
