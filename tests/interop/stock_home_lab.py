"""The usual small swarm: single replicas on three nodes of unlike size. First one plan, then `attach --auto` for long.

$STOCK_MINUTES sets the length of the second chapter. All hosts have the file system of this machine, so one folder is
storage that they share.
"""

import contextlib
import itertools
import json
import os
import random
import time
from collections import Counter
from collections.abc import Callable, Iterator
from pathlib import Path

from attached.swarm.swarmkit_model import Json
from interop.hosts import until
from interop.steps import Steps
from interop.stock_harm import import_image
from interop.stock_stage import Attached, Stage, attached
from interop.stock_swarm import IMAGE, StockSwarm

from swarmlab.attached.swarm.tripwire import CUT_SHORT

#: GiB of the workers.
MEMORY = (4, 16, 8)
#: Writes a file of its own, and each second the time. It needs 2 s to end.
PROGRAM = (
    "echo kept > /data/file-$$(hostname); trap 'ending=$$(($$(date +%s) + 2))' TERM; ending=9999999999; "
    "while [ $$(date +%s) -lt $$ending ]; do date +%s >> /data/alive-$$(hostname); sleep 1 & wait; done"
)
_CLOCK = "/etc/localtime:/etc/localtime:ro"
#: {service: (its mounts, further keys)}. "share" stands for a folder of its own on the shared storage.
SERVICES: dict[str, tuple[tuple[str, ...], Json]] = {
    "proxy": (("share", _CLOCK), {"deploy": {"update_config": {"order": "stop-first", "monitor": "2s"}}}),
    "whoami": ((), {"deploy": {"update_config": {"order": "start-first"}}}),
    "homer": ((_CLOCK,), {}),
    "recipes": (("share",), {}),
    "wiki": (("share", _CLOCK), {"healthcheck": {"test": ["CMD", "true"], "interval": "3s"}}),
    "bookmarks": (("share",), {"deploy": {"restart_policy": {"condition": "any", "delay": "2s"}}}),
    "feeds": (("share",), {"deploy": {"labels": {"traefik.http.routers.feeds.rule": "Host(`feeds`)"}}}),
    "search": ((), {}),
    "postgres": (("postgres:/data",), {}),
    "redis": ((), {"image": "declared:1"}),
    "backup": (("share",), {"deploy": {"restart_policy": {"condition": "none"}}}),
    "media": (("share",), {"deploy": {"labels": {"swarmlab.rebalance": "never"}}}),
}
STAYING = ("postgres", "redis", "backup", "media")


@contextlib.contextmanager
def stage(steps: Steps) -> Iterator[Stage]:
    """Create the swarm."""
    steps.title("a home lab")
    steps.step(f"a manager, and three workers with {MEMORY} GiB")
    with StockSwarm(workers=3, memory=MEMORY) as swarm:
        made = Stage(swarm.hosts, swarm, steps)
        swarm.docker("swarm", "update", "--task-history-limit", "1000")
        import_image(made, "declared:1", "VOLUME /data")
        yield made


def _share(stage: Stage) -> Path:
    return stage.swarm.manager.home / "nas"


def _deploy(stage: Stage, versions: Counter[str], *further: tuple[str, Json]) -> None:
    """Deploy the stack. The tasks of a service restart if its version has changed."""
    services = {}
    for name, (mounts, more) in (*SERVICES.items(), *((name, ((), more)) for name, more in further)):
        (_share(stage) / name).mkdir(parents=True, exist_ok=True)
        volumes = [f"{_share(stage) / name}:/data" if mount == "share" else mount for mount in mounts]
        usual = {"image": IMAGE, "command": ["sh", "-c", f"mkdir -p /data; {PROGRAM}"], "stop_grace_period": "5s"}
        services[name] = {**usual, "volumes": volumes, "environment": {"VERSION": str(versions[name])}, **more}
    file = stage.swarm.manager.home / "lab.yml"
    file.write_text(json.dumps({"version": "3.8", "services": services, "volumes": {"postgres": {}}}))
    stage.swarm.docker("stack", "deploy", "--resolve-image", "never", "-c", str(file), "lab")


