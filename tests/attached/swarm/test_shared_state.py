"""Settings, pauses and halts in the swarm, with several processes."""

import asyncio
import json
import subprocess
import sys
from contextlib import asynccontextmanager
from itertools import count

import msgspec
import pytest
from attached.swarm.fake_engine import MANAGER, engine, model_engine
from attached.swarm.swarmkit_model import PINNED, SwarmKitModel
from msgspec.structs import replace
from support.waiting import until

from swarmlab import api
from swarmlab.attached.swarm import AttachedSwarm, SwarmConfig
from swarmlab.attached.swarm.state_config import LABEL, NAME, StateConfig
from swarmlab.edges.docker import Engine
from swarmlab.edges.grpc.client import Client
from swarmlab.scheduling.rebalancer.settings import RebalancerSettings
from swarmlab.scheduling.rebalancer.state import RebalancerState, load_state, state_changes
from swarmlab.scheduling.scheduler.plugin_state import PluginState, load_plugin_state, save_plugin_state
from swarmlab.serving import shared_state


@pytest.fixture
def swarm():
    return SwarmKitModel("w1", "w2", "w3")


@pytest.fixture
async def start(tmp_path, swarm, monkeypatch):
    """Starts `attach` on the named manager, or without one a single command. Tests synchronize them by hand."""
    monkeypatch.setattr(shared_state, "POLL_SECONDS", 3600)
    numbers = count()

    @asynccontextmanager
    async def run(manager="", **fields):
        fields |= {"state_dir": tmp_path / manager} if manager else {"failures_dir": tmp_path / "run"}
        config = SwarmConfig(socket=tmp_path / f"{next(numbers)}.sock", docker=address, **fields)
        async with AttachedSwarm(config) as process, Client(config.socket) as client:
            yield process, client

    async with model_engine(tmp_path, swarm) as address:
        yield run


async def read_state(process):
    await process.shared.synchronize()
    return load_state(process.core.view)


def change(process, **fields):
    process.core.store.commit(state_changes(process.core.view, lambda state: replace(state, **fields)))


def labels_of(swarm):
    return swarm.configs[NAME]["Spec"]["Labels"]


async def test_the_next_manager_has_the_state_and_an_outdated_file_does_not_undo_it(start):
    async with start("m1", auto=True, settings={"shared": "/mnt/a"}) as (process, client):
        await client.rebalance_configure({"allow": "one-replica"})
        await client.hold_pause("ci", "release")
        change(process, halted="a stop", turns_end=7)
    async with start("m2") as (process, client):
        state = await read_state(process)
        assert state.settings == RebalancerSettings(mode="plan", allow="one-replica")
        assert (state.paused, state.halted, state.turns_end) == ("[holder ci] release", "a stop", 7)
        await client.rebalance_resume()
        await client.rebalance_configure({"allow": ""})
    async with start("m1") as (process, _):
        state = await read_state(process)
        assert (state.settings.allow, state.blocking_reason) == ("", "")


async def test_only_the_first_state_file_of_an_earlier_release_is_taken_over(start, tmp_path):
    for manager in ("m1", "m2"):
        (tmp_path / manager).mkdir(0o700)
        old = RebalancerState(settings=RebalancerSettings(shared=f"/{manager}"), paused=manager)
        (tmp_path / manager / "rebalancer.json").write_bytes(msgspec.json.encode(old))
    for manager, wanted in (("m3", ("", "")), *((name, ("/m1", "m1")) for name in ("m1", "m2", "m3"))):
        async with start(manager) as (process, _):
            state = await read_state(process)
            assert (state.settings.shared, state.paused) == wanted


async def test_a_flag_hides_a_stored_setting_only_while_its_process_runs(start):
    async with start("m1", auto=True) as (service, client):
        await client.rebalance_configure({"allow": "one-replica"})
        async with start("m2", trial=True, settings={"allow": "unknown-image"}) as (trial, _):
            assert (await read_state(trial)).settings == RebalancerSettings(mode="trial", allow="unknown-image")
            assert (await read_state(service)).settings == RebalancerSettings(mode="auto", allow="one-replica")
    async with start("m2") as (process, _):
        assert (await read_state(process)).settings.allow == "one-replica"


async def test_a_command_shows_and_changes_the_service_but_never_moves_by_itself(start):
    async with start("m1", auto=True, settings={"allow": "one-replica"}) as (service, _), start() as (command, client):
        status = await client.rebalance_status()
        assert (status.mode, status.settings["allow"]) == ("auto", "one-replica")
        await client.rebalance_configure({"allow": ""})
        assert (await read_state(service)).settings == RebalancerSettings(mode="auto")
        for mode in ("plan", "auto"):
            await client.rebalance_configure({"mode": mode})
            assert (await client.rebalance_status()).mode == (await read_state(service)).settings.mode == mode
            assert load_state(command.core.view).settings.mode == "plan"


