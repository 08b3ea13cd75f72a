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
from interop.kubernetes_search import watchdog
from support.kubernetes.builders import is_ready
from support.kubernetes.plane import GATE, MANIFEST, KubernetesPlane, deployment, node
from support.waiting import wait_until

_EXPORT = "kubectl get nodes,pods,deployments,services,pdb,pvc -A -o json"
#: Longer than the minimum age of a pod that moves, and the plan after it.
_QUIET_SECONDS = 12
#: As in the manifest, and as the guide promises.
_LIMIT_SECONDS, _SCHEDULED_SECONDS = 60, 90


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


def _compare(plane: KubernetesPlane, *flags: str) -> str:
    environment, export = plane.environment(), plane.directory / "cluster.json"
    wait_until(lambda: all(map(is_ready, plane.list("pods"))), lambda: "a pod is not ready")
    export.write_bytes(subprocess.check_output(shlex.split(_EXPORT), env=environment))
    report = swarmlab(
        environment, "ab", f"--workload={export}", "--candidate=rebalance", "--seeds=6", "--jobs=1", *flags
    )
    assert "verdict: better" in report, report
    return report


def _paste(plane: KubernetesPlane, report: str, environment: dict, *, undo: bool = False, fails: bool = False) -> str:
    """Run a block of the report outside of the clone, and return its output."""
    steps, function = re.findall(r"(?s)\S* \( set -e.*?\n *\)\n", report)
    environment = environment | {"PATH": f"{Path(sys.executable).parent}:{environment['PATH']}"}
    environment["TMPDIR"] = str(plane.directory)
    command = ["sh", "-c", f"{function}swarmlab_undo" if undo else steps]
    done = subprocess.run(command, env=environment, cwd=plane.directory, text=True, capture_output=True, check=False)
    assert bool(done.returncode) == fails, done.stdout + done.stderr
    return done.stdout + done.stderr


def _follow_the_report(plane: KubernetesPlane, nodes: list[dict], apps: list[dict], *flags: str) -> int:
    """Return the largest error of the prediction."""
    plane.create(*nodes, *apps)
    plane.wait_for_pods(sum(app["spec"]["replicas"] for app in apps))
    returned = nodes[-1]["metadata"]["name"]
    set_cordon(plane, returned, False)
    report = _compare(plane, "-o", "wide", *flags)
    predicted = {name: int(count) for name, count in re.findall(r"(n\d) (\d+)", re.search("at the end: .*", report)[0])}
    with AttachProcess(plane, *shlex.split(re.search("swarmlab attach --kube(.*)", report)[1])) as attach:
        _paste(plane, report, attach.environment)
        found = _count_when_quiet(plane)
    print(f"  predicted {[*predicted.values()]}, got {[found[name] for name in predicted]}")
    assert found[returned], "a gain was promised, but the node stays empty"
    return max(abs(found[name] - count) for name, count in predicted.items())


def the_prediction_comes_true(plane: KubernetesPlane) -> None:
    clusters = {seed: draw_cluster(int(seed)) for seed in os.environ.get("PREDICTION_SEEDS", "3").split()}
    errors = {}
    for seed, cluster in clusters.items():
        for allowed in ("", "one-replica"):
            errors[seed, allowed] = _follow_the_report(plane, *cluster, f"--candidate-set=rebalancer.allow={allowed}")
            plane.empty()
    assert max(errors.values()) <= 1, errors


def _check_nothing_is_left(plane: KubernetesPlane) -> None:
    namespace = plane.get("namespaces", "swarmlab")  # This control plane has no controller that ends its deletion.
    plane.wait_for_pods(0, namespace="swarmlab")
    plane.request("PUT", "/api/v1/namespaces/swarmlab/finalize", namespace | {"spec": {"finalizers": []}})
    kinds = "ns,clusterroles,clusterrolebindings,roles,rolebindings,leases,cm,sa,deploy,rs,pods"
    assert "swarmlab" not in plane.kubectl("get", kinds, "-A", "-o", "name")
    assert "swarmlab" not in plane.kubectl("get", "deploy,rs,pods", "-A", "-o", "json")


def _create_uneven(plane: KubernetesPlane) -> str:
    plane.create(node("n1"), node("n2", unschedulable=True), deployment("web", 4), deployment("api", 2))
    plane.wait_for_pods(6)
    set_cordon(plane, "n2", False)
    return _compare(plane)


