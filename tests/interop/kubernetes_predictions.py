"""From an export to the printed commands: each node ends within one pod of the prediction.

`PREDICTION_SEEDS="1 2 3"` draws other clusters.
"""

import os
import random
import re
import shlex
import subprocess
import sys
import time
from collections import Counter
from pathlib import Path

from interop.attach_process import AttachProcess
from interop.kubernetes_moves import set_cordon, swarmlab
from kubernetes_plane import KubernetesPlane, deployment, node

_EXPORT = "kubectl get nodes,pods,deployments,services,pdb,pvc -A -o json"
#: Longer than the minimum age of a pod that moves, and the plan after it.
_QUIET_SECONDS = 12


def draw_cluster(seed: int) -> tuple[list[dict], list[dict]]:
    """Return nodes, of which the last is cordoned, and Deployments. Each third cluster has a dedicated manager."""
    rng = random.Random(seed)
    sizes = [rng.choice((4, 8, 16)) if seed % 2 else 8 for _ in range(rng.randint(3, 5))]
    nodes = [node(f"n{number}", size // 2, f"{size}Gi") for number, size in enumerate(sizes, 1)]
    rng.shuffle(nodes)
    nodes[-1]["spec"]["unschedulable"] = True
    if seed % 3 == 0:
        nodes.insert(0, node("n0", taints=[{"key": "node-role.kubernetes.io/control-plane", "effect": "NoSchedule"}]))
    replicas = [1] * rng.randint(7, 12) + [rng.randint(2, 6) for _ in range(rng.randint(1, 3))]
    rng.shuffle(replicas)
    apps = []
    for number, count in enumerate(replicas):
        cpu, memory = rng.choice((("0", "0"), ("50m", "64Mi"), ("100m", "128Mi"), ("100m", "512Mi"), ("250m", "256Mi")))
        apps.append(deployment(f"app{number:02}", count, cpu=cpu, memory=memory))
        apps[-1]["spec"]["template"]["spec"]["containers"][0]["image"] = f"app{number}:1"
    return nodes, apps


def _count_when_quiet(plane: KubernetesPlane) -> Counter:
    before, since = None, time.monotonic()
    while time.monotonic() - since < _QUIET_SECONDS:
        pods = [pod for pod in plane.list("pods") if pod["metadata"]["namespace"] != "swarmlab"]
        now = {pod["metadata"]["uid"]: pod["spec"].get("nodeName") for pod in pods}
        if now != before:
            before, since = now, time.monotonic()
        time.sleep(0.5)
    return Counter(before.values())


def _follow_the_report(plane: KubernetesPlane, nodes: list[dict], apps: list[dict]) -> int:
    """Return the largest error of the prediction."""
    plane.create(*nodes, *apps)
    plane.wait_for_pods(sum(app["spec"]["replicas"] for app in apps))
    returned = nodes[-1]["metadata"]["name"]
    set_cordon(plane, returned, False)
    environment, export = plane.environment(), plane.directory / "cluster.json"
    export.write_bytes(subprocess.check_output(shlex.split(_EXPORT), env=environment))
    report = swarmlab(environment, "ab", f"--workload={export}", "--candidate=rebalance", "--seeds=6", "--jobs=1")
    assert "verdict: better" in report, report
    predicted = {name: int(count) for name, count in re.findall(r"(n\d) (\d+)", re.search("at the end: .*", report)[0])}
    with AttachProcess(plane, *shlex.split(re.search("swarmlab attach --kube(.*)", report)[1])) as attach:
        environment = attach.environment | {"PATH": f"{Path(sys.executable).parent}:{environment['PATH']}"}
        loop = re.search(r"(?s)\( set -e.*resume --kube\n *\)\n", report)[0]
        subprocess.run(["sh", "-e"], input=loop, env=environment, text=True, check=True, stdout=subprocess.DEVNULL)
        found = _count_when_quiet(plane)
    print(f"  predicted {[*predicted.values()]}, got {[found[name] for name in predicted]}")
    assert found[returned], "a gain was promised, but the node stays empty"
    return max(abs(found[name] - count) for name, count in predicted.items())


def the_prediction_comes_true(plane: KubernetesPlane) -> None:
    clusters = {seed: draw_cluster(int(seed)) for seed in os.environ.get("PREDICTION_SEEDS", "3").split()}
    errors = {}
    for seed, cluster in clusters.items():
        errors[seed] = _follow_the_report(plane, *cluster)
        plane.empty()
    assert max(errors.values()) <= 1, errors


CHAPTERS = (the_prediction_comes_true,)
