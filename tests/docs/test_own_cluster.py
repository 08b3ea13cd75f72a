"""The commands of docs/operations that need root or other machines, typed on hosts with real Docker Engines.

The hosts have the names and addresses of the pages, and the nodes have the flags of the page's unit file.
"""

import asyncio
import json
import re
import shutil
import sys
from functools import partial
from pathlib import Path

import pytest
from docs.manual import ROOT
from docs.manual_cluster import (
    create_cluster,
    deploy_web,
    find_join_command,
    find_token,
    list_containers,
    list_nodes,
    manual_machines,
    until_containers,
    until_equal,
    until_nodes,
    until_web_answers,
)
from docs.manual_section import EXAMPLE_TOKEN, FOLDER, ManualSection, find_typed_commands, read_marked_commands
from fleet.manual_machine import OWN_ADDRESS, UNIT_FILE, ManualMachine, moved_exec_start
from interop.hosts import missing, unpack_package
from support.certificates import make_certificates

from swarmlab import api

#: {beginning of a command that no test runs: the reason, and what takes its place}
LEFT_OUT = {
    **dict.fromkeys(
        ("swarmlab service create --name web registry.", "swarmlab service update --image registry."),
        "needs a registry with that name; tests/fleet/test_image_versions.py has one on the loopback",
    ),
    **dict.fromkeys(("swarmlab plugin reload", "swarmlab doctor"), "tests/fleet/test_policy_and_data.py types them"),
    **dict.fromkeys(
        (
            "swarmlab node drain",
            "swarmlab service ps db",
            "swarmlab service update --give-up",
            "swarmlab service update --data-node",
        ),
        "tests/across/test_data_nodes.py types them",
    ),
    "swarmlab service ls": "tests/across/test_update_outcomes.py types it",
    "apt install ": "needs Debian's registry; the hosts have the packages of the machine that runs the tests",
    "/opt/swarmlab/bin/pip install .": "needs PyPI; a link to the swarmlab under test takes its place",
    "systemctl ": "needs systemd; ManualMachine reads the installed unit file, and starts and stops the node process",
    "SWARM_SOCKET=/var/lib/swarmlab/swarmctl.sock swarmctl ": (
        "needs the registry of Go modules, since Debian has no swarmctl; "
        "tests/own_cluster/daemon/test_swarmctl_socket.py sends its requests"
    ),
}
ARCHIVE = "swarmlab.tar.gz"


def on_hosts(test):
    """Mark a test that needs hosts with Engines."""
    skip = pytest.mark.skipif(bool(missing()), reason=f"hosts of their own need {missing()}")
    return pytest.mark.long(pytest.mark.docker(pytest.mark.timeout(600)(skip(test))))


def test_each_marked_command_is_typed_or_listed() -> None:
    marked = [(page.name, one) for page in sorted(FOLDER.glob("*.md")) for one in read_marked_commands(page.name)]
    typed = set(find_typed_commands(Path(__file__)))
    untested = [
        f"{page}, '{command.heading}': {command.text}"
        for page, command in marked
        if (page, command) not in typed and not command.text.startswith(tuple(LEFT_OUT))
    ]
    assert not untested, "\n".join(("no test of this file types these, and they are not in LEFT_OUT:", *untested))
    assert [start for start in LEFT_OUT if not any(command.text.startswith(start) for _, command in marked)] == []


# multi-host.md


