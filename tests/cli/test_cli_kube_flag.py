"""The flag --kube without a cluster: how its value is read, what it excludes, and what happens without it."""

import os
import subprocess
import sys
from pathlib import Path

import pytest
from cli_harness import CliHarness, a_node, a_service
from msgspec.structs import replace
from support.command_line import run_command

from swarmlab import api
from swarmlab.cli.attach.commands import server_directory
from swarmlab.cli.completion.commands import candidates
from swarmlab.cli.main import build_call
from swarmlab.formats.notation.errors import UsageError

KUBECONFIG = """
current-context: dev
contexts:
  - {name: dev, context: {cluster: one, user: me}}
  - {name: prod, context: {cluster: one, user: me}}
  - {name: $(reboot), context: {cluster: one, user: me}}
clusters: [{name: one, cluster: {server: "https://127.0.0.1:1"}}]
users: [{name: me, user: {token: none}}]
"""


@pytest.fixture(autouse=True)
def kubeconfig(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    path = tmp_path / "kubeconfig"
    path.write_text(KUBECONFIG)
    monkeypatch.setenv("KUBECONFIG", str(path))
    return path


@pytest.mark.parametrize(
    ("line", "context", "field", "value"),
    [
        ("explain web", None, "tasks", ["web"]),
        ("explain --kube web", "", "tasks", ["web"]),
        ("explain --kube web api", "", "tasks", ["web", "api"]),
        ("explain --kube prod web", "prod", "tasks", ["web"]),
        ("explain --kube=other prod", "other", "tasks", ["prod"]),
        ("explain prod --kube", "", "tasks", ["prod"]),
        ("explain --kube --each web", "", "tasks", ["web"]),
        ("rebalance apply --kube plan.json", "", "plan", "plan.json"),
        ("rebalance apply --kube -", "", "plan", "-"),
        ("rebalance apply --kube prod", "prod", "plan", ""),
        ("rebalance set --kube mode=auto", "", "settings", ["mode=auto"]),
        ("rebalance make-room --kube web", "", "room_for", "web"),
        ("status --kube other", "other", "output", "table"),
        ("sim place --kube prod", "prod", "workload", ""),
    ],
)
def test_the_word_after_the_flag_is_an_argument_unless_it_is_a_context(line, context, field, value) -> None:
    options = build_call(line.split()).options
    assert (options.kube, getattr(options, field)) == (context, value)


@pytest.mark.parametrize(
    ("line", "error"),
    [
        ("explain --kube prod", '"prod" was read as a context of the kubeconfig; as an argument, put it before --kube'),
        ("rebalance make-room --kube prdo web", '"prdo" was read as an argument, since the kubeconfig has no such'),
        ("service ls --kube", "other commands use the socket of a running 'swarmlab attach --kube'"),
        ("sim place", "WORKLOAD is missing"),
        ("sim place cluster.json --kube", "--kube cannot be combined with the WORKLOAD 'cluster.json'"),
        ("attach --kube --docker unix:///x", "--docker cannot be combined with --kube"),
        ("attach --kube --rollback-time 0", "--rollback-time cannot be combined with --kube"),
        ("attach --deadline 5s", "--deadline needs --kube"),
        ("attach --lease-namespace x", "--lease-namespace needs --kube"),
        ("attach --read-only", "--read-only needs --kube"),
        ("attach --queue easy", "Docker's managers start each task at once"),
        ("attach --kube --deadline 0", "wanted: a duration > 0"),
        ("attach --kube --read-only --auto", "--auto cannot be combined with --read-only"),
    ],
)
def test_a_wrong_use_says_what_to_type(line: str, error: str) -> None:
    with pytest.raises(UsageError) as raised:
        build_call(line.split())
    assert error in str(raised.value)


def test_contexts_and_flags_are_completed(kubeconfig: Path) -> None:
    assert candidates(["status", "--kube", ""]) == ["dev", "prod"]
    assert candidates(["status", "--kube=p"]) == ["--kube=prod"]
    assert candidates(["attach", "--kube", "--dea"]) == ["--deadline"]
    kubeconfig.write_text("[")
    assert candidates(["status", "--kube", ""]) == []


def test_each_cluster_has_a_state_directory_of_its_own() -> None:
    servers = ("https://a:6443", "https://a/6443", "https://../..", "https://" + "a" * 300)
    folders = {server_directory(server) for server in servers}
    assert len(folders) == len(servers)
    assert {folder.resolve().parent.name for folder in folders} == {"kubernetes"}
    assert max(len(folder.name) for folder in folders) < 255


#: Runs commands, and prints which files of this name were opened, and which modules for Kubernetes were imported.
WATCHED = """
import sys
from swarmlab.cli.main import main
opened = []
sys.addaudithook(lambda event, args: opened.append(args[0]) if event == "open" and "kubeconfig" in str(args[0]) else 0)
for line in sys.argv[1:]:
    main(line.split())
starts = ("lightkube", "swarmlab.edges.kubernetes", "swarmlab.attached.kubernetes")
print(bool(opened), any(name.startswith(starts) for name in sys.modules))
"""


def test_without_the_flag_no_kubeconfig_is_read_and_no_client_is_imported(ground: CliHarness) -> None:
    def watched(*lines: str) -> str:
        environment = {**os.environ, "SWARMLAB_SOCKET": str(ground.served.path)}
        command = [sys.executable, "-c", WATCHED, *lines]
        return subprocess.run(command, env=environment, capture_output=True, text=True, check=True).stdout

    ground.put(a_node("w1"), a_service("web"))
    lines = ("--help", "attach --help", "status", "explain web", "doctor", "rebalance status", "__complete explain w")
    assert watched(*lines, "top --once", "attach --deadline 1s").endswith("False False\n")
    assert watched("__complete status --kube p").endswith("True True\n")


@pytest.mark.parametrize(
    ("line", "instead"),
    [
        ("service scale web=2", "kubectl scale"),
        ("service logs web", "kubectl logs"),
        ("node drain w1", "kubectl drain"),
        ("secret ls", "kubectl"),
        ("swarm join-token worker", "kubeadm"),
        ("swarm status", "swarmlab status"),
        ("docker-env", "kubectl"),
        ("strategy set binpack", "--strategy"),
        ("plan fail-node w1", "sim place --kube"),
    ],
)
def test_a_command_that_does_not_apply_says_what_to_use(
    ground: CliHarness, monkeypatch: pytest.MonkeyPatch, line: str, instead: str
) -> None:
    status = replace(ground.served.lab.status(), kubernetes=api.KubernetesStatus())
    monkeypatch.setattr(ground.served.lab, "status", lambda: status)
    code, out, err = ground.cli(*line.split())
    assert (code, out) == (255 if line.startswith("plan") else 8, "")
    [sentence] = err.splitlines()
    assert "does not apply to Kubernetes" in sentence
    assert instead in sentence


def test_a_context_that_does_not_exist_is_no_reason_to_use_another_cluster(ground: CliHarness) -> None:
    code, out, err = run_command(["status", "--kube", "prdo"], ground.served.path)
    assert (code, out) == (6, "")
    assert "no context prdo" in err
