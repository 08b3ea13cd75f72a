"""Converts a task to the engine's configuration of its container."""

import math
import socket
from collections.abc import Iterable, Mapping, Sequence
from pathlib import Path
from typing import Any

from msgspec.structs import replace

from swarmlab import api
from swarmlab.api.objects import task_name
from swarmlab.formats.docker_json import to_json
from swarmlab.own_cluster.executors.container_spec import container_of, resource_environment
from swarmlab.own_cluster.executors.docker.engine_events import TASK_LABEL
from swarmlab.own_cluster.executors.docker.networks import CLUSTER_LABEL, container_networks, overlay_dns, overlays_of
from swarmlab.own_cluster.executors.node_facts import NodeFacts
from swarmlab.own_cluster.executors.task_files import TaskFile, unix_mode
from swarmlab.own_cluster.executors.task_ports import free_port
from swarmlab.own_cluster.executors.template import Tree, expand
from swarmlab.settings import SERVICE_SETTINGS

NODE_LABEL = "swarmlab.node"
#: Address of the ports in mode ingress: only the relay of the node connects to them.
RELAY_IP = "127.0.0.1"
#: Period of a CPU limit: n CPUs are n times this quota in each period.
CPU_PERIOD_MICROSECONDS = 100_000
_PROTOCOLS = {member.name.lower(): member for member in api.PortProtocol}

Json = dict[str, Any]


def container_config(task: api.Task, facts: NodeFacts, data: Tree, files: Sequence[tuple[TaskFile, Path]]) -> Json:
    """Return the body of the request that creates the container. `files` are mounted read-only.

    Unset fields are omitted: the image or the engine sets them. Settings that the engine cannot have are a final
    `ExecutorError`.
    """
    spec = container_of(task)
    # Further networks are connected after the creation.
    mode, attachment = next(iter(container_networks(task)), ("", {}))
    config: Json = {
        "Env": _environment(task, spec, data),
        "Labels": container_labels(task, spec, facts),
        "StopTimeout": math.ceil(api.stop_grace_period(task.spec) / api.SECOND),
        "HostConfig": _host_config(task, spec, data, files) | ({"NetworkMode": mode} if mode else {}),
        "ExposedPorts": {_port_key(port): {} for port in _ports(task)},
    }
    optional = {
        "Hostname": expand(spec.hostname, data, "hostname"),
        "Healthcheck": to_json(spec.healthcheck) if spec.healthcheck is not None else None,
        "NetworkingConfig": {"EndpointsConfig": {mode: attachment}} if attachment else None,
    }
    config |= {name: value for name, value in optional.items() if value}
    for setting in SERVICE_SETTINGS:
        value = setting.value_in(task.spec, "task.") if setting.engine else None
        if value or value is False:
            group, _, key = setting.engine.rpartition(".")
            (config[group] if group else config)[key] = _plain(value)
    if overlays := overlays_of(task):
        config["HostConfig"] |= overlay_dns(config["HostConfig"], overlays[0])
    return config


def _plain(value: Any) -> Any:
    """Return the value of a setting as the engine has it."""
    if isinstance(value, api.OpenEnum):
        return value.name.rpartition("_")[2].lower()
    if isinstance(value, Mapping):
        return dict(sorted(value.items()))
    return list(value) if isinstance(value, tuple) else value


def container_labels(task: api.Task, spec: api.ContainerSpec, facts: NodeFacts) -> dict[str, str]:
    """Return the labels of the user, of SwarmKit and of swarmlab; later ones replace earlier ones."""
    return {
        **spec.labels,
        "com.docker.swarm.task": "",
        "com.docker.swarm.task.id": task.id,
        "com.docker.swarm.task.name": task_name(task),
        "com.docker.swarm.node.id": facts.node_id,
        "com.docker.swarm.service.id": task.service_id,
        "com.docker.swarm.service.name": task.service_annotations.name,
        CLUSTER_LABEL: facts.cluster,
        NODE_LABEL: facts.node_id,
        TASK_LABEL: task.id,
    }


def port_status(inspected: Mapping[str, Any], task: api.Task) -> api.PortStatus | None:
    """Return the ports of the host on which the container is reached; None if there are none.

    On the network of the host, the program itself opens them.
    """
    if inspected.get("HostConfig", {}).get("NetworkMode") != "host":
        return _bound_ports(inspected)
    ports = [port for port in _ports(task) if port.publish_mode is api.PublishMode.INGRESS]
    return api.PortStatus(tuple(replace(port, published_port=port.target_port) for port in ports)) if ports else None