def no_gate_is_added_without_a_ready_watchdog(plane: KubernetesPlane) -> None:
    report = _create_uneven(plane).replace("--timeout 5m", "--timeout 3s")
    plane.kubelets.hold(start=lambda pod: pod["metadata"]["namespace"] == "swarmlab")
    with AttachProcess(plane) as attach:
        assert "timed out" in _paste(plane, report, attach.environment, fails=True)
        plane.patch("deployments", "swarmlab-watchdog", {"spec": {"replicas": 0}}, "swarmlab")
        assert "timed out" in _paste(plane, report, attach.environment, fails=True)
    assert GATE not in plane.kubectl("get", "deployments", "-o", "json")
    plane.create(deployment("by-hand", gated=True))
    with AttachProcess(plane) as attach:
        wait_until(lambda: "warning: the watchdog is unready" in attach.log, lambda: attach.log)
        assert "as in default/by-hand" in swarmlab(attach.environment, "doctor", "--kube", "-q")
    assert "by-hand" in _paste(plane, report, plane.environment(), undo=True, fails=True)
    assert plane.get("deployments", "swarmlab-watchdog", "swarmlab")
    plane.kubectl("delete", "deployments", "by-hand", "api", "--cascade=foreground")
    _paste(plane, report, plane.environment(), undo=True)
    _check_nothing_is_left(plane)
    print("  no Deployment got the gate, and the undo steps keep the watchdog while another one has it")


def pods_start_after_attach_is_killed(plane: KubernetesPlane) -> None:
    report = _create_uneven(plane)
    with AttachProcess(plane, "--auto") as attach:
        _paste(plane, report, attach.environment)
        assert "the watchdog is ready" in swarmlab(attach.environment, "doctor", "--kube")
        with watchdog(plane, MANIFEST, _LIMIT_SECONDS):
            plane.wait_for_pods(6, namespace="default")
            renewed = plane.get("leases", "swarmlab", "kube-system")
            wait_until(lambda: plane.get("leases", "swarmlab", "kube-system") != renewed, lambda: attach.log, 0.2)
            attach.kill()
            killed = time.monotonic()
            plane.kubectl("drain", "n1")
            assert GATE in plane.kubectl("get", "pods", "-o", "json")
            plane.wait_for_pods(6, lambda pod: pod["spec"].get("nodeName") == "n2", namespace="default")
            seconds = time.monotonic() - killed
    print(f"  all replacements were scheduled {seconds:.0f} s after the kill")
    assert seconds <= _SCHEDULED_SECONDS
    _paste(plane, report, plane.environment(), undo=True)
    plane.wait_for_pods(6)
    _check_nothing_is_left(plane)
    print("  after the undo steps, no gate or object of swarmlab is left")


def protected_pods_survive_the_rollouts_and_their_undo(plane: KubernetesPlane) -> None:
    def list_pods() -> set[tuple[str, str]]:
        own = [pod["metadata"] for pod in plane.list("pods") if pod["metadata"]["namespace"] == "default"]
        return {(each["labels"]["app"], each["name"]) for each in own}

    allowed = deployment("wiki", labels={"swarmlab.rebalance.allow": "one-replica"})
    apps = deployment("web", 4), deployment("db"), deployment("queue", 2), allowed
    plane.create(node("n1"), node("n2", unschedulable=True), *apps)
    plane.wait_for_pods(8)
    before = list_pods()
    plane.kubectl("annotate", "pod", dict(before)["queue"], "karpenter.sh/do-not-disrupt=true")
    set_cordon(plane, "n2", False)
    report = _compare(plane)
    with AttachProcess(plane, "--auto") as attach:
        _paste(plane, report, attach.environment)
    _paste(plane, report, plane.environment(), undo=True)
    plane.wait_for_pods(8)
    assert sorted(app for app, _ in before & list_pods()) == ["db", "queue", "queue"]
    plane.kubectl("delete", "deployment", "wiki", "--cascade=foreground")  # Its own label names swarmlab.
    _check_nothing_is_left(plane)
    print("  the single replica without permission, and the Deployment with a protected pod, keep their pods")


CHAPTERS = (
    no_gate_is_added_without_a_ready_watchdog,
    pods_start_after_attach_is_killed,
    protected_pods_survive_the_rollouts_and_their_undo,
    the_prediction_comes_true,
)
