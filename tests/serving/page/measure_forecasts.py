"""Checks the page's forecasts on random live clusters.

    python tests/serving/page/measure_forecasts.py [FIRST_SEED [CLUSTERS]]

The pointer rests on a node, and the picture says where tasks would go. Then the node dies. The exit code is 1 if they
go elsewhere.
"""

import random
import sys
import tempfile
import time
from pathlib import Path
from typing import Any

sys.path.insert(0, str(Path(__file__).parents[2]))
from live_page import drawn_places, open_live_page, point_at, real_places, wanted_tasks
from support.browser import start_browser
from support.live_cluster import LiveCluster, live_cluster
from support.waiting import wait_until


def fill_cluster(cluster: LiveCluster, nodes: int, rng: random.Random) -> None:
    for number in range(1, nodes + 1):
        cluster.ok("node", "update", "--label-add", f"zone={rng.choice('abc')}", f"w{number}")
    rules = ("", "", "--replicas-max-per-node 2", "--constraint node.labels.zone!=a")
    rules += ("--placement-pref spread=node.labels.zone",)
    for number in range(rng.randint(2, 5)):
        flags = f"--replicas {rng.randint(1, 2 * nodes)} {rng.choice(rules)}" if rng.random() < 0.9 else "--mode global"
        flags += f" --reserve-cpu {rng.choice((0.25, 0.5, 1, 2, 3))} --reserve-memory {rng.choice((1, 2, 4))}G"
        cluster.ok("service", "create", "--name", f"s{number}", *flags.split(), "any", "x")


def is_at_rest(cluster: LiveCluster) -> bool:
    """Return whether each task runs, or waits with a reason."""
    return all(
        task["status"]["state"] == "running" or (task["desired_state"] == "running" and task["status"].get("err"))
        for task in wanted_tasks(cluster)
    )


def check_cluster(browser: Any, seed: int) -> bool:
    """Return whether the tasks of a random cluster go where the page says."""
    rng = random.Random(seed)
    nodes, strategy = rng.randint(3, 9), rng.choice(("spread", "spread", "binpack", "least-allocated"))
    flags = f"--workers {nodes} --strategy {strategy} --seed {seed} --executor sim --metrics 127.0.0.1:0"
    with tempfile.TemporaryDirectory() as folder, live_cluster(Path(folder), *flags.split()) as cluster:
        fill_cluster(cluster, nodes, rng)
        with open_live_page(browser, cluster) as page:
            wait_until(lambda: is_at_rest(cluster) and drawn_places(page) == real_places(cluster), lambda: seed, 0.2)
            node = rng.choice(sorted({node for _, node in real_places(cluster) if node}))
            said = point_at(page, node)
            predicted = drawn_places(page)
            page.mouse.move(0, 0)
            cluster.ok("node", "stop", node)
            wait_until(lambda: all(at != node for _, at in real_places(cluster)), lambda: seed, 0.2)
            wait_until(lambda: is_at_rest(cluster), lambda: seed, 0.2)
            time.sleep(0.5)
            real = real_places(cluster)
    result = "right" if real == predicted else f"WRONG: {dict(predicted - real)} instead of {dict(real - predicted)}"
    print(f"seed {seed}, {strategy}, {nodes} nodes, {predicted.total()} tasks: {result}. {said}", flush=True)
    return real == predicted


def main(first: int = 0, count: int = 20) -> int:
    with start_browser() as browser:
        right = sum(check_cluster(browser, seed) for seed in range(first, first + count))
    print(f"{right} of {count} forecasts were right")
    return int(right < count)


if __name__ == "__main__":
    sys.exit(main(*map(int, sys.argv[1:])))
