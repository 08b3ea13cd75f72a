"""The page, the dashboards, shadows, `top` and recordings of `swarmlab attach --kube`."""

import json
import shutil
import subprocess
import sys
import tempfile
import time
from pathlib import Path

from interop.attach_process import AttachProcess
from support.browser import open_browser
from support.command_line import SWARMLAB, run_command
from support.free_ports import free_port
from support.kubernetes.plane import API_SERVER, KubernetesPlane, deployment, node
from support.waiting import PATIENCE_SECONDS, wait_until

APART = {
    "podAntiAffinity": {
        "requiredDuringSchedulingIgnoredDuringExecution": [
            {"labelSelector": {"matchLabels": {"app": "db"}}, "topologyKey": "kubernetes.io/hostname"}
        ]
    }
}


def create_cluster(plane: KubernetesPlane) -> None:
    """Create three nodes, a tainted one, and pods that kube-scheduler places."""
    plane.create(*map(node, ("n1", "n2", "n3")), node("gpu", taints=[{"key": "gpu", "effect": "NoSchedule"}]))
    plane.create(deployment("plain", 3), deployment("db", 2, affinity=APART))
    plane.wait_for_pods(5)


def socket_of(attached: AttachProcess) -> Path:
    return Path(attached.environment["SWARMLAB_SOCKET"])


def output(attached: AttachProcess, line: str) -> str:
    result = run_command(line.split(), socket_of(attached))
    assert result.code == 0, result
    assert "docker" not in (result.out + result.err).lower(), result
    return result.out


def the_page_shows_pods_and_predicts_nothing(plane: KubernetesPlane) -> None:
    if shutil.which("chromium") is None:
        print("SKIPPED: the page needs Chromium")
        return
    create_cluster(plane)
    with AttachProcess(plane, "--metrics=127.0.0.1:0", "--shadow=binpack") as attached, open_browser() as page:
        page.set_default_timeout(1000 * PATIENCE_SECONDS)
        requests: list[str] = []
        page.on("request", lambda request: requests.append(request.url))
        page.goto(json.loads(output(attached, "status -o json"))["page"])
        page.wait_for_selector("text=shadow strategy binpack")
        page.locator('[data-task="plain.1"]').first.click()
        page.wait_for_selector("#details :text('which kube-scheduler chose')")
        assert "kubectl logs -n default plain-" in page.inner_text("#details")
        page.keyboard.press("Escape")
        page.locator('[data-node="gpu"]').first.click()
        page.wait_for_selector("#details :text('kubectl describe node gpu')")
        shown = page.inner_text("body")
        assert "kube-scheduler and strategy rebalance" in shown
        assert not [words for words in ("What if", "swarmlab plan", "Docker") if words in shown], shown
        assert not [url for url in requests if "/page/loss/" in url or "/page/drain/" in url]
        print("the page names pods and commands of kubectl, and requests no forecast")


def the_dashboards_show_hints_and_a_lost_api_server(plane: KubernetesPlane) -> None:
    if shutil.which("prometheus") is None:
        print("SKIPPED: the dashboards need Prometheus")
        return
    sys.path.append(str(Path(__file__).parents[1] / "grafana"))
    from board_files import BOARDS
    from board_reader import OpenBoard, compose_prometheus, eventually

    create_cluster(plane)
    start, port = time.time() - 30, free_port()
    with (
        tempfile.TemporaryDirectory() as folder,
        AttachProcess(plane, f"--metrics=127.0.0.1:{port}", "--shadow=binpack"),
        compose_prometheus(Path(folder), port) as server,
    ):
        server.wait_for('swarmlab_arm_position{arm="binpack"}')  # Rates need a scrape before their growth.
        plane.create(deployment("web", 4, gated=True), deployment("lab", 2, schedulerName="swarmlab"))
        plane.wait_for_pods(11)

        def all_boards_have_it() -> None:
            for name in sorted(BOARDS.keys() - {"compare", "queues"}):
                [status] = OpenBoard(server, name, start).last("Status")
                assert status.startswith("An attached Kubernetes cluster. "), name
            board = OpenBoard(server, "kubernetes", start)
            assert board.empty_panels() == set()
            assert (board.number("Followed hints"), board.number("Acting instances")) == (1, 1)
            assert sum(OpenBoard(server, "scheduler", start).last("Tasks on each node").values()) == 11
            assert OpenBoard(server, "cluster", start).number("Leading managers") == 1
            assert OpenBoard(server, "shadow", start).empty_panels() <= {"Optimality gap"}
            assert OpenBoard(server, "compare", start).empty_panels() == set()
            assert not server.ask("query", query="ALERTS")["result"]

        def the_server_is_named() -> None:
            [status] = OpenBoard(server, "kubernetes", start).last("Status")
            assert "the API server of Kubernetes does not answer" in status

        eventually(all_boards_have_it)
        plane.stop_program(API_SERVER)
        try:
            eventually(the_server_is_named)
        finally:
            plane.start_program(API_SERVER)
        print("all dashboards show the cluster; 4 of 4 hints were followed")


def a_reader_learns_what_binpack_would_have_done(plane: KubernetesPlane) -> None:
    create_cluster(plane)
    reader = plane.user("list,watch nodes,pods")
    with (
        tempfile.TemporaryDirectory() as folder,
        AttachProcess(plane, "--read-only", "--shadow=binpack", kubeconfig=reader) as attached,
    ):
        file = Path(folder) / "cluster.rec"
        with subprocess.Popen([*SWARMLAB, "record", "-f", str(file)], env=attached.environment) as recorder:
            try:
                wait_until(lambda: file.exists() and file.stat().st_size > 500, lambda: "nothing is recorded")
                replicas = 3

                def is_compared() -> bool:
                    nonlocal replicas
                    replicas += 1  # The shadow's process may have missed the earlier pods.
                    plane.patch("deployments", "plain", {"spec": {"replicas": replicas}})
                    plane.wait_for_pods(replicas + 2)
                    return bool(json.loads(output(attached, "shadow ls -o json"))[0].get("tasks"))

                wait_until(is_compared, lambda: attached.log, 2)
            finally:
                recorder.terminate()
        wait_until(lambda: f"running {replicas + 2}" in output(attached, "top --once"), lambda: attached.log)
        for service, nodes in (("plain", 1), ("db", 2)):
            rows = json.loads(output(attached, f"sim place {file} --strategy binpack --service {service} -o json"))
            assert len(rows) == nodes, rows
            assert not [row for row in rows if row["node"] in ("gpu", "(pending)")], rows
        verdict = run_command(f"ab --workload {file} --baseline kube --candidate binpack --seeds 3".split())
        assert verdict.out.startswith("binpack is better than kube"), verdict
        assert "verdict: better (better: packing, nodes_used; but see the caveats above)" in verdict.lines, verdict
        assert "* Caveat: node failure exposure is" in verdict.out, verdict
        print(verdict.lines[0])


CHAPTERS = (
    the_page_shows_pods_and_predicts_nothing,
    a_reader_learns_what_binpack_would_have_done,
    # Last: after a restart of the API server, the controllers' stale caches can bring back deleted pods.
    the_dashboards_show_hints_and_a_lost_api_server,
)
