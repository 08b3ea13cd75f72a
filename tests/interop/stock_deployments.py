"""Moves in a stock swarm change no version: deployments at any time of a move, and images without a digest."""

import contextlib
import json
import random
import re
import shlex
import time
from collections.abc import Iterator

from interop.hosts import REGISTRY, loopback_registry, until
from interop.steps import Steps
from interop.stock_stage import Stage, attached
from interop.stock_swarm import IMAGE, QUICK, StockSwarm

from swarmlab.attached.swarm.spec_edits import has_remains

_DEPLOYMENTS = 10
#: A move of the stack's service takes about this long.
_MOVE_SECONDS = 6


@contextlib.contextmanager
def stage(steps: Steps) -> Iterator[Stage]:
    steps.title("a move changes nothing but the node")
    with StockSwarm(workers=2) as swarm:
        swarm.docker("swarm", "update", "--dispatcher-heartbeat", "30s")
        yield Stage(swarm.hosts, swarm, steps)


def _deploy(stage: Stage, stack: str, version: int, order: str, action: str = "pause") -> None:
    """Deploy a service whose command has the version. Version 0 fails."""
    update = {"monitor": "1s", "order": order, "failure_action": action}
    labels = {"swarmlab.rebalance.order": order, "swarmlab.rebalance": "auto"}
    service = {
        "image": IMAGE,
        "command": f"sleep 100{version}" if version else "false",
        "stop_grace_period": "1s",
        "healthcheck": {"test": ["CMD", "true"], "interval": "2s"},
        "deploy": {"replicas": 2, "update_config": update, "labels": labels},
    }
    file = stage.swarm.manager.home / f"{stack}.yml"
    file.write_text(json.dumps({"version": "3.8", "services": {"web": service}}))
    stage.docker("stack", "deploy", "--resolve-image", "never", "-c", str(file), stack)


def _wait_version(stage: Stage, name: str, version: int) -> None:
    """Wait until the update has ended, and the Engines run this version in both containers."""

    def holds() -> bool:
        words = ("ps", "--no-trunc", "--filter", f"name={name}", "--format", "{{.Command}}")
        commands = "\n".join(stage.hosts[worker].docker(*words) for worker in stage.swarm.workers)
        service = stage.read(name)
        state = service.get("UpdateStatus", {}).get("State", "completed")
        is_done = state.endswith("completed") and not has_remains({"Spec": service["Spec"]})
        if not is_done or (commands.count("sleep"), commands.count(f"100{version}")) != (2, 2):
            raise ValueError(f"{state}: {commands}")
        return len(stage.swarm.placement(name)) == 2

    until(holds, what=f"{name} runs version {version}")
    stage.steps.checked(f"100{version}" in str(stage.read(name)["Spec"]), f"{name} runs version {version}")


def _begin_move(stage: Stage, stack: str, order: str, action: str = "pause") -> str:
    """Deploy version 1 on one worker, and wait until a task leaves it. Return the name of the service."""
    name = f"{stack}_web"
    stage.swarm.docker("node", "update", "--availability", "drain", "worker2")
    _deploy(stage, stack, 1, order, action)
    stage.swarm.wait_spread(name, 2, 0)
    stage.swarm.docker("node", "update", "--availability", "active", "worker2")
    stage.wait_move(name)
    return name


def deployments_in_a_move_can_be_rolled_back(stage: Stage) -> None:
    rng = random.Random(0)
    with attached(stage.swarm.manager, "deployments", "--auto") as swarmlab:
        swarmlab("rebalance", "set", "min-age=0s")
        for number in range(_DEPLOYMENTS):
            stack, delay = f"shop{number}", rng.uniform(0, _MOVE_SECONDS)
            order, is_stack = rng.choice(("start-first", "stop-first")), number % 2 == 0
            stage.steps.step(f"{'stack deploy' if is_stack else 'service update'} {delay:.1f} s into a {order} move")
            name = _begin_move(stage, stack, order)
            time.sleep(delay)
            if is_stack:
                _deploy(stage, stack, 2, order)
            else:
                stage.docker("service", "update", "--detach", "--no-resolve-image", "--args", "sleep 1002", name)
            _wait_version(stage, name, 2)
            stage.swarmlab("status")  # A command beside `attach` leaves the rollback alone.
            stage.docker("service", "rollback", "--detach", name)
            _wait_version(stage, name, 1)
            stage.wait_restored(name)
            stage.swarm.docker("stack", "rm", stack)
            swarmlab("rebalance", "resume", check=False)


def docker_rolls_back_a_deployment_in_a_move(stage: Stage) -> None:
    stage.steps.step("a broken stack with failure_action: rollback")
    with attached(stage.swarm.manager, "broken", "--auto"):
        name = _begin_move(stage, "broken", "start-first", "rollback")
        time.sleep(2)
        _deploy(stage, "broken", 0, "start-first", "rollback")
        _wait_version(stage, name, 1)
        stage.wait_restored(name)
    stage.swarm.docker("stack", "rm", "broken")


