"""A task becomes the body of one request to the engine."""

from pathlib import Path, PurePosixPath
from typing import Any

import pytest
from msgspec.structs import replace

from swarmlab.api import (
    Annotations,
    AppArmorMode,
    AppArmorOpts,
    BindOptions,
    ContainerNetwork,
    ContainerSpec,
    CredentialSpec,
    DNSConfig,
    Driver,
    Duration,
    Endpoint,
    ExecutorError,
    GenericResource,
    HealthConfig,
    IPAMConfig,
    IPAMOptions,
    Mount,
    MountType,
    NamedGenericResource,
    Network,
    NetworkAttachment,
    NetworkId,
    NetworkSpec,
    NodeId,
    Platform,
    PortConfig,
    PortProtocol,
    Privileges,
    Propagation,
    PublishMode,
    ResourceRequirements,
    Resources,
    SeccompMode,
    SeccompOpts,
    SELinuxContext,
    ServiceId,
    Task,
    TaskId,
    TaskSpec,
    TmpfsOptions,
    Ulimit,
    VolumeOptions,
    seconds,
)
from swarmlab.own_cluster.executors.docker.container import container_config, port_status
from swarmlab.own_cluster.executors.docker.networks import container_addresses, network_request
from swarmlab.own_cluster.executors.node_facts import NodeFacts
from swarmlab.own_cluster.executors.task_files import TaskFile
from swarmlab.own_cluster.executors.task_ports import TASK_PORTS
from swarmlab.own_cluster.executors.template import context
from swarmlab.scheduling.allocator.networks import predefined_network

WEB = Annotations("web")
FACTS = NodeFacts(node_id=NodeId("n1"), cluster="c1", hostname="host1")
LABELS = {
    "com.docker.swarm.task": "",
    "com.docker.swarm.task.id": "t1",
    "com.docker.swarm.task.name": "web.2.t1",
    "com.docker.swarm.node.id": "n1",
    "com.docker.swarm.service.id": "s1",
    "com.docker.swarm.service.name": "web",
    "swarmlab.cluster": "c1",
    "swarmlab.node": "n1",
    "swarmlab.task": "t1",
}


def config(
    *, task: dict[str, Any] | None = None, resources: Any = None, files: Any = (), **spec: Any
) -> dict[str, Any]:
    """Return the body for a task with that container spec."""
    made = Task(
        id=TaskId("t1"),
        slot=2,
        service_id=ServiceId("s1"),
        node_id=NodeId("n1"),
        service_annotations=Annotations("web", {"tier": "front"}),
        spec=TaskSpec(container=ContainerSpec(image="nginx:1.27", **spec), resources=resources),
        **(task or {}),
    )
    return container_config(made, FACTS, context(made, "host1", Platform("x86_64", "linux")), files)


def test_a_spec_of_an_image_alone_leaves_all_else_to_image_and_engine() -> None:
    assert config() == {
        "Image": "nginx:1.27",
        "Env": [],
        "Labels": LABELS,
        "StopTimeout": 10,
        "Tty": False,
        "OpenStdin": False,
        "ExposedPorts": {},
        "HostConfig": {"Mounts": [], "PortBindings": {}, "ReadonlyRootfs": False},
    }


