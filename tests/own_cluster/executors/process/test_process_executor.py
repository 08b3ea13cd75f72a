"""The process executor beyond the common contract: environment, unsupported settings, and no leftover processes."""

import asyncio
import os
import signal
import socket
import sys
from collections.abc import AsyncIterator, Callable
from pathlib import Path

import grpc
import msgspec
import pytest
from msgspec.structs import replace
from support.executor_harness import FOREVER, LiveExecutorHarness, process_harness, refused, span
from support.waiting import PATIENCE_SECONDS, until

from swarmlab.api import (
    DiscreteGenericResource,
    ExecutorError,
    GenericResource,
    HealthConfig,
    Mount,
    MountType,
    NamedGenericResource,
    NodeId,
    PortConfig,
    PortProtocol,
    PublishMode,
    ResourceRequirements,
    Resources,
    TaskId,
    Ulimit,
)
from swarmlab.control_plane.agent.exec import ControllerOperation, Dependencies
from swarmlab.edges.loop_driver import LiveClock
from swarmlab.edges.process_table import kill_all_of, stat_of
from swarmlab.own_cluster.executors.node_facts import NodeFacts
from swarmlab.own_cluster.executors.process import ProcessExecutor
from swarmlab.own_cluster.executors.task_ports import TASK_PORTS, free_port

PREPARE, START, WAIT = ControllerOperation.PREPARE, ControllerOperation.START, ControllerOperation.WAIT
SHUTDOWN, REMOVE = ControllerOperation.SHUTDOWN, ControllerOperation.REMOVE


@pytest.fixture
async def node(tmp_path: Path) -> AsyncIterator[LiveExecutorHarness]:
    async for made in process_harness(tmp_path):
        yield made


@pytest.fixture
async def stranger() -> AsyncIterator[int]:
    """Start a foreign process, a session leader like those of tasks. Yield its pid."""
    process = await asyncio.create_subprocess_exec("sleep", "1000", start_new_session=True)
    yield process.pid
    process.kill()
    await process.wait()


@pytest.fixture
async def killed_later() -> AsyncIterator[Callable[[asyncio.subprocess.Process, Path], None]]:
    """Collect workers and their directories, and kill all their processes after the test."""
    workers: list[tuple[asyncio.subprocess.Process, Path]] = []
    yield lambda worker, base: workers.append((worker, base))
    for worker, base in workers:
        if worker.returncode is None:
            worker.kill()
            await worker.wait()
        await asyncio.to_thread(kill_all_of, [base])


def living(pid: int) -> bool:
    found = stat_of(pid)
    return found is not None and found.state != "Z"


def names(path: Path) -> list[str]:
    return sorted(entry.name for entry in path.iterdir())


def content(path: Path) -> str:
    return path.read_text()


async def test_an_image_alone_is_a_clear_error(node: LiveExecutorHarness) -> None:
    error = refused(await node.do(PREPARE, node.bare_task(image="nginx:latest")))
    assert error.startswith("image 'nginx:latest' without a command: the process executor has no images")


async def test_arguments_alone_are_the_command(node: LiveExecutorHarness) -> None:
    """`service create IMAGE sleep 1000` sets only arguments, and there is no entry point."""
    assert await node.output(node.bare_task(image="alpine", args=("echo", "hello"))) == ["hello"]


async def test_each_task_has_a_port_of_its_own_for_a_published_one(node: LiveExecutorHarness) -> None:
    """All replicas run on one machine, and each reports where it is reached."""
    ports = (PortConfig(target_port=80, published_port=8080), PortConfig(target_port=53, protocol=PortProtocol.UDP))
    serve = (
        "import os, socket; server = socket.create_server(('127.0.0.1', int(os.environ['PORT_80'])));"
        "print('ready', flush=True);"
        'server.accept()[0].sendall(f\'{os.environ["PORT"]} {os.environ["PORT_53_UDP"]}\'.encode())'
    )
    seen = set()
    for _ in range(2):
        task = node.bare_task(image="any", command=(sys.executable, "-c", serve), ports=ports)
        await node.run(task)
        status = node.answers[-1].ports
        assert status is not None
        web, dns = status.ports
        assert (web, dns) == (
            replace(ports[0], published_port=web.published_port),
            replace(ports[1], published_port=dns.published_port),
        )
        await node.line(task, b"ready")
        reader, writer = await asyncio.open_connection("127.0.0.1", web.published_port)
        assert await reader.read() == f"{web.published_port} {dns.published_port}".encode()
        writer.close()
        await writer.wait_closed()
        seen |= {web.published_port, dns.published_port}
    assert len(seen) == 4
    assert seen <= set(TASK_PORTS)


