"""The `resolv.conf` of containers that query the DNS server of an overlay directly, instead of through the Engine.

Some Engines forward no DNS query of a container whose networks are all internal, not even to a server on such a
network. Examples are Docker 26.0 and Debian 12's 20.10, since their fix of CVE-2024-29018.
"""

import logging
from collections.abc import Iterable, Mapping, Sequence
from pathlib import Path, PurePosixPath
from typing import Any

from swarmlab import api
from swarmlab.own_cluster.executors.container_spec import container_of
from swarmlab.own_cluster.executors.docker.networks import container_networks, engine_name, overlays_of
from swarmlab.own_cluster.executors.task_files import TaskFile
from swarmlab.own_cluster.overlay.host import read_resolver_config
from swarmlab.own_cluster.overlay.state import pool_of

_log = logging.getLogger(__name__)

_TARGET = PurePosixPath("/etc/resolv.conf")
#: Precedes the line that `set_name_server` adds.
_MARK = "# swarmlab: the names of the cluster"


def with_resolv_conf(files: Sequence[TaskFile], task: api.Task) -> Sequence[TaskFile]:
    """Return the task's files, with a `resolv.conf` if all its networks are internal overlays.

    A task that mounts its own file keeps that file. A task with its own DNS servers keeps the Engine's server, which
    queries them in order: musl would query all at once, and take an NXDOMAIN for a service name.
    """
    spec, overlays = container_of(task), overlays_of(task)
    targets = [*(file.target for file in files), *(PurePosixPath(mount.target) for mount in spec.mounts)]
    own = spec.dns_config or api.DNSConfig()
    if _TARGET in targets or own.nameservers or not _are_all_internal(overlays, len(container_networks(task))):
        return files
    machine = read_resolver_config()
    lines = [f"nameserver {pool_of(overlays[0]).gateway}"]
    if search := [domain for domain in own.search or machine.search if domain != "."]:
        lines.append(f"search {' '.join(search)}")
    if options := own.options or machine.options:
        lines.append(f"options {' '.join(options)}")
    data = "\n".join([*lines, ""]).encode()
    return (*files, TaskFile(title="resolv.conf", secret=False, target=_TARGET, data=data))


def set_name_server(container: Mapping[str, Any], networks: Iterable[api.Network]) -> None:
    """Make the gateway of an overlay the first DNS server of a user's container, unless the Engine forwards to it.

    An Engine cannot change the DNS servers of a container, so this edits the container's `resolv.conf`. The line is
    removed if the container is on none of the overlays among `networks`.
    """
    if not container.get("ResolvConfPath"):
        return  # The Engine creates the file at the first start.
    if any(PurePosixPath(mount["Destination"]) == _TARGET for mount in container.get("Mounts") or ()):
        return  # `ResolvConfPath` is then the user's file, which may be that of the host.
    attached = (container.get("NetworkSettings") or {}).get("Networks") or {}
    overlays = [one for one in networks if api.is_own_overlay(one) and engine_name(one) in attached]
    gateways = [pool_of(one).gateway for one in overlays]
    is_known_to_engine = not set(gateways).isdisjoint(container["HostConfig"].get("Dns") or ())
    is_forwarded = is_known_to_engine and not _are_all_internal(overlays, len(attached))
    if is_forwarded:
        gateways = []
    try:
        path = Path(container["ResolvConfPath"])
        before = path.read_text().splitlines()
        start = before.index(_MARK) if _MARK in before else len(before)
        lines = [*((_MARK, f"nameserver {gateways[0]}") if gateways else ()), *before[:start], *before[start + 2 :]]
        if lines != before:
            path.write_text("\n".join([*lines, ""]))  # In place: the container has this very file.
    except (OSError, UnicodeError) as error:
        _log.warning("name_server_not_set container=%s error=%s", container["Id"][:12], error)


def _are_all_internal(overlays: Sequence[api.Network], network_count: int) -> bool:
    """Return whether a container with `network_count` networks is on internal overlays and on nothing else."""
    return 0 < network_count == sum(one.spec.internal for one in overlays)
