"""The docker executor beyond the common contract, on a real engine."""

import asyncio
import json
import stat
from collections.abc import AsyncIterator
from pathlib import Path

import msgspec
import pytest
from msgspec.structs import replace
from support.docker_engine import TEST_CLUSTER, TEST_IMAGE
from support.executor_harness import (
    FOREVER,
    LiveExecutorHarness,
    a_config,
    a_secret,
    config_reference,
    docker_harness,
    refused,
    secret_reference,
)
from support.waiting import PATIENCE_SECONDS

from swarmlab.api import (
    Annotations,
    Driver,
    IPAMConfig,
    IPAMOptions,
    Mount,
    MountType,
    Network,
    NetworkAttachment,
    NetworkId,
    NetworkSpec,
    PortConfig,
    Privileges,
    PublishMode,
    ResourceRequirements,
    Resources,
    Task,
    TmpfsOptions,
    Ulimit,
)
from swarmlab.control_plane.agent.exec import ControllerOperation, Interrupt
from swarmlab.own_cluster.executors.docker import ContainerEngine, containers
from swarmlab.own_cluster.executors.docker import controller as controller_module
from swarmlab.own_cluster.executors.docker.engine_events import TASK_LABEL

pytestmark = pytest.mark.docker

PREPARE, START, WAIT = ControllerOperation.PREPARE, ControllerOperation.START, ControllerOperation.WAIT
SHUTDOWN, REMOVE = ControllerOperation.SHUTDOWN, ControllerOperation.REMOVE


@pytest.fixture
async def node(engine: ContainerEngine) -> AsyncIterator[LiveExecutorHarness]:
    async for made in docker_harness(engine):
        yield made


async def inspected(engine: ContainerEngine, task: Task) -> dict:
    return await engine.get_json(f"/containers/web.3.{task.id}/json")


async def test_a_spec_arrives_in_the_container(node: LiveExecutorHarness) -> None:
    task = node.task(
        "id -u; id -G; pwd; hostname; ulimit -n; grep -c db.internal /etc/hosts; touch /x 2>/dev/null || echo ro;"
        " touch /scratch/x && stat -c %a /scratch; cat /proc/sys/net/core/somaxconn; echo $SHLVL-$A",
        env=("A=b",),
        user="7:8",
        groups=("9",),
        dir="/tmp",
        hostname="box",
        hosts=("10.9.8.7 db.internal",),
        ulimits=(Ulimit("nofile", 77, 88),),
        read_only=True,
        mounts=(Mount(type=MountType.TMPFS, target="/scratch", tmpfs_options=TmpfsOptions(1 << 20, 0o777 | 1 << 20)),),
        sysctls={"net.core.somaxconn": "99"},
        privileges=Privileges(no_new_privileges=True),
        task_spec={"resources": ResourceRequirements(limits=Resources(500_000_000, 64 << 20))},
    )
    assert await node.output(task) == ["7", "8 9", "/tmp", "box", "77", "1", "ro", "1777", "99", "1-b"]


async def test_a_bridge_network_is_as_its_user_wanted_it(node: LiveExecutorHarness, engine: ContainerEngine) -> None:
    """Internal, with its subnet and names; and gone after its last container."""
    spec = NetworkSpec(
        annotations=Annotations("back"), internal=True, ipam=IPAMOptions(configs=(IPAMConfig(subnet="10.219.7.0/24"),))
    )
    network = Network(id=NetworkId(f"net-{node.node}"), spec=spec, driver_state=Driver("bridge"))
    server, client = (
        replace(node.task(script), networks=(NetworkAttachment(network=network, aliases=aliases),))
        for script, aliases in (
            ("echo found > /tmp/index.html; exec httpd -f -p 80 -h /tmp", ("db",)),
            ("ip route; wget -q -O - http://db/index.html", ()),
        )
    )
    await node.run(server)
    assert [line.split()[0] for line in await node.output(client)] == ["default", "10.219.7.0/24", "found"]

    async def on_engine() -> list[tuple[str, bool]]:
        found = await engine.list_json("/networks", name=[f"back.{network.id}"])
        return [(one["Name"], one["Internal"]) for one in found]

    await node.do(REMOVE, client)
    assert await on_engine() == [(f"back.{network.id}", True)]
    waiting = replace(node.task("true"), networks=server.networks)
    await node.do(PREPARE, waiting)
    await node.do(REMOVE, server)
    assert await node.output(waiting) == []
    await node.do(REMOVE, waiting)
    assert await on_engine() == []


