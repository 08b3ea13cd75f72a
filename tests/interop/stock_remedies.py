"""The commands that plans and `doctor` advise in a stock swarm, typed as they are printed."""

import json
import re
import shlex
from collections.abc import Callable

from interop.hosts import until
from interop.stock_stage import Stage
from interop.stock_swarm import IMAGE, QUICK

SLEEP = (IMAGE, "sleep", "1000")
FIRST_WORKER = ("--constraint", "node.hostname==worker1")


def _type(stage: Stage, output: str, beginning: str) -> None:
    """Type the command in quotes that begins with these words."""
    stage.says(output, f"'{beginning}")
    program, *words = shlex.split(re.findall(f"'({beginning}[^']*)'", output)[0])
    (stage.swarm.docker if program == "docker" else stage.swarmlab)(*words)


def _break(stage: Stage, name: str) -> None:
    stage.docker("service", "update", "--detach", "--args", "missing", name)
    until(lambda: stage.read(name)["UpdateStatus"]["State"] == "paused", what="the update pauses")


def remedies_of_doctor_work(stage: Stage) -> None:
    swarm = stage.swarm
    stage.steps.step("a paused update, and a replica whose restarts are used up")
    stage.docker("service", "create", "--name", "api", *QUICK, *FIRST_WORKER, *SLEEP)
    cause = swarm.manager.home / "cause"
    cause.mkdir()
    options = ("--restart-max-attempts=1", "--restart-delay=1s", "--mount", f"type=bind,src={cause},dst=/cause")
    program = ("sh", "-c", "test -e /cause/removed && sleep 1000")
    stage.docker("service", "create", "--name", "shop", *QUICK, *FIRST_WORKER, *options, IMAGE, *program)
    swarm.wait_spread("api", 1, 0, 0)
    _break(stage, "api")
    until(lambda: not swarm.live_tasks("shop"), what="Docker gives up")
    findings = stage.swarmlab("doctor", check=False)
    (cause / "removed").touch()
    for words in (
        "swarmlab service ps api",
        "swarmlab service logs shop",
        "docker service rollback api",
        "docker service update --force shop",
    ):
        _type(stage, findings, words)
    for name in ("api", "shop"):
        swarm.wait_spread(name, 1, 0, 0)
    swarm.docker("service", "rm", "api", "shop")


def remedies_of_plans_work(stage: Stage) -> None:
    swarm = stage.swarm
    stage.steps.step("finished jobs and a paused global update keep tasks on the first worker")
    with stage.third_worker_drained():
        apart = ("--replicas", "2", "--constraint", "node.hostname!=worker2")
        stage.docker("service", "create", "--name", "web", *QUICK, *apart, *SLEEP)
        swarm.wait_spread("web", 2, 0, 0)
    keeps_old = ("--mode=global", "--update-order=start-first", "--restart-condition=none")
    stage.docker("service", "create", "--name", "proxy", *QUICK, *FIRST_WORKER, *keeps_old, *SLEEP)
    swarm.wait_spread("proxy", 1, 0, 0)
    _break(stage, "proxy")
    _type(stage, stage.settled_plan(), "docker service rollback proxy")
    memory = json.loads(swarm.docker("node", "inspect", "worker1"))[0]["Description"]["Resources"]["MemoryBytes"]
    job = ("--mode=replicated-job", "--replicas=2", "--max-concurrent=1", f"--reserve-memory={memory * 2 // 3}")
    stage.docker("service", "create", "--name", "report", *QUICK, *FIRST_WORKER, *job, IMAGE, "true")
    until(lambda: swarm.docker("service", "ps", "report", "--format={{.CurrentState}}").count("Complete") == 2)
    _type(stage, stage.swarmlab("rebalance", "plan"), "docker service rm report")
    if "restart Docker on the leading manager" in stage.swarmlab("rebalance", "plan"):
        stage.docker("node", "update", "--availability", "pause", "worker1")
        swarm.manager.stop_engine()
        swarm.manager.start_engine()
        until(lambda: swarm.nodes("ready") == swarm.nodes(), what="all nodes are ready")
        stage.docker("node", "update", "--availability", "active", "worker1")
    with stage.moving("web", 1, 1, 0, 1):
        stage.apply(1)
    swarm.docker("service", "rm", "web", "proxy")


