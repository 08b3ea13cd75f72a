"""`swarmlab attach --kube` while things fail: no pod waits beyond the deadline, and no node gets too much.

Each chapter places a burst of pods in both ways, on two pools of nodes that are too small for them.
"""

import json
import signal
import time
from collections import Counter

from interop.attach_process import AttachProcess
from support.kubernetes.plane import KubernetesPlane, deployment, node, pod
from support.waiting import wait_until

from swarmlab.edges.kubernetes.watch import WATCH_SECONDS

#: Nodes of each pool, pods that fit on a node, and pods of each way.
NODES, ROOM, PODS = 10, 20, 220
HANGS = '''
from swarmlab.plugin import Strategy


class Hangs(Strategy):
    """Never ends."""

    name = "hangs"
    deadline_seconds = 600

    def place(self, groups, view):
        while True:
            pass
'''


def create_pools(plane: KubernetesPlane) -> None:
    for pool in ("hint", "bind"):
        plane.create(*(node(f"{pool}-{number}", ROOM, labels={"pool": pool}) for number in range(NODES)))


def begin_burst(plane: KubernetesPlane) -> None:
    """Create two thirds of the pods, and return when the first are placed."""
    plane.create(
        deployment("hinted", 2 * PODS // 3, cpu=1, gated=True, nodeSelector={"pool": "hint"}),
        deployment("bound", 2 * PODS // 3, cpu=1, schedulerName="swarmlab", nodeSelector={"pool": "bind"}),
    )
    placed = {"fieldSelector": "spec.nodeName!=", "labelSelector": "app=bound", "limit": 1}
    wait_until(lambda: plane.list("pods", **placed), lambda: "no pod is bound")


def check_burst(plane: KubernetesPlane) -> None:
    """Create the other pods. Wait until the nodes are full, and each pod without room has the reason."""
    began = time.monotonic()
    for name in ("hinted", "bound"):
        plane.patch("deployments", name, {"spec": {"replicas": PODS}})

    def is_decided(found: dict) -> bool:
        reasons = [each.get("reason") for each in found["status"].get("conditions", ())]
        return "nodeName" in found["spec"] or "Unschedulable" in reasons

    def count() -> Counter:
        return Counter(each["spec"].get("nodeName") for each in plane.wait_for_pods(2 * PODS, is_decided))

    wait_until(lambda: count()[None] <= 2 * (PODS - NODES * ROOM), lambda: f"room is left: {count()}")
    found = count()
    del found[None]
    assert set(found.values()) == {ROOM}, f"pods on nodes with room for {ROOM}: {found}"
    print(f"  {time.monotonic() - began:.1f} s later, each node has exactly {ROOM} pods, and no gate is closed")


def show(attach: AttachProcess, event: str, *words: str) -> None:
    """Wait for a line of the log with this event and these words, and print it."""

    def find() -> str:
        lines = (line for line in attach.log.splitlines() if all(word in line for word in (event, *words)))
        return next(lines, "")

    wait_until(find, lambda: f"the log has no {event} with {words}:\n{attach.log}")
    line = json.loads(find())
    print(f"  {event}: {line.get('error') or line['why']}")


def the_api_server_restarts(plane: KubernetesPlane) -> None:
    create_pools(plane)
    with AttachProcess(plane) as attach:
        begin_burst(plane)
        plane.restart_api_server()
        show(attach, "kubernetes-unreachable", "the API server", "check")
        check_burst(plane)


def the_acting_instance_is_killed(plane: KubernetesPlane) -> None:
    create_pools(plane)
    # On a busy machine, the API server needs longer than the default deadline for the burst.
    with AttachProcess(plane) as first, AttachProcess(plane, "--strategy=binpack", "--deadline=90s") as second:
        wait_until(lambda: "holds the Lease" in second.log, lambda: second.log)
        begin_burst(plane)
        first.kill()
        check_burst(plane)
        assert "gates-late" not in second.log, second.log


def the_acting_instance_stands_still_and_its_watch_expires(plane: KubernetesPlane) -> None:
    """It wakes with old decisions, after its successor has filled the nodes in another way."""
    create_pools(plane)
    with AttachProcess(plane) as first:
        with AttachProcess(plane, "--strategy=binpack"):
            begin_burst(plane)
            first.process.send_signal(signal.SIGSTOP)
            stopped = time.monotonic()
            check_burst(plane)
            # The server ends the watch, and after its restart it has no earlier changes.
            time.sleep(max(0, stopped + WATCH_SECONDS + 1 - time.monotonic()))
            plane.restart_api_server()
            first.process.send_signal(signal.SIGCONT)
            show(first, "standing-by")
            # The log has only one error at a time. The timeout of another watch may hide the 410.
            show(first, "kubernetes-unreachable")
        plane.create(
            node("late"), pod("late", schedulerName="swarmlab", nodeSelector={"kubernetes.io/hostname": "late"})
        )
        wait_until(lambda: "nodeName" in plane.get("pods", "late")["spec"], lambda: first.log)
        plane.delete("pods", "late")
        check_burst(plane)


def the_token_expires(plane: KubernetesPlane) -> None:
    """The token file is renewed only after the API server has refused the old token."""
    create_pools(plane)
    plane.apply_manifest()
    token = plane.directory / "token"
    token.write_text(plane.token("swarmlab", "swarmlab"))
    with AttachProcess(plane, kubeconfig=plane.write_kubeconfig("expiring", {"tokenFile": str(token)})) as attach:
        plane.delete("serviceaccounts", "swarmlab", "swarmlab")
        show(attach, "lease-failed", "(401)")
        plane.apply_manifest()
        token.write_text(plane.token("swarmlab", "swarmlab"))
        begin_burst(plane)
        check_burst(plane)
        assert token.read_text() not in attach.log, "the log has the token"


def rights_are_taken_away(plane: KubernetesPlane) -> None:
    plane.create(node("n1"))
    rights = ("list,watch nodes,pods", "get,create,update leases", "patch pods,pods/status", "create pods/binding")
    kubeconfig = plane.user(*rights)
    with AttachProcess(plane, "--deadline=3s", kubeconfig=kubeconfig) as attach:
        for number, (left, event, right) in enumerate(
            (
                ((*rights[:2], "patch pods"), "write-failed", "patch pods/status"),
                ((rights[0], *rights[2:]), "lease-failed", "leases"),
                (("list,watch pods", *rights[1:]), "kubernetes-unreachable", "nodes"),
            )
        ):
            plane.grant(kubeconfig.stem, *left)
            if event == "write-failed":
                check_gate_opens(plane, "first", 3)
            show(attach, event, "lacks the RBAC permission", right, "grant it")
            if event == "lease-failed":
                show(attach, "standing-by", right)
            check_gate_opens(plane, f"web-{number}", 3)


def the_pods_cannot_be_watched(plane: KubernetesPlane) -> None:
    """The instance lets its Lease run out, so that another one, or the watchdog, opens the gates."""
    plane.create(node("n1"))
    rights = ("list,watch nodes", "get,create,update leases")
    kubeconfig = plane.user(*rights, "list,watch pods")
    with AttachProcess(plane, "--deadline=3s", kubeconfig=kubeconfig) as blind, AttachProcess(plane):
        plane.grant(kubeconfig.stem, *rights)
        show(blind, "kubernetes-unreachable", "lacks the RBAC permission", "pods")
        plane.create(pod("web", gated=True))
        plane.wait_for_pods(1)


def the_strategy_hangs(plane: KubernetesPlane) -> None:
    file = plane.directory / "hangs.py"
    file.write_text(HANGS)
    plane.create(node("n1"))
    with AttachProcess(plane, f"--strategy={file}:Hangs", "--deadline=6s") as attach:
        for number in range(3):
            check_gate_opens(plane, f"web-{number}", 6)
        show(attach, "plugin-failed", "hangs")


def check_gate_opens(plane: KubernetesPlane, name: str, deadline: float) -> None:
    plane.create(pod(name, gated=True))
    began = time.monotonic()
    wait_until(lambda: "nodeName" in plane.get("pods", name)["spec"], lambda: f"{name} has no node")
    seconds = time.monotonic() - began
    # The default deadline is 30 s; the margin is for a busy machine.
    assert seconds < deadline + 5, f"{name} has waited {seconds:.1f} s, with a deadline of {deadline} s"
    print(f"  {name} has a node after {seconds:.1f} s; the deadline is {deadline} s")


CHAPTERS = (
    the_api_server_restarts,
    the_acting_instance_is_killed,
    the_acting_instance_stands_still_and_its_watch_expires,
    the_token_expires,
    rights_are_taken_away,
    the_pods_cannot_be_watched,
    the_strategy_hangs,
)