async def test_a_name_on_any_network_resolves_to_all_tasks(node: LiveExecutorHarness) -> None:
    """The client is on two networks, and finds a service on each by its name."""
    front, back = (
        NetworkAttachment(
            network=Network(
                id=NetworkId(f"{name}-{node.node}"),
                spec=NetworkSpec(annotations=Annotations(name)),
                driver_state=Driver("local@m1"),
            )
        )
        for name in ("front", "back")
    )
    for name, network in (("web", front), ("db", back), ("db", back)):
        await node.run(replace(node.task(FOREVER), service_annotations=Annotations(name), networks=(network,)))
    script = "for name in web db tasks.db; do nslookup $name | grep -c '^Address: [^f]'; done"
    client = replace(node.task(script), service_annotations=Annotations("client"), networks=(front, back))
    assert await node.output(client) == ["1", "2", "2"]


async def test_several_clients_create_one_network_at_once(engine_at: str, node: LiveExecutorHarness) -> None:
    """Each node process of a machine has a client of its own. Two networks of one name would be ambiguous."""
    spec = NetworkSpec(annotations=Annotations("back"))
    network = Network(id=NetworkId(f"n{node.node}"), spec=spec, driver_state=Driver("local@m1"))
    task = replace(node.task("true"), networks=(NetworkAttachment(network=network),))
    clients = [ContainerEngine(engine_at) for _ in range(6)]

    async def create(client: ContainerEngine) -> int:
        async with client.networks.created(task, TEST_CLUSTER):
            return len(await client.list_json("/networks", name=[f"back.{network.id}"]))

    assert await asyncio.gather(*map(create, clients)) == [1] * len(clients)
    await node.do(PREPARE, task)
    # Another process may remove the network before the container exists: the start creates it again.
    await clients[0].request("DELETE", f"/networks/back.{network.id}")
    assert (await node.do(START, task)).error is None
    for client in clients:
        await client.close()


async def test_binds_and_volumes(node: LiveExecutorHarness, tmp_path: Path) -> None:
    (tmp_path / "hello").write_text("hello\n")
    mounts = (
        Mount(source=str(tmp_path), target="/data", readonly=True),
        Mount(type=MountType.VOLUME, target="/anonymous"),
    )
    task = node.task("cat /data/hello; touch /data/x 2>/dev/null || echo ro; touch /anonymous/x", mounts=mounts)
    assert await node.output(task) == ["hello", "ro"]
    engine = node.executor.engine
    (volume,) = [
        mount["Name"] for mount in (await inspected(engine, task))["Mounts"] if mount["Destination"] == "/anonymous"
    ]
    await node.do(REMOVE, task)
    with pytest.raises(Exception, match="no such volume"):
        await engine.get_json(f"/volumes/{volume}")


async def test_a_bind_of_nothing_is_the_engines_error(node: LiveExecutorHarness) -> None:
    task = node.task("true", mounts=(Mount(source="/no/such/place", target="/x"),))
    assert "/no/such/place" in refused(await node.do(PREPARE, task))


async def test_secrets_have_owner_and_mode_and_are_in_no_inspection(node: LiveExecutorHarness, caplog) -> None:
    password, motd = a_secret("password", b"hunter2-of-all"), a_config("motd", b"hello-config")
    task = node.task(
        "stat -c '%u:%g %a' /run/secrets/pw /etc/motd; cat /run/secrets/pw /etc/motd; echo;"
        " mount | grep -q ' /run/secrets/pw .*ro,' && echo ro",
        secrets=(secret_reference(password, name="pw", uid="7", gid="8", mode=0o440),),
        configs=(config_reference(motd, name="/etc/motd"),),
    )
    lines = await node.output(task, [password], [motd])
    assert lines == ["7:8 440", "0:0 444", "hunter2-of-allhello-config", "ro"]
    known = json.dumps(await inspected(node.executor.engine, task))
    assert "hunter2" not in known
    assert "hello-config" not in known
    assert "hunter2" not in caplog.text
    place = node.executor.files.root
    assert place.is_relative_to("/dev/shm")
    assert stat.S_IMODE(place.lstat().st_mode) == 0o711


async def test_secrets_work_in_a_read_only_container(node: LiveExecutorHarness) -> None:
    password = a_secret("password", b"hunter2")
    task = node.task("cat /run/secrets/password", read_only=True, secrets=(secret_reference(password),))
    assert await node.output(task, [password]) == ["hunter2"]