def _bound_ports(inspected: Mapping[str, Any]) -> api.PortStatus | None:
    """Return the host ports that the engine bound, sorted and without duplicates. Those at `RELAY_IP` are for ingress.

    The engine may choose different ports for IPv4 and IPv6. Nodes are usually reached by IPv4, so IPv6 ports count only
    if there are no others.
    """
    bound = (inspected.get("NetworkSettings") or {}).get("Ports") or {}
    ports = set()
    for key, bindings in bound.items():
        number, _, protocol = key.partition("/")
        preferred = [binding for binding in bindings or () if ":" not in binding.get("HostIp", "")] or bindings or ()
        for binding in preferred:
            mode = api.PublishMode.INGRESS if binding.get("HostIp") == RELAY_IP else api.PublishMode.HOST
            ports.add((int(number), _PROTOCOLS[protocol or "tcp"], int(binding["HostPort"]), mode))
    if not ports:
        return None
    return api.PortStatus(
        ports=tuple(
            api.PortConfig(protocol=protocol, target_port=target, published_port=published, publish_mode=mode)
            for target, protocol, published, mode in sorted(ports)
        )
    )


def direct_addresses(inspected: Mapping[str, Any]) -> Mapping[str, str]:
    """Return {HOST:PORT at `RELAY_IP`: HOST:PORT of the container}, where this machine reaches the container itself.

    Docker's proxy between them accepts connections for programs that do not listen yet.
    """
    settings = inspected.get("NetworkSettings") or {}
    networks = (settings.get("Networks") or {}).values()
    own = next((one["IPAddress"] for one in networks if one.get("IPAddress") and _is_local(one.get("Gateway"))), "")
    return {
        f"{RELAY_IP}:{binding['HostPort']}": f"{own}:{key.partition('/')[0]}"
        for key, bindings in ((settings.get("Ports") or {}) if own else {}).items()
        for binding in bindings or ()
        if binding.get("HostIp") == RELAY_IP
    }


def _is_local(gateway: str | None) -> bool:
    """Return whether a bridge is an interface of this machine, and not of another one or of a virtual one."""
    if not gateway:
        return False
    with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as found:
        try:
            found.bind((gateway, 0))
        except OSError:
            return False
    return True


def _environment(task: api.Task, spec: api.ContainerSpec, data: Tree) -> list[str]:
    env = [f"{name}={value}" for name, value in resource_environment(task.assigned_generic_resources).items()]
    for entry in spec.env:
        name, sign, value = entry.partition("=")
        env.append(f"{name}={expand(value, data, f'env {name}')}" if sign else name)
    return env


def _port_bindings(task: api.Task) -> Json:
    """Return {container port: its host ports}. A port may be published more than once.

    In mode ingress, each container has a port of its own. It is chosen here, since an Engine would choose another one
    when the container is restarted.
    """
    bindings: Json = {}
    for port in _ports(task):
        if port.publish_mode is api.PublishMode.HOST:
            binding = {"HostPort": str(port.published_port or "")}
        else:
            binding = {"HostIp": RELAY_IP, "HostPort": str(free_port(port.protocol))}
        bindings.setdefault(_port_key(port), []).append(binding)
    return bindings


def _host_config(task: api.Task, spec: api.ContainerSpec, data: Tree, files: Sequence[tuple[TaskFile, Path]]) -> Json:
    driver = task.log_driver or task.spec.log_driver
    config: Json = {
        "Mounts": [_mount(mount, data) for mount in spec.mounts] + [_file_mount(file, path) for file, path in files],
        "PortBindings": _port_bindings(task),
        **_resources(task.spec.resources),
    }
    optional = {
        "SecurityOpt": _security(spec.privileges),
        "ExtraHosts": list(_extra_hosts(spec.hosts)),
        "Ulimits": [to_json(limit) for limit in spec.ulimits],
        # Without a name, the engine uses its default driver.
        "LogConfig": {"Type": driver.name, "Config": dict(driver.options)} if driver else None,
    }
    return config | {name: value for name, value in optional.items() if value}


