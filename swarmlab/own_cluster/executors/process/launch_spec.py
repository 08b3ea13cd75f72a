"""Converts a task's spec to the program, environment and limits of its process."""

import grp
import os
import platform
import pwd
import resource
import shutil
from collections.abc import Mapping, Sequence
from pathlib import Path

from swarmlab import api
from swarmlab.api.objects import task_name
from swarmlab.edges.directories import READABLE, create_directory
from swarmlab.edges.process_table import MARK, task_marker
from swarmlab.framework.file_presence import find_stat_error
from swarmlab.own_cluster.executors.container_spec import container_of, resource_environment
from swarmlab.own_cluster.executors.process.child_process import LaunchSpec
from swarmlab.own_cluster.executors.template import Tree, expand

#: The only variables that a task inherits from the worker.
INHERITED = ("PATH", "HOME", "LANG", "LC_ALL", "LC_CTYPE", "TZ", "USER", "LOGNAME")
_UNLIMITED = resource.RLIM_INFINITY


class TaskDirectories(api.Value, frozen=True, kw_only=True):
    """The directories of one task."""

    #: The task's own directory, deleted with it. It contains scratch, mounts and output.
    task: Path
    #: Directory of secrets and configs, by kind.
    files: Path
    #: Directory of the node's named volumes; None if the node's directory is temporary.
    volumes: Path | None
    #: Base of relative working directories.
    start: Path

    @property
    def scratch(self) -> Path:
        """Directory for the task's own use, empty at the start."""
        return self.task / "scratch"

    @property
    def mounts(self) -> Path:
        return self.task / "mounts"


def build_launch_spec(
    task: api.Task, data: Tree, hostname: str, directories: TaskDirectories, ports: Sequence[api.PortConfig]
) -> LaunchSpec:
    """Return what to start for `task`. A setting that a process cannot have is a final `ExecutorError`."""
    spec = container_of(task)
    argv = (*spec.command, *spec.args)
    if not argv:
        raise api.ExecutorError(
            f"image {spec.image!r} without a command: the process executor has no images, "
            "it runs the command or the arguments of the service"
        )
    env = environment(task, spec, data, hostname, directories, ports)
    directory = directories.start / spec.dir
    return LaunchSpec(
        argv=argv,
        program=program_path(argv[0], directory, env),
        env=env,
        directory=directory,
        identity=user_ids(spec),
        limits=resource_limits(task.spec, spec),
    )


def host_platform() -> api.Platform:
    """Return the platform of this machine in SwarmKit's terms."""
    return api.Platform(architecture=platform.machine(), os=platform.system().lower())


def program_path(name: str, directory: Path, env: Mapping[str, str]) -> str:
    """Return the path of the program. If there is none: a final `ExecutorError` that names it."""
    if reason := find_stat_error(directory):
        raise api.ExecutorError(f"working directory {directory}: {reason}")
    if not directory.is_dir():
        raise api.ExecutorError(f"working directory {directory} does not exist on this node")
    if "/" in name:
        path = directory / name
        if path.is_file() and os.access(path, os.X_OK):
            return str(path)
        raise api.ExecutorError(f"program {name!r} is not an executable file on this node (path: {path})")
    found = shutil.which(name, path=env.get("PATH", os.defpath))
    if found is None:
        hint = "leave out the quotes, or put sh -c before them" if " " in name else "the image is not used"
        raise api.ExecutorError(f"program {name!r} is not in the PATH of this node; {hint}")
    return found


