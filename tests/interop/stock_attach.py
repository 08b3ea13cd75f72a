"""`swarmlab attach` beside a stock Docker Swarm, and what its owner does meanwhile."""

from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from functools import partial

from interop.hosts import until
from interop.stock_image import REPOSITORY, build_image
from interop.stock_stage import SLOW, Before, Stage, attached
from interop.stock_swarm import IMAGE, QUICK

#: A stack as its owner deploys it. The answer of the health check takes as long as in `SLOW`.
STACK = """
version: "3.8"
services:
  web:
    image: {image}
    command: ["sleep", "1000"]
    environment: {{COLOUR: {colour}}}
    stop_grace_period: 1s
    healthcheck: {{test: ["CMD", "true"], interval: 4s}}
    deploy: {{replicas: {replicas}, update_config: {{parallelism: 3}}}}
"""
#: Docker does not always spread new tasks evenly, and by default the next plan would come after five minutes.
REPLAN_SOON = ("rebalance", "set", "drift=10s")
#: Answers requests.
SERVER = "mkdir /www && echo hello > /www/index.html && exec httpd -f -h /www"
#: Looks up the tasks of both services, sends each a request, and prints `ok`, or `lost` and the address. `wget -T` of
#: Debian's busybox crashes.
CLIENT = """while :; do
    for name in web api; do
        for address in $(nslookup tasks.$name | sed -n 's/^Address.*: *\\(10[.0-9]*\\)$/\\1/p'); do
            timeout 5 wget -q -O /dev/null "http://$address/" 2> /dev/null && echo ok || echo "lost $name $address"
        done
    done
    sleep 0.2
done"""


def read_answers(stage: Stage, *options: str) -> list[str]:
    """Return the results of the requests of the service `client`."""
    lines = stage.swarm.docker("service", "logs", "--raw", *options, "client").splitlines()
    return [line for line in lines if line.startswith(("ok", "lost"))]


@contextmanager
def asking_client(stage: Stage, *options: str) -> Iterator[Before]:
    """Let a worker lose its power and return. Check that a client loses no request from then on.

    It looks up the addresses of all tasks before it sends each of them a request. `options` are for their services.
    """
    swarm = stage.swarm
    stage.docker("network", "create", "--driver", "overlay", "back")
    stage.create_even("--network", "back", *options, command=("sh", "-c", SERVER))
    on_first = ("--constraint", "node.hostname==worker1", "--network", "back")
    stage.docker("service", "create", "--name", "client", *QUICK, *on_first, IMAGE, "sh", "-c", CLIENT)
    before = stage.lose_worker()
    spreads = [sorted(swarm.spread(name)) for name in before]
    stage.steps.checked(spreads == [[0, 4, 5], [0, 3, 3]], f"stock Swarm leaves {spreads}")
    # The tasks that died with their node are not what is counted here. Docker forgets their addresses late.
    until(lambda: read_answers(stage, "--tail", "40") == ["ok"] * 40, what="40 answers in a row")
    earlier = len(read_answers(stage))
    swarm.return_power("worker3")
    yield before
    answered = len(read_answers(stage))
    until(lambda: len(read_answers(stage)) > answered + 30, what="30 further requests")
    later = read_answers(stage)[earlier:]
    lost = [answer for answer in later if answer != "ok"]
    stage.steps.checked(not lost, f"{len(later)} requests, {len(lost)} without an answer: {lost[:5]}")
    swarm.docker("service", "rm", "client", *before)
    until(lambda: swarm.docker("network", "rm", "back"), what="the network is unused")


def attached_process_moves_the_surplus(stage: Stage) -> None:
    """A worker loses its power and returns. `swarmlab attach --auto` moves tasks there by itself."""
    stage.steps.step("swarmlab attach --auto, when a worker loses its power and returns")
    with attached(stage.swarm.manager, "auto", "--auto") as swarmlab, asking_client(stage) as before:
        stage.check_surplus_moved(before)
        until(lambda: "5 of 5 moves made" in swarmlab("rebalance", "status"), what="the plan ends")
        stage.steps.checked(swarmlab.moved() == 5, "5 moves in all")


def rolling_restarts_need_no_operator(stage: Stage) -> None:
    """Two rolling restarts, first with drains, and one more outage: each time, all four services get level again."""
    swarm, sizes = stage.swarm, {"large": (3, "512m"), "many": (6, "64m"), "small": (4, "16m"), "pair": (2, "128m")}

    def is_level(workers: Sequence[str]) -> bool:
        counts = [[[*swarm.placement(name).values()].count(worker) for worker in workers] for name in sizes]
        return [*map(sum, counts)] == [count for count, _ in sizes.values()] and all(
            max(c) - min(c) < 2 for c in counts
        )

    for name, (replicas, memory) in sizes.items():
        words = ("--name", name, "--replicas", str(replicas), "--reserve-memory", memory)
        stage.docker("service", "create", *words, *QUICK, IMAGE, "sleep", "10000")
    with attached(swarm.manager, "restarts", "--auto") as swarmlab:
        until(lambda: is_level(swarm.workers), what="all tasks run")
        for number, worker in enumerate([*swarm.workers, *swarm.workers, swarm.workers[0]]):
            stage.steps.step(f"{worker} restarts")
            if number < len(swarm.workers):
                swarm.docker("node", "update", "--availability", "drain", worker)
            swarm.cut_power(worker)
            others = [each for each in swarm.workers if each != worker]
            until(partial(is_level, others), seconds=300, what="the other workers have all tasks")
            swarm.return_power(worker)
            swarm.docker("node", "update", "--availability", "active", worker)
            until(lambda: is_level(swarm.workers), seconds=300, what=f"{worker} has tasks again")
            until(lambda: "under way" not in swarmlab("rebalance", "status"), what="the plan has ended")
        stage.steps.checked(not swarmlab.events("rebalance-halted"), f"{swarmlab.moved()} moves, and no halt")
    swarm.docker("service", "rm", *sizes)