@on_hosts
async def test_install_join_and_remove_a_node() -> None:
    async with manual_machines("m1", "w1", "w2") as (m1, w1, w2):
        with ManualSection("multi-host.md", "Install") as section:
            section.save_files(m1)
            await section.type_all(m1)
        await m1.type("/opt/swarmlab/bin/pip --version")
        assert await m1.is_at(api.DaemonState.INACTIVE), "`systemctl` returns only when the node answers"
        await asyncio.gather(w1.install(), w2.install())

        with ManualSection("multi-host.md", "Create a cluster and add nodes") as section:
            printed = await section.type(m1, "swarmlab swarm init")
            token = find_token(printed)
            assert find_join_command(printed) == section.find("swarmlab swarm join").text.replace(EXAMPLE_TOKEN, token)
            for worker in (w1, w2):
                await section.type(worker, "swarmlab swarm join", token=token)
        await until_nodes([m1], [w1, w2])
        await deploy_web(m1, replicas=3)
        containers = [await list_containers(machine) for machine in (m1, w1, w2)]
        assert [len(each) for each in containers] == [1, 1, 1], "tasks are containers, and managers run tasks, too"
        await until_web_answers(w2, [m1, w1, w2])

        await w1.type("systemctl restart swarmlab")
        with ManualSection("multi-host.md", "Remove a node") as section:
            await section.type(w2, "swarmlab swarm leave")
            await section.type(m1, "swarmlab node rm")
        assert await w2.is_at(api.DaemonState.INACTIVE)
        await until_nodes([m1], [w1])
        await until_containers([w2], 0)
        await until_containers([m1, w1], 3)
        await until_web_answers(w2, [m1, w1])
        assert containers[1] <= await list_containers(w1), "containers keep running while the node process restarts"


async def enable_ufw(machine: ManualMachine, package: Path) -> None:
    """Install Debian's ufw in the machine's own directories, and switch it on."""
    await machine.type(
        f"cp -r {package}/etc/ufw {package}/etc/default /etc/ && cp {package}/usr/sbin/ufw /usr/local/bin/ && "
        f"cp {package}/usr/share/ufw/ufw.conf {package}/usr/share/ufw/iptables/*.rules /etc/ufw/ && "
        f"mount -t overlay -o lowerdir={package}/lib:{package}/usr/lib:/usr/lib overlay /usr/lib"
    )
    assert "Firewall is active" in await machine.type("ufw --force enable")


@on_hosts
async def test_dockercoins_behind_ufw(tmp_path: Path) -> None:
    package, coins = unpack_package("ufw", tmp_path / "ufw"), ROOT / "examples/dockercoins"
    async with manual_machines("m1", "w1", "w2") as machines:
        m1, w1, w2 = machines
        for machine in machines:
            await enable_ufw(machine, package)
            with ManualSection("multi-host.md", "Open the firewall") as section:
                await section.type_all(machine)
            await machine.type(f"PYTHON={sys.executable} sh {coins}/build.sh")
        await create_cluster([m1], [w1, w2])
        await m1.type(f"swarmlab stack deploy --wait -c {coins}/stack.yml coins")

        async def has_coins(client: ManualMachine, entry: ManualMachine) -> bool:
            page = await client.attempt(f"busybox timeout 5 busybox wget -qO- http://{entry.host.address}:8000/json")
            return page.code == 0 and json.loads(page.out)["coins"] > 0

        async def read_remedies() -> list[tuple[str, str]]:
            return re.findall(r"on (\w+), run '(.*?)'", (await m1.attempt("swarmlab doctor -o json")).out)

        for client, entry in ((m1, w1), (w1, w2), (w2, m1)):
            assert await entry.type("docker ps --quiet"), "the stack spans the machines"
            await until_equal(partial(has_coins, client, entry), True)
        remedy = section.find("ufw allow in").text
        await w1.type(remedy.replace("ufw", "ufw delete"))
        await until_equal(read_remedies, [("w1", remedy)])
        await w1.type(remedy)
        await until_equal(read_remedies, [])
        assert "no probe fails" in await m1.type("swarmlab doctor")


