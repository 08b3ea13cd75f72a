"""What the source of a mount stands for on its node."""

from posixpath import normpath

from swarmlab.api.containers import Mount
from swarmlab.api.specs import TaskSpec
from swarmlab.api.value import Driver

#: Every node has these, and no task keeps data there.
WITHOUT_DATA = ("/etc/localtime", "/etc/timezone", "/usr/share/zoneinfo", "/dev/null", "/dev/log", "/dev/urandom")
ENGINE_SOCKETS = ("/var/run/docker.sock", "/run/docker.sock")


def is_bound_volume(driver: Driver) -> bool:
    """Return whether a volume with this driver is only another name for a folder of the node."""
    return not {"bind", "rbind"}.isdisjoint(driver.options.get("o", "").split(","))


def find_driver(mount: Mount) -> Driver:
    """Return the driver of a volume; one without a name and options if the mount has none."""
    return (mount.volume_options.driver_config if mount.volume_options is not None else None) or Driver()


def find_source(mount: Mount) -> str:
    """Return the name of the volume, or the path on the node. A bound volume stands for its path."""
    driver = find_driver(mount)
    return driver.options.get("device", "") if is_bound_volume(driver) else mount.source


def find_written_sources(spec: TaskSpec) -> set[str]:
    """Return the names of the volumes and the paths to which a task may write data, on its node or on a server."""
    mounts = spec.container.mounts if spec.container is not None else ()
    sources = (find_source(mount) for mount in mounts if not mount.readonly)
    found = {normpath(source) for source in sources if source}
    return found.difference(WITHOUT_DATA, ENGINE_SOCKETS)
