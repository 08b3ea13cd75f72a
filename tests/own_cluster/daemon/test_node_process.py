"""One daemon: creates, joins and leaves swarms, is locked, restarts, is removed."""

import asyncio
import json
import logging
import re
import socket
from pathlib import Path

import pytest
from msgspec.structs import replace
from own_cluster.daemon.swarm_harness import SwarmHarness, a_service
from support.command_line import SWARMLAB
from support.waiting import PATIENCE_SECONDS

from swarmlab.api import (
    SECOND,
    Annotations,
    Availability,
    CAConfig,
    ClusterSpec,
    ContainerSpec,
    DaemonState,
    DispatcherConfig,
    EncryptionConfig,
    ExecutorError,
    Instant,
    InvalidSpec,
    KeyRotation,
    NodeId,
    NodeRole,
    NodeState,
    NotFound,
    Precondition,
    RaftConfig,
    RestartCondition,
    RestartPolicy,
    StateError,
    SwarmInitRequest,
    SwarmJoinRequest,
    TaskSpec,
    TaskState,
    is_dead,
    seconds,
    unlock_key_text,
)
from swarmlab.edges.disk import check_space
from swarmlab.edges.tls.credentials import CertificateDirectory, Credentials
from swarmlab.own_cluster.daemon import swarm_member
from swarmlab.own_cluster.daemon.state_directory import addresses_of
from swarmlab.own_cluster.executors.process import ProcessExecutor

LOCKING = ClusterSpec(encryption_config=EncryptionConfig(auto_lock_managers=True))


def modes(folder: Path) -> dict[str, str]:
    """Return {path below `folder`: its mode} of every file, socket and directory."""
    return {
        path.relative_to(folder).as_posix(): oct(path.lstat().st_mode & 0o777) for path in sorted(folder.rglob("*"))
    }


def state_of(swarm: SwarmHarness, node_id: NodeId) -> NodeState:
    """Return the state of that node, from m1."""
    node = swarm.view().node(node_id)
    assert node is not None
    return node.status.state


def contents(folder: Path) -> bytes:
    """Return the content of all files below `folder`."""
    return b"".join(path.read_bytes() for path in sorted(folder.rglob("*")) if path.is_file())


async def test_a_process_serves_its_socket_before_it_belongs_to_a_swarm(tmp_path: Path) -> None:
    async with SwarmHarness(tmp_path) as swarm:
        await swarm.start("a")
        async with swarm.client("a") as client:
            status = await client.node_process()
            assert (status.state, status.node_id, status.hostname) == (DaemonState.INACTIVE, "", "a")
            with pytest.raises(Precondition, match="Use 'swarmlab swarm init' or 'swarmlab swarm join'"):
                await client.list_services()
            with pytest.raises(Precondition, match="not part of a swarm"):
                await client.swarm_leave()
            with pytest.raises(Precondition, match="swarm is not locked"):
                await client.swarm_unlock("SWMKEY-1-x")
            with pytest.raises(InvalidSpec, match="advertise address: 'nowhere'"):
                await client.swarm_init(SwarmInitRequest(advertise_addr="nowhere"))


async def test_a_new_swarm_has_the_requested_settings(tmp_path: Path) -> None:
    async with SwarmHarness(tmp_path) as swarm:
        await swarm.start("m1")
        async with swarm.client() as client:
            answer = await client.swarm_init(
                SwarmInitRequest(
                    availability=Availability.PAUSE,
                    default_addr_pool=("10.20.0.0/16",),
                    subnet_size=26,
                    spec=ClusterSpec(
                        annotations=Annotations(labels={"team": "blue"}),
                        dispatcher=DispatcherConfig(seconds(2)),
                        raft=RaftConfig(log_entries_for_slow_followers=1200),
                        ca_config=CAConfig(force_rotate=7),
                    ),
                )
            )
            (cluster,) = await client.list_clusters()
            (node,) = await client.list_nodes()
            status = await client.node_process()
            with pytest.raises(Precondition, match="already part of a swarm"):
                await client.swarm_init(SwarmInitRequest())
        assert (answer.node_id, answer.cluster_id) == (node.id, cluster.id) == (status.node_id, status.cluster_id)
        assert cluster.spec.annotations == Annotations("default", {"team": "blue"})
        assert cluster.spec.dispatcher.heartbeat_period == seconds(2)
        assert (cluster.spec.raft.snapshot_interval, cluster.spec.raft.log_entries_for_slow_followers) == (10000, 1200)
        # The root is new, so it is not rotated.
        assert (cluster.spec.ca_config.force_rotate, cluster.root_ca.root_rotation) == (7, None)
        assert (cluster.defaultAddressPool, cluster.subnetSize) == (("10.20.0.0/16",), 26)
        assert (node.spec.availability, node.role, node.status.state) == (
            Availability.PAUSE,
            NodeRole.MANAGER,
            NodeState.READY,
        )
        assert node.manager_status is not None
        assert (node.manager_status.leader, node.manager_status.addr) == (True, status.advertise_addr)
        assert (status.role, status.state, status.leader_addr) == (
            NodeRole.MANAGER,
            DaemonState.ACTIVE,
            status.advertise_addr,
        )


