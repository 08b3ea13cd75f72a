"""Which differences between two specs replace a task: in swarmlab, and in a simulation of Docker."""

from typing import Any

import pytest
from msgspec.structs import replace
from orchestrator_harness import a_node
from updated_service import change, images, state, with_service

from swarmlab import api
from swarmlab.framework.store import EMPTY, Snapshot, apply
from swarmlab.scheduling.facts.comparable_specs import is_same_task_spec
from swarmlab.scheduling.facts.data_nodes import FOLLOWS_DOCKER
from swarmlab.scheduling.moves import PROMISE_EXTENSION
from swarmlab.scheduling.orchestrator.slots import DirtyCheck

DIGEST = "@sha256:" + "a" * 64
NETWORK = api.Network(id=api.NetworkId("id-1"), spec=api.NetworkSpec(annotations=api.Annotations("front")))


def to_view(*objects: api.StoreObject) -> Snapshot:
    return apply(EMPTY, api.Changes.atomic(*map(api.Create, (NETWORK, *objects))).groups, api.Instant(0), 1).snapshot


OWN = to_view()
SIMULATED_DOCKER = to_view(
    api.Cluster(
        id=api.ClusterId("c"), spec=api.ClusterSpec(annotations=api.Annotations("default", {FOLLOWS_DOCKER: "1"}))
    )
)
STOCK_SWARM = to_view(PROMISE_EXTENSION)


def task(**fields: Any) -> api.ServiceSpec:
    return api.ServiceSpec(task=api.TaskSpec(**{"container": api.ContainerSpec(image="app"), **fields}))


def container(**fields: Any) -> api.ServiceSpec:
    return task(container=api.ContainerSpec(**{"image": "app", **fields}))


def mount(**fields: Any) -> api.ServiceSpec:
    return container(mounts=(api.Mount(target="/a", **fields),))


def resources(**fields: Any) -> api.ServiceSpec:
    return task(resources=api.ResourceRequirements(**fields))


def restart(**fields: Any) -> api.ServiceSpec:
    return task(restart=api.RestartPolicy(**{"condition": api.RestartCondition.ANY, **fields}))


def networks(*targets: str, aliases: tuple[str, ...] = ()) -> api.ServiceSpec:
    return task(networks=tuple(api.NetworkAttachmentConfig(target=name, aliases=aliases) for name in targets))


def ports(*targets: int) -> api.ServiceSpec:
    return replace(PLAIN, endpoint=api.EndpointSpec(ports=tuple(api.PortConfig(target_port=one) for one in targets)))


def config(name: str) -> api.ConfigReference:
    return api.ConfigReference(file=api.FileTarget(name=name))


def secret(name: str) -> api.SecretReference:
    return api.SecretReference(file=api.FileTarget(name=name))


def generic(kind: str) -> api.GenericResource:
    return api.GenericResource(discrete_resource_spec=api.DiscreteGenericResource(kind, 1))


def swapped(make: Any, field: str, one: Any, other: Any) -> tuple[api.ServiceSpec, api.ServiceSpec]:
    return make(**{field: (one, other)}), make(**{field: (other, one)})


def dns(**fields: Any) -> api.ServiceSpec:
    return container(dns_config=api.DNSConfig(**fields))


def placement(**fields: Any) -> api.ServiceSpec:
    return task(placement=api.Placement(**fields))


def reserved(**fields: Any) -> api.ServiceSpec:
    return resources(reservations=api.Resources(**fields))