def test_a_spec_of_everything() -> None:
    made = config(
        labels={"mine": "1", "swarmlab.task": "not mine"},
        command=("nginx",),
        args=("-g", "daemon off;"),
        hostname="{{.Service.Name}}-{{.Task.Slot}}",
        env=("NODE={{.Node.Hostname}}", "GONE"),
        dir="/srv",
        user="www:www",
        groups=("video",),
        init=False,
        tty=True,
        open_stdin=True,
        read_only=True,
        stop_signal="SIGQUIT",
        stop_grace_period=Duration(1_500_000_000),
        hosts=("10.0.0.1 db db.internal",),
        dns_config=DNSConfig(("1.1.1.1",), ("example.com",), ("ndots:2",)),
        healthcheck=HealthConfig(test=("CMD", "true"), interval=seconds(5), retries=2),
        pidsLimit=100,
        sysctls={"net.core.somaxconn": "1024"},
        capability_add=("CAP_NET_ADMIN",),
        capability_drop=("CAP_MKNOD",),
        ulimits=(Ulimit("nofile", 10, 20),),
        oom_score_adj=-5,
        task={
            "log_driver": Driver("json-file", {"max-size": "10m"}),
            "assigned_generic_resources": (
                GenericResource(named_resource_spec=NamedGenericResource("gpu", "UUID2")),
                GenericResource(named_resource_spec=NamedGenericResource("gpu", "UUID1")),
            ),
            "endpoint": Endpoint(
                ports=(
                    PortConfig(target_port=80, published_port=8080, publish_mode=PublishMode.HOST),
                    PortConfig(target_port=53, protocol=PortProtocol.UDP, publish_mode=PublishMode.HOST),
                )
            ),
        },
        resources=ResourceRequirements(
            limits=Resources(nano_cpus=1_500_000_000, memory_bytes=1 << 30),
            reservations=Resources(memory_bytes=1 << 29),
            swap_bytes=1 << 20,
            memory_swappiness=10,
        ),
    )
    assert made == {
        "Image": "nginx:1.27",
        "Env": ["DOCKER_RESOURCE_GPU=UUID1,UUID2", "NODE=host1", "GONE"],
        "Labels": {"mine": "1", **LABELS},
        "StopTimeout": 2,
        "StopSignal": "SIGQUIT",
        "Tty": True,
        "OpenStdin": True,
        "Hostname": "web-2",
        "User": "www:www",
        "WorkingDir": "/srv",
        "Entrypoint": ["nginx"],
        "Cmd": ["-g", "daemon off;"],
        "Healthcheck": {"Test": ["CMD", "true"], "Interval": 5_000_000_000, "Retries": 2},
        "ExposedPorts": {"80/tcp": {}, "53/udp": {}},
        "HostConfig": {
            "Mounts": [],
            "PortBindings": {"80/tcp": [{"HostPort": "8080"}], "53/udp": [{"HostPort": ""}]},
            "ReadonlyRootfs": True,
            "CpuPeriod": 100_000,
            "CpuQuota": 150_000,
            "Memory": 1 << 30,
            "MemorySwap": (1 << 30) + (1 << 20),
            "MemorySwappiness": 10,
            "Init": False,
            "CapAdd": ["CAP_NET_ADMIN"],
            "CapDrop": ["CAP_MKNOD"],
            "GroupAdd": ["video"],
            "ExtraHosts": ["db:10.0.0.1", "db.internal:10.0.0.1"],
            "Sysctls": {"net.core.somaxconn": "1024"},
            "Ulimits": [{"Name": "nofile", "Soft": 10, "Hard": 20}],
            "PidsLimit": 100,
            "OomScoreAdj": -5,
            "LogConfig": {"Type": "json-file", "Config": {"max-size": "10m"}},
            "Dns": ["1.1.1.1"],
            "DnsSearch": ["example.com"],
            "DnsOptions": ["ndots:2"],
        },
    }


def test_unlimited_swap_needs_no_memory_limit() -> None:
    assert config(resources=ResourceRequirements(swap_bytes=-1))["HostConfig"]["MemorySwap"] == -1


def test_mounts_of_each_kind() -> None:
    mounts = (
        Mount(
            source="/srv/{{.Service.Name}}",
            target="/data",
            readonly=True,
            bind_options=BindOptions(propagation=Propagation.RSLAVE, nonrecursive=True),
        ),
        Mount(
            type=MountType.VOLUME,
            source="v-{{.Task.Slot}}",
            target="/v",
            volume_options=VolumeOptions(
                nocopy=True,
                labels={"of": "{{.Service.Name}}"},
                driver_config=Driver("local", {"o": "size={{.Task.Slot}}m"}),
                subpath="sub",
            ),
        ),
        Mount(type=MountType.TMPFS, target="/t", tmpfs_options=TmpfsOptions(1 << 20, 0o777 | 1 << 20, "noexec,uid=5")),
    )
    assert config(mounts=mounts)["HostConfig"]["Mounts"] == [
        {
            "Type": "bind",
            "Source": "/srv/web",
            "Target": "/data",
            "ReadOnly": True,
            "BindOptions": {
                "Propagation": "rslave",
                "NonRecursive": True,
            },
        },
        {
            "Type": "volume",
            "Source": "v-2",
            "Target": "/v",
            "VolumeOptions": {
                "NoCopy": True,
                "Labels": {"of": "web"},
                "Subpath": "sub",
                "DriverConfig": {"Name": "local", "Options": {"o": "size=2m"}},
            },
        },
        {
            "Type": "tmpfs",
            "Target": "/t",
            "TmpfsOptions": {"SizeBytes": 1 << 20, "Mode": 0o1777, "Options": [["noexec"], ["uid", "5"]]},
        },
    ]