async def test_a_worker_joins_runs_tasks_and_leaves(tmp_path: Path) -> None:
    async with SwarmHarness(tmp_path, "process") as swarm:
        await swarm.init()
        await swarm.join("w1")
        node_id = swarm.processes["w1"].status().node_id
        async with swarm.client() as client:
            node = swarm.node("m1")
            drain = replace(node.spec, availability=Availability.DRAIN)
            await client.update_node(node.id, node.meta.version.index, drain)
            service = await client.create_service(a_service(2))
            await swarm.until(lambda: list(swarm.running("m1").values()) == [node_id] * 2, "two tasks run on w1")
            async with swarm.client("w1") as worker:
                with pytest.raises(Precondition, match="Worker nodes can't be used to view or modify cluster state"):
                    await worker.list_nodes()
                await worker.swarm_leave()
                assert (await worker.node_process()).state is DaemonState.INACTIVE
            left = ["docker.sock", "lock", "memberships.json", "relay", "swarmlab.sock"]
            assert sorted(path.name for path in (tmp_path / "w1").iterdir()) == left
            await swarm.until(lambda: state_of(swarm, node_id) is not NodeState.READY, "m1 noticed")
            await client.remove_service(service.id)


async def test_a_worker_reports_that_no_manager_answers(tmp_path: Path) -> None:
    """With the time of the last answer, also on the command line and in the health check."""
    async with SwarmHarness(tmp_path) as swarm:
        await swarm.init()
        worker = await swarm.join("w1")
        assert worker.status().error == ""
        await swarm.kill("m1")
        await swarm.until(lambda: worker.status().error, "w1 noticed")
        error = worker.status().error
        assert re.fullmatch(r"no manager answers this node since \d{4}-\d\d-\d\dT\d\d:\d\d:\d\dZ", error)
        assert worker.checks()["session"] == error
        words = (*SWARMLAB, "--socket", str(tmp_path / "w1" / "swarmlab.sock"), "swarm", "status")
        status = await asyncio.create_subprocess_exec(*words, stdout=asyncio.subprocess.PIPE)
        assert error in (await status.communicate())[0].decode()


async def test_a_node_without_a_valid_token_cannot_join(tmp_path: Path) -> None:
    """The messages name the fault, and never contain a secret."""
    async with SwarmHarness(tmp_path) as swarm:
        await swarm.init()
        outsider = await swarm.start("x")
        token = swarm.token(NodeRole.WORKER)
        wrong_root = re.sub(r"SWMTKN-1-.", "SWMTKN-1-" + ("1" if token[9] == "0" else "0"), token)
        wrong_secret = token[:-4] + ("aaaa" if token[-4:] != "aaaa" else "bbbb")

        async def attempt(text: str) -> str:
            with pytest.raises(InvalidSpec) as error:
                await outsider.join(SwarmJoinRequest(remote_addrs=(swarm.addr("m1"),), token=text))
            assert token[-25:] not in str(error.value)
            assert outsider.status().state is DaemonState.INACTIVE
            return str(error.value)

        assert "join token" in await attempt("nonsense")
        assert "the token belongs to another cluster" in await attempt(wrong_root)
        assert "mistyped, or rotated since" in await attempt(wrong_secret)
        async with swarm.client() as client:
            (cluster,) = await client.list_clusters()
            rotation = KeyRotation(worker_join_token=True)
            await client.update_cluster(cluster.id, cluster.meta.version.index, cluster.spec, rotation)
        assert "mistyped, or rotated since" in await attempt(token)
        fresh = swarm.token(NodeRole.WORKER)
        assert fresh != token
        await outsider.join(SwarmJoinRequest(remote_addrs=(swarm.addr("m1"),), token=fresh))
        assert outsider.status().role is NodeRole.WORKER


