"""The remedies of `doctor` that change the managers of a stock swarm, typed as they are printed."""

import signal
from collections.abc import Callable

from interop.hosts import PATIENCE_SECONDS, until
from interop.stock_remedies import type_remedy
from interop.stock_stage import Stage, attached
from interop.stock_stage import stage as stage


def _wait_finding(swarmlab: Callable[..., str], text: str) -> str:
    outputs = []

    def is_shown() -> bool:
        outputs.append(swarmlab("doctor", check=False))
        if text not in outputs[-1]:
            raise ValueError(outputs[-1])
        return True

    until(is_shown, what=f"doctor says: {text}")
    return outputs[-1]


def remedies_for_managers_work(stage: Stage) -> None:
    swarm = stage.swarm

    def follow(remedy: str, *more: str) -> None:
        type_remedy(stage, _wait_finding(stage.swarmlab, remedy), remedy, *more)

    stage.steps.step("a new root certificate, and two managers")
    # `doctor` advises this only when a root of twenty years is about to expire.
    swarm.docker("swarm", "ca", "--rotate", seconds=2 * PATIENCE_SECONDS)
    stage.docker("node", "promote", "worker2")
    follow("docker node promote", "worker3")
    _wait_finding(stage.swarmlab, "3 of 3 managers")
    stage.steps.step("two of three managers are lost for good")
    with attached(swarm.manager, "quorum") as swarmlab:
        for name in ("worker2", "worker3"):
            stage.hosts[name].stop_engine(signal.SIGKILL)
        stage.says(_wait_finding(swarmlab, "--force-new-cluster"), "the swarm cannot be read")
        follow("docker swarm init --force-new-cluster")
        _wait_finding(swarmlab, "1 of 1 managers")
    until(lambda: {"worker2", "worker3"} <= set(swarm.nodes("down").values()), what="both count as down")
    follow("docker node rm", "worker2", "worker3")
    _wait_finding(stage.swarmlab, "all 2 nodes are ready")
    # This comes last: after `--force-new-cluster`, Docker can wait for the vote of a manager that was demoted before.
    stage.steps.step("one of two managers is demoted")
    stage.docker("node", "promote", "worker1")
    follow("docker node demote", "worker1")
    _wait_finding(stage.swarmlab, "1 of 1 managers")


CHAPTERS: tuple[Callable[[Stage], None], ...] = (remedies_for_managers_work,)
