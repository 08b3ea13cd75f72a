"""Three stock Docker managers, whose leader dies while swarmlab moves a task."""

import contextlib
import json
from collections.abc import Callable, Iterator

from interop.hosts import PATIENCE_SECONDS, until
from interop.steps import Steps
from interop.stock_stage import SLOW, Stage, attached
from interop.stock_swarm import StockSwarm

from swarmlab.attached.swarm.tripwire import CUT_SHORT


@contextlib.contextmanager
def stage(steps: Steps) -> Iterator[Stage]:
    """Create a swarm with three managers."""
    steps.title("the leader of a stock swarm dies while swarmlab moves a task")
    steps.step("three managers and three workers")
    with StockSwarm(workers=3, managers=3) as swarm:
        # With a shorter period than Docker's own, a worker may count as down before it has found the new leader.
        swarm.docker("swarm", "update", "--dispatcher-heartbeat", "5s")
        yield Stage(swarm.hosts, swarm, steps)


def leader_dies_during_a_move(stage: Stage) -> None:
    """swarmlab talks to another manager, which needs a new leader."""
    stage.steps.step("the leader dies, and swarmlab talks to another manager")
    leader = stage.swarm.leader()
    _check_moves(stage, leader, next(name for name in stage.swarm.managers if name != leader))


def manager_of_swarmlab_dies_during_a_move(stage: Stage) -> None:
    """swarmlab talks to the leader, and continues when this manager returns."""
    stage.steps.step("the leader dies, and swarmlab talks to this one")
    leader = stage.swarm.leader()
    _check_moves(stage, leader, leader)


def _check_moves(stage: Stage, leader: str, manager: str) -> None:
    """Check that two tasks move to the third worker although the leader dies. `manager`: swarmlab talks to it."""
    swarm, steps = stage.swarm, stage.steps
    stage.create("web", 6, *SLOW)
    before, spec = swarm.placement("web"), stage.spec("web")
    with attached(swarm.hosts[manager], f"attached-{leader}", "--auto") as swarmlab:
        stage.wait_move("web")
        swarm.cut_power(leader)
        steps.shown("docker node ls", swarm.docker("node", "ls"))
        if manager == leader:
            swarm.return_power(leader)

        def is_even() -> bool:
            # The new leader keeps either task of the move. If that is the new one, swarmlab halts.
            if CUT_SHORT in json.loads(swarmlab("rebalance", "status", "-o", "json")).get("halted", ""):
                steps.shown("swarmlab rebalance resume", swarmlab("rebalance", "resume"))
            return swarm.spread("web") == (2, 2, 2)

        until(is_even, 2 * PATIENCE_SECONDS, "web is even")
        swarm.wait_spread("web", 2, 2, 2)
        stage.wait_restored("web")
        # A replica that has stopped early starts on the first worker that finds the new leader.
        most = 3 if swarmlab.events("rebalance-halted") else 2
    stage.docker("service", "ps", "web", "--no-trunc", "--format", "{{.Name}} {{.Node}} {{.CurrentState}} {{.Error}}")
    replaced = len(before.keys() - swarm.placement("web").keys())
    steps.checked(replaced <= most, f"{replaced} of 6 tasks were replaced")
    steps.checked(stage.spec("web") == spec, "its spec is as before")
    swarm.docker("service", "rm", "web")
    if manager != leader:
        swarm.return_power(leader)


CHAPTERS: tuple[Callable[[Stage], None], ...] = (
    leader_dies_during_a_move,
    manager_of_swarmlab_dies_during_a_move,
)