def test_files_are_mounted_by_path_and_never_by_content() -> None:
    file = TaskFile(title="secret pw", secret=True, target=PurePosixPath("/run/secrets/pw"), data=b"hunter2")
    made = config(files=[(file, Path("/dev/shm/x/0"))])
    assert made["HostConfig"]["Mounts"] == [
        {"Type": "bind", "Source": "/dev/shm/x/0", "Target": "/run/secrets/pw", "ReadOnly": True}
    ]
    assert "hunter2" not in repr(made)


def test_security_options() -> None:
    privileges = Privileges(
        selinux_context=SELinuxContext(user="u", type="t", level="l"),
        seccomp=SeccompOpts(SeccompMode.CUSTOM, b"{}"),
        apparmor=AppArmorOpts(AppArmorMode.DISABLED),
        no_new_privileges=True,
    )
    assert config(privileges=privileges)["HostConfig"]["SecurityOpt"] == [
        "label=user:u",
        "label=type:t",
        "label=level:l",
        "seccomp={}",
        "apparmor=unconfined",
        "no-new-privileges=true",
    ]
    unconfined = Privileges(selinux_context=SELinuxContext(disable=True), seccomp=SeccompOpts(SeccompMode.UNCONFINED))
    assert config(privileges=unconfined)["HostConfig"]["SecurityOpt"] == ["label=disable", "seccomp=unconfined"]


@pytest.mark.parametrize(
    ("spec", "message"),
    [
        (
            {"privileges": Privileges(credential_spec=CredentialSpec("f"))},
            "credential specs need Windows; this executor runs Linux containers",
        ),
        (
            {"mounts": (Mount(type=MountType.CLUSTER, source="v", target="/v"),)},
            "cluster volumes are not supported on this node",
        ),
        ({"hosts": ("10.0.0.1",)}, "host '10.0.0.1', wanted: an address and a name"),
        ({"env": ("A={{.Nothing}}",)}, "env A: template"),
        ({"mounts": (Mount(source="{{.Nothing}}", target="/v"),)}, "mount source: template"),
    ],
)
def test_what_no_engine_can_do_is_an_error(spec: dict[str, Any], message: str) -> None:
    with pytest.raises(ExecutorError, match=message) as caught:
        config(**spec)
    assert not caught.value.temporary


def test_bound_ports_are_reported_once_and_in_order() -> None:
    inspected = {
        "NetworkSettings": {
            "Ports": {
                "80/tcp": [{"HostIp": "0.0.0.0", "HostPort": "8080"}, {"HostIp": "::", "HostPort": "8080"}],
                "53/udp": [{"HostIp": "0.0.0.0", "HostPort": "49153"}],
                "443/tcp": None,
            }
        }
    }
    status = port_status(inspected, Task())
    assert status is not None
    assert status.ports == (
        PortConfig(target_port=53, published_port=49153, protocol=PortProtocol.UDP, publish_mode=PublishMode.HOST),
        PortConfig(target_port=80, published_port=8080, publish_mode=PublishMode.HOST),
    )
    assert port_status({"NetworkSettings": {"Ports": None}}, Task()) is None


def on(*networks: Network, **attachment: Any) -> Task:
    attachments = tuple(NetworkAttachment(network=network, **attachment) for network in networks)
    return Task(id=TaskId("t1"), spec=TaskSpec(container=ContainerSpec(image="x")), networks=attachments)


