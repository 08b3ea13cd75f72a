"""The commands that plans and `doctor` advise in a stock swarm, typed as they are printed.

| source | remedies |
|---|---|
| `service_health` | `service ps`, `logs`, `rollback`, `update`, `update --force`; `explain` |
| `doctor_checks` | `docker pull`, `attach --strategy` |
| | in `stock_managers`: `node promote`, `demote`, `rm`, `swarm ca` |
| `docker_remedies` | in `stock_managers`: `swarm init --force-new-cluster` |
| `network_troubles` | `network create --subnet` |
| `bystanders`, `planner` | `service rm`, `rollback`, a restart of the leader, a pause of another node |
| `suggestions` | labels, constraints, limits, reservations |
| `move_rules`, `promises`, `mount_order` | labels of services, also in a stack file |
"""

import json
import re
import shlex
from collections.abc import Callable

from interop.hosts import REGISTRY, loopback_registry, until
from interop.stock_stage import Stage, attached
from interop.stock_swarm import IMAGE, QUICK

SLEEP = (IMAGE, "sleep", "1000")
FIRST_WORKER = ("--constraint", "node.hostname==worker1")


def type_remedy(stage: Stage, output: str, beginning: str, *more: str) -> None:
    """Type the command in quotes that begins with these words. `more`: in place of its capitals, or at its end."""
    stage.says(output, f"'{beginning}")
    program, *words = shlex.split(re.findall(f"'({beginning}[^']*)'", output)[0])
    (stage.swarm.docker if program == "docker" else stage.swarmlab)(
        *(word for word in words if not word.isupper()), *more
    )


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
        type_remedy(stage, findings, words)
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
    type_remedy(stage, stage.settled_plan(), "docker service rollback proxy")
    memory = json.loads(swarm.docker("node", "inspect", "worker1"))[0]["Description"]["Resources"]["MemoryBytes"]
    job = ("--mode=replicated-job", "--replicas=2", "--max-concurrent=1", f"--reserve-memory={memory * 2 // 3}")
    stage.docker("service", "create", "--name", "report", *QUICK, *FIRST_WORKER, *job, IMAGE, "true")
    until(lambda: swarm.docker("service", "ps", "report", "--format={{.CurrentState}}").count("Complete") == 2)
    type_remedy(stage, stage.swarmlab("rebalance", "plan"), "docker service rm report")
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


def a_pulled_image_lets_its_service_move(stage: Stage) -> None:
    swarm, manager, image = stage.swarm, stage.swarm.manager, f"{REGISTRY}/web:1"
    stage.steps.step("an image that the manager lacks, and a registry on the manager's loopback")
    for name in (*swarm.managers, *swarm.workers):
        stage.hosts[name].docker("tag", IMAGE, image)
    stage.create("web", 4, image=image)
    with loopback_registry(manager):
        manager.docker("push", image)
        manager.docker("rmi", image)
        stage.wait_plan(stage.swarmlab, 1)
    stage.steps.step("the same while the registry is unreachable")
    stage.says(stage.settled_plan(), "its image cannot be read")
    findings = stage.swarmlab("doctor", check=False)
    with loopback_registry(manager):
        type_remedy(stage, findings, "docker pull", image)
    stage.wait_plan(stage.swarmlab, 1)
    swarm.docker("service", "rm", "web")


def a_larger_subnet_has_room(stage: Stage) -> None:
    stage.steps.step("a network whose addresses are used up")
    stage.docker("network", "create", "--driver=overlay", "--subnet=10.99.0.0/29", "small")
    options = ("--replicas=4", "--network=small", "--endpoint-mode=dnsrr")
    stage.docker("service", "create", "--name=web", *QUICK, *FIRST_WORKER, *options, *SLEEP)
    stage.swarm.wait_spread("web", 4, 0, 0)
    type_remedy(stage, stage.swarmlab("doctor", check=False), "docker network create", "10.99.1.0/24", "large")
    _update(stage, "web", "--network-rm=small", "--network-add=large", "--update-parallelism=0", "--replicas=6")
    stage.swarm.wait_spread("web", 6, 0, 0)
    stage.swarm.docker("service", "rm", "web")
    for name in ("small", "large"):
        until(lambda name=name: stage.swarm.docker("network", "rm", name), what=f"{name} is removed")