async def test_one_target_port_has_one_number(node: LiveExecutorHarness) -> None:
    """Programs such as DNS servers have one setting for both protocols, and may be published twice."""
    udp = PortConfig(target_port=53, protocol=PortProtocol.UDP)
    ports = (PortConfig(target_port=53, published_port=53), PortConfig(target_port=53, published_port=5353), udp)
    task = node.bare_task(image="any", command=("sh", "-c", "echo $PORT $PORT_53 $PORT_53_UDP"), ports=ports)
    [numbers] = await node.output(task)
    assert len(set(numbers.split())) == 1


async def test_a_task_fails_if_another_program_took_its_port(node: LiveExecutorHarness) -> None:
    """The restart policy then starts a task with another one."""
    serve = "import os, socket; socket.create_server(('', int(os.environ['PORT'])))"
    task = node.bare_task(image="any", command=(sys.executable, "-c", serve), ports=(PortConfig(target_port=80),))
    assert (await node.do(PREPARE, task)).error is None
    record = node.executor.processes.get(task.id).record
    assert record is not None
    with socket.create_server(("", record.ports[0].published_port)):
        assert (await node.do(START, task)).error is None
        assert "Address already in use" in refused(await node.do(WAIT, task)) + str(await node.logs(task))


@pytest.mark.parametrize("protocol", [PortProtocol.TCP, PortProtocol.UDP])
async def test_the_error_names_a_port_that_another_task_has(node: LiveExecutorHarness, protocol: PortProtocol) -> None:
    """Nodes of one machine share its ports, and the scheduler counts them for each node."""
    number = free_port(protocol)
    port = PortConfig(target_port=80, published_port=number, protocol=protocol, publish_mode=PublishMode.HOST)
    kind = "DGRAM" if protocol is PortProtocol.UDP else "STREAM"
    serve = (
        f"import os, socket, time; server = socket.socket(type=socket.SOCK_{kind});"
        "server.bind(('127.0.0.1', int(os.environ['PORT'])));"
        f"{'' if protocol is PortProtocol.UDP else 'server.listen();'} print('ready', flush=True); time.sleep(1000)"
    )
    first, second = (
        replace(node.bare_task(image="any", command=(sys.executable, "-c", serve), ports=(port,)), slot=slot)
        for slot in (1, 2)
    )
    await node.run(first)
    await node.line(first, b"ready")
    waiting = asyncio.create_task(node.do(WAIT, first))
    await node.run(second)
    error = refused(await node.do(WAIT, second))
    assert error == f"task: non-zero exit (1): port {number} is in use on this machine, by web.1"
    waiting.cancel()

    failing = node.bare_task(
        image="any", command=("sh", "-c", "exit 3"), ports=(replace(port, published_port=free_port(protocol)),)
    )
    await node.run(failing)
    assert refused(await node.do(WAIT, failing)) == "task: non-zero exit (3)"