@on_hosts
async def test_replace_a_manager_and_change_an_address() -> None:
    async with manual_machines("m1", "m2", "m3", "m4") as (m1, m2, m3, m4):
        await asyncio.gather(create_cluster([m1, m2, m3], []), m4.install())
        await deploy_web(m1, replicas=3)
        kept = await list_containers(m2)

        with ManualSection("multi-host.md", "Replace a manager") as section:
            await section.type(m1, "swarmlab node demote")
            assert (await list_nodes(m1))["m3"].manager_status is None
            await section.type(m1, "swarmlab node rm")
            token = find_token(await section.type(m1, "swarmlab swarm join-token"))
            await section.type(m3, "swarmlab swarm leave")
            await section.type(m4, "swarmlab swarm join ", token=token)
        assert await m3.is_at(api.DaemonState.INACTIVE)
        await until_nodes([m1, m2, m4], [])
        await until_containers([m3], 0)
        await until_containers([m1, m2, m4], 3)

        node_id = (await list_nodes(m1))["m2"].id
        m2.host.set_address(OWN_ADDRESS)
        await m2.type(f"sed -i 's|^ExecStart=.*|ExecStart={moved_exec_start()}|' {UNIT_FILE}")
        with ManualSection("multi-host.md", "Change an IP address") as section:
            await section.type_all(m2)
        await until_nodes([m1, m2, m4], [])
        assert (await list_nodes(m2))["m2"].id == node_id
        await until_web_answers(m3, [m1, m2, m4])
        assert kept <= await list_containers(m2)


@on_hosts
async def test_restore_one_manager_and_recover_a_lost_quorum() -> None:
    """The restored manager is the one that is left in the end, so the cluster goes on with the log that it fetched."""
    async with manual_machines("m1", "m2", "m3", "w1") as (m1, m2, m3, w1):
        await create_cluster([m1, m2, m3], [w1])
        await m1.type("swarmlab node update --label-add rack=left m2")
        node_id = (await list_nodes(m1))["m2"].id

        with ManualSection("multi-host.md", "Create a backup") as section:
            await section.type_all(m2)
        assert (m2.home / ARCHIVE).stat().st_mode & 0o777 == 0o600
        await until_nodes([m1, m2, m3], [w1])
        await deploy_web(m1, replicas=4)
        kept = {w1: await list_containers(w1)}

        async def until_restored() -> None:
            await until_nodes([m2, m1, m3], [w1])
            restored = (await list_nodes(m2))["m2"]
            assert (restored.id, dict(restored.spec.annotations.labels)) == (node_id, {"rack": "left"})

        with ManualSection("multi-host.md", "Restore one manager") as section:
            since_backup = await list_containers(m2)
            await m2.type("rm -r /var/lib/swarmlab/certificates /var/lib/swarmlab/node.json")
            await section.type_all(m2)
            await until_restored()

            async def count_replacements() -> int:
                return len(await list_containers(m2) - since_backup)

            await until_equal(count_replacements, 1)
            kept[m2] = await list_containers(m2) - since_backup

            # Only manager/ is damaged, so the archive is not needed and the tasks go on.
            await m2.type("echo damaged > /var/lib/swarmlab/manager/keys.json")
            await section.type(m2, "systemctl stop")
            await section.type(m2, "rm ")
            await section.type(m2, "systemctl start")
            await until_restored()

        # This change needs the vote of m2, which therefore has the whole log afterwards.
        m3.lose()
        await m1.type("echo blue | swarmlab secret create last -")
        m1.lose()
        with ManualSection("multi-host.md", "Recover a lost quorum") as section:
            await section.type(m2, "swarmlab swarm init")
            await section.type(m2, "swarmlab node rm")
        await m2.type("swarmlab node rm --force m1")
        await until_nodes([m2], [w1])
        assert "last" in await m2.type("swarmlab secret ls")
        await until_containers([m2, w1], 4)
        await until_web_answers(w1, [m2, w1])
        for machine, containers in kept.items():
            assert containers
            assert containers <= await list_containers(machine), machine.name