def _update(stage: Stage, name: str, *flags: str) -> None:
    stage.docker("service", "update", "--detach", "--no-resolve-image", *flags, name)


def remedies_of_explain_work(stage: Stage) -> None:
    swarm = stage.swarm
    stage.steps.step("tasks that find no node")
    memory = json.loads(swarm.docker("node", "inspect", "worker1"))[0]["Description"]["Resources"]["MemoryBytes"]
    services = {
        "label": ("--constraint=node.labels.disk==ssd",),
        "typo": ("--constraint=node.hostname==worker9",),
        "paused": ("--constraint=node.hostname==worker3",),
        "most": (*FIRST_WORKER, "--replicas=2", "--replicas-max-per-node=1"),
        "large": (*FIRST_WORKER, f"--reserve-memory={2 * memory}"),
    }
    stage.docker("node", "update", "--availability=pause", "worker3")
    for name, options in services.items():
        stage.docker("service", "create", "--name", name, *QUICK, *options, *SLEEP)
    until(lambda: swarm.placement("most"), what="a first task runs")
    output = stage.swarmlab("explain", *services)
    stage.says(output, "worker9 is removed", "node worker3 is made active", "max replicas per node is >= 2")
    node = re.findall(r"node (\w+) gets the label disk=ssd", output)[0]
    stage.docker("node", "update", "--label-add=disk=ssd", node)
    stage.docker("node", "update", "--availability=active", "worker3")
    _update(stage, "typo", "--constraint-rm=node.hostname==worker9")
    _update(stage, "most", "--replicas-max-per-node=2")
    _update(stage, "large", "--reserve-memory", re.findall(r"memory reservation is <= (\w+)", output)[0])
    until(lambda: [len(swarm.placement(name)) for name in services] == [1, 1, 1, 2, 1], what="all tasks run")
    swarm.docker("service", "rm", *services)
    swarm.docker("node", "update", "--label-rm=disk", node)


def ways_out_of_plans_work(stage: Stage) -> None:
    swarm = stage.swarm
    stage.steps.step("services that stay until they get a label or a setting")
    allow, order = "swarmlab.rebalance.allow", "swarmlab.rebalance.order"
    labels = {
        "--restart-condition=none": f"{allow}=jobs",
        "--mount=src=data,dst=/data": f"{allow}=volumes",
        "--network=host": f"{allow}=node-address",
        "--env=SLOT={{.Task.Slot}}": f"{order}=stop-first",
        f"--label={order}=stop-first --stop-grace-period=1m --stop-signal=KILL": f"{order}=start-first",
    }
    for options, label in labels.items():
        stage.create("web", 4, *options.split())
        stage.says(stage.settled_plan(), label)
        _update(stage, "web", "--label-add", label)
        stage.apply(1)
        swarm.docker("service", "rm", "web")
    stage.create("web", 4)
    stage.docker("service", "create", "--name=db", "--replicas=3", "--mount=src=db,dst=/db", *QUICK, *SLEEP)
    swarm.wait_spread("db", 1, 1, 1)
    stage.says(stage.settled_plan(), "would restart db elsewhere", "max-replicas-per-node")
    members = swarm.placement("db")
    _update(stage, "db", "--replicas-max-per-node=1")
    stage.apply(1)
    stage.steps.checked(swarm.placement("db") == members, "db has kept its tasks")
    swarm.docker("service", "rm", "web", "db")


CHAPTERS: tuple[Callable[[Stage], None], ...] = (
    remedies_of_doctor_work,
    remedies_of_plans_work,
    remedies_of_explain_work,
    ways_out_of_plans_work,
)
