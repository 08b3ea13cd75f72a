"""The stack of `examples/attach.yml` on three managers, which reboot in turn."""

import contextlib
import json
from collections import Counter
from collections.abc import Iterator

from interop.hosts import PATIENCE_SECONDS, until
from interop.steps import Steps
from interop.stock_image import BUILD_SECONDS, REPOSITORY, build_image
from interop.stock_stage import Stage
from interop.stock_swarm import IMAGE, QUICK, StockSwarm

SERVICES = [f"app{number}" for number in range(8)]
#: Single replicas wait for the cooldown after the last reboot.
SETTINGS = {"allow": "one-replica,unpinned-image", "cooldown": "2m"}


@contextlib.contextmanager
def stage(steps: Steps) -> Iterator[Stage]:
    steps.title("swarmlab survives reboots of its manager")
    with StockSwarm(workers=0, managers=3) as swarm:
        yield Stage(swarm.hosts, swarm, steps)


def _deploy_stack(stage: Stage) -> None:
    swarm, first = stage.swarm, stage.swarm.manager
    build_image(first, "swarmlab", "SOLVER=no")
    archive, file = str(first.home / "image.tar"), first.home / "attach.yml"
    first.docker("save", "--output", archive, "swarmlab", seconds=BUILD_SECONDS)
    for host in stage.hosts:
        if host is not first:
            host.docker("load", "--input", archive, seconds=BUILD_SECONDS)
        swarm.docker("node", "update", "--availability", "active", host.name)
    # The hosts share their files, so each has its socket at another path.
    socket = json.dumps(f"{first.home.parent}/{{{{.Node.Hostname}}}}/docker.sock")
    mount = f"{{type: bind, source: {socket}, target: /var/run/docker.sock}}"
    text = (REPOSITORY / "examples" / "attach.yml").read_text()
    file.write_text(text.replace("/var/run/docker.sock:/var/run/docker.sock", mount))
    stage.docker("stack", "deploy", "--resolve-image", "never", "-c", str(file), "swarmlab")


def _wait_for_attach(stage: Stage) -> tuple[str, dict]:
    """Return the manager that runs the service, and the status from within its container."""
    found = []

    def read() -> bool:
        [name] = stage.swarm.placement("swarmlab_attach").values()
        container = stage.hosts[name].docker("ps", "--quiet", "--filter", "name=swarmlab_attach")
        words = ("exec", "--user", "nobody", container, "swarmlab", "rebalance", "status", "-o", "json")
        found.append((name, json.loads(stage.hosts[name].docker(*words))))
        return True

    until(read, 2 * PATIENCE_SECONDS, "the service runs")
    return found[0]


def settings_and_a_pause_survive_reboots(stage: Stage) -> None:
    swarm, steps = stage.swarm, stage.steps

    def list_tasks() -> dict[str, str]:
        return {task: node for name in (*SERVICES, "swarmlab_attach") for task, node in swarm.placement(name).items()}

    steps.step("the example stack, and commands on a host")
    _deploy_stack(stage)
    for name in SERVICES:
        swarm.docker("service", "create", "--name", name, *QUICK, IMAGE, "sleep", "10000")
    running_on, _ = _wait_for_attach(stage)
    until(lambda: len(list_tasks()) == 9, what="all tasks run")
    before = list_tasks()
    stage.swarmlab("rebalance", "pause", "--holder", "patching", "--wait")
    stage.swarmlab("rebalance", "set", *map("=".join, SETTINGS.items()))
    stage.says(stage.swarmlab("rebalance", "status", check=False), f"runs on {running_on}", "auto", "patching")
    steps.checked(list_tasks() == before, "storing them has restarted no task")
    left = list(swarm.managers)
    while left:
        last = running_on if running_on in left else left[0]
        left.remove(last)
        steps.step(f"{last} reboots, while the service runs on {running_on}")
        swarm.cut_power(last)
        running_on, status = _wait_for_attach(stage)
        is_kept = status["holders"] == ["patching"] and SETTINGS.items() <= status["settings"].items()
        steps.checked(is_kept, f"the service on {running_on} has the settings and the pause")
        swarm.return_power(last)
        until(lambda: len(list_tasks()) == 9, what="all tasks run")
    steps.checked(last not in list_tasks().values(), f"{last} stays empty during the pause")
    stage.says(stage.swarmlab("rebalance", "status"), "nodes are restarting in turn")
    stage.says(stage.swarmlab("rebalance", "resume", "--holder", "patching"), "resumed")
    # Automatic moves of single replicas leave a difference of two tasks.
    until(lambda: Counter(list_tasks().values())[last] >= 2, 4 * PATIENCE_SECONDS, f"{last} is refilled")
    steps.shown("tasks on each node", str(Counter(list_tasks().values())))
    steps.shown("swarmlab rebalance status", stage.swarmlab("rebalance", "status"))


CHAPTERS = (settings_and_a_pause_survive_reboots,)
