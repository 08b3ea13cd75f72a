"""Which tasks get a `resolv.conf` that bypasses the Engine's DNS server, and what it says."""

from pathlib import PurePosixPath

import pytest
from msgspec.structs import replace
from overlay_builders import overlay

from swarmlab import api
from swarmlab.own_cluster.executors.docker import resolv_conf
from swarmlab.own_cluster.executors.docker.networks import engine_name
from swarmlab.own_cluster.executors.task_files import TaskFile
from swarmlab.own_cluster.overlay.host import ResolverConfig

OPEN = overlay("open", "10.70.1.0/24")
CLOSED = replace(overlay("closed", "10.70.2.0/24"), spec=api.NetworkSpec(internal=True))
BRIDGE = api.Network(id="local", spec=api.NetworkSpec(internal=True), driver_state=api.Driver(name="bridge"))
INGRESS = api.Network(id="ingress", spec=api.NetworkSpec(ingress=True))


@pytest.fixture(autouse=True)
def machine(monkeypatch):
    config = ResolverConfig(("192.0.2.53",), ("lan",), ("rotate",))
    monkeypatch.setattr(resolv_conf, "read_resolver_config", lambda: config)


def a_task(*networks, **container):
    attachments = tuple(api.NetworkAttachment(network=one, addresses=("10.70.2.9/24",)) for one in networks)
    return api.Task(spec=api.TaskSpec(container=api.ContainerSpec(image="alpine", **container)), networks=attachments)


@pytest.mark.parametrize(
    ("networks", "dns", "text"),
    [
        ((CLOSED,), None, "search lan\noptions rotate\n"),
        ((INGRESS, CLOSED), api.DNSConfig(search=("a", "b"), options=("ndots:2",)), "search a b\noptions ndots:2\n"),
        ((CLOSED,), api.DNSConfig(search=(".",)), "options rotate\n"),
    ],
)
def test_a_task_on_internal_overlays_queries_the_gateway_first(networks, dns, text):
    [file] = resolv_conf.with_resolv_conf((), a_task(*networks, dns_config=dns))
    assert (str(file.target), file.data.decode()) == ("/etc/resolv.conf", f"nameserver 10.70.2.1\n{text}")


@pytest.mark.parametrize("networks", [(), (OPEN,), (CLOSED, OPEN), (CLOSED, BRIDGE)])
def test_other_tasks_query_the_engine(networks):
    assert resolv_conf.with_resolv_conf((), a_task(*networks)) == ()


def test_a_file_of_the_user_is_kept():
    config = TaskFile(title="config dns", secret=False, target=PurePosixPath("/etc/resolv.conf"), data=b"")
    assert resolv_conf.with_resolv_conf((config,), a_task(CLOSED)) == (config,)
    assert resolv_conf.with_resolv_conf((), a_task(CLOSED, mounts=(api.Mount(target="/etc/resolv.conf"),))) == ()


def test_a_task_with_its_own_servers_queries_the_engine():
    assert resolv_conf.with_resolv_conf((), a_task(CLOSED, dns_config=api.DNSConfig(nameservers=("10.70.2.7",)))) == ()


@pytest.mark.parametrize(
    ("networks", "servers", "mount", "first"),
    [
        ((CLOSED,), ["10.70.2.1"], "/data", "10.70.2.1"),
        ((CLOSED,), ["10.70.2.1"], "/etc/resolv.conf", "127.0.0.11"),
        ((CLOSED, BRIDGE), ["10.70.2.1"], "/data", "127.0.0.11"),
        ((OPEN,), ["10.70.1.1"], "/data", "127.0.0.11"),
        ((OPEN,), [], "/data", "10.70.1.1"),
        ((OPEN,), [], "/etc/resolv.conf", "127.0.0.11"),
    ],
)
def test_the_first_server_of_a_container_of_a_user(networks, servers, mount, first, tmp_path):
    file = tmp_path / "resolv.conf"
    file.write_text("nameserver 127.0.0.11\n")
    container = {
        "ResolvConfPath": str(file),
        "HostConfig": {"Dns": servers},
        "Mounts": [{"Destination": mount}],
        "NetworkSettings": {"Networks": {engine_name(one): {} for one in networks}},
    }
    resolv_conf.set_name_server(container, [OPEN, CLOSED])
    assert file.read_text().split("nameserver")[1].strip() == first


def test_a_container_that_has_never_started_has_no_file_to_edit(caplog):
    networks = {"Networks": {engine_name(CLOSED): {}}}
    resolv_conf.set_name_server(
        {"Id": "new", "ResolvConfPath": "", "HostConfig": {}, "NetworkSettings": networks}, [CLOSED]
    )
    assert caplog.records == []


@pytest.mark.parametrize("settings", [None, {"Networks": None}])
def test_the_line_is_removed_from_a_container_without_networks(settings, tmp_path):
    file = tmp_path / "resolv.conf"
    file.write_text("nameserver 127.0.0.11\n")
    container = {"ResolvConfPath": str(file), "HostConfig": {}, "Mounts": None}
    resolv_conf.set_name_server(container | {"NetworkSettings": {"Networks": {engine_name(OPEN): {}}}}, [OPEN])
    assert "10.70.1.1" in file.read_text()
    resolv_conf.set_name_server(container | {"NetworkSettings": settings}, [OPEN])
    assert file.read_text() == "nameserver 127.0.0.11\n"