PLAIN = task()
SAME = {
    "tag": (PLAIN, container(image="app:latest")),
    "registry": (PLAIN, container(image="docker.io/library/app")),
    "registry with digest": (container(image=f"app:1{DIGEST}"), container(image=f"docker.io/library/app:1{DIGEST}")),
    "grace period": (PLAIN, container(stop_grace_period=10 * api.SECOND)),
    "no init": (PLAIN, container(init=False)),
    "empty DNS": (PLAIN, dns()),
    "empty privileges": (PLAIN, container(privileges=api.Privileges())),
    "empty SELinux": (PLAIN, container(privileges=api.Privileges(selinux_context=api.SELinuxContext()))),
    "default seccomp": (PLAIN, container(privileges=api.Privileges(seccomp=api.SeccompOpts()))),
    "default AppArmor": (PLAIN, container(privileges=api.Privileges(apparmor=api.AppArmorOpts()))),
    "empty health check": (
        PLAIN,
        container(healthcheck=api.HealthConfig(interval=0, timeout=0, start_period=0, start_interval=0)),
    ),
    "empty resources": (PLAIN, resources(limits=api.Resources(), reservations=api.Resources())),
    "unset swappiness": (PLAIN, resources(memory_swappiness=-1)),
    "default restart": (PLAIN, restart(delay=5 * api.SECOND, window=0)),
    "empty placement": (PLAIN, placement()),
    "empty endpoint": (PLAIN, ports()),
    "bind options": (mount(), mount(bind_options=api.BindOptions())),
    "volume options": (mount(), mount(volume_options=api.VolumeOptions(driver_config=api.Driver()))),
    "tmpfs options": (mount(), mount(tmpfs_options=api.TmpfsOptions())),
    "path of a config": (container(configs=(config("a"),)), container(configs=(config("/a"),))),
    "name of a capability": (container(capability_add=("net_admin",)), container(capability_add=("CAP_NET_ADMIN",))),
    "name of a network": (networks("front"), networks("id-1")),
    "variables": swapped(container, "env", "A=2", "B=1"),
    "groups": swapped(container, "groups", "a", "b"),
    "mounts": swapped(container, "mounts", api.Mount(target="/a"), api.Mount(target="/a/b")),
    "secrets": swapped(container, "secrets", secret("a"), secret("b")),
    "configs": swapped(container, "configs", config("a"), config("b")),
    "added capabilities": swapped(container, "capability_add", "KILL", "MKNOD"),
    "dropped capabilities": swapped(container, "capability_drop", "KILL", "MKNOD"),
    "ulimits": swapped(container, "ulimits", api.Ulimit("nofile"), api.Ulimit("nproc")),
    "DNS options": swapped(dns, "options", "ndots:2", "rotate"),
    "generic resources": swapped(reserved, "generic", generic("a"), generic("b")),
    "constraints": swapped(placement, "constraints", "node.id!=a", "node.id!=b"),
    "platforms": swapped(placement, "platforms", api.Platform("arm64"), api.Platform("amd64")),
    "references": swapped(task, "resource_references", api.ResourceReference("a"), api.ResourceReference("b")),
    "aliases": (networks("n", aliases=("a", "b")), networks("n", aliases=("b", "a"))),
    "ports": (ports(80, 90), ports(90, 80)),
}
#: {field of a container: a value other than its default}
CONTAINER_VALUES = {
    "image": "app:1",
    "labels": {"a": ""},
    "command": ("a",),
    "args": ("",),
    "hostname": "a",
    "env": ("A",),
    "dir": "/",
    "user": "0",
    "groups": ("0",),
    "privileges": api.Privileges(no_new_privileges=True),
    "init": True,
    "tty": True,
    "open_stdin": True,
    "read_only": True,
    "stop_signal": "SIGTERM",
    "mounts": (api.Mount(target="/a"),),
    "stop_grace_period": 0,
    "pull_options": api.PullOptions("login"),
    "secrets": (secret("a"),),
    "configs": (api.ConfigReference(runtime=api.RuntimeTarget()),),
    "hosts": ("192.0.2.1 a",),
    "dns_config": api.DNSConfig(options=("rotate",)),
    "healthcheck": api.HealthConfig(test=("NONE",)),
    "isolation": api.Isolation(1),
    "pidsLimit": 1,
    "sysctls": {"a": "1"},
    "capability_add": ("ALL",),
    "capability_drop": ("ALL",),
    "ulimits": (api.Ulimit("core"),),
    "oom_score_adj": 1,
}
DIFFERENT = {
    **{name: (PLAIN, container(**{name: CONTAINER_VALUES[name]})) for name in api.ContainerSpec.__struct_fields__},
    **{
        name: (PLAIN, container(healthcheck=api.HealthConfig(**{name: 1})))
        for name in ("interval", "timeout", "retries", "start_period", "start_interval")
    },
    "init turned off": (container(init=True), container(init=False)),
    "force": (PLAIN, task(force_update=1)),
    "digest": (PLAIN, container(image=f"app:latest{DIGEST}")),
    "other registry": (PLAIN, container(image="example.com/library/app")),
    "seccomp": (PLAIN, container(privileges=api.Privileges(seccomp=api.SeccompOpts(api.SeccompMode.UNCONFINED)))),
    "no restart": (PLAIN, task(restart=api.RestartPolicy())),
    "no delay": (PLAIN, restart(delay=0)),
    "window": (PLAIN, restart(window=1)),
    "limit": (PLAIN, resources(limits=api.Resources(memory_bytes=1))),
    "reservation": (PLAIN, reserved(nano_cpus=1)),
    "no swap": (PLAIN, resources(swap_bytes=0)),
    "no swappiness": (PLAIN, resources(memory_swappiness=0)),
    "log driver of the Engine": (PLAIN, task(log_driver=api.Driver())),
    "port": (ports(80), ports(90)),
    "endpoint mode": (PLAIN, replace(PLAIN, endpoint=api.EndpointSpec(api.ResolutionMode.DNSRR))),
    "network": (networks("front"), networks("back")),
    "alias": (networks("n"), networks("n", aliases=("a",))),
    "bind options": (mount(), mount(bind_options=api.BindOptions(nonrecursive=True))),
    "volume options": (mount(), mount(volume_options=api.VolumeOptions(nocopy=True))),
    "tmpfs options": (mount(), mount(tmpfs_options=api.TmpfsOptions(1))),
    "order of one variable": swapped(container, "env", "A=1", "A=2"),
    "order of a variable and its removal": swapped(container, "env", "A=1", "A"),
    "order of one ulimit": swapped(container, "ulimits", api.Ulimit("core", 1), api.Ulimit("core", 2)),
    "order of one DNS option": swapped(dns, "options", "ndots:1", "ndots:2"),
    "order of the command": swapped(container, "command", "a", "b"),
    "order of arguments": swapped(container, "args", "a", "b"),
    "order of hosts": swapped(container, "hosts", "192.0.2.1 a", "192.0.2.2 a"),
    "order of DNS servers": swapped(dns, "nameservers", "192.0.2.1", "192.0.2.2"),
    "order of search domains": swapped(dns, "search", "a", "b"),
    "order of networks": (networks("a", "b"), networks("b", "a")),
    "order of preferences": swapped(
        placement, "preferences", *(api.PlacementPreference(api.SpreadOver(f"node.labels.{key}")) for key in "ab")
    ),
}