@pytest.mark.slow
async def test_a_pause_from_the_host_is_confirmed_only_after_the_last_move(start, swarm):
    web = swarm.create("web", 2, 1, 0, ContainerSpec={"Image": PINNED})
    swarm.services[web]["Spec"]["UpdateConfig"] = {"Monitor": api.seconds(0.1)}
    swarm.hanging.add("w3")

    async def is_at_rest():
        for process in (service, command):
            await process.shared.synchronize()
        return not (await client.rebalance_status()).moving

    async with start("m1") as (service, own), start() as (command, client):
        await client.hold_pause("ci")
        assert (await client.rebalance_status()).moving, "the service has not read the pause"
        await own.rebalance_apply(api.RebalanceOrder())
        await until(lambda: swarm.read_on("w3")[1], pause=0.05)
        assert [await is_at_rest() for _ in range(3)] == [False] * 3
        swarm.hanging.clear()
        await until(is_at_rest, pause=0.05)
        assert swarm.spread("web") == (1, 1, 1)


async def test_removing_the_state_file_ends_no_pause(start, tmp_path):
    async with start("m1") as (_, client):
        await client.rebalance_pause("holidays")
    (tmp_path / "m1" / "rebalancer.json").unlink()
    async with start("m1") as (process, _):
        assert (await read_state(process)).paused == "holidays"


@pytest.mark.parametrize(("status", "kept"), [(200, ""), (403, "/srv")], ids=["another id", "id withheld"])
async def test_the_state_directory_of_another_swarm_is_ignored(start, swarm, monkeypatch, status, kept):
    async with start("laptop") as (_, client):
        await client.rebalance_configure({"shared": "/srv"})
    swarm.configs.clear()
    monkeypatch.setitem(MANAGER, "/swarm", (status, {"ID": "s2", "Spec": {"Name": "default"}}))
    async with start("laptop") as (process, _):
        assert (await read_state(process)).settings.shared == kept


@pytest.mark.parametrize("is_trial", [False, True])
async def test_an_old_file_waives_no_check_of_another_process(start, tmp_path, is_trial):
    (tmp_path / "old").mkdir(0o700)
    (tmp_path / "old" / "rebalancer.json").write_text('{"settings": {"shared": "/srv"}}')
    first, second = (start("old", trial=True), start("m1")) if is_trial else (start("m1"), start("old"))
    async with first as (one, _), second as (other, _):
        assert [(await read_state(each)).settings.shared for each in (one, other)] == ["", ""]


async def test_a_command_shows_the_flags_of_a_dry_run_but_does_not_apply_them(start):
    async with start("m1"):
        pass
    async with start("m2", trial=True, settings={"shared": "/srv"}), start() as (command, client):
        assert (await client.rebalance_status()).settings["shared"] == "/srv"
        assert (await read_state(command)).settings.shared == ""
        assert not command.shared.attached_host, "it confirms no pause"


async def test_concurrent_holders_are_all_kept(start):
    async with start("m1") as (service, a), start() as (_, b), start() as (_, c):
        await asyncio.gather(a.hold_pause("a"), b.hold_pause("b"), c.hold_pause("c"))
        await asyncio.gather(a.release_pause("b"), b.hold_pause("d"))
        assert sorted((await read_state(service)).pauses.held) == ["a", "c", "d"]


async def test_a_command_does_not_bring_back_a_halt_that_it_has_seen(start):
    async with start("m1") as (service, client):
        async with start() as (command, _):
            change(command, halted="a stop")
        assert (await read_state(service)).halted == "a stop"
        await client.rebalance_resume()
        async with start() as (command, _):
            assert (await read_state(command)).halted == ""


async def test_a_process_that_was_taken_for_dead_keeps_its_flags(start, swarm, monkeypatch):
    async with start("m1", settings={"only-labelled": "true"}) as (first, _):
        monkeypatch.setattr(shared_state, "EXPIRY", 0)
        async with start("m2"):
            assert "only-labelled" not in labels_of(swarm)[LABEL]
        assert (await read_state(first)).settings == RebalancerSettings(mode="plan", only_labelled=True)


async def test_a_failed_write_is_an_error_for_a_command_and_is_repeated_by_attach(start, monkeypatch):
    async def fail(*_):
        raise api.ExecutorError("no leader")

    with monkeypatch.context() as patch:
        async with start("m1") as (_, own), start() as (_, client):
            patch.setattr(StateConfig, "write", fail)
            with pytest.raises(api.Precondition, match=r"not stored.*no leader"):
                await client.hold_pause("lost")
            await own.rebalance_pause("kept")
            assert "no leader" in (await own.rebalance_status()).storage_error
    async with start("m1"), start("m2") as (process, _):
        assert (await read_state(process)).paused == "kept"


