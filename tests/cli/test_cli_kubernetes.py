"""Commands with --kube beside a real control plane. tests/interop/kubernetes_views.py has the page and the boards."""

import json
import re
from collections import Counter
from pathlib import Path

import pytest
from interop.attach_process import AttachProcess
from support.command_line import CommandResult, run_command
from support.kubernetes.plane import KubernetesPlane, deployment, node, pod
from support.waiting import wait_until

from swarmlab.formats.kubernetes.watchdog import HELD_BY, REMOVE_MARKS

OWN = "'swarmlab attach' does not run here for it."


@pytest.fixture
def swarmlab(run_dir: Path, monkeypatch: pytest.MonkeyPatch):
    """Runs a command of a user whose files are in a temporary folder."""
    monkeypatch.setenv("XDG_RUNTIME_DIR", str(run_dir))

    def run(line: str, socket: Path = run_dir / "none.sock") -> CommandResult:
        result = run_command(line.split(), socket)
        assert "docker" not in (result.out + result.err).lower(), result
        return result

    return run


def versions(plane: KubernetesPlane) -> list[str]:
    found = (*plane.list("pods"), *plane.list("leases", "kube-system", fieldSelector="metadata.name=swarmlab"))
    return [each["metadata"]["resourceVersion"] for each in found]


def test_commands_attach_for_their_own_duration_and_write_nothing(kubernetes, swarmlab, ground, monkeypatch) -> None:
    kubernetes.create(node("n1"), node("n2"), deployment("plain", 2), deployment("web", 2, gated=True))
    [first, _] = kubernetes.wait_for_pods(2, labelSelector="app=plain")
    kubernetes.wait_for_pods(4, bool)
    before = versions(kubernetes)

    # The cluster at the socket is another one.
    status = swarmlab("status --kube", ground.served.path)
    assert OWN in status.err
    assert "waiting:   2 pods at the gate, 0 for a binding" in status.lines
    code, out, _ = swarmlab("doctor --kube -q -o json")
    assert (code, [one["check"] for one in json.loads(out)]) == (1, ["watchdog", "gate"])
    out = swarmlab(f"explain --kube pod/{first['metadata']['name']} deploy/web").out
    assert f"  on {first['spec']['nodeName']}, which kube-scheduler chose\n" in out
    assert "waits at the scheduling gate swarmlab.io/placement" in out
    assert "nothing would keep this setting" in swarmlab("rebalance pause --kube").err
    assert versions(kubernetes) == before

    monkeypatch.setenv("KUBECONFIG", str(kubernetes.user("list,watch nodes,pods")))
    assert "ok watchdog the watchdog was not checked" in " ".join(swarmlab("doctor --kube").out.split())
    rows = json.loads(swarmlab("sim place --kube --strategy binpack -o json").out)
    assert sorted((row["tasks"]["now"], row["tasks"]["binpack"]) for row in rows) == [(1, 0), (1, 2)]
    monkeypatch.setenv("KUBECONFIG", str(kubernetes.user("list,watch nodes")))
    for line in ("status --kube", "sim place --kube"):
        code, _, err = swarmlab(line)
        assert (code, "lacks the RBAC permission to list pods" in err) == (6, True), err


def test_a_held_pod_preempts_nothing_and_is_reported_without_attach(kubernetes, swarmlab, tmp_path) -> None:
    (rule := tmp_path / "region.py").write_text(
        "from swarmlab.plugin import hookimpl\n@hookimpl\n"
        "def swarmlab_filter(task, node): return task.service != 'records' or node.name == 'home'"
    )
    kubernetes.create(node("home", 1), node("abroad", 4), *(pod(f"low{n}", 2, nodeName="abroad") for n in (1, 2)))
    urgent = {"gated": True, "cpu": 2, "priorityClassName": "system-cluster-critical"}

    def find_held() -> list[str]:
        pods = kubernetes.list("pods")
        return [
            each["metadata"]["labels"]["app"] for each in pods if HELD_BY in each["metadata"].get("annotations", ())
        ]

    with AttachProcess(kubernetes, f"--plugin={rule}") as attach:
        kubernetes.create(deployment("records", **urgent))
        wait_until(lambda: find_held() == ["records"], lambda: attach.log)
        kubernetes.create(deployment("web", **urgent))
        kubernetes.wait_for_pods(1, labelSelector="app=web")
    assert sorted(each["metadata"]["name"][:3] for each in kubernetes.list("pods")) == ["low", "rec", "web"]
    findings = {one["check"]: one for one in json.loads(swarmlab("doctor --kube -q -o json").out)}
    assert findings["gate"]["text"].startswith("1 pod waits at the gate")
    assert f"'{REMOVE_MARKS}'" in findings["held"]["remedy"]


@pytest.mark.long
def test_commands_use_a_running_attach_and_else_apply_makes_the_moves(kubernetes, swarmlab) -> None:
    kubernetes.create(node("n1"), deployment("web", 2, gated=True))
    with AttachProcess(kubernetes) as attached:
        socket = Path(attached.environment["SWARMLAB_SOCKET"])
        kubernetes.wait_for_pods(2)
        _, out, err = swarmlab("explain --kube --each web", socket)
        assert (out.count("rebalance chose n1 from 1 suitable node"), err) == (2, "")
        kubernetes.create(node("n2"))
        plan = {}

        def has_moves() -> bool:
            plan.update(json.loads(swarmlab("rebalance plan --kube --service deploy/web -o json", socket).out))
            return bool(plan["moves"])

        wait_until(has_moves, lambda: plan, 0.5)  # New pods stay for five seconds.
        assert "holds the Lease" in swarmlab("rebalance apply --kube").err
    assert plan.keys() == {
        "moves",
        "lower_bound",
        "imbalance_before",
        "imbalance_after",
        "check_index",
        "kept",
        "notes",
    }
    applied = swarmlab(f"rebalance apply --kube --service deploy/web --check-index {plan['check_index']}")
    assert (applied.code, applied.lines[-1]) == (0, "plan 1 of strategy rebalance: 1 of 1 move made"), applied
    assert Counter(pod["spec"]["nodeName"] for pod in kubernetes.wait_for_pods(2)) == {"n1": 1, "n2": 1}


def test_the_remedy_of_doctor_releases_the_pods_of_a_failing_filter(kubernetes, swarmlab, tmp_path) -> None:
    (rule := tmp_path / "region.py").write_text(
        "from swarmlab.plugin import hookimpl\n@hookimpl\ndef swarmlab_filter(node): return node.labels['region'] > ''"
    )
    kubernetes.create(node("n1"))
    with AttachProcess(kubernetes, f"--plugin={rule}").with_faulty_plugin() as attach:
        kubernetes.create(deployment("web", 2, gated=True))
        kubernetes.wait_for_pods(2, lambda each: HELD_BY in each["metadata"].get("annotations", ()))
        # As on another machine: the commands do not use the socket of `attach`.
        [command] = re.findall("'swarmlab (plugin disable .*?)'", swarmlab("doctor --kube -q -o json").out)
        assert swarmlab(command).code == 0, attach.log
        assert not any(each["metadata"].get("annotations") for each in kubernetes.wait_for_pods(2))
