"""What swarmlab refuses beside a stock swarm, and what it says then."""

import json
from collections.abc import Callable

from interop.hosts import SWARMLAB, until
from interop.stock_stage import Stage
from interop.stock_swarm import IMAGE, QUICK


def nothing_may_move(stage: Stage) -> None:
    """Each service stays for another reason, and none is written."""
    swarm = stage.swarm
    stage.steps.step("a paused update, tasks with an older spec, and no room")
    memory = json.loads(swarm.docker("node", "inspect", "worker3"))[0]["Description"]["Resources"]["MemoryBytes"]
    stage.create("crowded", 4, "--reserve-memory", str(int(memory * 0.3)))
    stage.create("paused", 6, "--restart-delay", "10m", "--update-order", "start-first")
    stage.create("older", 6, "--update-delay", "1000s")
    with stage.third_worker_drained():
        stage.docker("service", "update", "--detach", "--args", "false", "paused")
        stage.docker("service", "update", "--detach", "--env-add", "A=1", "older")
        until(lambda: stage.read("paused")["UpdateStatus"]["State"] == "paused", what="the update pauses")
        until(
            lambda: any("Env" in task["Spec"]["ContainerSpec"] for task in swarm.live_tasks("older")), what="a new task"
        )
        swarm.wait_spread("older", 3, 3, 0)
    there = ("--constraint", "node.hostname==worker3", "--reserve-memory", str(int(memory * 0.8)))
    stage.docker("service", "create", "--name", "big", *QUICK, *there, IMAGE, "sleep", "1000")
    swarm.wait_spread("big", 0, 0, 1)
    names = ("crowded", "paused", "older", "big")
    before = {name: (stage.read(name)["Version"], swarm.placement(name)) for name in names}
    until(lambda: "younger" not in stage.swarmlab("rebalance", "plan"), what="the tasks are old enough to move")
    for verb in ("plan", "apply"):
        output = stage.swarmlab("rebalance", verb)
        stage.says(output, "paused: its update is paused", "older: its update is in progress", "crowded")
    after = {name: (stage.read(name)["Version"], swarm.placement(name)) for name in names}
    stage.steps.checked(after == before, "nothing was written, and no task replaced")
    swarm.docker("service", "rm", *names)


def proxy_only_reads(stage: Stage) -> None:
    """A plan needs nothing else. Moves need two paths, and no other one."""
    stage.steps.step("a proxy before Docker's socket that allows only GET")
    stage.create("web", 6)
    with stage.moving("web", 0, 3, 3, 0), stage.proxy("http-request deny unless METH_GET") as proxy:
        until(lambda: ": 2 moves" in stage.swarmlab("rebalance", "plan", docker_host=proxy), what="a plan")
        output = stage.swarmlab("rebalance", "apply", docker_host=proxy, check=False)
        stage.says(output, "HTTP status 403; a proxy has to allow POST /nodes/ID/update and /services/ID/update")
    stage.steps.step("a proxy that also allows these")
    rule = "http-request deny unless METH_GET || { path_reg ^/v[0-9.]+/(nodes|services)/[0-9a-z]+/update$ }"
    with stage.moving("web", 2, 2, 2, 2), stage.proxy(rule) as proxy:
        stage.swarmlab("rebalance", "resume", docker_host=proxy)
        stage.apply(2, proxy)
    stage.swarm.docker("service", "rm", "web")


def there_is_no_manager(stage: Stage) -> None:
    """No Engine, that of a worker, and a socket that the user may not open."""
    stage.steps.step("Engines that cannot be attached to")
    manager, worker = stage.swarm.manager, stage.swarm.hosts["worker1"]
    absent = stage.swarmlab("rebalance", "plan", docker_host=f"unix://{manager.home}/none.sock", check=False)
    stage.says(absent, "not reachable", "DOCKER_HOST")
    stage.says(stage.swarmlab("rebalance", "plan", docker_host=worker.docker_host, check=False), "on a manager")
    with stage.proxy() as proxy:
        path = manager.home / "proxy.sock"
        manager.run("chown", "nobody", str(path))
        path.chmod(0o600)
        # Without these capabilities, root is a user like others, but can still read its Python.
        words = ("setpriv", "--bounding-set", "-dac_override,-dac_read_search", SWARMLAB, "rebalance", "plan")
        denied = manager.run(*words, env={"XDG_RUNTIME_DIR": str(manager.home), "DOCKER_HOST": proxy}, check=False)
    stage.says(denied, "Permission denied", "group")


CHAPTERS: tuple[Callable[[Stage], None], ...] = (nothing_may_move, proxy_only_reads, there_is_no_manager)
