"""What the flags of a command mean for the process that it starts."""

from types import SimpleNamespace
from unittest.mock import AsyncMock

import pytest
from support.command_line import run_command

from swarmlab import api
from swarmlab.attached.kubernetes import AttachedKubernetes
from swarmlab.attached.swarm import AttachedSwarm
from swarmlab.cli.main import build_call
from swarmlab.cli.swarm.daemon import daemon_config
from swarmlab.own_cluster.daemon import Daemon


@pytest.fixture
def start(run_dir, monkeypatch):
    """Runs a command until its process would contact the cluster, and returns that process."""
    processes = []

    async def stop(process):
        processes.append(process)
        raise api.Precondition("stopped by the test")

    connect = AsyncMock(return_value=SimpleNamespace(server="https://127.0.0.1", namespace="a", close=AsyncMock()))
    monkeypatch.setenv("XDG_RUNTIME_DIR", str(run_dir))
    # In this order: a module that is first imported after the second line would keep the fake for all later tests.
    monkeypatch.setattr("swarmlab.cli.connection.kubernetes_attachment.connect_kubernetes", connect)
    monkeypatch.setattr("swarmlab.edges.kubernetes.connect_kubernetes", connect)
    monkeypatch.setattr("swarmlab.cli.attach.commands.begin_log", lambda _: None)
    for kind in (AttachedKubernetes, AttachedSwarm):
        monkeypatch.setattr(kind, "__aenter__", stop)

    def run(line):
        assert "stopped by the test" in run_command(line.split(), run_dir / "none.sock").err
        return processes.pop()

    return run


def test_the_timeout_of_hooks_reaches_the_host_of_a_daemon(tmp_path):
    options = build_call(["daemon", f"--state-dir={tmp_path}", "--hook-timeout=3s"]).options
    assert Daemon(daemon_config(options)).host().caller.limits.hook == api.seconds(3)


@pytest.mark.parametrize("flag", ["", "--kube"])
def test_the_timeout_of_hooks_reaches_the_host_of_attach(start, tmp_path, flag):
    process = start(f"attach --state-dir={tmp_path} --hook-timeout=3s {flag}")
    assert process._load_host(None).caller.limits.hook == api.seconds(3)


@pytest.mark.parametrize(
    ("verb", "note", "acts"),
    [("apply", "", True), ("resume", "halted", True), ("resume", "", False), ("plan", "x", False)],
)
def test_a_command_that_takes_the_lease_leaves_held_pods_alone(start, monkeypatch, verb, note, acts):
    monkeypatch.setattr(
        "swarmlab.attached.kubernetes.attached_kubernetes.read_lease_note", AsyncMock(return_value=note)
    )
    config = start(f"rebalance {verb} --kube").config
    assert (config.acts, config.keeps_holds) == (acts, acts)