def a_plugin_moves_alone(stage: Stage) -> None:
    """best_move.py makes one move in each plan: the first for a single command, the others for `attach`."""
    stage.steps.step("a plugin alone moves tasks, when a worker loses its power and returns")
    plugin = f"--plugin={REPOSITORY}/examples/plugins/best_move.py"
    stage.create_even()
    before = stage.lose_worker()
    stage.swarm.return_power("worker3")
    until(lambda: "evens its service" in stage.swarmlab("rebalance", "plan", plugin), what="the plugin has a move")
    stage.says(stage.swarmlab("rebalance", "apply", plugin), "1 of 1")
    with attached(stage.swarm.manager, "plugin", "--auto", plugin) as swarmlab:
        stage.check_surplus_moved(before)
        until(lambda: swarmlab.moved() == 4, what="4 further moves are reported")
        stage.says(swarmlab("rebalance", "status"), "best_move", "1 of 1")
    stage.swarm.docker("service", "rm", *before)


def stack_moves_the_surplus(stage: Stage) -> None:
    """The same with the image and the stack of `examples`, on the manager itself."""
    swarm, steps, manager = stage.swarm, stage.steps, stage.swarm.manager
    steps.step("the stack of examples/attach.yml, when a worker loses its power and returns")
    build_image(manager)
    swarm.docker("node", "update", "--availability", "active", "manager")
    text = (REPOSITORY / "examples" / "attach.yml").read_text()
    file, socket = manager.home / "attach.yml", manager.docker_host.removeprefix("unix://")
    text = text.replace('["--auto",', '["--auto", "--allow", "unpinned-image",')
    file.write_text(text.replace("- /var/run/docker.sock:", f"- {socket}:"))
    stage.docker("stack", "deploy", "--resolve-image", "never", "-c", str(file), "swarmlab")

    def rebalance_status() -> str:
        container = swarm.docker("ps", "--quiet", "--filter", "name=swarmlab_attach", "--filter", "health=healthy")
        return swarm.docker("exec", "--user", "nobody", container, "swarmlab", "rebalance", "status")

    # Beside other chapters, Docker can take minutes to create a container of this image.
    until(rebalance_status, seconds=400, what="the container is healthy")
    with asking_client(stage, "--constraint", "node.role==worker") as before:
        stage.check_surplus_moved(before)
        until(lambda: "5 of 5 moves made" in rebalance_status(), what="the plan ends")
    steps.shown("swarmlab rebalance status", rebalance_status())
    _uninstall_stack(stage)
    swarm.docker("node", "update", "--availability", "drain", "manager")


def _uninstall_stack(stage: Stage) -> None:
    swarm, steps = stage.swarm, stage.steps
    steps.step("uninstalling the stack, as the guide says")
    stage.swarmlab("rebalance", "pause", "--wait", "--timeout", "10m")
    stage.create("web", 2, "--constraint", "node.role==worker")
    before = swarm.placement("web")
    swarm.docker("stack", "rm", "swarmlab")
    until(lambda: "swarmlab_attach" not in swarm.docker("ps", "--all"), what="the service has ended")
    findings = steps.shown("swarmlab doctor", stage.swarmlab("doctor", check=False))
    steps.checked("an operator paused it" in findings and "move" not in findings, "it reports the pause, and no move")
    swarm.docker("config", "rm", "swarmlab-state")
    swarm.docker("volume", "rm", "swarmlab_state")
    for kind in ("service", "config", "secret", "volume", "network"):
        names = swarm.docker(kind, "ls", "--format", "{{.Name}}").split()
        steps.checked(not any(name.startswith("swarmlab") for name in names), f"no {kind} of swarmlab remains")
    steps.checked(swarm.placement("web") == before, "no task has restarted")
    swarm.docker("service", "rm", "web")


def moves_lose_no_request(stage: Stage) -> None:
    """An instance that starts after the return of the node moves tasks, too."""
    stage.steps.step("requests to tasks on a network, while some of them move")
    with asking_client(stage) as before, attached(stage.swarm.manager, "requests", "--auto"):
        stage.check_surplus_moved(before)


