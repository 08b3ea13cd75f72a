"""Managers that return with a new address, an old copy or another history, over real connections and disks.

`tests/sim/test_random_operations.py` searches the orders in which that can happen.
"""

import shutil
from pathlib import Path

import pytest
from swarm_harness import SwarmHarness, a_service

from swarmlab import api
from swarmlab.api import NodeRole
from swarmlab.control_plane.manager.controlapi import create_service, update_cluster
from swarmlab.edges.disk import KeyFile
from swarmlab.edges.tls import credentials

LOCKED = api.SwarmInitRequest(spec=api.ClusterSpec(encryption_config=api.EncryptionConfig(auto_lock_managers=True)))


async def managers(swarm: SwarmHarness, count: int, request: api.SwarmInitRequest | None = None) -> None:
    await swarm.init("m1", request)
    for number in range(2, count + 1):
        await swarm.join(f"m{number}", NodeRole.MANAGER)
    await swarm.until(lambda: all(len(swarm.manager(one).replica.voters) == count for one in swarm.processes), "votes")


async def write(swarm: SwarmHarness, name: str) -> None:
    """Create a service under any leader, and wait until all running managers have it."""

    def has_it(manager: str) -> bool:
        return swarm.is_manager(manager) and name in map(api.name_of, swarm.view(manager).services())

    while not any(map(has_it, swarm.processes)):
        await swarm.until(lambda: swarm.leader, "a manager leads")
        try:
            await swarm.manager(swarm.leader).control_plane.mutate(
                lambda view, ids, now: create_service(view, a_service(0, name), ids, now)
            )
        except api.NotLeader, api.ProposalUnknown, api.ProposalDropped, api.NameConflict:
            continue
    await swarm.until(lambda: all(map(has_it, swarm.processes)), f"all managers have {name}")


async def test_one_of_two_managers_moves(tmp_path: Path) -> None:
    """The new address needs a commit, and the commit needs the new address."""
    async with SwarmHarness(tmp_path) as swarm:
        await managers(swarm, 2)
        await swarm.kill("m2")
        moved = await swarm.start("m2", listen_addr="127.0.0.2:0")
        await moved.wait_for_state(api.DaemonState.ACTIVE)
        await write(swarm, "after")
        await swarm.until(lambda: swarm.addr("m2") in swarm.processes["m1"].status().managers, "the log has it")


async def test_a_manager_without_its_log_gets_a_new_raft_id(tmp_path: Path) -> None:
    async with SwarmHarness(tmp_path) as swarm:
        await managers(swarm, 3)
        before = swarm.manager("m3").replica.member.raft_id
        await swarm.stop("m3")
        shutil.rmtree(tmp_path / "m3/manager")
        await swarm.start("m3")
        await write(swarm, "after")
        assert before in swarm.manager("m3").replica.roster.removed


async def test_a_manager_stores_the_other_managers_again(tmp_path: Path) -> None:
    async with SwarmHarness(tmp_path) as swarm:
        await managers(swarm, 2)
        await swarm.stop("m2")
        (tmp_path / "m2/remotes.json").unlink()
        again = await swarm.start("m2")
        await again.wait_for_state(api.DaemonState.ACTIVE)
        assert swarm.addr("m1") in [peer.addr for peer in again.directory.remotes()]


async def test_a_former_manager_is_refused_on_both_sides_and_stays_stopped(tmp_path: Path) -> None:
    async with SwarmHarness(tmp_path) as swarm:
        await managers(swarm, 2)
        await swarm.stop("m2")
        await swarm.processes["m1"].init(api.SwarmInitRequest(force_new_cluster=True))
        former = await swarm.start("m2")
        await swarm.until(
            lambda: "swarm leave --force" in former.status().error and "recovery" in former.status().error,
            "it says why",
        )
        assert "former-manager-refused" in swarm.events("m1")
        await swarm.stop("m1")
        await swarm.stop("m2")
        former = await swarm.start("m2")
        await former.wait_for_state(api.DaemonState.ACTIVE)
        assert former.manager is None
        assert "a recovery on another manager" in former.status().error
        await former.init(api.SwarmInitRequest(force_new_cluster=True))
        assert not former.status().error


async def test_the_keys_of_a_joining_manager_are_never_written_unsealed(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    written: list[bytes] = []
    replace_file, save = credentials.replace_file, KeyFile._save
    monkeypatch.setattr(credentials, "replace_file", lambda *args: (written.append(args[1]), replace_file(*args)))
    monkeypatch.setattr(KeyFile, "_save", lambda *args: (written.append(args[2] or b"BEGIN PRIVATE KEY"), save(*args)))
    async with SwarmHarness(tmp_path) as swarm:
        await managers(swarm, 2, LOCKED)
    assert any(b"BEGIN ENCRYPTED PRIVATE KEY" in data for data in written)
    assert not any(b"BEGIN PRIVATE KEY" in data for data in written)


@pytest.mark.parametrize("writes", [1, 2])
async def test_one_key_opens_a_manager_after_a_crash_in_a_rotation(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, writes: int
) -> None:
    """The crash comes after the staged key, or after the keys of the log: a copy has the directory of that instant."""
    async with SwarmHarness(tmp_path) as swarm:
        await managers(swarm, 1, LOCKED)
        member = swarm.processes["m1"].member
        assert member is not None
        keys, set_unlock_key = [member.lifecycle.unlock_key], KeyFile.set_unlock_key

        def copy_directory(file: KeyFile, key: bytes, version: int) -> bool:
            if key in keys:
                return set_unlock_key(file, key, version)
            keys.append(key)
            if writes == 2:
                set_unlock_key(file, key, version)
            shutil.copytree(tmp_path / "m1", tmp_path / "copy", ignore=shutil.ignore_patterns("*.sock"))
            return set_unlock_key(file, key, version)

        def rotate(view, ids, now):
            cluster, rotation = view.cluster(), api.KeyRotation(manager_unlock_key=True)
            return update_cluster(view, cluster.id, cluster.meta.version.index, cluster.spec, rotation, ids, now)

        await swarm.until(lambda: swarm.view().cluster().network_bootstrap_keys, "the leader has written the cluster")
        monkeypatch.setattr(KeyFile, "set_unlock_key", copy_directory)
        await swarm.manager("m1").control_plane.mutate(rotate)
        await swarm.until(lambda: len(keys) == 2, "the key is rotated")
        await swarm.stop("m1")
        copy = await swarm.start("copy")
        await copy.wait_for_state(api.DaemonState.LOCKED)
        await copy.unlock(api.unlock_key_text(keys[writes - 1]))
        await swarm.until(lambda: copy.is_leader and copy.member.lifecycle.unlock_key == keys[1], "it has the new key")
        assert not copy.directory.has_staged_key()