def _deploy_and_stop_attach(stage: Stage, stack: str, version: int, order: str) -> list[str]:
    """Deploy during a move, and stop `attach`. Return the commands in its error, which `doctor` shows, too."""
    with attached(stage.swarm.manager, stack, "--auto") as swarmlab:
        name = _begin_move(stage, stack, order)
        _wait_for_new_task(stage, name)
        _deploy(stage, stack, version, order)
        if version:
            _wait_version(stage, name, version)
        else:
            until(lambda: stage.read(name)["UpdateStatus"]["State"] == "paused", what="the deployment is paused")
        stage.steps.checked(swarmlab.stop() == 1, "attach exits with an error")
    error = stage.steps.shown("swarmlab attach", stage.swarm.manager.tail("swarmlab.log", 1))
    stage.says(stage.type("doctor", check=False), error.removeprefix("Error: "))
    stage.steps.checked(has_remains(stage.read(name)), "the rollback is kept")
    return re.findall(r"run '([^']*)'", error)


def _wait_for_new_task(stage: Stage, name: str) -> None:
    """Wait until the temporary spec is that of the move itself, and no longer that of the login test."""
    target = stage.node("worker2")
    until(lambda: any(task.get("NodeID") == target for task in stage.swarm.live_tasks(name)), what="a task moves")


def _type_remedy(stage: Stage, remedy: str) -> None:
    for command in remedy.split(" && "):
        program, *words = shlex.split(command)
        if program == "docker":
            stage.docker(*words)
        else:
            stage.steps.shown(command, stage.type(*words, check=False))


def a_restart_of_attach_keeps_the_rollback(stage: Stage) -> None:
    stage.steps.step("attach is restarted between a deployment in a move and its rollback")
    _deploy_and_stop_attach(stage, "restart", 2, "start-first")
    with attached(stage.swarm.manager, "restart") as swarmlab:
        stage.docker("service", "rollback", "--detach", "restart_web")
        _wait_version(stage, "restart_web", 1)
        stage.wait_restored("restart_web")
        stage.steps.checked(swarmlab.stop() == 0, "attach ends without an error")
    stage.swarm.docker("stack", "rm", "restart")


def the_printed_command_rolls_back_a_paused_deployment(stage: Stage) -> None:
    stage.steps.step("attach ends while a deployment in a move has crashed")
    [roll_back] = _deploy_and_stop_attach(stage, "crashed", 0, "stop-first")
    _type_remedy(stage, roll_back)
    _wait_version(stage, "crashed_web", 1)
    stage.steps.checked(not has_remains(stage.read("crashed_web")), "nothing of the move is left")
    stage.swarm.docker("stack", "rm", "crashed")


def attach_leaves_a_service_to_docker(stage: Stage) -> None:
    stage.steps.step("attach ends for good while it keeps a rollback")
    name = "ending_web"
    _, give_up = _deploy_and_stop_attach(stage, "ending", 2, "start-first")
    before = stage.swarm.placement(name)
    _type_remedy(stage, give_up)
    stage.steps.checked(not has_remains(stage.read(name)), "nothing of the move is left")
    stage.steps.checked("rollback" not in stage.type("doctor", check=False), "doctor no longer reports it")
    stage.steps.checked(stage.swarm.placement(name) == before, "no task was replaced")
    _deploy(stage, "ending", 3, "start-first")
    _wait_version(stage, name, 3)
    stage.docker("service", "rollback", "--detach", name)
    _wait_version(stage, name, 2)
    stage.swarm.docker("stack", "rm", "ending")


def _rejoin(stage: Stage, *words: str) -> None:
    """Create the service `web` while the second worker is away."""
    stage.swarm.docker("node", "update", "--availability", "drain", "worker2")
    stage.docker("service", "create", "--name", "web", "--replicas", "2", *words, "sleep", "1000")
    stage.swarm.wait_spread("web", 2, 0)
    stage.swarm.docker("node", "update", "--availability", "active", "worker2")


def an_image_with_a_digest_moves_by_default(stage: Stage) -> None:
    stage.steps.step("the commands of README, with an image from a registry")
    image = f"{REGISTRY}/web:1"
    with loopback_registry(*stage.hosts):
        stage.swarm.docker("tag", IMAGE, image)
        stage.swarm.docker("push", image)
        for worker in stage.swarm.workers:  # These Engines pull nothing by themselves.
            stage.hosts[worker].docker("pull", image)
        _rejoin(stage, "--detach", "--stop-grace-period", "1s", image)
        with stage.moving("web", 1, 1, 1):
            stage.wait_plan(stage.type, 1)
            stage.says(stage.type("rebalance", "apply"), "1 of 1")
    stage.swarm.docker("service", "rm", "web")


def a_local_image_moves_after_the_printed_command(stage: Stage) -> None:
    stage.steps.step("the commands of README, with an image that has no digest")
    _rejoin(stage, *QUICK, IMAGE)
    command = "swarmlab rebalance apply --allow unpinned-image"
    with stage.moving("web", 0, 2, 0):
        stage.wait_plan(stage.swarmlab, 1)
        stage.says(stage.type("rebalance", "plan"), "0 moves", "no digest", command)
        stage.says(stage.type("rebalance", "apply"), "no digest")
    with stage.moving("web", 1, 1, 1):
        stage.says(stage.type(*shlex.split(command)[1:]), "1 of 1")
    stage.swarm.docker("service", "rm", "web")


CHAPTERS = (
    an_image_with_a_digest_moves_by_default,
    a_local_image_moves_after_the_printed_command,
    docker_rolls_back_a_deployment_in_a_move,
    a_restart_of_attach_keeps_the_rollback,
    the_printed_command_rolls_back_a_paused_deployment,
    attach_leaves_a_service_to_docker,
    deployments_in_a_move_can_be_rolled_back,
)
