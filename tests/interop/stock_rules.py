"""Moves in a stock swarm keep the placement rules of their services; and what they cost, beside `--force`."""

from collections.abc import Callable

from interop.hosts import until
from interop.stock_attach import SERVER, read_answers
from interop.stock_stage import Stage, attached
from interop.stock_swarm import IMAGE, QUICK

#: Looks up the tasks of `web` every 10 s, and sends each of them requests meanwhile.
CACHING_CLIENT = """while :; do
    addresses=$(nslookup tasks.web | sed -n 's/^Address.*: *\\(10[.0-9]*\\)$/\\1/p')
    until=$(($(date +%s) + 10))
    while [ "$(date +%s)" -lt $until ]; do
        for address in $addresses; do
            timeout 1 wget -q -O /dev/null "http://$address/" 2> /dev/null && echo ok || echo "lost $address"
        done
        sleep 0.2
    done
done"""


def limit_for_each_node_holds(stage: Stage) -> None:
    """The temporary limit of a move gives way to that of the service again."""
    stage.steps.step("at most 4 replicas on a node")
    stage.create("web", 8, "--replicas-max-per-node", "4")
    with stage.moving("web", 2, 3, 3, 2):
        stage.apply(2)
    stage.swarm.docker("service", "rm", "web")


def constraints_hold(stage: Stage) -> None:
    """The second worker is as empty as the third one, but not allowed."""
    stage.steps.step("a constraint allows two nodes")
    with stage.third_worker_drained():
        words = ("--name", "web", "--replicas", "4", "--constraint", "node.hostname!=worker2", *QUICK)
        stage.docker("service", "create", *words, IMAGE, "sleep", "1000")
        stage.swarm.wait_spread("web", 4, 0, 0)
    with stage.moving("web", 2, 2, 0, 2):
        stage.apply(2)
    stage.swarm.docker("service", "rm", "web")


def preferences_do_not_divert_a_move(stage: Stage) -> None:
    """Both zones have 4 tasks. Without the task that leaves, Docker might choose the zone of the first worker."""
    stage.steps.step("a move within a zone, for a service that is spread over zones")
    for worker, zone in zip(stage.swarm.workers, "abb", strict=True):
        stage.swarm.docker("node", "update", "--label-add", f"area={zone}", worker)
    stage.create("web", 8, "--placement-pref", "spread=node.labels.area")
    with stage.moving("web", 2, 4, 2, 2):
        stage.apply(2)
    stage.swarm.docker("service", "rm", "web")


def rollback_waits_for_an_hour(stage: Stage) -> None:
    """Automatic moves leave a deployment alone. After a requested one, a rollback does nothing, and harms nothing."""
    swarm = stage.swarm
    stage.steps.step("a service that was just deployed")
    with stage.third_worker_drained():
        for name in ("deployed", "old"):
            stage.docker("service", "create", "--name", name, "--replicas", "6", *QUICK, IMAGE, "sleep", "1000")
        stage.docker("service", "update", "--quiet", "--update-parallelism", "0", "--env-add", "A=1", "deployed")
        until(lambda: stage.read("deployed")["UpdateStatus"]["State"] == "completed", what="the update ends")
    with stage.moving("deployed", 0, 3, 3, 0), attached(swarm.manager, "deployed", "--auto") as swarmlab:
        swarm.wait_spread("old", 2, 2, 2)
        until(lambda: "no plan" in swarmlab("rebalance", "status"), what="the plan ends")
    with stage.moving("deployed", 2, 2, 2, 2):
        plan = stage.apply(2)
        stage.docker("service", "rollback", "--quiet", "deployed")
    stage.steps.checked("'docker service rollback' does nothing" in plan, "the plan has said so")
    swarm.docker("service", "rm", "deployed", "old")


def clients_that_keep_addresses(stage: Stage) -> None:
    """They lose requests to each task that is replaced: to 2 in a move, to all 6 with `service update --force`."""
    swarm = stage.swarm
    stage.docker("network", "create", "--driver", "overlay", "kept")
    for replaced in (2, 6):
        stage.steps.step(f"a client keeps addresses for 10 s, and {replaced} of 6 tasks are replaced")
        start_first = ("--update-order", "start-first", "--update-monitor", "1s")
        stage.create("web", 6, "--network", "kept", *start_first, command=("sh", "-c", SERVER))
        words = ("--name", "client", *QUICK, "--constraint", "node.hostname==worker1", "--network", "kept")
        stage.docker("service", "create", *words, IMAGE, "sh", "-c", CACHING_CLIENT)
        until(lambda: read_answers(stage, "--tail", "12") == ["ok"] * 12, what="12 answers in a row")
        before, earlier = swarm.live_tasks("web"), len(read_answers(stage))
        if replaced == 2:
            stage.apply(2)
        else:
            swarm.docker("service", "update", "--quiet", "--force", "web", seconds=200)
        until(lambda: len(swarm.live_tasks("web")) == 6, what="six tasks are left")
        gone = [task for task in before if task["ID"] not in swarm.placement("web")]
        addresses = {f"lost {task['NetworksAttachments'][0]['Addresses'][0].partition('/')[0]}" for task in gone}
        lost = [answer for answer in read_answers(stage)[earlier:] if answer != "ok"]
        stage.steps.checked(len(gone) == replaced, f"{len(gone)} tasks were replaced")
        stage.steps.checked(set(lost) <= addresses, f"{len(lost)} requests were lost, all to these tasks")
        swarm.docker("service", "rm", "web", "client")
    until(lambda: swarm.docker("network", "rm", "kept"), what="the network is unused")


CHAPTERS: tuple[Callable[[Stage], None], ...] = (
    limit_for_each_node_holds,
    constraints_hold,
    preferences_do_not_divert_a_move,
    rollback_waits_for_an_hour,
    clients_that_keep_addresses,
)