async def test_unknown_entries_are_preserved_and_invalid_ones_are_refused(start, swarm):
    later = {"setting.future": "1", "state.future": "2", "future": "3"}
    async with start("m1") as (_, client):
        labels_of(swarm)[LABEL] = json.dumps(later)
        await client.rebalance_pause("")
    assert later.items() <= json.loads(labels_of(swarm)[LABEL]).items()
    labels_of(swarm)[LABEL] = '{"setting.window": "soon"}'
    with pytest.raises((api.StateError, ExceptionGroup)) as raised:
        async with start("m2"):
            pass
    assert "swarmlab-state cannot be decoded: window" in str(api.single_exception(raised.value))


async def test_a_write_after_that_of_another_process_is_refused(tmp_path, swarm):
    async with model_engine(tmp_path, swarm) as address:
        one, other = StateConfig(client := Engine(address)), StateConfig(client)
        for text in ("created", "updated"):
            assert await one.read() == await other.read()
            assert (await one.write(text), await other.write("late")) == (True, False)
        await client.close()
    assert labels_of(swarm)[LABEL] == "updated"


@pytest.mark.slow
@pytest.mark.parametrize("is_trial", [True, False])
async def test_a_dry_run_warns_that_its_settings_are_shared(start, is_trial):
    async with start("m1", auto=True), start("m2", trial=is_trial) as (process, _):
        words = sys.executable, "-m", "swarmlab", "rebalance", "set", "shared=/srv", f"--socket={process.config.socket}"
        done = await asyncio.to_thread(subprocess.run, words, capture_output=True, text=True)
    assert (done.returncode, "settings apply to each 'swarmlab attach'" in done.stderr) == (0, is_trial)


async def test_commands_and_dry_runs_create_nothing(start, swarm):
    async with start("m1", trial=True), start():
        pass
    assert not swarm.configs


async def test_behind_a_proxy_without_configs_the_file_keeps_the_state(tmp_path):
    async with engine(tmp_path, configs=(403, {"message": "no"})) as address:
        config = SwarmConfig(socket=tmp_path / "s.sock", docker=address, state_dir=tmp_path / "state")
        for wanted in ("", "holidays"):
            async with AttachedSwarm(config), Client(config.socket) as client:
                status = await client.rebalance_status()
                assert (status.paused, "allow GET /configs" in status.storage_error) == (wanted, True)
                await client.rebalance_pause("holidays")


async def test_a_command_disables_a_plugin_of_attach_on_all_managers(start):
    async with start("m1", plugins=("zone",)) as (service, _), start() as (_, client):
        with pytest.raises(api.PluginError, match="Its plugins: affinity, zone"):
            await client.disable_plugin("zones")
        await client.disable_plugin("zone", by="ann@m2")
        assert [row.name for row in await client.plugins() if row.disabled_by] == ["zone"]
        await service.shared.synchronize()
        assert service.registry.hooks.limits == ()
    for manager in ("m1", "m2"):
        async with start(manager, plugins=("zone",)) as (process, _):
            assert process.registry.hooks.limits == ()
    async with start("m2") as (_, client):
        await client.enable_plugin("zone")
    async with start("m1", plugins=("zone",)) as (process, _):
        assert len(process.registry.hooks.limits) == 1


async def test_a_report_without_plugins_has_the_field(start):
    """Otherwise 0.13.0 warns that this process ignores `plugin disable`."""
    async with start("m1") as (_, client):
        report = shared_state.ProcessReport("m1", 0, True, await client.rebalance_status())
    assert json.loads(msgspec.json.encode(report))["plugins"] == []


@pytest.mark.parametrize("is_trial", [False, True])
async def test_the_next_process_has_the_hard_terms_unless_a_dry_run_has_found_them(start, is_trial):
    state = PluginState(hard_terms={"pairs": {"db": ("cache",)}})
    async with start("m1", trial=is_trial) as (process, _):
        process.core.store.commit(save_plugin_state(process.core.view, state))
    async with start("m2") as (process, _):
        assert load_plugin_state(process.core.view) == (PluginState() if is_trial else state)


async def test_a_command_disables_no_plugin_while_attach_is_down(start):
    async with start("m1", plugins=("zone",)):
        pass
    async with start() as (_, client):
        with pytest.raises(api.Precondition, match="no 'swarmlab attach' runs for this cluster"):
            await client.disable_plugin("zone")