def environment(
    task: api.Task,
    spec: api.ContainerSpec,
    data: Tree,
    hostname: str,
    directories: TaskDirectories,
    ports: Sequence[api.PortConfig],
) -> dict[str, str]:
    """Return the environment: inherited variables, those of swarmlab, those of the spec; later ones win.

    The marker of the task always has its own value.
    """
    env = {name: os.environ[name] for name in INHERITED if name in os.environ}
    env |= {
        "HOSTNAME": expand(spec.hostname, data, "hostname") or hostname,
        "TMPDIR": str(directories.scratch),
        "SWARMLAB_TASK_ID": task.id,
        "SWARMLAB_TASK_NAME": task_name(task),
        "SWARMLAB_TASK_SLOT": str(task.slot),
        "SWARMLAB_SERVICE_NAME": task.service_annotations.name,
        "SWARMLAB_NODE_ID": task.node_id,
        "SWARMLAB_NODE_HOSTNAME": hostname,
        "SWARMLAB_SCRATCH_DIR": str(directories.scratch),
        "SWARMLAB_SECRETS_DIR": str(directories.files / "secrets"),
        "SWARMLAB_CONFIGS_DIR": str(directories.files / "configs"),
        "SWARMLAB_MOUNTS_DIR": str(directories.mounts),
    }
    user = user_ids(spec)
    if user is not None and not can_enter(directories.task, *user):
        # Without TMPDIR, programs use the temporary directory of the machine.
        del env["TMPDIR"], env["SWARMLAB_SCRATCH_DIR"]
    env |= port_environment(ports)
    env |= resource_environment(task.assigned_generic_resources)
    for entry in spec.env:
        name, sign, value = entry.partition("=")
        if sign:
            env[name] = expand(value, data, f"env {name}")
        else:
            env.pop(name, None)
    env[MARK] = task_marker(directories.task)
    return env


def can_enter(directory: Path, uid: int, gid: int, groups: Sequence[int]) -> bool:
    """Return whether a process of that user can use names in `directory`."""
    for path in (directory, *directory.parents):
        found = path.stat()
        bit = 0o100 if found.st_uid == uid else 0o010 if found.st_gid in (gid, *groups) else 0o001
        if uid != 0 and not found.st_mode & bit:
            return False
    return True


def port_environment(ports: Sequence[api.PortConfig]) -> dict[str, str]:
    """Return `PORT` for the first port, and for each port `PORT_<target>` and `PORT_<NAME>`.

    Other protocols than TCP have a suffix: `PORT_<target>_UDP`, `PORT_<target>_SCTP`. They also get the name without
    a suffix, unless the target has a TCP port.
    """
    env: dict[str, str] = {}
    for port in ports:
        published = str(port.published_port)
        suffix = "" if port.protocol is api.PortProtocol.TCP else f"_{port.protocol.name}"
        env.setdefault("PORT", published)
        env.setdefault(f"PORT_{port.target_port}", published)
        env[f"PORT_{port.target_port}{suffix}"] = published
        if port.name:
            env["PORT_" + "".join(char if char.isalnum() else "_" for char in port.name.upper())] = published
    return env


def user_ids(spec: api.ContainerSpec) -> tuple[int, int, tuple[int, ...]] | None:
    """Return uid, gid and groups of the process; None for the worker's own.

    Others need root: without it, they are a final `ExecutorError`.
    """
    if not spec.user and not spec.groups:
        return None
    user_name, _, group_name = spec.user.partition(":")
    uid, gid = _user(user_name) if user_name else (os.getuid(), os.getgid())
    if group_name:
        gid = _group(group_name)
    groups = tuple(_group(name) for name in spec.groups)
    if os.getuid() != 0:
        if (uid, gid) == (os.getuid(), os.getgid()) and set(groups) <= {gid, *os.getgroups()}:
            return None
        raise api.ExecutorError(
            f"user {spec.user!r}: this worker runs as uid {os.getuid()}; only root can start processes of another user"
        )
    return uid, gid, groups


def _user(name: str) -> tuple[int, int]:
    try:
        entry = pwd.getpwuid(int(name)) if name.isdecimal() else pwd.getpwnam(name)
    except KeyError:
        if name.isdecimal():
            return int(name), 0  # as docker does for a uid without an entry
        raise api.ExecutorError(f"user {name!r} does not exist on this node") from None
    return entry.pw_uid, entry.pw_gid