async def test_a_restart_goes_on_with_everything(tmp_path: Path) -> None:
    """Identity, address, cluster and services stay. Simulated tasks end with the process, and are replaced."""
    async with SwarmHarness(tmp_path) as swarm:
        await swarm.init()
        await swarm.join("w1")
        async with swarm.client() as client:
            await client.create_service(a_service(4))
        await swarm.until(lambda: len(swarm.running("m1")) == 4, "four tasks run")
        before = [swarm.processes[name].status() for name in ("m1", "w1")]
        for name in ("w1", "m1"):
            await swarm.stop(name)
        for name in ("m1", "w1"):
            await swarm.start(name)
            await swarm.processes[name].wait_for_state(DaemonState.ACTIVE)
        after = [swarm.processes[name].status() for name in ("m1", "w1")]
        assert [(one.node_id, one.cluster_id, one.advertise_addr) for one in after] == [
            (one.node_id, one.cluster_id, one.advertise_addr) for one in before
        ]
        await swarm.until(lambda: len(swarm.running("m1")) == 4, "four tasks run again")


@pytest.mark.parametrize(
    ("script", "end", "state"),
    [
        ("exec sleep 1000", SwarmHarness.stop, TaskState.SHUTDOWN),
        ("trap 'exit 0' TERM; sleep 1000 & wait", SwarmHarness.stop, TaskState.SHUTDOWN),
        ("exec sleep 1000", SwarmHarness.kill, TaskState.FAILED),
    ],
)
async def test_a_graceful_restart_neither_fails_nor_completes_a_process(script, end, state, tmp_path: Path) -> None:
    """A task that had ended before keeps its state."""
    policy = RestartPolicy(condition=RestartCondition.ON_FAILURE, delay=seconds(0))
    async with SwarmHarness(tmp_path, "process") as swarm:

        def list_states() -> list[TaskState]:
            return sorted(task.status.state for task in swarm.view().tasks())

        await swarm.init()
        async with swarm.client() as client:
            for name, text in ("web", script), ("once", "true"):
                task = TaskSpec(container=ContainerSpec(image="any", command=("sh", "-c", text)), restart=policy)
                await client.create_service(replace(a_service(1, name), task=task))
        await swarm.until(lambda: list_states() == [TaskState.RUNNING, TaskState.COMPLETE], "web runs")
        await end(swarm, "m1")
        await (await swarm.start("m1")).wait_for_state(DaemonState.ACTIVE)
        await swarm.until(lambda: len(list_states()) == 3 and swarm.running("m1"), "web runs again")
        assert list_states() == [TaskState.RUNNING, TaskState.COMPLETE, state]


async def test_a_task_that_nothing_replaces_fails_at_a_graceful_restart(tmp_path: Path) -> None:
    """So `doctor` reports it, and `--wait` ends."""
    web = a_service(1)
    async with SwarmHarness(tmp_path) as swarm:
        await swarm.init()
        async with swarm.client() as client:
            policy = RestartPolicy(condition=RestartCondition.NONE)
            await client.create_service(replace(web, task=replace(web.task, restart=policy)))
        await swarm.until(lambda: swarm.running("m1"), "it runs")
        await swarm.stop("m1")
        await (await swarm.start("m1")).wait_for_state(DaemonState.ACTIVE)
        await swarm.until(
            lambda: any(is_dead(task.status.state) for task in swarm.view().tasks()), "its end is reported"
        )
        [task] = swarm.view().tasks()
        assert (task.status.state, task.status.err) == (
            TaskState.FAILED,
            "the task ended when its node stopped gracefully",
        )


