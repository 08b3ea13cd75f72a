"""`rebalance apply --empty` in a stock swarm, while a client sends requests."""

from interop.hosts import until
from interop.stock_attach import CLIENT, SERVER, read_answers
from interop.stock_stage import Stage, stage
from interop.stock_swarm import IMAGE, QUICK

__all__ = ["CHAPTERS", "stage"]

#: Also sends a request to `solo` by its name, which fails while that has no task.
_CLIENT = CLIENT.replace(
    "sleep 0.2",
    'timeout 5 wget -q -O /dev/null http://tasks.solo/ 2> /dev/null && echo ok || echo "lost solo"; sleep 0.2',
)


def emptying_loses_no_request(stage: Stage) -> None:
    """First a paused node, then an active one. A single replica is among the tasks, and a global service stays."""
    swarm, steps = stage.swarm, stage.steps
    steps.step("two nodes are emptied while a client sends requests")
    stage.docker("network", "create", "--driver", "overlay", "back")
    stage.create_even("--network", "back", command=("sh", "-c", SERVER))
    checked = ("--health-cmd", "wget -q -O /dev/null http://127.0.0.1/", "--health-interval", "1s")
    stage.create_on(
        "worker3", "solo", "--network=back", "--update-order=start-first", *checked, IMAGE, "sh", "-c", SERVER
    )
    stage.docker("service", "create", "--name", "agent", "--mode", "global", *QUICK, IMAGE, "sleep", "1000")
    on_first = ("--constraint", "node.hostname==worker1", "--network", "back")
    stage.docker("service", "create", "--name", "client", *QUICK, *on_first, IMAGE, "sh", "-c", _CLIENT)
    swarm.wait_spread("agent", 1, 1, 1)
    until(lambda: read_answers(stage, "--tail", "40") == ["ok"] * 40, what="40 answers in a row")
    names, earlier = ("web", "api", "solo", "agent", "client"), len(read_answers(stage))
    specs = [stage.spec(name) for name in names]
    stage.says(stage.swarmlab("rebalance", "plan", "--spare"), "2 of 4 nodes could go", "it is a manager")
    for worker, availability in (("worker3", "pause"), ("worker2", "active")):
        stage.docker("node", "update", "--availability", availability, worker)
        before = {task: node for name in names for task, node in swarm.placement(name).items()}
        staying = {task for task, node in before.items() if node != worker} | swarm.placement("agent").keys()
        stage.says(stage.swarmlab("rebalance", "plan", "--empty", worker), f"{worker} gets empty")
        stage.says(stage.swarmlab("rebalance", "apply", "--empty", worker), f"{worker} is empty")
        after = {task: node for name in names for task, node in swarm.placement(name).items()}
        steps.checked(list(after.values()).count(worker) == 1, "it runs only the task of the global service")
        steps.checked(len(after) == len(before) and staying <= after.keys(), "no other task was replaced")
        state = swarm.docker("node", "inspect", worker, "--format", "{{.Spec.Availability}}").strip()
        steps.checked(state == availability, f"its availability is still {availability}")
        stage.docker("node", "update", "--availability", "active", worker)
    answered = len(read_answers(stage))
    until(lambda: len(read_answers(stage)) > answered + 30, what="30 further requests")
    answers = read_answers(stage)[earlier:]
    lost = [answer for answer in answers if answer != "ok"]
    steps.checked(not lost, f"{len(answers)} requests, {len(lost)} without an answer: {lost[:5]}")
    steps.checked([stage.spec(name) for name in names] == specs, "all specs are as before")
    stage.check_nodes_unmarked()
    swarm.docker("service", "rm", *names)
    until(lambda: swarm.docker("network", "rm", "back"), what="the network is unused")


CHAPTERS = (emptying_loses_no_request,)