def _group(name: str) -> int:
    if name.isdecimal():
        return int(name)
    try:
        return grp.getgrnam(name).gr_gid
    except KeyError:
        raise api.ExecutorError(f"group {name!r} does not exist on this node") from None


def resource_limits(task_spec: api.TaskSpec, spec: api.ContainerSpec) -> dict[int, tuple[int, int]]:
    """Return {RLIMIT number: (soft, hard)}: the ulimits, and the memory limit as a limit of private memory.

    There is no such limit for a share of the CPU or a number of processes: the process executor ignores them.
    """
    found = dict(_ulimit(ulimit) for ulimit in spec.ulimits)
    caps = task_spec.resources.limits if task_spec.resources is not None else None
    if caps is not None and caps.memory_bytes > 0:
        found.setdefault(resource.RLIMIT_DATA, (caps.memory_bytes, caps.memory_bytes))
    return found


def _ulimit(ulimit: api.Ulimit) -> tuple[int, tuple[int, int]]:
    number = getattr(resource, f"RLIMIT_{ulimit.name.upper()}", None)
    if not isinstance(number, int):
        raise api.ExecutorError(f"ulimit {ulimit.name!r} does not exist on this node")
    soft = ulimit.soft if ulimit.soft >= 0 else _UNLIMITED
    hard = ulimit.hard if ulimit.hard >= 0 else _UNLIMITED
    _, highest = resource.getrlimit(number)
    if os.getuid() != 0 and highest != _UNLIMITED and (hard == _UNLIMITED or hard > highest):
        raise api.ExecutorError(
            f"ulimit {ulimit.name}={ulimit.soft}:{ulimit.hard}: the highest value on this worker is {highest}"
        )
    return number, (soft, hard)


def link_mounts(spec: api.ContainerSpec, data: Tree, directories: TaskDirectories) -> None:
    """Create each mount below the task's `mounts`, as a link to the host's path or the node's volume.

    A missing source of a bind, or a mount type that a process cannot have, is a final `ExecutorError`.
    """
    targets = [(expand(mount.target, data, "mount target"), mount) for mount in spec.mounts]
    # As on an Engine, the outer of two nested mounts comes first.
    for target, mount in sorted(targets, key=lambda pair: Path(pair[0].lstrip("/")).parts):
        mount_path = directories.mounts / target.lstrip("/")
        if ".." in Path(target).parts or mount_path == directories.mounts:
            raise api.ExecutorError(f"mount target {target!r}, wanted: an absolute path without '..'")
        create_directory(mount_path.parent, READABLE)
        if mount.type is api.MountType.TMPFS:
            create_directory(mount_path, 0o1777)
        elif not mount_path.is_symlink():
            mount_path.symlink_to(_source(mount, expand(mount.source, data, "mount source"), directories))


def _source(mount: api.Mount, source: str, directories: TaskDirectories) -> Path:
    if mount.type is api.MountType.BIND:
        path = directories.start / source
        if reason := find_stat_error(path):
            raise api.ExecutorError(f"mount source {path}: {reason}")
        if not path.exists():
            if mount.bind_options is None or not mount.bind_options.createmountpoint:
                raise api.ExecutorError(f"mount source {path} does not exist on this node")
            create_directory(path, READABLE)
        return path
    if mount.type is api.MountType.VOLUME and source and "/" not in source and source not in (".", ".."):
        if directories.volumes is None:
            raise api.ExecutorError(
                f"volume {source} would be deleted at the stop; start swarmlab with --state-dir DIR"
            )
        path = directories.volumes / source
    elif mount.type is api.MountType.VOLUME and not source:
        path = directories.task / "volumes" / mount.target.strip("/").replace("/", "-")
    else:
        kind = mount.type.name.lower()
        raise api.ExecutorError(f"mount {kind} {source!r}: the process executor supports bind, volume and tmpfs")
    create_directory(path, READABLE)
    return path