def _resources(wanted: api.ResourceRequirements | None) -> Json:
    """Return the limits. Reservations are for the scheduler: the engine's own have other rules."""
    if wanted is None:
        return {}
    config: Json = {}
    memory = wanted.limits.memory_bytes if wanted.limits is not None else 0
    if wanted.limits is not None and wanted.limits.nano_cpus > 0:
        config["CpuPeriod"] = CPU_PERIOD_MICROSECONDS
        config["CpuQuota"] = wanted.limits.nano_cpus * CPU_PERIOD_MICROSECONDS // 1_000_000_000
    if memory > 0:
        config["Memory"] = memory
    if wanted.swap_bytes is not None:
        config["MemorySwap"] = -1 if wanted.swap_bytes < 0 else memory + wanted.swap_bytes
    if wanted.memory_swappiness is not None and wanted.memory_swappiness >= 0:
        config["MemorySwappiness"] = wanted.memory_swappiness
    return config


def _security(privileges: api.Privileges | None) -> list[str]:
    if privileges is None:
        return []
    options = []
    if privileges.credential_spec is not None:
        raise api.ExecutorError("credential specs need Windows; this executor runs Linux containers")
    if (selinux := privileges.selinux_context) is not None:
        if selinux.disable:
            options.append("label=disable")
        parts = ("user", "role", "type", "level")
        options += [f"label={part}:{value}" for part in parts if (value := getattr(selinux, part))]
    if (seccomp := privileges.seccomp) is not None:
        if seccomp.mode is api.SeccompMode.UNCONFINED:
            options.append("seccomp=unconfined")
        elif seccomp.mode is api.SeccompMode.CUSTOM:
            options.append(f"seccomp={seccomp.profile.decode()}")
    if privileges.apparmor is not None and privileges.apparmor.mode is api.AppArmorMode.DISABLED:
        options.append("apparmor=unconfined")
    if privileges.no_new_privileges:
        options.append("no-new-privileges=true")
    return options


def _mount(mount: api.Mount, data: Tree) -> Json:
    if mount.type is api.MountType.CLUSTER:
        raise api.ExecutorError(f"mount {mount.source!r}: cluster volumes are not supported on this node")
    options: dict[str, Any] = {"bind_options": None, "volume_options": None, "tmpfs_options": None}
    if mount.type is api.MountType.BIND:
        options["bind_options"] = mount.bind_options
    elif mount.type is api.MountType.VOLUME and mount.volume_options is not None:
        options["volume_options"] = _expand_volume(mount.volume_options, data)
    elif mount.type is api.MountType.TMPFS and (tmpfs := mount.tmpfs_options) is not None:
        options["tmpfs_options"] = replace(tmpfs, mode=unix_mode(tmpfs.mode) | tmpfs.mode & 0o7000)
    source, target = expand(mount.source, data, "mount source"), expand(mount.target, data, "mount target")
    config = to_json(replace(mount, source=source, target=target, **options))
    if mount.bind_options is not None and mount.bind_options.propagation is api.Propagation.RPRIVATE:
        config.get("BindOptions", {}).pop("Propagation", None)  # The engine's default, which depends on the source.
    return config


def _expand_volume(volume: api.VolumeOptions, data: Tree) -> api.VolumeOptions:
    labels = {key: expand(value, data, f"volume label {key}") for key, value in volume.labels.items()}
    driver = volume.driver_config
    if driver is not None:
        options = {key: expand(value, data, f"volume option {key}") for key, value in driver.options.items()}
        driver = replace(driver, options=options)
    return replace(volume, labels=labels, driver_config=driver)


def _file_mount(file: TaskFile, path: Path) -> Json:
    return {"Type": "bind", "Source": str(path), "Target": str(file.target), "ReadOnly": True}


def _extra_hosts(lines: Iterable[str]) -> Iterable[str]:
    """Convert lines of hosts(5), an address and its names, to the engine's `name:address`."""
    for line in lines:
        address, *names = line.split() or [""]
        if not names:
            raise api.ExecutorError(f"host {line!r}, wanted: an address and a name")
        yield from (f"{name}:{address}" for name in names)


def _ports(task: api.Task) -> tuple[api.PortConfig, ...]:
    return task.endpoint.ports if task.endpoint is not None else ()


def _port_key(port: api.PortConfig) -> str:
    return f"{port.target_port}/{port.protocol.name.lower()}"
