"""Translates the volumes of a pod that have data to mounts, so that the rules for moves judge them as any others."""

from collections.abc import Mapping
from typing import Any

from swarmlab import api
from swarmlab.formats.kubernetes.objects import Pod

#: Label of a volume: the word for it in messages.
VOLUME_KIND = "swarmlab.kind"
#: Annotations with which a pod lets Cluster Autoscaler drop its local data: all, or that of the volumes in a list.
SAFE_TO_EVICT = "cluster-autoscaler.kubernetes.io/safe-to-evict"
_SAFE_VOLUMES = f"{SAFE_TO_EVICT}-local-volumes"


def to_mounts(pod: Pod) -> tuple[api.Mount, ...]:
    """Return the mounts of `emptyDir` (unless it is in memory, or safe to evict), `gitRepo`, `hostPath` and `nfs`.

    If containers mount several at one path, each further one has that path with a slash more.
    """
    volumes = {each.get("name"): storage for each in pod.spec.volumes if (storage := _to_options(each)) is not None}
    for each in pod.spec.volumes if volumes else ():
        if "emptyDir" in each and _is_safe_to_evict(pod, each.get("name", "")):
            volumes.pop(each.get("name"), None)
    if not volumes:
        return ()
    #: {(volume, path): whether all containers only read there}
    used: dict[tuple[str, str], bool] = {}
    for container in pod.spec.all_containers:
        for mount in container.volume_mounts:
            if mount.name in volumes:
                used[mount.name, mount.mount_path] = mount.read_only and used.get((mount.name, mount.mount_path), True)
    mounts: dict[str, api.Mount] = {}
    for (name, path), readonly in used.items():
        target = path
        while target in mounts:
            target += "/"
        options, is_readonly = volumes[name]
        mounts[target] = api.Mount(
            type=api.MountType.VOLUME, target=target, readonly=readonly or is_readonly, volume_options=options
        )
    return tuple(mounts.values())


def _is_safe_to_evict(pod: Pod, volume: str) -> bool:
    annotations = pod.metadata.annotations
    listed = map(str.strip, str(annotations.get(_SAFE_VOLUMES, "")).split(","))
    return str(annotations.get(SAFE_TO_EVICT)).lower() == "true" or volume in listed


def _to_options(volume: Mapping[str, Any]) -> tuple[api.VolumeOptions, bool] | None:
    """Return the options that Docker's driver `local` has for such a volume, and whether it is read-only."""
    kind = next((key for key in ("emptyDir", "gitRepo", "hostPath", "nfs") if key in volume), "")
    source = volume.get(kind)
    source = source if isinstance(source, Mapping) else {}
    if not kind or source.get("medium"):
        return None
    options = {
        "emptyDir": {},
        "gitRepo": {},
        "hostPath": {"o": "bind", "device": str(source.get("path", ""))},
        "nfs": {"type": "nfs", "o": f"addr={source.get('server', '')}", "device": f":{source.get('path', '')}"},
    }[kind]
    driver = api.Driver(options=options) if options else None
    return api.VolumeOptions(labels={VOLUME_KIND: kind}, driver_config=driver), bool(source.get("readOnly"))