@on_hosts
async def test_restore_all_managers() -> None:
    """The backup of m1, with autolock, is restored on an empty machine at the address of m3."""
    async with manual_machines("m1", "m3", "w1", "new") as (m1, m3, w1, new):
        m3.host.set_address(OWN_ADDRESS)
        await asyncio.gather(create_cluster([m3, m1], [w1]), new.install())
        await deploy_web(m3, replicas=3)
        kept, node_id = await list_containers(w1), (await list_nodes(m3))["m1"].id
        await m3.type("swarmlab swarm update --autolock")
        key = await m3.type("swarmlab swarm unlock-key -q")
        await m1.type("echo blue | swarmlab secret create before -")
        with ManualSection("multi-host.md", "Create a backup") as section:
            await section.type_all(m1)
        assert await m1.is_at(api.DaemonState.LOCKED)
        await m1.type("swarmlab swarm unlock", key)
        # Ask m1. m3 may show it as reachable from before its stop, and then lose the quorum during a write.
        await until_nodes([m1, m3], [w1])
        await m3.type("echo green | swarmlab secret create after -")

        m1.lose()
        m3.lose()
        new.host.set_address(OWN_ADDRESS)
        # A real replacement takes longer than the worker caches the hardware address of 10.0.0.9.
        await w1.type("ip neighbour flush all")
        shutil.move(m1.home / ARCHIVE, new.home)
        with ManualSection("multi-host.md", "Restore all managers") as section:
            await section.type_all(new, text=key)
        await new.type("swarmlab node rm --force m3")
        await until_nodes([new], [w1])
        assert (await list_nodes(new))["new"].id == node_id, "the machine becomes the node that made the backup"
        secrets = await new.type("swarmlab secret ls")
        assert ("before" in secrets, "after" in secrets) == (True, False)
        await until_containers([new, w1], 3)
        await until_web_answers(w1, [new, w1])
        assert kept <= await list_containers(w1)


# docker-compatibility.md


async def exit_code(machine: ManualMachine, line: str) -> int:
    return (await machine.attempt(line)).code


async def output_lines(machine: ManualMachine, line: str) -> list[str]:
    return sorted((await machine.attempt(line)).lines)


@on_hosts
async def test_docker_uses_a_local_cluster() -> None:
    async with manual_machines("laptop") as (laptop,):
        await laptop.install(service=False)
        laptop.host.import_busybox("alpine")
        with ManualSection("docker-compatibility.md", "Use the Docker CLI") as section:
            section.type_in_second_terminal(laptop, "swarmlab --workers")

            async def count_ready() -> int:
                return (await laptop.attempt("swarmlab node ls")).out.count("Ready")

            await until_equal(count_ready, 2)
            await section.type(laptop, "eval")
            nodes = await section.type(laptop, "docker node ls")
            assert nodes.count("Ready") == 2, "the single manager is not a node"
            await section.type(laptop, "docker service create")
            tasks = (await section.type(laptop, "docker service ps")).splitlines()[1:]
        assert sorted(task.split()[3:6] for task in tasks) == [[name, "Running", "Running"] for name in ("w1", "w2")]
        containers = await list_containers(laptop)
        assert len(containers) == 2
        assert set((await laptop.type("docker ps --quiet --no-trunc")).split()) == containers, "the Engine answers"
        assert await laptop.type('stat -c %a "${DOCKER_HOST#unix://}"') == "600\n"


@on_hosts
async def test_docker_on_another_machine_needs_a_certificate() -> None:
    async with manual_machines("m1", "laptop") as (m1, laptop):
        await m1.install(service=False)
        make_certificates(m1.home, m1.host.address)
        certificates = laptop.home / ".docker"
        certificates.mkdir(exist_ok=True)
        for name in ("ca.pem", "cert.pem", "key.pem"):
            shutil.copy(m1.home / name, certificates)
        with ManualSection("docker-compatibility.md", "Remote access over TLS") as section:
            section.type_in_second_terminal(m1, "swarmlab daemon")
            await until_equal(partial(m1.is_at, api.DaemonState.INACTIVE), True)
            await m1.type("swarmlab swarm init")
            await until_nodes([m1], [])
            [_, node] = (await section.type(laptop, "docker --tlsverify")).splitlines()
            assert {"m1", "Ready", "Leader"} <= set(node.split())

            line = section.find("docker --tlsverify").text
            make_certificates(certificates, m1.host.address)
            shutil.copy(m1.home / "ca.pem", certificates)
            assert await exit_code(laptop, line) == 1, "a certificate of another authority is refused"
            for name in ("cert.pem", "key.pem"):
                (certificates / name).unlink()
            assert await exit_code(laptop, line) == 1, "a client without a certificate is refused"
            for name in ("cert.pem", "key.pem"):
                shutil.copy(m1.home / name, certificates)
            await section.type(laptop, "docker --tlsverify")