def _deploy_on_first_worker(stage: Stage, *further: tuple[str, Json]) -> None:
    for worker in stage.swarm.workers[1:]:
        stage.swarm.docker("node", "update", "--availability", "pause", worker)
    _deploy(stage, Counter(), *further)
    for name in SERVICES:
        stage.swarm.wait_spread(f"lab_{name}", 1, 0, 0)
    for worker in stage.swarm.workers[1:]:
        stage.swarm.docker("node", "update", "--availability", "active", worker)


def _remove(stage: Stage) -> None:
    stage.swarm.docker("stack", "rm", "lab")
    until(lambda: "lab_default" not in stage.swarm.docker("network", "ls"), what="the stack is gone")


def _list_files(stage: Stage, name: str) -> set[str]:
    """Return the files that tasks have written, as the service's task reads them."""
    [task] = stage.swarm.live_tasks(f"lab_{name}")
    host = stage.hosts[stage.swarm.nodes()[task["NodeID"]]]
    container = task["Status"]["ContainerStatus"]["ContainerID"]
    return set(host.docker("exec", container, "sh", "-c", "grep -l kept /data/file-*").split())


def _find_two_writers(stage: Stage) -> list[str]:
    """Return the services whose folder had two tasks at once, beyond the second in which one follows the other."""
    found = []
    for folder in sorted(_share(stage).iterdir()):
        times = sorted([*map(int, file.read_text().split())] for file in folder.glob("alive-*"))
        if any(one and other and other[0] < one[-1] for one, other in itertools.pairwise(times)):
            found.append(folder.name)
    return found


def twelve_services_get_even(stage: Stage) -> None:
    """The plain plan names the flag. With it, the nodes end with the most even shares that the rules allow."""
    swarm, steps = stage.swarm, stage.steps
    steps.step("twelve services on the smallest node")
    _deploy_on_first_worker(stage)
    specs = {name: stage.spec(f"lab_{name}") for name in SERVICES}
    files = {
        name: _list_files(stage, name)
        for name, (mounts, more) in SERVICES.items()
        if "share" in mounts or name in STAYING
    }
    flags = ("--allow", "one-replica", "--shared", str(_share(stage)))
    stage.settled_plan(*flags)
    stage.says(
        stage.swarmlab("rebalance", "plan"), "0 moves", "with --allow one-replica, 3 moves", "swarmlab.rebalance.shared"
    )
    stage.says(stage.swarmlab("rebalance", "plan", *flags), "8 moves", "away for a moment", "lab_backup: it is a job")
    result = steps.shown("swarmlab rebalance apply", stage.swarmlab("rebalance", "apply", *flags))
    printed = {row[0].partition(".")[0]: row[2] for row in map(str.split, result.splitlines()) if row[-1:] == ["moved"]}
    where = {name: [*swarm.placement(f"lab_{name}").values()] for name in SERVICES}
    steps.checked(
        where == {name: [printed.get(f"lab_{name}", "worker1")] for name in SERVICES},
        "each task is where it is said to be",
    )
    counts = [sum(nodes == [worker] for nodes in where.values()) for worker in swarm.workers]

    def spread(numbers: list[int]) -> float:
        shares = [number / size for number, size in zip(numbers, MEMORY, strict=True)]
        return max(shares) - min(shares)

    movable = range(len(SERVICES) - len(STAYING) + 1)
    best = min(spread([len(SERVICES) - a - b, a, b]) for a in movable for b in movable if a + b in movable)
    steps.checked(spread(counts) == best, f"{counts} tasks: no other numbers give more even shares")
    steps.checked(
        all(_list_files(stage, name) >= before for name, before in files.items()), "each file is still readable"
    )
    steps.checked(_find_two_writers(stage) == [], "no folder had two writers")
    steps.checked({name: stage.spec(f"lab_{name}") for name in SERVICES} == specs, "all specs are as before")
    stage.check_nodes_unmarked()
    _remove(stage)