def is_replaced(old: api.ServiceSpec, new: api.ServiceSpec, view: Snapshot, node: str = "") -> bool:
    """Without a node and an image, a task is replaced after each change, also of its placement or its login."""
    present = api.Task(spec=old.task, endpoint=api.Endpoint(spec=old.endpoint), node_id=api.NodeId(node))
    return DirtyCheck(api.Service(spec=new), view)(present)


@pytest.mark.parametrize("name", SAME)
def test_only_docker_replaces_a_task_of_the_same_meaning(name: str) -> None:
    for old, new in (SAME[name], SAME[name][::-1]):
        assert [is_replaced(old, new, view) for view in (OWN, SIMULATED_DOCKER, STOCK_SWARM)] == [False, True, True]


@pytest.mark.parametrize("name", DIFFERENT)
def test_a_real_change_replaces_the_task(name: str) -> None:
    for old, new in (DIFFERENT[name], DIFFERENT[name][::-1]):
        assert all(is_replaced(old, new, view) for view in (OWN, SIMULATED_DOCKER, STOCK_SWARM))


@pytest.mark.parametrize(("engine", "expected"), [(api.PROCESS_ENGINE, True), ("28.2.2", False)])
def test_the_order_of_ports_matters_to_a_process(engine: str, expected: bool) -> None:
    description = api.NodeDescription(engine=api.EngineDescription(engine_version=engine))
    view = to_view(replace(a_node("n1"), description=description))
    assert is_replaced(ports(80, 90), ports(90, 80), view, "n1") is expected
    assert not is_replaced(PLAIN, ports(), view, "n1")


def test_a_node_without_a_description_runs_no_processes() -> None:
    assert not is_replaced(ports(80, 90), ports(90, 80), to_view(replace(a_node("n1"), description=None)), "n1")


def test_two_spellings_are_the_same_task_spec_except_in_docker() -> None:
    one, other = (spec.task for spec in SAME["tag"])
    assert [is_same_task_spec(one, other, view) for view in (OWN, STOCK_SWARM)] == [True, False]
    assert not is_same_task_spec(one, container(image="other").task, OWN)


def test_another_spelling_during_an_update_keeps_its_delay() -> None:
    harness, web = with_service(2)
    change(harness, web, "v2", parallelism=1, delay=api.MINUTE)
    harness.run(10)
    change(harness, web, "v2:latest")
    harness.run(10)
    assert images(harness, web) == "v2 v1"
    harness.run(200)
    assert (images(harness, web), state(harness, web)) == ("v2 v2:latest", "COMPLETED")


def test_a_rollback_to_another_spelling_replaces_no_task() -> None:
    harness, web = with_service(2)
    tasks = harness.tasks(web)
    change(harness, web, "v1:latest")
    harness.run(10)
    harness.roll_back(web)
    harness.run(10)
    assert (harness.tasks(web), state(harness, web)) == (tasks, "ROLLBACK_COMPLETED")