async def test_an_image_that_is_nowhere_is_named_with_the_reason(node: LiveExecutorHarness) -> None:
    error = refused(await node.do(PREPARE, node.bare_task(image="127.0.0.1:1/nobody/nothing:1")))
    assert error.startswith("No such image: 127.0.0.1:1/nobody/nothing:1; pull failed: ")
    assert "connection refused" in error
    task = node.bare_task(image="127.0.0.1:1/nobody/nothing:1", labels={"swarmlab.pull": "never"})
    assert refused(await node.do(PREPARE, task)) == "No such image: 127.0.0.1:1/nobody/nothing:1"


async def test_a_pull_policy_of_no_known_word_is_an_error(node: LiveExecutorHarness) -> None:
    error = refused(await node.do(PREPARE, node.task("true", labels={"swarmlab.pull": "sometimes"})))
    assert error == "swarmlab.pull='sometimes', wanted: always, missing, never"


async def test_a_container_of_that_name_that_is_not_ours_is_left_alone(node: LiveExecutorHarness) -> None:
    engine = node.executor.engine
    task = node.task(FOREVER)
    name = f"web.3.{task.id}"
    labels = {"swarmlab.cluster": TEST_CLUSTER, "swarmlab.node": "another"}
    body = msgspec.json.encode({"Image": TEST_IMAGE, "Cmd": ["true"], "Labels": labels})
    await engine.request("POST", "/containers/create", {"name": name}, body)
    for operation in (PREPARE, START, REMOVE):
        assert refused(await node.do(operation, task)) == f"container {name!r} exists and does not belong to this task"
    assert (await inspected(engine, task))["Config"]["Labels"]["swarmlab.node"] == "another"


async def test_a_running_container_is_adopted_and_not_restarted(node: LiveExecutorHarness) -> None:
    task = node.task(FOREVER)
    await node.run(task)
    before = await inspected(node.executor.engine, task)
    await node.reborn([task])
    for operation in (PREPARE, START):
        assert (await node.do(operation, task)).error is None
    after = await inspected(node.executor.engine, task)
    assert (after["Id"], after["State"]["StartedAt"]) == (before["Id"], before["State"]["StartedAt"])
    waiting = node.begin(WAIT, task)
    await node.executor.engine.request("POST", f"/containers/{after['Id']}/kill")
    async with asyncio.timeout(PATIENCE_SECONDS):
        assert refused(await waiting) == "task: non-zero exit (137)"


async def test_nodes_that_share_an_engine_do_not_touch_each_other(
    node: LiveExecutorHarness, engine: ContainerEngine
) -> None:
    async for other in docker_harness(engine):
        mine, theirs = node.task(FOREVER), other.task(FOREVER)
        await node.run(mine)
        await other.run(theirs)
        await other.executor.adopt([])
        assert [task for _, task in await containers(engine, TEST_CLUSTER)] == [mine.id]
        await other.executor.kill_all()
        assert [task for _, task in await containers(engine, TEST_CLUSTER)] == [mine.id]


async def test_a_container_that_was_removed_under_us_ends_the_task(node: LiveExecutorHarness) -> None:
    task = node.task(FOREVER)
    await node.run(task)
    waiting = node.begin(WAIT, task)
    await asyncio.sleep(0)
    await node.executor.engine.request("DELETE", f"/containers/web.3.{task.id}", {"force": "1"})
    async with asyncio.timeout(PATIENCE_SECONDS):
        error = refused(await waiting)
    assert error in ("task: non-zero exit (137)", f"no such container: web.3.{task.id}")


async def test_a_container_that_was_lost_with_its_node_says_so(node: LiveExecutorHarness) -> None:
    assert refused(await node.do(WAIT, node.task(FOREVER))).startswith("the task ended when its node stopped")


async def test_running_out_of_memory_is_said(node: LiveExecutorHarness) -> None:
    """containerd watches for OOM kills only after the start, so the container waits for a signal."""
    task = node.task(
        "trap 'exec tail /dev/zero' USR1; echo ready; while true; do sleep 0.1; done",
        task_spec={"resources": ResourceRequirements(limits=Resources(memory_bytes=8 << 20), swap_bytes=0)},
    )
    await node.run(task)
    await node.line(task, b"ready")
    await node.executor.engine.request("POST", f"/containers/web.3.{task.id}/kill", {"signal": "USR1"})
    assert refused(await node.do(WAIT, task)) == "task: non-zero exit (137): out of memory"