def two_attached_processes_agree(stage: Stage) -> None:
    """Two of them on one manager move no task twice."""
    stage.steps.step("two swarmlab attach --auto at once")
    stage.create_even()
    with (
        attached(stage.swarm.manager, "first", "--auto") as first,
        attached(stage.swarm.manager, "second", "--auto") as second,
    ):
        before = stage.lose_worker()
        stage.swarm.return_power("worker3")
        stage.check_surplus_moved(before)
        # One process may clean up after the last move before the other has reported it.
        until(lambda: first.moved() + second.moved() >= 5, what="the moves are reported")
        stage.steps.checked(first.moved() + second.moved() == 5, "5 moves in all")
    stage.swarm.docker("service", "rm", *before)


def node_changes_during_a_move(stage: Stage) -> None:
    """Docker's managers check the constraints of all tasks on a node when it changes, as with a new network there."""
    stage.steps.step("the node that a task leaves changes in the middle of a move")
    stage.create("web", 6, *SLOW)
    before, spec = stage.swarm.placement("web"), stage.spec("web")
    with attached(stage.swarm.manager, "node", "--auto"):
        stage.wait_move("web")
        for worker in ("worker1", "worker2"):
            stage.docker("node", "update", "--label-add", "zone=a", worker)
        stage.swarm.wait_spread("web", 2, 2, 2)
        stage.wait_restored("web")
    stage.steps.checked(len(before.keys() - stage.swarm.placement("web").keys()) == 2, "2 of 6 tasks were replaced")
    stage.steps.checked(stage.spec("web") == spec, "its spec is as before")
    stage.check_nodes_unmarked()
    stage.swarm.docker("service", "rm", "web")


def owner_scales_during_a_move(stage: Stage) -> None:
    """`docker service scale` in the middle of a move."""
    stage.steps.step("docker service scale in the middle of a move")
    stage.create("web", 6, *SLOW)
    spec = stage.spec("web")
    with attached(stage.swarm.manager, "scale", "--auto") as swarmlab:
        stage.wait_move("web")
        stage.docker("service", "scale", "--detach", "web=9")
        swarmlab(*REPLAN_SOON)
        stage.swarm.wait_spread("web", 3, 3, 3)
        stage.wait_restored("web")
    stage.steps.checked(stage.spec("web") == {**spec, "Mode": {"Replicated": {"Replicas": 9}}}, "9 replicas stay")
    stage.swarm.docker("service", "rm", "web")


def owner_rolls_back_during_a_move(stage: Stage) -> None:
    """`docker service rollback` in the middle of a move ends the move."""
    stage.steps.step("docker service rollback in the middle of a move")
    stage.create("web", 6, *SLOW)
    spec = stage.spec("web")
    with attached(stage.swarm.manager, "rollback", "--auto") as swarmlab:
        stage.wait_move("web")
        swarmlab("rebalance", "pause")
        stage.docker("service", "rollback", "--detach", "web")
        stage.wait_restored("web")
    stage.steps.checked(stage.spec("web") == spec, "its spec is as before the move")
    stage.swarm.docker("service", "rm", "web")


def owner_deploys_during_a_move(stage: Stage) -> None:
    """`docker stack deploy` in the middle of a move."""
    stage.steps.step("docker stack deploy in the middle of a move")
    file = stage.swarm.manager.home / "stack.yml"

    def deploy(replicas: int, colour: str) -> None:
        file.write_text(STACK.format(image=IMAGE, replicas=replicas, colour=colour))
        stage.docker("stack", "deploy", "--resolve-image", "never", "-c", str(file), "shop")

    with stage.third_worker_drained():
        deploy(6, "blue")
        stage.swarm.wait_spread("shop_web", 3, 3, 0)
    with attached(stage.swarm.manager, "deploy", "--auto", "--rollback-time=0s") as swarmlab:
        stage.wait_move("shop_web")
        deploy(9, "red")
        swarmlab(*REPLAN_SOON)
        stage.swarm.wait_spread("shop_web", 3, 3, 3)
        until(
            lambda: stage.read("shop_web").get("UpdateStatus", {}).get("State") != "updating",
            what="the deployment ends",
        )
    # Unless another move has followed, the rollback target is still the temporary spec.
    spec, tasks = stage.read("shop_web")["Spec"], stage.swarm.placement("shop_web")
    container = spec["TaskTemplate"]["ContainerSpec"]
    stage.steps.checked(container["Env"] == ["COLOUR=red"], "the new stack is deployed")
    deploy(9, "red")
    stage.steps.checked(stage.spec("shop_web") == spec, "deployed once more, it changes nothing")
    stage.swarm.wait_spread("shop_web", 3, 3, 3)
    stage.steps.checked(stage.swarm.placement("shop_web") == tasks, "and restarts nothing")
    stage.swarm.docker("stack", "rm", "shop")


CHAPTERS: tuple[Callable[[Stage], None], ...] = (
    moves_lose_no_request,
    node_changes_during_a_move,
    attached_process_moves_the_surplus,
    a_plugin_moves_alone,
    rolling_restarts_need_no_operator,
    two_attached_processes_agree,
    owner_scales_during_a_move,
    owner_rolls_back_during_a_move,
    owner_deploys_during_a_move,
    stack_moves_the_surplus,
)