def nodes_die_and_return_under_auto(stage: Stage) -> None:
    """The second and the third worker lose their power in turns, and the stack is deployed in between."""
    swarm, steps, rng = stage.swarm, stage.steps, random.Random(1)
    minutes = float(os.environ.get("STOCK_MINUTES", "3"))
    steps.step(f"{minutes:g} minutes of swarmlab attach --auto, while nodes die and return")
    further = (
        ("web", {"deploy": {"replicas": 6}}),
        ("api", {"deploy": {"replicas": 3, "update_config": {"delay": "3s"}}}),
    )
    names = [*SERVICES, *(name for name, _ in further)]
    _deploy_on_first_worker(stage, *further)
    staying = {name: swarm.placement(f"lab_{name}") for name in STAYING}
    versions: Counter[str] = Counter()
    flags = ("--auto", "--allow", "one-replica", "--shared", str(_share(stage)), "--rollback-time", "20s")
    with attached(swarm.manager, "year", *flags) as swarmlab:
        swarmlab("rebalance", "set", "cooldown=20s", "no-return=20s", "drift=20s", "stable=10s")
        end, rounds = time.monotonic() + 60 * minutes, 0
        while time.monotonic() < end:
            rounds, worker = rounds + 1, rng.choice(swarm.workers[1:])
            time.sleep(rng.uniform(5, 50))
            swarm.cut_power(worker)
            time.sleep(rng.uniform(5, 20))
            swarm.return_power(worker)
            time.sleep(rng.uniform(0, 15))
            versions[rng.choice([name for name in names if name not in STAYING])] += 1
            until(lambda: _deploy(stage, versions, *further) is None, what="the stack is deployed")

        def is_even() -> bool:
            # A deployment during a move can stop the old task early. swarmlab then has to halt.
            if CUT_SHORT in json.loads(swarmlab("rebalance", "status", "-o", "json")).get("halted", ""):
                steps.shown("swarmlab rebalance resume", swarmlab("rebalance", "resume"))
            return sorted(swarm.spread("lab_web")) == [2, 2, 2]

        until(is_even, 300, "web is even")
        swarmlab("rebalance", "pause")
        until(lambda: "under way" not in swarmlab("rebalance", "status"), what="the last plan ends")
        _check_reports(stage, swarmlab, rounds)
    steps.checked(
        {name: swarm.placement(f"lab_{name}") for name in STAYING} == staying,
        "tasks with data, and jobs, never stopped",
    )
    steps.checked(_find_two_writers(stage) == [], "no folder had two writers")
    stage.check_nodes_unmarked()
    # After a deployment during a move, the rollback target is still the temporary spec.
    specs = {name: stage.read(f"lab_{name}")["Spec"] for name in names}
    _deploy(stage, versions, *further)
    steps.checked({name: stage.spec(f"lab_{name}") for name in names} == specs, "all specs are those of the stack file")
    _remove(stage)


def _check_reports(stage: Stage, swarmlab: Attached, rounds: int) -> None:
    """Check that the reported moves are the real ones, and that nothing else was replaced."""
    with contextlib.closing(stage.swarm.api()) as client:
        tasks = {task["ID"]: task for task in client.tasks()}
    results, begun = swarmlab.events("rebalance-move"), swarmlab.events("move-begun")
    outcomes = Counter(f"{each['outcome']} {each['why']}".strip() for each in results)
    stage.steps.shown(
        f"{rounds} losses of a node, and as many deployments",
        "\n".join(f"{count} {what}" for what, count in outcomes.most_common()),
    )
    new = {each["task"]: tasks[each["new_task"]] for each in begun}
    moved = [each for each in results if each["outcome"] == "moved"]
    is_true = all(
        (tasks[each["task"]]["NodeID"], new[each["task"]]["NodeID"]) == (each["from"], each["to"]) for each in moved
    )
    stage.steps.checked(bool(moved) and is_true, f"each of {len(moved)} moves names its true nodes")
    rejected = {key for key, task in tasks.items() if "no longer meets constraints" in task["Status"].get("Err", "")}
    reported = {each["task"] for each in swarmlab.events("task-replaced")}
    stage.steps.checked(
        rejected <= reported, f"{len(rejected)} other tasks were stopped for a mark, {len(reported)} reported"
    )
    halts = [each["reason"] for each in swarmlab.events("rebalance-halted")]
    stage.steps.checked(all(CUT_SHORT in each for each in halts), f"only deployments have halted moves: {halts}")


CHAPTERS: tuple[Callable[[Stage], None], ...] = (twelve_services_get_even, nodes_die_and_return_under_auto)
