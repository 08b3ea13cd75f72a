"""What `plugin disable`, `enable` and `ls` say if the change does not hold everywhere, or cannot be made."""

import json

import pytest
from attached.swarm.fake_engine import engine, model_engine
from attached.swarm.swarmkit_model import SwarmKitModel
from cli_harness import serve_cluster
from control_plane.node.test_policy_keeper import a_manager
from support.command_line import run_command

from swarmlab.attached.swarm import AttachedSwarm, SwarmConfig
from swarmlab.attached.swarm.state_config import LABEL, NAME
from swarmlab.cli.exit_codes import Exit
from swarmlab.cli.main import build_call
from swarmlab.edges.grpc.handlers import service_handler

REMEDY = "upgrade swarmlab there to 0.13.0 or later"


def attach(folder, address):
    return AttachedSwarm(SwarmConfig(socket=folder / "s.sock", docker=address, state_dir=folder, plugins=("zone",)))


@pytest.fixture
def run(capsys):
    """Runs a command in the event loop of the process, and returns its output and its warnings."""

    async def run(process, line):
        call = build_call([*line.split(), f"--socket={process.config.socket}"])
        capsys.readouterr()
        await call.command.function()(call.options)
        out, err = capsys.readouterr()
        return out, " ".join(err.split())

    return run


def handle_earlier_calls(service, methods):
    known = {name: method for name, method in methods.items() if name not in ("DisablePlugin", "EnablePlugin")}
    return service_handler(service, known, whole=False)


@pytest.mark.parametrize("command", ["disable", "enable"])
@pytest.mark.parametrize(("version", "named"), [("0.12.0", "host-m1"), ("0.13.0", "the process at this socket")])
def test_a_process_that_does_not_know_the_call_is_named(run_dir, monkeypatch, command, version, named):
    monkeypatch.setattr("swarmlab.serving.lab_service.service_handler", handle_earlier_calls)
    with serve_cluster(run_dir / "s.sock") as cluster:
        cluster.put(a_manager("m1", version=version))
        result = cluster.cli("plugin", command, "zone")
    assert (result.code != Exit.OK, result.out) == (True, "")
    assert f"nothing was changed: 'plugin disable' has no effect on {named}; {REMEDY}" in " ".join(result.err.split())


async def test_a_process_that_ignores_the_change_gets_a_warning(tmp_path, run):
    swarm = SwarmKitModel("w1")
    async with model_engine(tmp_path, swarm) as address, attach(tmp_path, address) as process:
        assert await run(process, "plugin disable affinity") == ("affinity\n", "")
        labels = swarm.configs[NAME]["Spec"]["Labels"]
        entries = json.loads(labels[LABEL])
        [report] = (json.loads(text) for key, text in entries.items() if key.startswith("process."))
        del report["plugins"]  # 0.12.0 does not report them.
        labels[LABEL] = json.dumps(entries | {"process.old": json.dumps(report | {"host": "m3"})})
        warning = f"Warning: zone: 'plugin disable' has no effect on the attach process on m3; {REMEDY}"
        assert await run(process, "plugin disable zone") == ("zone\n", warning)
        assert await run(process, "plugin enable affinity") == ("affinity\n", "")
        assert (await run(process, "plugin ls"))[1] == warning
        assert (await run(process, "plugin ls -o json"))[1] == ""


@pytest.mark.parametrize("command", ["disable", "enable"])
async def test_a_state_that_attach_cannot_store_gets_a_warning(tmp_path, run, command):
    async with engine(tmp_path, configs=(403, {"message": "no"})) as address, attach(tmp_path, address) as process:
        out, err = await run(process, f"plugin {command} zone")
    assert (out, "allow GET /configs" in err) == ("zone\n", True)
    assert err.startswith("Warning: this holds only for this 'swarmlab attach', until it ends: ")


def test_the_list_of_an_unreachable_kubernetes_cluster_is_not_that_of_this_machine(run_dir, monkeypatch):
    monkeypatch.delenv("SWARMLAB_SOCKET", raising=False)
    monkeypatch.setenv("XDG_RUNTIME_DIR", str(run_dir))
    (run_dir / "config").write_text("{")
    monkeypatch.setenv("KUBECONFIG", str(run_dir / "config"))
    result = run_command(["plugin", "ls", "--kube"])
    assert (result.code != Exit.OK, result.out, "is not a kubeconfig" in result.err) == (True, "", True)
