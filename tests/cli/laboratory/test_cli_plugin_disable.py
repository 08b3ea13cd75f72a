"""What `plugin disable`, `enable` and `ls` say if the change does not hold everywhere, or cannot be made."""

import pytest
from attached.swarm.fake_engine import engine
from support.command_line import run_command

from swarmlab.attached.swarm import AttachedSwarm, SwarmConfig
from swarmlab.cli.exit_codes import Exit
from swarmlab.cli.main import build_call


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
