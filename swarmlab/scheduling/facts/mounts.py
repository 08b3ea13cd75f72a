"""The mounts of a task, by where their data is: nowhere, on its node, or on storage that all nodes reach."""

import re
from collections.abc import Iterator
from posixpath import normpath
from typing import NamedTuple

from msgspec.structs import replace

from swarmlab import api
from swarmlab.api.mount_sources import ENGINE_SOCKETS, WITHOUT_DATA, find_driver, find_source, is_bound_volume
from swarmlab.formats.kubernetes.pod_mounts import VOLUME_KIND
from swarmlab.plugin.move_rules import is_below

#: Host paths that hold no data of a task, as long as they are mounted read-only.
_SYSTEM_FILES = (
    *(
        "/etc/ssl/certs",
        "/etc/ca-certificates",
        "/usr/share/ca-certificates",
        "/etc/pki/ca-trust",
        "/etc/pki/tls/certs",
    ),
    *("/etc/hostname", "/etc/hosts", "/etc/resolv.conf", "/etc/machine-id", "/etc/os-release"),
    *("/etc/passwd", "/etc/group", "/proc", "/sys", "/lib/modules"),
)
#: Network file systems, as the `type` option of a volume of the driver `local`.
_NETWORK_TYPES = frozenset({"nfs", "nfs4", "cifs", "smb3", "ceph", "glusterfs", "lustre"})
#: Matches a loopback address in a network volume's options or device. Each node then mounts from itself.
_OWN_SERVER = re.compile(r"(addr=|,|//)(127\.[0-9.]+|localhost|\[?::1\]?)([,:/]|$)")
#: Substrings of the names of volume plugins that use network storage. Others, such as `local-persist`, may be local.
_NETWORK_DRIVERS = (
    "nfs",
    "cifs",
    "gluster",
    "ceph",
    "rbd",
    "rexray",
    "sshfs",
    "s3fs",
    "rclone",
    "juicefs",
    "cloudstor",
)
#: Matches a template with the node, task id or task name, which expands differently for the new task of a move.
_OWN_NAME = re.compile(r"\{\{[^}]*\.(Node|Task\.(ID|Name))\b[^}]*\}\}")
#: The `kind` of a volume that the image declares, and that the spec does not mount.
IMAGE_VOLUME = "volume of the image"
#: A template that reads the slot of its task.
SLOT_TEMPLATE = re.compile(r"\{\{[^}]*\.Slot\b")


class MountedData(NamedTuple):
    """A mount that has data."""

    kind: str
    #: Path on the node, or name of the volume. Empty for an anonymous volume.
    source: str
    target: str
    is_local: bool
    is_writable: bool
    #: A template in the source that expands differently per node or task. Such data is never shared.
    template: str = ""
    #: Whether it is a plain volume of the driver `local`, not one that binds a directory or network storage.
    is_default_volume: bool = False


def find_mounted_data(spec: api.TaskSpec) -> Iterator[MountedData]:
    """Yield the mounts of the spec that can hold data, without tmpfs, pipes, sockets and system files."""
    for mount in spec.container.mounts if spec.container is not None else ():
        kind, is_local = mount.type.name.lower(), mount.type != api.MountType.CLUSTER
        source, driver = find_source(mount), find_driver(mount)
        if mount.type in (api.MountType.TMPFS, api.MountType.NPIPE) or driver.options.get("type") == "tmpfs":
            continue
        if is_bound_volume(driver):
            kind = "bind"
        elif driver.options.get("type") in _NETWORK_TYPES or any(part in driver.name for part in _NETWORK_DRIVERS):
            is_local = _is_own_server(driver)
        without_data = (*WITHOUT_DATA, *ENGINE_SOCKETS, *(_SYSTEM_FILES if mount.readonly else ()))
        if kind != "bind" or not is_below(source, without_data):
            named = mount.volume_options.labels.get(VOLUME_KIND) if mount.volume_options is not None else None
            # The name identifies a plugin's volume. A network volume of the driver `local` is identified by its device.
            names = (source,) if is_local or driver.name not in ("", "local") else ()
            template = find_own_name(*names, *driver.options.values())
            is_default = kind == "volume" and is_local and driver.name in ("", "local")
            yield MountedData(
                named or kind,
                source,
                mount.target,
                is_local or bool(template),
                not mount.readonly,
                template,
                is_default,
            )


def _is_own_server(driver: api.Driver) -> bool:
    return bool(_OWN_SERVER.search(f"{driver.options.get('o', '')},{driver.options.get('device', '')}"))


def redact_mount(mount: api.Mount) -> api.Mount:
    """Return the mount without driver options that may hold passwords. It is still classified the same way."""
    options = mount.volume_options
    if options is None or options.driver_config is None:
        return mount
    driver = options.driver_config
    kept = {key: value for key, value in driver.options.items() if key == "type"}
    kept |= {key: name for key, value in driver.options.items() if (name := find_own_name(value))}
    if is_bound_volume(driver):
        kept |= {"o": "bind", "device": driver.options.get("device", "")}
    elif _is_own_server(driver):
        kept["o"] = f"{kept.get('o', '')},addr=localhost".lstrip(",")
    return replace(mount, volume_options=replace(options, driver_config=api.Driver(driver.name, kept)))


def find_own_name(*texts: str) -> str:
    """Return the first template in these strings that expands to the node or the task; empty if there is none."""
    return next((template[0] for text in texts if (template := _OWN_NAME.search(text))), "")


def find_local_volumes(task: api.Task) -> tuple[tuple[str, str, str], ...]:
    """Return (kind, source, target) of the task's node-local mounts, including volumes that its image declares.

    The source is empty if no other task could find the data under it.
    """
    container, status = task.spec.container, task.status.container
    mounts = container.mounts if container is not None else ()
    declared = status.image.volumes if status is not None and status.image is not None else ()
    if not mounts and not declared:
        return ()
    targets = {normpath(mount.target) for mount in mounts}
    return (
        *(
            (f"{each.kind} named after {each.template}", "", each.target)
            if each.template
            else (each.kind, each.source, each.target)
            for each in find_mounted_data(task.spec)
            if each.is_local
        ),
        *((IMAGE_VOLUME, "", target) for target in declared if normpath(target) not in targets),
    )


def find_shared_writes(spec: api.TaskSpec) -> MountedData | None:
    """Return a writable mount that tasks on two nodes might share; None if there is none.

    Bind mounts and named volumes count, too, since the directory may be on network storage.
    """
    shared = (each for each in find_mounted_data(spec) if each.is_writable and (each.source or not each.is_local))
    return next(shared, None)


def find_engine_socket(spec: api.TaskSpec) -> api.Mount | None:
    """Return the mount that gives the task the socket of its node's Docker Engine."""
    mounts = spec.container.mounts if spec.container is not None else ()
    return next((mount for mount in mounts if is_below(mount.source, ENGINE_SOCKETS)), None)