async def test_an_oom_kill_that_is_reported_after_the_end_is_said(
    node: LiveExecutorHarness, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The engine sets `OOMKilled` after the executor has seen the end."""
    engine = node.executor.engine
    task = node.task(FOREVER)
    await node.run(task)
    state = {"Status": "exited", "ExitCode": 137, "OOMKilled": False}
    found = await inspected(engine, task) | {"State": state}
    seen = asyncio.Event()

    async def inspect(_: str) -> dict:
        seen.set()
        return found | {"State": dict(state)}

    with monkeypatch.context() as patch:
        patch.setattr(controller_module, "OOM_SECONDS", float(PATIENCE_SECONDS))
        patch.setattr(engine, "get_json", inspect)
        waiting = node.begin(WAIT, task)
        engine.events._deliver({"Actor": {"Attributes": {TASK_LABEL: task.id}}})
        async with asyncio.timeout(PATIENCE_SECONDS):
            await seen.wait()
            await asyncio.sleep(0.05)
            state["OOMKilled"] = True
            engine.events._deliver({"Actor": {"Attributes": {TASK_LABEL: task.id}}})
            assert refused(await waiting) == "task: non-zero exit (137): out of memory"


async def test_a_terminal_has_one_stream(node: LiveExecutorHarness) -> None:
    task = node.task("echo one; echo two >&2", tty=True)
    await node.output(task)
    assert [one.data for one in await node.logs(task)] == [b"one\r\n", b"two\r\n"]


@pytest.mark.parametrize("mode", PublishMode)
async def test_a_published_port_answers(node: LiveExecutorHarness, mode: PublishMode) -> None:
    port = PortConfig(target_port=80, publish_mode=mode)
    task = node.task("echo hello > /tmp/index.html; exec httpd -f -p 80 -h /tmp", ports=[port])
    await node.run(task)
    status = node.answers[-1].ports
    assert status is not None
    async with asyncio.timeout(PATIENCE_SECONDS):
        answer = await fetched(status.ports[0].published_port)
    assert answer.endswith(b"hello\n")
    if mode is PublishMode.INGRESS:
        # Relays use the reported port: an Engine must not choose another one.
        container = node.answers[-1].container
        assert container is not None
        await node.executor.engine.request("POST", f"/containers/{container.container_id}/restart", {"t": "0"})
        async with asyncio.timeout(PATIENCE_SECONDS):
            assert (await fetched(status.ports[0].published_port)).endswith(b"hello\n")


async def fetched(port: int) -> bytes:
    """Return the response of the HTTP server, once it is up."""
    while True:
        try:
            reader, writer = await asyncio.open_connection("127.0.0.1", port)
            writer.write(b"GET / HTTP/1.0\r\n\r\n")
            answer = await reader.read()
            writer.close()
            await writer.wait_closed()
        except OSError:
            answer = b""
        if answer:
            return answer
        await asyncio.sleep(0.02)


async def test_describe_tells_the_plugins_in_order(node: LiveExecutorHarness) -> None:
    description = await node.executor.describe()
    assert description.engine is not None
    plugins = [(plugin.type, plugin.name) for plugin in description.engine.plugins]
    assert ("Network", "bridge") in plugins
    networks = [name for kind, name in plugins if kind == "Network"]
    assert [name.partition("@")[0] for name in networks] == ["bridge", "host", "local", "null"]
    assert ("Volume", "local") in plugins
    assert plugins == sorted(plugins)
    assert description.engine.engine_version.count(".") >= 1


async def test_a_task_costs_four_calls_to_run(node: LiveExecutorHarness, monkeypatch: pytest.MonkeyPatch) -> None:
    """Create, start and two inspections, after the first task."""
    first = node.task(FOREVER)
    await node.run(first)  # requests the platform and inspects the image
    asked = []
    engine = node.executor.engine
    sent = engine._request

    def request(method, path, *options):
        asked.append((method, path))
        return sent(method, path, *options)

    monkeypatch.setattr(engine, "_request", request)
    task = node.task("trap 'exit 0' TERM; echo ready; while :; do sleep 0.05; done")
    await node.run(task)
    name = f"web.3.{task.id}"
    assert asked == [
        ("POST", "/containers/create"),
        ("POST", f"/containers/{name}/start"),
        ("GET", f"/containers/{name}/json"),
    ]
    waiting = node.begin(WAIT, task)
    await node.line(task, b"ready")
    node.interrupt(Interrupt(task.id))
    await waiting
    assert len(asked) == 3  # the inspection after the start is still valid
    await node.do(SHUTDOWN, task)
    assert asked[3] == ("POST", f"/containers/{name}/kill")