def a_network(name: str, driver: str, **spec: Any) -> Network:
    return Network(
        id=NetworkId(f"id-of-{name}"),
        spec=NetworkSpec(annotations=Annotations(name), driver_config=Driver(driver, {"mtu": "1400"}), **spec),
        driver_state=Driver(driver),
    )


@pytest.mark.parametrize("name", ["host", "bridge", "none"])
def test_networks_that_each_node_has_are_modes(name: str) -> None:
    assert container_config(on(predefined_network(name)), FACTS, {}, ())["HostConfig"]["NetworkMode"] == name


def test_all_settings_of_a_bridge_reach_the_engine() -> None:
    """Each field of the spec is passed on, or refused."""
    pool = IPAMConfig(subnet="10.9.0.0/24", range="10.9.0.0/25", gateway="10.9.0.9", reserved={"a": "10.9.0.8"})
    network = a_network(
        "back",
        "bridge",
        internal=True,
        ipv6_enabled=True,
        attachable=True,
        ipam=IPAMOptions(Driver("default", {"x": "y"}), (pool,)),
    )
    assert network_request(network, "c1") == {
        "Name": "back.id-of-back",
        "Driver": "bridge",
        "Options": {"com.docker.network.bridge.name": "swl-bbf022fecad", "mtu": "1400"},
        "IPAM": {
            "Driver": "default",
            "Options": {"x": "y"},
            "Config": [
                {
                    "Subnet": "10.9.0.0/24",
                    "IPRange": "10.9.0.0/25",
                    "Gateway": "10.9.0.9",
                    "AuxiliaryAddresses": {"a": "10.9.0.8"},
                }
            ],
        },
        "CheckDuplicate": True,
        "Internal": True,
        "EnableIPv6": True,
        "Attachable": True,
        "Labels": {"swarmlab.cluster": "c1"},
    }
    body = container_config(on(network, aliases=("db",), driver_attachment_opts={"o": "1"}), FACTS, {}, ())
    assert body["HostConfig"]["NetworkMode"] == "back.id-of-back"
    assert body["NetworkingConfig"] == {
        "EndpointsConfig": {"back.id-of-back": {"Aliases": ["db"], "DriverOpts": {"o": "1"}}}
    }
    with pytest.raises(ExecutorError, match="network 'back': configurations of networks are not supported"):
        network_request(a_network("back", "bridge", network="of-the-node"), "c1")


@pytest.mark.parametrize(
    ("networks", "about"),
    [
        ((a_network("back", "overlay"),), "network 'back' has the driver 'overlay'; drivers on this node: bridge, "),
        (
            (predefined_network("host"), predefined_network("bridge")),
            "networks host, bridge: a container on network host can have no other one",
        ),
    ],
)
def test_other_networks_are_refused(networks: tuple[Network, ...], about: str) -> None:
    with pytest.raises(ExecutorError, match=about):
        container_config(on(*networks), FACTS, {}, ())


def test_a_container_has_the_name_of_its_service_on_networks_of_the_cluster() -> None:
    """A network within one machine is a bridge. The ingress network is for stock Engines alone."""
    back = replace(a_network("back", "overlay"), driver_state=Driver("local@m1"))
    task = replace(on(a_network("ingress", "overlay", ingress=True), back, aliases=("db",)), service_annotations=WEB)
    body = container_config(task, FACTS, {}, ())
    assert body["HostConfig"]["NetworkMode"] == "back.id-of-back"
    assert body["NetworkingConfig"] == {
        "EndpointsConfig": {"back.id-of-back": {"Aliases": ["db", "web", "tasks.db", "tasks.web"]}}
    }
    assert network_request(back, "c1")["Driver"] == "bridge"


def test_a_port_that_the_engine_chose_is_the_one_under_ipv4() -> None:
    """The engine may choose different ports for IPv4 and IPv6."""

    def published(*bindings: tuple[str, str]) -> list[int]:
        bound = [{"HostIp": ip, "HostPort": port} for ip, port in bindings]
        status = port_status({"NetworkSettings": {"Ports": {"80/tcp": bound}}}, Task())
        assert status is not None
        return [port.published_port for port in status.ports]

    assert published(("0.0.0.0", "32803"), ("::", "32801")) == [32803]
    assert published(("::", "32801")) == [32801]
    assert published(("0.0.0.0", "80"), ("0.0.0.0", "81"), ("::", "80"), ("::", "81")) == [80, 81]