def another_strategy_ends_a_conflict(stage: Stage) -> None:
    stage.steps.step("a strategy that would undo the moves")
    with attached(stage.swarm.manager, "conflict", "--auto", "--strategy", "binpack") as swarmlab:
        stage.says(swarmlab("doctor", check=False), "'swarmlab attach --strategy NAME'")
    with attached(stage.swarm.manager, "conflict", "--auto", "--strategy", "spread") as swarmlab:
        stage.says(swarmlab("doctor", check=False), "mode auto, strategy rebalance")


def a_paused_rival_lets_a_task_move(stage: Stage) -> None:
    swarm = stage.swarm
    stage.steps.step("Docker might choose a node with the label never")
    stage.docker("service", "create", "--name=web", "--replicas=3", *QUICK, *SLEEP)
    swarm.wait_spread("web", 1, 1, 1)
    for worker in swarm.workers[1:]:
        swarm.docker("node", "update", "--availability=pause", worker)
    swarm.docker("service", "scale", "--detach", "web=5")
    swarm.wait_spread("web", 3, 1, 1)
    swarm.docker("node", "update", "--availability=active", "--label-add=swarmlab.rebalance=never", "worker2")
    swarm.docker("node", "update", "--availability=active", "worker3")
    # While the tasks are too young to move, the plan may name only the label.
    until(lambda: "Docker might choose" in stage.swarmlab("rebalance", "plan"), what="the plan names the rival")
    type_remedy(stage, stage.settled_plan(), "docker node update --availability pause worker2")
    with stage.moving("web", 1, 2, 1, 2):
        stage.apply(1)
    swarm.docker("service", "rm", "web")
    swarm.docker("node", "update", "--availability=active", "--label-rm=swarmlab.rebalance", "worker2")


def a_label_in_the_stack_file_restarts_nothing(stage: Stage) -> None:
    swarm, file = stage.swarm, stage.swarm.manager.home / "unsorted.json"
    stage.steps.step("a service whose mounts are not sorted")

    def deploy(*labels: str) -> None:
        web = {"image": IMAGE, "command": SLEEP[1:], "stop_grace_period": "1s", "volumes": ["www:/www", "db:/db"]}
        services = {"web": {**web, "deploy": {"replicas": 4, "labels": labels}}}
        parts = {"networks": {"default": {"external": True, "name": "bridge"}}, "volumes": {"www": {}, "db": {}}}
        file.write_text(json.dumps({"version": "3.8", "services": services, **parts}))
        stage.docker("stack", "deploy", "--resolve-image=never", "-c", str(file), "site")

    with stage.third_worker_drained():
        deploy()
        swarm.wait_spread("site_web", 2, 2, 0)
    before, label = swarm.placement("site_web"), "swarmlab.rebalance.allow=volumes"
    stage.says(stage.settled_plan(), label, "under deploy.labels", "restart all tasks: site_web")
    deploy(label)
    stage.wait_plan(stage.swarmlab, 1)
    stage.steps.checked(swarm.placement("site_web") == before, "the deployment has restarted no task")
    _update(stage, "site_web", "--label-add=team=shop")
    until(lambda: swarm.placement("site_web") != before, what="'docker service update' restarts a task")
    swarm.docker("stack", "rm", "site")


CHAPTERS: tuple[Callable[[Stage], None], ...] = (
    remedies_of_doctor_work,
    remedies_of_plans_work,
    remedies_of_explain_work,
    ways_out_of_plans_work,
    a_pulled_image_lets_its_service_move,
    a_larger_subnet_has_room,
    another_strategy_ends_a_conflict,
    a_paused_rival_lets_a_task_move,
    a_label_in_the_stack_file_restarts_nothing,
)