@on_hosts
async def test_an_engine_joins_swarmlab() -> None:
    async with manual_machines("m1", "engine") as (m1, engine):
        await create_cluster([m1], [])
        with ManualSection("docker-compatibility.md", "Join a Docker Engine to swarmlab") as section:
            token = find_token(await section.type(m1, "swarmlab swarm join-token"))
            await section.type(engine, "docker swarm join", token=token)
            await until_nodes([m1], [engine])
            nodes = await section.type(m1, "swarmlab node ls")
        assert any({"engine", "Ready"} <= set(line.split()) for line in nodes.splitlines()), nodes
        await m1.type("swarmlab service create --wait --name all --mode global busybox sh -c 'hostname; sleep 1000'")
        [container] = await list_containers(engine, "all")
        assert container[:12] in await m1.type("swarmlab service logs all")
        assert await exit_code(engine, "docker node ls") == 1


@on_hosts
async def test_swarmlab_joins_docker() -> None:
    async with manual_machines("docker", "w1") as (docker, w1):
        await w1.install(service=False)
        await docker.type("docker swarm init")
        with ManualSection("docker-compatibility.md", "Join swarmlab to a Docker Swarm as a worker") as section:
            token = find_token(await section.type(docker, "docker swarm join-token"))
            await section.type(w1, "swarmlab swarm join", token=token)
            states = partial(output_lines, docker, "docker node ls --format '{{.Hostname}} {{.Status}}'")
            await until_equal(states, ["docker Ready", "w1 Ready"])
            assert "w1" in await section.type(docker, "docker node ls")
        await docker.type("docker service create --detach --name all --mode global busybox sleep 1000")
        tasks = partial(output_lines, docker, "docker service ls --format '{{.Replicas}}'")
        await until_equal(tasks, ["2/2"])
        assert len(await list_containers(w1, "all")) == 1
        assert w1.host.docker("info", "--format", "{{.Swarm.LocalNodeState}}") == "inactive"


# networking.md


@on_hosts
async def test_networks() -> None:
    async with manual_machines("m1", "w1", "w2") as (m1, w1, w2):
        await create_cluster([m1], [w1, w2])
        with ManualSection("networking.md", "Create an overlay network") as section:
            *_, hostname, findings = await section.type_all(m1)
        containers = [await list_containers(machine) for machine in (m1, w1, w2)]
        assert hostname.strip() in {container[:12] for each in containers for container in each}
        assert [len(each) for each in containers] == [1, 1, 1]
        assert "1 overlay on 3 machines; no probe fails" in findings
        with ManualSection("networking.md", "Encryption") as section:
            await section.type_all(m1)
        await until_containers([m1, w1, w2], 3, "vault")


# executors.md


@on_hosts
async def test_the_next_local_cluster_removes_what_a_killed_one_has_left() -> None:
    async with manual_machines("m1") as (m1,):
        await m1.install(service=False)
        await m1.type("mkdir /run/tmp")
        await m1.type("export TMPDIR=/run/tmp")

        async def start() -> None:
            async def count_ready() -> int:
                return (await m1.attempt("swarmlab node ls")).out.count("Ready")

            m1.type_in_second_terminal("swarmlab --workers 1")
            await until_equal(count_ready, 1)

        async def find_remains() -> list[bool]:
            lines = ("docker ps -aq", "ip link | grep swo", "nft list tables | grep swarmlab", "grep -r word /dev/shm")
            return [bool((await m1.attempt(line)).out) for line in lines]

        await start()
        await m1.type("swarmlab network create back && echo word | swarmlab secret create key -")
        await m1.type("swarmlab service create --wait --name web --network back --secret key busybox sleep 1000")
        m1.kill()
        assert await find_remains() == [True] * 4
        await start()
        await until_equal(find_remains, [False] * 4)
        assert "killed-cluster-removed" in m1.log.read_text()
