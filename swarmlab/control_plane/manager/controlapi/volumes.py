"""Cluster volumes: list, update and delete those that earlier versions stored. New ones are refused."""

import random

from msgspec.structs import replace

from swarmlab import api
from swarmlab.control_plane.manager.controlapi.lookup import (
    EVERYTHING,
    filter_objects,
    get_object,
    get_object_at,
    matches_value,
)
from swarmlab.framework.store import Snapshot


def create_volume(view: Snapshot, spec: api.VolumeSpec, ids: random.Random) -> tuple[api.Changes, api.Volume]:
    """Refuse a cluster volume: nothing would call its CSI plugin, and tasks that mount it would wait for ever.

    Raises:
        Unsupported: Always.
    """
    del view, ids
    raise api.Unsupported(
        f"cluster volume {spec.annotations.name!r} is not supported: no CSI plugin is called, "
        "wanted: a mount of type volume, which the driver of each node provides"
    )


def list_volumes(view: Snapshot, filters: api.Filters = EVERYTHING) -> tuple[api.Volume, ...]:
    """Return the matching volumes, sorted by id."""
    return filter_objects(
        view.volumes(),
        filters,
        also=lambda volume: (
            matches_value(volume.spec.group, filters.groups)
            and matches_value(volume.spec.driver.name if volume.spec.driver is not None else "", filters.drivers)
        ),
    )


def update_volume(
    view: Snapshot, volume_id: api.VolumeId, version: int, spec: api.VolumeSpec
) -> tuple[api.Changes, api.Volume]:
    """Change the labels or the availability of the volume. Nothing else can be changed."""
    volume = get_object_at(view, api.Volume, volume_id, version)
    for name in api.VolumeSpec.__struct_fields__:
        if name in ("annotations", "availability"):
            continue
        if getattr(spec, name) != getattr(volume.spec, name):
            raise api.InvalidSpec(
                f"{name.replace('_', ' ')} of a volume cannot be updated: only labels and availability can"
            )
    if spec.annotations.name != volume.spec.annotations.name:
        raise api.InvalidSpec("name of a volume cannot be updated: only labels and availability can")
    updated = replace(volume, spec=spec)
    return api.Changes.atomic(api.Update(updated)), updated


def remove_volume(view: Snapshot, volume_id: api.VolumeId, force: bool) -> tuple[api.Changes, None]:
    """Delete the volume.

    Raises:
        Precondition: It is published on a node, and `force` is not set.
    """
    volume = get_object(view, api.Volume, volume_id)
    if volume.publish_status and not force:
        nodes = ", ".join(sorted(status.node_id for status in volume.publish_status))
        raise api.Precondition(f"volume {volume.spec.annotations.name} is still in use on nodes: {nodes}")
    return api.Changes.atomic(api.Delete(api.Volume, volume_id)), None