async def test_a_task_sees_its_own_environment_and_little_of_the_workers(
    node: LiveExecutorHarness, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("WORKER_PASSWORD", "hunter2")
    ports = [
        PortConfig(name="web", target_port=80, published_port=8080, publish_mode=PublishMode.HOST),
        PortConfig(target_port=53, published_port=5300, protocol=PortProtocol.UDP, publish_mode=PublishMode.HOST),
    ]
    task = node.bare_task(image="none", command=("env",), env=("A=1", "LANG"), ports=ports)
    task = replace(
        task,
        assigned_generic_resources=(
            GenericResource(named_resource_spec=NamedGenericResource("gpu", "b")),
            GenericResource(named_resource_spec=NamedGenericResource("gpu", "a")),
            GenericResource(discrete_resource_spec=DiscreteGenericResource("fpga", 3)),
        ),
    )
    env = dict(line.partition("=")[::2] for line in await node.output(task))
    assert "WORKER_PASSWORD" not in env
    assert "LANG" not in env
    assert {name: env[name] for name in env if name.startswith(("PORT", "DOCKER", "A"))} == {
        "A": "1",
        "PORT": "8080",
        "PORT_80": "8080",
        "PORT_WEB": "8080",
        "PORT_53": "5300",
        "PORT_53_UDP": "5300",
        "DOCKER_RESOURCE_GPU": "a,b",
        "DOCKER_RESOURCE_FPGA": "3",
    }
    assert env["SWARMLAB_TASK_ID"] == task.id
    assert env["SWARMLAB_TASK_NAME"] == f"web.3.{task.id}"
    assert env["TMPDIR"] == env["SWARMLAB_SCRATCH_DIR"]


async def test_scratch_is_private_and_goes_with_the_task(node: LiveExecutorHarness, tmp_path: Path) -> None:
    task = node.task("cd $SWARMLAB_SCRATCH_DIR && stat -c %a . && pwd")
    mode, scratch = await node.output(task)
    assert mode == "700"
    await node.do(REMOVE, task)
    assert names(tmp_path / "tasks") == []
    assert names(Path(scratch).parent.parent) == []


async def test_relative_directories_begin_where_the_node_was_started(node: LiveExecutorHarness, tmp_path: Path) -> None:
    (tmp_path / "code").mkdir()
    assert await node.output(node.task("pwd")) == [str(tmp_path)]
    assert await node.output(node.task("pwd", dir="code")) == [str(tmp_path / "code")]
    assert await node.output(node.task("pwd", dir="/")) == ["/"]
    error = refused(await node.do(PREPARE, node.task("pwd", dir="nowhere")))
    assert error == f"working directory {tmp_path}/nowhere does not exist on this node"


async def test_a_program_may_lie_beside_the_node(node: LiveExecutorHarness, tmp_path: Path) -> None:
    (tmp_path / "hello").write_text("#!/bin/sh\necho hello\n")
    error = refused(await node.do(PREPARE, node.bare_task(image="none", command=("./hello",))))
    assert error == f"program './hello' is not an executable file on this node (path: {tmp_path}/hello)"
    (tmp_path / "hello").chmod(0o755)
    assert await node.output(node.bare_task(image="none", command=("./hello",))) == ["hello"]


async def test_a_missing_program_is_named_with_the_likely_mistake(node: LiveExecutorHarness) -> None:
    for name, hint in (("no-such-program", "the image is not used"), ("sleep 9", "leave out the quotes, or put sh -c")):
        error = refused(await node.do(PREPARE, node.bare_task(image="redis", command=(name,))))
        assert error.startswith(f"program '{name}' is not in the PATH of this node; {hint}")


async def test_a_file_that_is_no_program_fails_the_start(node: LiveExecutorHarness, tmp_path: Path) -> None:
    (tmp_path / "noise").write_bytes(b"\x7fELF but not really")
    (tmp_path / "noise").chmod(0o755)
    task = node.bare_task(image="none", command=("./noise",))
    assert (await node.do(PREPARE, task)).error is None
    assert refused(await node.do(START, task)).startswith("cannot start './noise'")


async def test_mounts_appear_below_the_tasks_mounts(node: LiveExecutorHarness, tmp_path: Path) -> None:
    (tmp_path / "data").mkdir()
    (tmp_path / "data/greeting").write_text("hello\n")
    mounts = (
        Mount(type=MountType.BIND, source=str(tmp_path / "data"), target="/srv/data"),
        Mount(type=MountType.VOLUME, source="keep-{{.Service.Name}}", target="/var/keep"),
        Mount(type=MountType.VOLUME, target="/var/own"),
        Mount(type=MountType.TMPFS, target="/cache"),
    )
    script = (
        "cd $SWARMLAB_MOUNTS_DIR; cat srv/data/greeting; echo x >> var/keep/n; wc -l < var/keep/n; ls var/own cache"
    )
    for count in ("1", "2"):
        task = node.task(script, mounts=mounts)
        assert [line.strip() for line in await node.output(task) if line] == ["hello", count, "cache:", "var/own:"]
        await node.do(REMOVE, task)
    assert content(tmp_path / "volumes/keep-web/n") == "x\nx\n"


async def test_the_order_of_nested_mounts_has_no_effect(node: LiveExecutorHarness) -> None:
    mounts = (Mount(type=MountType.TMPFS, target="/outer/inner"), Mount(type=MountType.VOLUME, target="/outer"))
    for ordered in (mounts, mounts[::-1]):
        task = node.task("cd $SWARMLAB_MOUNTS_DIR; test -L outer && ls outer/", mounts=ordered)
        assert [line for line in await node.output(task) if line] == ["inner"]


async def test_a_closed_directory_is_not_called_missing(node: LiveExecutorHarness, tmp_path: Path) -> None:
    (tmp_path / "closed").symlink_to("closed")  # Unlike a mode, a loop also keeps root out.
    problem = f"{tmp_path}/closed/data: Too many levels of symbolic links"
    assert refused(await node.do(PREPARE, node.task("pwd", dir="closed/data"))) == f"working directory {problem}"
    task = node.task("true", mounts=(Mount(type=MountType.BIND, source=f"{tmp_path}/closed/data", target="/x"),))
    assert refused(await node.do(PREPARE, task)) == f"mount source {problem}"


async def test_a_bind_of_nothing_is_an_error(node: LiveExecutorHarness) -> None:
    task = node.task("true", mounts=(Mount(type=MountType.BIND, source="/no/such", target="/x"),))
    assert refused(await node.do(PREPARE, task)) == "mount source /no/such does not exist on this node"


async def test_a_cluster_volume_is_an_error(node: LiveExecutorHarness) -> None:
    task = node.task("true", mounts=(Mount(type=MountType.CLUSTER, source="v", target="/x"),))
    assert refused(await node.do(PREPARE, task)).startswith("mount cluster 'v':")


@pytest.mark.parametrize("command", [(sys.executable, "coins/mine.py"), ("sh", "mine.sh"), ("cat", "a/list.txt")])
async def test_the_error_names_a_missing_file(node: LiveExecutorHarness, command: tuple[str, ...]) -> None:
    """With the working directory, since relative paths of a command start there."""
    task = node.bare_task(image="none", command=command, dir="/usr")
    await node.run(task)
    error = refused(await node.do(WAIT, task))
    assert command[1] in error
    assert error.endswith("(working directory /usr)")


async def test_ulimits_and_the_memory_limit_hold(node: LiveExecutorHarness) -> None:
    limits = ResourceRequirements(limits=Resources(memory_bytes=64 << 20))
    script = "import resource as r; print(r.getrlimit(r.RLIMIT_NOFILE)); bytearray(256 << 20)"
    waiting = 'until [ "$(ulimit -d)" != unlimited ]; do sleep 0.05; done; exec "$@"'
    task = node.bare_task(
        image="none",
        # The limits are set shortly after the start, that of memory last.
        command=("sh", "-c", waiting, "sh", sys.executable, "-c", script),
        ulimits=(Ulimit("nofile", 100, 200),),
        task_spec={"resources": limits},
    )
    await node.run(task)
    assert refused(await node.do(WAIT, task)) == "task: non-zero exit (1)"
    printed = b"".join(one.data for one in await node.logs(task))
    assert b"(100, 200)" in printed
    assert b"MemoryError" in printed


async def test_an_unknown_ulimit_is_named(node: LiveExecutorHarness) -> None:
    task = node.task("true", ulimits=(Ulimit("patience", 1, 1),))
    assert refused(await node.do(PREPARE, task)) == "ulimit 'patience' does not exist on this node"


@pytest.mark.parametrize(("user", "seen"), [("12345:54321", "12345 54321"), ("nobody", "65534 65534")])
async def test_root_can_run_a_task_as_somebody_else(node: LiveExecutorHarness, user: str, seen: str) -> None:
    task = node.task("echo $(id -u) $(id -g)", user=user, dir="/")
    if os.getuid() == 0:
        assert await node.output(task) == [seen]
    else:
        assert "only root can start processes of another user" in refused(await node.do(PREPARE, task))


@pytest.mark.skipif(os.getuid() != 0, reason="only root can start processes of another user")
async def test_grpc_prints_nothing_when_a_task_of_another_user_starts(
    node: LiveExecutorHarness, tmp_path: Path, capfd: pytest.CaptureFixture[str]
) -> None:
    """Such a start forks this process while threads of gRPC run."""

    async def echo(request: bytes, _: object) -> bytes:
        return request

    server = grpc.aio.server()
    handlers = {"Echo": grpc.unary_unary_rpc_method_handler(echo)}
    server.add_generic_rpc_handlers((grpc.method_handlers_generic_handler("test", handlers),))
    address = f"unix:{tmp_path}/echo.sock"
    server.add_insecure_port(address)
    await server.start()

    async def call() -> None:
        async with grpc.aio.insecure_channel(address) as channel:
            while not done:
                await channel.unary_unary("/test/Echo")(b"hello")

    done = False
    try:
        async with asyncio.TaskGroup() as group:
            for _ in range(3):
                group.create_task(call())
            printed = [await node.output(node.task("echo hello", user="nobody", dir="/")) for _ in range(10)]
            done = True
    finally:
        await server.stop(None)
    assert printed == [["hello"]] * 10
    assert "fork" not in capfd.readouterr().err


async def test_an_unknown_user_is_named(node: LiveExecutorHarness) -> None:
    error = refused(await node.do(PREPARE, node.task("true", user="nobody-of-that-name")))
    assert error == "user 'nobody-of-that-name' does not exist on this node"


async def test_an_unknown_stop_signal_is_named(node: LiveExecutorHarness) -> None:
    error = refused(await node.do(PREPARE, node.task("true", stop_signal="SIGWHATEVER")))
    assert error.startswith("stop signal 'SIGWHATEVER', wanted:")


async def test_an_unknown_kind_of_health_check_is_named(node: LiveExecutorHarness) -> None:
    check = HealthConfig(test=("PRAY",))
    error = refused(await node.do(PREPARE, node.task("true", healthcheck=check)))
    assert error.startswith("health check 'PRAY', wanted:")


async def test_the_children_of_an_ended_task_are_ended(node: LiveExecutorHarness) -> None:
    task = node.task("sleep 1000 & echo $!; setsid sleep 1000 & echo $!; sleep 0.1")
    lines = await node.output(task)
    assert len(lines) == 2
    assert not [line for line in lines if living(int(line))]


async def test_stop_reaches_the_children(node: LiveExecutorHarness) -> None:
    """A shell does not forward a signal; the whole group receives it."""
    task = node.task("sh -c \"trap 'echo child; exit 0' TERM; echo ready; while :; do sleep 0.05; done\"; true")
    await node.run(task)
    await node.line(task, b"ready")
    await node.do(SHUTDOWN, task)
    assert b"child\n" in [one.data for one in await node.logs(task)]


async def test_no_zombie_is_left(node: LiveExecutorHarness) -> None:
    earlier = set(names(Path("/proc")))  # Other tests of this process leave programs that outlive their nodes.
    for _ in range(5):
        await node.output(node.task("true"))
    new = [int(pid) for pid in names(Path("/proc")) if pid.isdecimal() and pid not in earlier]
    mine = [pid for pid in new if parent_and_state(pid) == (os.getpid(), "Z")]
    assert mine == []


def parent_and_state(pid: int) -> tuple[int, str] | None:
    try:
        fields = Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()
    except OSError:
        return None
    return int(fields[1]), fields[0]


async def test_a_flood_of_output_does_not_stop_the_node(node: LiveExecutorHarness) -> None:
    flood, quiet = node.task("yes"), node.task("echo quiet")
    await node.run(flood)
    assert await node.output(quiet) == ["quiet"]
    assert (await node.do(SHUTDOWN, flood)).error is None


async def test_describe_returns_the_configured_shares() -> None:
    facts = NodeFacts(
        node_id=NodeId("n"),
        cluster="c",
        hostname="h",
        resources=Resources(nano_cpus=500_000_000),
        labels={"b": "2", "a": "1"},
    )
    executor = ProcessExecutor(Path("/nonexistent"), facts, LiveClock())
    description = await executor.describe()
    assert description.resources is not None
    assert description.resources.nano_cpus == 500_000_000
    assert description.resources.memory_bytes == os.sysconf("SC_PAGE_SIZE") * os.sysconf("SC_PHYS_PAGES")
    assert description.engine is not None
    assert list(description.engine.labels) == ["a", "b"]


async def test_a_base_that_cannot_be_made_is_an_executor_error() -> None:
    executor = ProcessExecutor(
        Path("/proc/nowhere"), NodeFacts(node_id=NodeId("n"), cluster="c", hostname="h"), LiveClock()
    )
    with pytest.raises(ExecutorError, match="cannot clear up /proc/nowhere"):
        await executor.adopt([])


async def test_close_stops_tasks_and_a_restart_reports_it(node: LiveExecutorHarness) -> None:
    task = node.task("trap '' TERM; echo ready; while :; do sleep 0.05; done", stop_grace_period=span(0.2))
    await node.run(task)
    await node.line(task, b"ready")
    await node.reborn([task])
    assert refused(await node.do(WAIT, task)) == "task: non-zero exit (137)"


async def test_a_restart_ends_everything_that_a_killed_worker_left(
    node: LiveExecutorHarness,
    tmp_path: Path,
    stranger: int,
    killed_later: Callable[[asyncio.subprocess.Process, Path], None],
) -> None:
    """Plain tasks, children, a new session, a cleared environment."""
    base = tmp_path / "killed"
    lines = (
        "plain=echo $$ > %s/plain; sleep 1000",
        "family=sleep 1000 & echo $! > %s/child; setsid sleep 1000 & echo $! > %s/runaway; sleep 1000",
        "bare=echo $$ > %s/bare; exec env -i /bin/sleep 1000",
        "ended=exit 0",
    )
    place = str(tmp_path)
    arguments = [str(base), node.facts.cluster, f"{node.node}killed", *(line.replace("%s", place) for line in lines)]
    worker = await asyncio.create_subprocess_exec(
        sys.executable,
        str(Path(__file__).parent / "worker_for_kill.py"),
        *arguments,
        stdout=asyncio.subprocess.PIPE,
    )
    killed_later(worker, base)
    written = ("plain", "child", "runaway", "bare")
    assert worker.stdout is not None
    async with asyncio.timeout(PATIENCE_SECONDS):
        assert await worker.stdout.readline() == b"started\n"
    await until(lambda: all(path_has_number(tmp_path / name) for name in written))
    worker.send_signal(signal.SIGKILL)
    await worker.wait()
    pids = {name: int(content(tmp_path / name)) for name in written}
    await until(lambda: content(Path(f"/proc/{pids['bare']}/comm")) == "sleep\n")
    assert all(living(pid) for pid in pids.values())

    executor = ProcessExecutor(base, replace(node.facts, node_id=NodeId(f"{node.node}killed")), LiveClock())
    await executor.adopt([TaskId("plain")])
    assert [name for name, pid in pids.items() if living(pid)] == []
    assert living(stranger)
    assert names(base / "tasks") == ["plain"]
    task = replace(node.task(FOREVER), id=TaskId("plain"))
    controller = executor.controller(task, Dependencies())
    await controller.prepare()
    await controller.start()
    with pytest.raises(ExecutorError, match="the task ended when its node stopped; its exit code is unknown"):
        await controller.wait()
    await executor.close()


def path_has_number(path: Path) -> bool:
    return path.exists() and path.read_text().strip().isdecimal()


async def test_a_pid_that_passed_to_somebody_else_is_left_alone(
    node: LiveExecutorHarness, tmp_path: Path, stranger: int
) -> None:
    """The start time distinguishes a foreign process with a reused pid."""
    task = node.task("exit 0")
    await node.run(task)
    await node.do(WAIT, task)
    record = tmp_path / "tasks" / task.id / "record.json"
    fields = msgspec.json.decode(record.read_bytes())
    fields |= {"pid": stranger, "started": fields["started"] - 100}  # a second earlier
    record.write_bytes(msgspec.json.encode(fields))
    await node.reborn([])
    assert living(stranger)