async def test_files_are_private(tmp_path: Path) -> None:
    """Keys, logs and sockets are only for their owner. Certificates are public, but in a private directory."""
    async with SwarmHarness(tmp_path) as swarm:
        await swarm.init()
        assert (tmp_path / "m1").stat().st_mode & 0o777 == 0o700
        found = modes(tmp_path / "m1")
        public = {"certificates/swarm-root-ca.crt", "certificates/swarm-node.crt"}
        directories = {"certificates", "manager", "worker"}
        for path, mode in found.items():
            if path in public:
                assert mode == "0o644", path
            elif path in directories:
                assert mode == "0o700", path
            else:
                assert int(mode, 8) & 0o077 == 0, f"{path} has mode {mode}"
        assert {"node.json", "remotes.json", "swarmlab.sock", "manager/raft.db", "manager/keys.json"} < set(found)


async def test_no_secret_is_written_to_the_log(tmp_path: Path, caplog: pytest.LogCaptureFixture) -> None:
    """Tokens and keys are neither in the process log nor unencrypted in the Raft log."""
    caplog.set_level(logging.DEBUG)
    async with SwarmHarness(tmp_path) as swarm:
        await swarm.init(request=SwarmInitRequest(spec=LOCKING))
        await swarm.join("w1")
        cluster = swarm.view().cluster()
        assert cluster is not None
        secrets = [
            cluster.root_ca.join_tokens.worker[-25:],
            cluster.root_ca.join_tokens.manager[-25:],
            unlock_key_text(cluster.unlock_keys[0].key),
            cluster.root_ca.ca_key.decode().splitlines()[1],
        ]
        events = " ".join(event.fields for process in swarm.processes.values() for event in process.event_log.since())
        texts = f"{caplog.text} {events} {[repr(swarm.processes[name]) for name in swarm.processes]}"
        kept = contents(tmp_path)
        for secret in secrets:
            assert secret not in texts
            assert secret.encode() not in kept


async def test_a_locked_manager_waits_for_its_key(tmp_path: Path) -> None:
    async with SwarmHarness(tmp_path) as swarm:
        await swarm.init(request=SwarmInitRequest(spec=LOCKING))
        async with swarm.client() as client:
            await client.create_service(a_service(1))
            key = unlock_key_text(await client.get_unlock_key())
        await swarm.stop("m1")
        await swarm.start("m1")
        await swarm.processes["m1"].wait_for_state(DaemonState.LOCKED)
        assert swarm.processes["m1"].status().role is NodeRole.MANAGER
        async with swarm.client() as client:
            with pytest.raises(Precondition, match="swarm is encrypted and needs to be unlocked"):
                await client.list_services()
            with pytest.raises(Precondition, match="needs to be unlocked"):
                await client.swarm_leave()
            with pytest.raises(InvalidSpec, match="unlock key"):
                await client.swarm_unlock("nonsense")
            with pytest.raises(InvalidSpec, match="invalid key"):
                await client.swarm_unlock(unlock_key_text(bytes(32)))
            await client.swarm_unlock(key)
            assert (await client.node_process()).state is DaemonState.ACTIVE
            await swarm.until(lambda: swarm.leader == "m1", "it leads")
            assert [service.spec.annotations.name for service in await client.list_services()] == ["web"]


async def test_locking_and_unlocking_while_it_runs(tmp_path: Path) -> None:
    """With autolock, the next start needs the key, and older data is encrypted again. Without it, no key is needed."""
    async with SwarmHarness(tmp_path) as swarm:
        await swarm.init()
        async with swarm.client() as client:
            (cluster,) = await client.list_clusters()
            spec = replace(cluster.spec, encryption_config=EncryptionConfig(auto_lock_managers=True))
            await client.update_cluster(cluster.id, cluster.meta.version.index, spec)
            key = unlock_key_text(await client.get_unlock_key())
        await swarm.stop("m1")
        process = await swarm.start("m1")
        await process.wait_for_state(DaemonState.LOCKED)
        await process.unlock(key)
        await swarm.until(lambda: swarm.leader == "m1", "it leads")
        async with swarm.client() as client:
            (cluster,) = await client.list_clusters()
            spec = replace(cluster.spec, encryption_config=EncryptionConfig())
            await client.update_cluster(cluster.id, cluster.meta.version.index, spec)
        await swarm.stop("m1")
        await (await swarm.start("m1")).wait_for_state(DaemonState.ACTIVE)


