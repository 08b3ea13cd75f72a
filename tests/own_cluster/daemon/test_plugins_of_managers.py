"""Three daemons with a plugin's hard rule: it fails, is disabled, and is added and removed one manager at a time."""

import asyncio
import json
import os
from subprocess import PIPE, STDOUT
from types import SimpleNamespace

import pytest
from msgspec.structs import replace
from own_cluster.daemon.swarm_harness import SwarmHarness, a_service
from support.command_line import SWARMLAB

from swarmlab import api
from swarmlab.cli.diagnosis import doctor_checks
from swarmlab.cli.laboratory.plugin.commands import state_of
from swarmlab.control_plane.manager.policy import find_failed_reloads, read_policy
from swarmlab.control_plane.node import policy_keeper

pytestmark = pytest.mark.slow

MANAGERS = ("m1", "m2", "m3")
RULE = """
from pathlib import Path

from swarmlab.plugin import hookimpl

assert not Path(__file__).with_name("typo").exists()

@hookimpl
def swarmlab_affinity(service):
    return "node.hostname==" + service.labels["host"]
"""


class PluginSwarm(SwarmHarness):
    """The managers in `holders` start with the plugin `pin`."""

    holders = frozenset()

    async def start(self, name, **config):
        file = self.folder / "pin.py"
        file.write_text(RULE)
        # A busy machine must not cause an election.
        return await super().start(name, plugins=(str(file),) if name in self.holders else (), tick_ms=300, **config)

    async def restart(self, name):
        address = self.addr(name)
        await self.stop(name)
        await self.start(name, listen_addr=address)
        await self.until(lambda: self.leader and self.voters(self.leader) == 3, f"{name} is back")

    async def deploy(self, name, **labels):
        """Create a service with a task for each node, and return its tasks once the scheduler has decided."""
        await self.until(lambda: self.leader, "a manager leads")
        spec = replace(a_service(4, name), annotations=api.Annotations(name, labels))
        async with self.client(self.leader) as client:
            await client.create_service(spec)
        await self.until(
            lambda: any(each.node_id or each.status.err for each in self.tasks(name)), f"{name} is decided"
        )

    def tasks(self, name):
        return [task for task in self.view("m2").tasks() if task.service_annotations.name == name]

    async def find_hosts(self, name):
        await self.until(lambda: sum(bool(task.node_id) for task in self.tasks(name)) >= 4, f"{name} has nodes")
        return {api.node_name(self.view("m2").node(task.node_id)) for task in self.tasks(name) if task.node_id}

    async def type(self, line, at):
        environment = {**os.environ, "SWARMLAB_SOCKET": str(self.processes[at].socket)}
        command = await asyncio.create_subprocess_exec(
            *SWARMLAB, *line.split(), env=environment, stdout=PIPE, stderr=STDOUT
        )
        output = (await command.communicate())[0].decode()
        assert command.returncode == 0, output
        return output

    async def elect(self):
        old = self.leader
        self.manager(old).replica.transfer()
        await self.until(
            lambda: self.leader not in ("", old) and self.manager(self.leader).manager.is_leader, "a leader"
        )


async def test_a_first_failure_holds_tasks_and_a_disabled_plugin_survives_an_election(tmp_path):
    async with PluginSwarm(tmp_path) as swarm:
        swarm.holders = MANAGERS
        await swarm.three()
        await swarm.deploy("cache")
        assert all("run 'swarmlab plugin disable pin'" in task.status.err for task in swarm.tasks("cache"))

        assert await swarm.type("plugin disable pin", "m1") == "pin\n"
        assert await swarm.find_hosts("cache")
        await swarm.elect()
        await swarm.deploy("web", host="nowhere")
        assert await swarm.find_hosts("web")
        assert "disabled" in await swarm.type("plugin ls", "m3")

        await swarm.type("plugin enable pin", "m3")
        await swarm.deploy("mail", host="w1")
        assert await swarm.find_hosts("mail") == {"w1"}


