"""A cluster whose strategy changes at run time, and a plugin that hangs."""

import asyncio
from pathlib import Path

import pytest
from msgspec.structs import replace
from own_cluster.local_cluster.test_embedded_cluster import deploy, runs, spec, until
from support.command_line import run_command
from support.waiting import wait_until

from swarmlab.api import Annotations, InvalidSpec
from swarmlab.cli.main import build_call
from swarmlab.control_plane.manager.controlapi import choose_strategy
from swarmlab.own_cluster.local_cluster import EmbeddedCluster, EmbeddedConfig
from swarmlab.plugin_host.discovery.registry import STRATEGY_LABEL
from swarmlab.sim import running_by_node


def config(folder: Path, **more: object) -> EmbeddedConfig:
    return EmbeddedConfig(workers=3, executor="sim", state_dir=folder / "state", **more)  # type: ignore[arg-type]


def spread_of(cluster: EmbeddedCluster, name: str) -> list[int]:
    """Return the number of the service's tasks on each node that has any, largest first."""
    return sorted(running_by_node(cluster.view)[name].values(), reverse=True)


async def test_a_choice_holds_at_once_and_over_a_restart(tmp_path: Path) -> None:
    async with EmbeddedCluster(config(tmp_path)) as cluster:
        await deploy(cluster, spec(3, "level"))
        await until(cluster, runs(3))
        assert spread_of(cluster, "level") == [1, 1, 1]
        await cluster.mutate(lambda view, _, now: choose_strategy(view, "", "binpack", "me", now))
        assert [one.name for one in cluster.lab.chosen_strategies()] == ["binpack"]
        await deploy(cluster, spec(3, "packed"))
        await until(cluster, runs(6))
        assert spread_of(cluster, "packed") == [3]
        labelled = spec(1, "odd")
        labelled = replace(labelled, annotations=Annotations("odd", {STRATEGY_LABEL: "bimpack"}))
        with pytest.raises(InvalidSpec, match="did you mean binpack"):
            await deploy(cluster, labelled)
        assert cluster.status().strategy == "binpack"
    async with EmbeddedCluster(config(tmp_path, strategy="random")) as cluster:
        assert cluster.status().strategy == "binpack"
        [chosen] = cluster.lab.chosen_strategies()
        assert (chosen.source, chosen.name, chosen.by.partition(" ")[0]) == ("cluster", "binpack", "me")


async def test_a_reload_starts_regular_calls_in_a_quiet_cluster(tmp_path: Path) -> None:
    file, called = tmp_path / "mine.py", tmp_path / "schedule"
    head = "from swarmlab.plugin import *\n@hookimpl\n"
    file.write_text(f"{head}def swarmlab_filter(): ...")
    async with EmbeddedCluster(config(tmp_path, plugins=(str(file),))) as cluster:
        await deploy(cluster, spec(3))
        await until(cluster, runs(3))
        hook = f"def swarmlab_rebalance(trigger): open('{tmp_path}/' + trigger.kind, 'w').close()"
        file.write_text(f"{head}{hook}\nrebalance_every = SECOND")
        cluster.lab.reload("", "me")
        await asyncio.to_thread(wait_until, called.exists, lambda: "the hook is not called")


async def test_a_filter_that_sleeps_for_ever_holds_up_one_decision(tmp_path: Path) -> None:
    """The filter's circuit breaker opens, the tasks run after its reload, and the cluster stops as usual."""
    file = tmp_path / "sleepy.py"
    sleepers = tmp_path / "sleepers"
    file.write_text(
        "import os, time\nfrom swarmlab.plugin import hookimpl\n\n@hookimpl\ndef swarmlab_filter():\n"
        f"    with open('{sleepers}', 'a') as file: print(os.getpid(), file=file)\n"
        "    time.sleep(3600)\n"
    )
    async with EmbeddedCluster(config(tmp_path, plugins=(str(file),))) as cluster:
        await deploy(cluster, spec(3))
        await until(cluster, lambda it: any("took longer than 1 s" in task.status.err for task in it.view.tasks()))
        (row,) = [row for row in cluster.lab.plugins() if row.name == "sleepy"]
        assert [(fault.hook, fault.state) for fault in row.faults] == [("swarmlab_filter", "open")]
        names = [event.name for event in cluster.lab.events() if event.name.startswith("plugin-")]
        assert names == ["plugin-failed", "plugin-left-out"]
        [sleeper] = sleepers.read_text().split()
        file.write_text(file.read_text().replace("time.sleep(3600)", "return None"))
        assert cluster.lab.reload("", "me") == ("sleepy",)
        (row,) = [row for row in cluster.lab.plugins() if row.name == "sleepy"]
        assert row.faults == ()
        await until(cluster, runs(3))
    wait_until(lambda: not Path("/proc", sleeper).exists(), lambda: "the filter still sleeps")


async def test_a_slow_filter_works_with_a_raised_timeout(tmp_path: Path) -> None:
    file = tmp_path / "slow.py"
    file.write_text("import time\nfrom swarmlab.plugin import *\n@hookimpl\ndef swarmlab_filter(): time.sleep(1.2)")
    options = build_call(["--hook-timeout", "5s"]).options
    async with EmbeddedCluster(config(tmp_path, plugins=(str(file),), hook_timeout=options.hook_timeout)) as cluster:
        await deploy(cluster, spec(1))
        await until(cluster, runs(1))
        assert not any(row.faults for row in cluster.lab.plugins())


@pytest.mark.parametrize("value", ["0", "5001ms"])
def test_the_timeout_of_hooks_has_limits(value: str) -> None:
    result = run_command(["--hook-timeout", value])
    assert (result.code, "wanted: above 0 and up to 5s" in " ".join(result.err.split())) == (2, True)


async def test_a_filter_with_a_slow_import_holds_after_another_plugin_has_crashed(tmp_path: Path) -> None:
    head = "import os, time\nfrom swarmlab.plugin import *\n"
    heavy, fragile = tmp_path / "heavy.py", tmp_path / "fragile.py"
    heavy.write_text(f"{head}time.sleep(1.5)\n@hookimpl\ndef swarmlab_filter(node): return node.name == 'w2'")
    fragile.write_text(
        f"{head}@hookimpl\ndef swarmlab_score(task, node): return task.service == 'once' and os._exit(3)"
    )
    async with EmbeddedCluster(config(tmp_path, plugins=(str(heavy), str(fragile)))) as cluster:
        await deploy(cluster, spec(1, "once"))
        await until(cluster, runs(1))
        await deploy(cluster, spec(3))
        await until(cluster, runs(4))
        assert running_by_node(cluster.view)["web"] == {"w2": 3}
        assert [row.name for row in cluster.lab.plugins() if row.faults] == ["fragile"]