async def test_an_unlock_uses_no_former_key(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """The log has the cluster without a key, with a first key, and with the present one."""
    async with SwarmHarness(tmp_path) as swarm:
        await swarm.init()
        async with swarm.client() as client:
            for locks, rotates in ((False, False), (True, False), (True, True)):
                (cluster,) = await client.list_clusters()
                spec = replace(cluster.spec, encryption_config=EncryptionConfig(auto_lock_managers=locks))
                rotation = KeyRotation(worker_join_token=True, manager_unlock_key=rotates)
                await client.update_cluster(cluster.id, cluster.meta.version.index, spec, rotation)
            key = await client.get_unlock_key()
        await swarm.stop("m1")
        used, save = [], CertificateDirectory.save

        def save_and_record(files: CertificateDirectory, credentials: Credentials, unlock_key: bytes = b"") -> None:
            used.append(unlock_key)
            save(files, credentials, unlock_key)

        monkeypatch.setattr(CertificateDirectory, "save", save_and_record)
        process = await swarm.start("m1")
        await process.wait_for_state(DaemonState.LOCKED)
        await process.unlock(unlock_key_text(key))
        await swarm.until(lambda: swarm.leader == "m1", "it leads")
        assert set(used) <= {key}


async def test_a_private_key_that_a_crash_left_unsealed_is_sealed(tmp_path: Path) -> None:
    """When autolock is turned on, the keys of the log are sealed first."""
    async with SwarmHarness(tmp_path) as swarm:
        process = await swarm.init(request=SwarmInitRequest(spec=LOCKING))
        files, key = CertificateDirectory(process.directory.certificates), process.member.lifecycle.unlock_key
        await swarm.stop("m1")
        files.save(files.load(key))
        process = await swarm.start("m1")
        await process.wait_for_state(DaemonState.LOCKED)
        await process.unlock(unlock_key_text(key))
        await swarm.until(files.is_sealed, "the key is sealed")


async def test_a_refused_recovery_changes_nothing(tmp_path: Path) -> None:
    async with SwarmHarness(tmp_path) as swarm:
        manager, worker = await swarm.init("m1"), await swarm.join("w1")
        with socket.create_server(("127.0.0.1", 0)) as other:
            used = f"127.0.0.1:{other.getsockname()[1]}"
            for process, addresses, error, message in (
                (worker, {}, StateError, "no log of a manager"),
                (manager, {"advertise_addr": "10.0.0"}, InvalidSpec, "advertise address: '10.0.0'"),
                (manager, {"listen_addr": used}, StateError, f"cannot listen on {used}"),
            ):
                member, record = process.member, process.directory.record()
                with pytest.raises(error, match=message):
                    await process.init(SwarmInitRequest(force_new_cluster=True, **addresses))
                assert process.member is member
                assert (process.state, process.directory.record()) == (DaemonState.ACTIVE, record)
        assert not worker.directory.manager.exists()


async def test_a_manager_goes_on_after_a_recovery_that_failed_late(tmp_path: Path) -> None:
    """Another program has the manager's port at the new host, which shows only after the manager has closed it."""
    async with SwarmHarness(tmp_path) as swarm:
        process = await swarm.init("m1", SwarmInitRequest(spec=LOCKING))
        await swarm.join("m2", NodeRole.MANAGER)
        await swarm.until(lambda: swarm.voters("m1") == 2, "two managers answer")
        record = process.directory.record()
        port = addresses_of(record)[0].port
        with socket.create_server(("127.0.0.2", port)), pytest.raises(StateError, match="cannot listen on"):
            await process.init(SwarmInitRequest(force_new_cluster=True, listen_addr=f"127.0.0.2:{port}"))
        assert (process.state, process.directory.record()) == (DaemonState.ACTIVE, record)
        await swarm.until(lambda: swarm.leader and swarm.voters(swarm.leader) == 2, "both are members as before")


async def test_a_removed_node_stops_its_tasks(tmp_path: Path) -> None:
    """The tasks are replaced. The node can leave, and join again as a new one."""
    async with SwarmHarness(tmp_path) as swarm:
        await swarm.init()
        process = await swarm.join("w1")
        first = process.status().node_id
        async with swarm.client() as client:
            await client.create_service(a_service(4))
            await swarm.until(lambda: first in swarm.running("m1").values(), "a task runs on w1")
            await client.remove_node(first, force=True)
            await process.wait_for_state(DaemonState.FAILED)
            assert "was removed from the swarm" in process.status().error
            manager = swarm.processes["m1"].status().node_id
            await swarm.until(lambda: list(swarm.running("m1").values()) == [manager] * 4, "all tasks run on m1")
            with pytest.raises(NotFound):
                await client.get_node(first)
        await process.leave(force=False)
        await process.join(SwarmJoinRequest(remote_addrs=(swarm.addr("m1"),), token=swarm.token(NodeRole.WORKER)))
        assert process.status().node_id not in ("", first)


async def test_two_processes_never_share_a_directory(tmp_path: Path) -> None:
    async with SwarmHarness(tmp_path) as swarm:
        await swarm.start("a")
        with pytest.raises(StateError, match="in use by process"):
            await swarm.start("a")


async def test_a_failed_join_leaves_nothing_behind(tmp_path: Path) -> None:
    async with SwarmHarness(tmp_path) as swarm:
        await swarm.init()
        process = await swarm.start("x")
        token = swarm.token(NodeRole.WORKER)
        addr = swarm.addr("m1")
        await swarm.stop("m1")
        with pytest.raises(StateError, match=r"cannot connect to a manager at .*: connection refused"):
            async with asyncio.timeout(PATIENCE_SECONDS):
                await process.join(SwarmJoinRequest(remote_addrs=(addr,), token=token))
        assert process.status().state is DaemonState.INACTIVE
        assert sorted(path.name for path in (tmp_path / "x").iterdir()) == ["docker.sock", "lock", "swarmlab.sock"]


async def test_a_node_keeps_its_name_and_addresses(tmp_path: Path) -> None:
    """A start without settings uses the stored ones. A start with another name uses it only once."""
    async with SwarmHarness(tmp_path) as swarm:
        await swarm.init("m1")
        addresses = swarm.processes["m1"].status()
        for hostname_flag, shown in (("", "m1"), ("other", "other"), ("", "m1")):
            await swarm.stop("m1")
            process = await swarm.start("m1", hostname=hostname_flag, listen_addr="")
            await swarm.until(lambda: swarm.is_manager("m1") and swarm.leader, "it leads again")
            status = process.status()
            assert (status.hostname, status.listen_addr, status.advertise_addr) == (
                shown,
                addresses.listen_addr,
                addresses.advertise_addr,
            )


async def test_a_manager_starts_at_another_address(tmp_path: Path) -> None:
    """The flags of the start count. The Raft group, the stored record and the node's own worker use the new address."""
    async with SwarmHarness(tmp_path) as swarm:
        await swarm.init("m1")
        for flags, host in (
            ({"listen_addr": "127.0.0.2:0"}, "127.0.0.2"),
            ({"listen_addr": "0.0.0.0:0", "advertise_addr": "127.0.0.3"}, "127.0.0.3"),
            ({"listen_addr": "", "advertise_addr": "127.0.0.4"}, "127.0.0.4"),
            ({"listen_addr": ""}, "127.0.0.4"),
        ):
            await swarm.stop("m1")
            process = await swarm.start("m1", **flags)
            await swarm.until(lambda: swarm.is_manager("m1") and swarm.leader, "it leads again")
            status = process.status()
            assert status.advertise_addr.startswith(f"{host}:"), status
            address = status.advertise_addr
            await swarm.until(
                lambda address=address: [one.addr for one in swarm.manager("m1").replica.members()] == [address],
                "the group has the address",
            )
            await swarm.until(lambda: swarm.node("m1").status.state is NodeState.READY, "its worker is connected")


async def test_a_manager_whose_address_is_missing_waits_for_it(tmp_path: Path) -> None:
    """The process serves its socket meanwhile, says what is wrong, and can be recovered at another address."""
    async with SwarmHarness(tmp_path) as swarm:
        address = (await swarm.init("m1")).status().listen_addr
        await swarm.stop("m1")
        port = int(address.rpartition(":")[2])
        with socket.create_server(("127.0.0.1", port)):
            process = await swarm.start("m1")
            await process.wait_for_state(DaemonState.FAILED)
            async with swarm.client("m1") as client:
                error = f"cannot listen on {address}: Address already in use; another address is set with --listen-addr"
                with pytest.raises(Precondition, match=error):
                    await client.list_nodes()
        await process.wait_for_state(DaemonState.ACTIVE)
        await swarm.stop("m1")
        with socket.create_server(("127.0.0.1", port)):
            process = await swarm.start("m1")
            await process.wait_for_state(DaemonState.FAILED)
            await process.init(SwarmInitRequest(force_new_cluster=True, advertise_addr="127.0.0.2"))
            assert process.status().listen_addr == f"127.0.0.2:{port}"


async def test_a_node_leaves_to_the_end_though_its_client_is_gone(tmp_path: Path) -> None:
    """Tasks that ignore the stop signal delay it for longer than some clients wait."""
    async with asyncio.timeout(PATIENCE_SECONDS), SwarmHarness(tmp_path, executor="process") as swarm:
        process = await swarm.init("m1")
        stopping = tmp_path / "stopping"
        program = f"trap 'touch {stopping}' TERM; while true; do sleep 0.1; done"
        stubborn = ContainerSpec(image="any", command=("sh", "-c", program), stop_grace_period=seconds(2))
        service = a_service(1)
        async with swarm.client("m1") as client:
            await client.create_service(replace(service, task=replace(service.task, container=stubborn)))
            await swarm.until(lambda: swarm.running("m1"), "the task runs")
            leaving = asyncio.create_task(client.swarm_leave(force=True))
            await swarm.until(stopping.exists, "the task gets its stop signal")
            leaving.cancel()
        await process.wait_for_state(DaemonState.INACTIVE)
        await process.init(SwarmInitRequest())


async def test_a_new_swarm_reports_a_port_in_use(tmp_path: Path) -> None:
    async with SwarmHarness(tmp_path) as swarm:
        process = await swarm.start("m1")
        with socket.create_server(("127.0.0.1", 0)) as other:
            address = f"127.0.0.1:{other.getsockname()[1]}"
            with pytest.raises(StateError, match=f"cannot listen on {address}: Address already in use"):
                await process.init(SwarmInitRequest(listen_addr=address))
        assert process.status().state is DaemonState.INACTIVE


async def test_a_node_without_a_name_is_called_as_its_machine(tmp_path: Path) -> None:
    async with SwarmHarness(tmp_path) as swarm:
        process = await swarm.start("m1", hostname="")
        await process.init(SwarmInitRequest())
        assert process.status().hostname == socket.gethostname()
        await swarm.stop("m1")
        assert "hostname" not in json.loads((tmp_path / "m1" / "node.json").read_text())


async def test_a_manager_that_cannot_reach_its_own_public_address_runs_tasks(tmp_path: Path) -> None:
    """Many clouds map a public address to a machine that does not reach it itself. Nothing listens on this one."""
    async with asyncio.timeout(PATIENCE_SECONDS), SwarmHarness(tmp_path) as swarm:
        request = SwarmInitRequest(listen_addr="0.0.0.0:0", advertise_addr="127.0.0.99:1")
        process = await swarm.init("m1", request)
        async with swarm.client("m1") as client:
            await client.create_service(a_service(2))
        await swarm.until(lambda: len(swarm.running("m1")) == 2, "both tasks run")
        member = process.member
        assert member is not None
        before = member.security.credentials
        member._renewer.renew_now()
        await swarm.until(lambda: member.security.credentials != before, "the certificate is renewed")

        await swarm.stop("m1")
        process = await swarm.start("m1", listen_addr="")
        await process.wait_for_state(DaemonState.ACTIVE)
        assert swarm.addr("m1") == "127.0.0.99:1"
        await swarm.until(lambda: swarm.node("m1").status.state is NodeState.READY, "the node is ready")


async def test_a_manager_whose_disk_failed_starts_again_when_it_can_write(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Its tasks go on. Until then, commands and the status have the reason."""

    def refuse(path: Path, _: int) -> None:
        raise StateError(f"{path} takes nothing")

    async with asyncio.timeout(PATIENCE_SECONDS), SwarmHarness(tmp_path) as swarm:
        process = await swarm.init("m1")
        async with swarm.client("m1") as client:
            await client.create_service(a_service(2))
        await swarm.until(lambda: len(swarm.running("m1")) == 2, "both tasks run")
        tasks = swarm.running("m1")
        with monkeypatch.context() as patches:
            patches.setattr(swarm_member, "check_space", refuse)
            failed = swarm.manager("m1")
            failed.replica._on_disk_result(OSError("disk quota exceeded"))
            await swarm.until(lambda: "role-change-failed" in swarm.events("m1"), "it has tried")
            assert "starts again when its disk takes data: disk quota exceeded" in process.status().error
            async with swarm.client("m1") as client:
                with pytest.raises(Precondition, match="disk quota exceeded"):
                    await client.list_nodes()
        await swarm.until(lambda: swarm.is_manager("m1") and swarm.manager("m1") is not failed, "another one runs")
        await swarm.until(lambda: process.is_leader and not process.status().error, "it leads")
        async with swarm.client("m1") as client:
            await client.create_service(a_service(1, "more"))
        await swarm.until(lambda: len(swarm.running("m1")) == 3, "the new task runs")
        assert tasks.items() <= swarm.running("m1").items()


def test_space_is_checked_by_writing(tmp_path: Path) -> None:
    check_space(tmp_path, 1 << 20)
    assert list(tmp_path.iterdir()) == []
    with pytest.raises(StateError, match="missing takes no 1 MiB: No such file"):
        check_space(tmp_path / "missing", 1 << 20)


async def test_an_executor_that_cannot_start_is_named(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """By `swarm init` and `swarm join`, and by a node that starts again, which repeats it."""

    async def refuse(*_: object) -> None:
        raise ExecutorError("cannot clear up the tasks: Read-only file system")

    async with asyncio.timeout(PATIENCE_SECONDS), SwarmHarness(tmp_path, executor="process") as swarm:
        await swarm.init("m1")
        await swarm.join("w1")
        await swarm.stop("w1")
        new = await swarm.start("w2")
        with monkeypatch.context() as patches:
            patches.setattr(ProcessExecutor, "adopt", refuse)
            async with swarm.client("w2") as client:
                request = SwarmJoinRequest(remote_addrs=(swarm.addr("m1"),), token=swarm.token(NodeRole.WORKER))
                with pytest.raises(ExecutorError, match=r"^cannot clear up the tasks: Read-only file system$"):
                    await client.swarm_join(request)
            assert new.state is DaemonState.INACTIVE
            old = await swarm.start("w1")
            await old.wait_for_state(DaemonState.FAILED)
            assert old.status().error == "cannot clear up the tasks: Read-only file system"
        await old.wait_for_state(DaemonState.ACTIVE)


async def test_the_leader_compares_the_clocks_of_its_nodes(tmp_path: Path) -> None:
    """At each heartbeat: the clock of w1 is set back by an hour while it runs."""
    often = ClusterSpec(dispatcher=DispatcherConfig(seconds(1)))
    async with asyncio.timeout(PATIENCE_SECONDS), SwarmHarness(tmp_path) as swarm:
        await swarm.init("m1", SwarmInitRequest(spec=often))
        node = await swarm.start("w1")
        right, behind = node.clock, [0]
        clock = node.context._replace(clock=lambda: Instant(right() - behind[0] * SECOND))
        node._parts = node._parts._replace(process=clock)
        await node.join(SwarmJoinRequest(remote_addrs=(swarm.addr("m1"),), token=swarm.token(NodeRole.WORKER)))
        own, other = swarm.node("m1").id, swarm.node("w1").id
        async with swarm.client("m1") as client:
            for seconds_behind in (0, 3600):
                behind[0] = seconds_behind
                found: dict[str, float] = {}
                while abs(found.get(other, 1e9) + seconds_behind) > 60:
                    await asyncio.sleep(0.05)
                    found = {clock.node_id: clock.ahead / SECOND for clock in await client.clocks()}
                assert found[own] == pytest.approx(0, abs=60)