async def test_a_failed_reload_shows_on_each_manager_and_ends_by_itself(tmp_path, monkeypatch):
    monkeypatch.setattr(policy_keeper, "_IMPORT_PAUSE", api.seconds(0.5))

    async def fail_reload(*managers):
        (tmp_path / "typo").touch()
        for name in managers:
            async with swarm.client(name) as client:
                effect = "all new tasks stay pending" if name == swarm.leader else "no effect on the cluster until"
                with pytest.raises(api.PluginError, match=f"the old code no longer loads either.*{effect}"):
                    await client.reload_plugin("pin", by="me")
        await until_unloaded(*managers)

    async def until_unloaded(*managers):
        nodes = swarm.manager("m1").manager
        await swarm.until(
            lambda: tuple(api.node_name(node) for node, *_ in find_failed_reloads(nodes.view.nodes())) == managers,
            "it is reported",
        )

    async def find_reports():
        """Return the remedies of doctor, the rows with an error, and the number of managers that the gauge names."""
        view = swarm.view("m1")
        async with swarm.client("m1") as client:
            facts = SimpleNamespace(
                clusters=[view.cluster()],
                nodes=view.nodes(),
                plugins=await client.plugins(),
                violations=(),
                resources=(),
            )
        rows = json.loads(await swarm.type("plugin ls -o json", "m3"))
        keeper = policy_keeper.PolicyKeeper(None, "")
        keeper._view = view
        [gauge] = keeper.metrics_snapshot().values()
        return (
            [each.remedy for each in doctor_checks._plugins(facts)],
            [row["name"] for row in rows if row.get("error")],
            len(gauge),
        )

    async with PluginSwarm(tmp_path) as swarm:
        swarm.holders = MANAGERS
        await swarm.three()
        await fail_reload("m2", "m3")
        (tmp_path / "typo").unlink()
        [row] = [row for row in json.loads(await swarm.type("plugin ls -o json", "m3")) if row["name"] == "pin"]
        remedy = "fix the cause, and run 'swarmlab plugin reload pin' on m2, m3"
        assert row["error"].startswith("not loaded on m2, m3: raised on import: AssertionError")
        assert (row["error"].count("AssertionError"), row["error"].endswith(remedy)) == (1, True)
        assert state_of(api.PluginInfo(name="pin", kind="plugin", error=row["error"])) == "not loaded on m2, m3"
        assert await find_reports() == ([remedy], ["pin"], 2)
        await swarm.type("plugin disable pin", "m1")
        assert await find_reports() == (["once it works, run 'swarmlab plugin enable pin'"], [], 0)
        await swarm.type("plugin enable pin", "m1")

        await swarm.elect()
        await swarm.deploy("db", host="w1")
        assert await swarm.find_hosts("db") == {"w1"}
        [follower] = {"m2", "m3"} - {swarm.leader}
        await until_unloaded(follower)

        await fail_reload("m2", "m3")
        await swarm.deploy("web", host="w1")
        assert not any(task.node_id for task in swarm.tasks("web"))
        (tmp_path / "typo").unlink()
        assert await swarm.find_hosts("web") == {"w1"}
        assert swarm.events(swarm.leader).count("plugin-restored") == 2


async def test_placement_goes_on_while_a_plugin_is_added_and_removed_one_manager_at_a_time(tmp_path):
    async with PluginSwarm(tmp_path) as swarm:
        await swarm.three()
        # The leader comes last, so it lacks the file that the others have.
        for name in ("m2", "m3"):
            swarm.holders |= {name}
            await swarm.restart(name)
        await swarm.until(lambda: swarm.leader in ("m2", "m3"), "m1 has transferred the lead")
        assert "leader-lacks-plugin" in swarm.events("m1")
        await swarm.deploy("db", host="w1")
        assert await swarm.find_hosts("db") == {"w1"}

        # m1 is now as the first manager of a removal. It may win any election.
        swarm.manager(swarm.leader).replica.transfer([swarm.node("m1").id])
        await swarm.until(lambda: swarm.events("m1").count("leader-lacks-plugin") == 2, "m1 leads")
        await swarm.until(lambda: swarm.leader in ("m2", "m3"), "m1 has transferred the lead again")
        for name in ("m2", "m3"):
            swarm.holders -= {name}
            await swarm.restart(name)
            await swarm.deploy(f"after-{name}", host="w1")
            assert await swarm.find_hosts(f"after-{name}")
        assert read_policy(swarm.view("m2").cluster()).policy.rules == ("pin",), "no manager has other flags"
        await swarm.type("plugin disable pin", "m2")