def test_a_port_in_mode_ingress_is_the_containers_own_and_open_to_the_relay_alone() -> None:
    """Two containers of one service get different ports. The published one is that of the relay."""
    ports = (
        PortConfig(target_port=443, published_port=8443),
        PortConfig(target_port=443, published_port=8444, publish_mode=PublishMode.HOST),
    )
    chosen = []
    for _ in range(2):
        made = config(task={"endpoint": Endpoint(ports=ports)})
        assert made["ExposedPorts"] == {"443/tcp": {}}
        own, host = made["HostConfig"]["PortBindings"]["443/tcp"]
        assert own["HostIp"] == "127.0.0.1"
        assert host == {"HostPort": "8444"}
        chosen.append(int(own["HostPort"]))
    assert set(chosen) <= set(TASK_PORTS)
    assert chosen[0] != chosen[1]


def test_the_mode_of_a_bound_port_follows_from_its_address() -> None:
    bound = [{"HostIp": "127.0.0.1", "HostPort": "61234"}, {"HostIp": "0.0.0.0", "HostPort": "8080"}]
    status = port_status({"NetworkSettings": {"Ports": {"80/tcp": bound}}}, Task())
    assert status is not None
    assert status.ports == (
        PortConfig(target_port=80, published_port=8080, publish_mode=PublishMode.HOST),
        PortConfig(target_port=80, published_port=61234, publish_mode=PublishMode.INGRESS),
    )


def test_addresses_on_networks_of_the_cluster() -> None:
    """The managers have none for networks within one machine. Networks that every Engine has are left out."""
    front, back = (
        Network(
            id=NetworkId(f"{name}-id"),
            spec=NetworkSpec(annotations=Annotations(name)),
            driver_state=Driver("local@m1"),
        )
        for name in ("front", "back")
    )
    task = Task(networks=tuple(NetworkAttachment(network=one) for one in (front, back, predefined_network("bridge"))))
    ipv6 = {"GlobalIPv6Address": "fd00::2", "GlobalIPv6PrefixLen": 64}
    networks = {
        "back.back-id": {"IPAddress": "172.20.0.2", "IPPrefixLen": 16, **ipv6},
        "front.front-id": {"IPAddress": "172.21.0.3", "IPPrefixLen": 24, "GlobalIPv6Address": ""},
        "bridge": {"IPAddress": "172.17.0.2", "IPPrefixLen": 16},
    }
    assert container_addresses({"NetworkSettings": {"Networks": networks}}, task) == (
        ContainerNetwork(front.id, ("172.21.0.3/24",)),
        ContainerNetwork(back.id, ("172.20.0.2/16", "fd00::2/64")),
    )
    ended = {"front.front-id": {"IPAddress": "", "IPPrefixLen": 0}, "back.back-id": None}
    assert container_addresses({"NetworkSettings": {"Networks": ended}}, task) == ()


def test_on_the_network_of_the_host_the_program_opens_its_port_itself() -> None:
    ports = (
        PortConfig(target_port=80, published_port=8080),
        PortConfig(target_port=81, published_port=8081, publish_mode=PublishMode.HOST),
    )
    inspected = {"HostConfig": {"NetworkMode": "host"}, "NetworkSettings": {"Ports": {}}}
    status = port_status(inspected, Task(endpoint=Endpoint(ports=ports)))
    assert status is not None
    assert status.ports == (PortConfig(target_port=80, published_port=80),)
    assert port_status(inspected, Task()) is None


def test_one_port_of_a_task_may_be_published_more_than_once() -> None:
    ports = tuple(
        PortConfig(target_port=80, published_port=published, publish_mode=PublishMode.HOST)
        for published in (8080, 8081)
    )
    made = config(task={"endpoint": Endpoint(ports=ports)})
    assert made["HostConfig"]["PortBindings"] == {"80/tcp": [{"HostPort": "8080"}, {"HostPort": "8081"}]}
