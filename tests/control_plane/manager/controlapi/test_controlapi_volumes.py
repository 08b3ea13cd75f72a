"""Tests of cluster volumes: allowed changes, removal."""

import pytest
from api_harness import ApiHarness
from msgspec.structs import replace

from swarmlab.api import (
    Annotations,
    Driver,
    Filters,
    InvalidSpec,
    MountVolume,
    NodeId,
    NotFound,
    OutOfSequence,
    Precondition,
    Unsupported,
    Volume,
    VolumeAccessMode,
    VolumeAvailability,
    VolumeId,
    VolumePublishStatus,
    VolumeSpec,
)
from swarmlab.control_plane.manager.controlapi import (
    create_volume,
    get_object,
    list_volumes,
    remove_volume,
    update_volume,
)

GOOD = VolumeSpec(
    annotations=Annotations("data"), driver=Driver("csi"), access_mode=VolumeAccessMode(mount=MountVolume())
)


def stored(name: str, spec: VolumeSpec = GOOD) -> Volume:
    """Return a volume that an earlier version stored."""
    return Volume(id=VolumeId(name), spec=replace(spec, annotations=Annotations(name)))


def test_new_volumes_are_refused(harness: ApiHarness) -> None:
    """No CSI plugin is called, so tasks that mount one would wait for ever."""
    with pytest.raises(Unsupported, match=r"cluster volume 'data' is not supported: no CSI plugin is called"):
        create_volume(harness.view, GOOD, harness.ids)


def test_lists_are_filtered(harness: ApiHarness) -> None:
    harness.put(stored("data", replace(GOOD, group="fast")), stored("b", replace(GOOD, driver=Driver("nfs"))))

    def names(**by: object) -> list[str]:
        return sorted(found.spec.annotations.name for found in list_volumes(harness.view, Filters(**by)))

    assert names() == ["b", "data"]
    assert names(groups=("fast",)) == ["data"]
    assert names(drivers=("nfs", "smb")) == ["b"]
    assert names(names=("data",), drivers=("nfs",)) == []


def test_labels_and_availability_change_and_nothing_else(harness: ApiHarness) -> None:
    volume = stored("data")
    harness.put(volume)
    wanted = replace(GOOD, annotations=Annotations("data", {"a": "b"}), availability=VolumeAvailability.DRAIN)
    harness.commit(update_volume(harness.view, volume.id, 1, wanted))
    assert get_object(harness.view, Volume, volume.id).spec == wanted
    for bad in (
        replace(wanted, group="g"),
        replace(wanted, driver=Driver("x")),
        replace(wanted, annotations=Annotations("other")),
    ):
        with pytest.raises(InvalidSpec, match="of a volume cannot be updated"):
            update_volume(harness.view, volume.id, 2, bad)
    with pytest.raises(OutOfSequence):
        update_volume(harness.view, volume.id, 1, wanted)


def test_a_published_volume_goes_by_force_alone(harness: ApiHarness) -> None:
    harness.put(Volume(id=VolumeId("v1"), spec=GOOD, publish_status=(VolumePublishStatus(node_id=NodeId("n1")),)))
    with pytest.raises(Precondition, match="volume data is still in use on nodes: n1"):
        remove_volume(harness.view, VolumeId("v1"), force=False)
    harness.commit(remove_volume(harness.view, VolumeId("v1"), force=True))
    with pytest.raises(NotFound):
        get_object(harness.view, Volume, VolumeId("v1"))


def test_an_unpublished_volume_goes_at_once(harness: ApiHarness) -> None:
    """Its name is free then."""
    harness.put(stored("data"))
    harness.commit(remove_volume(harness.view, VolumeId("data"), force=False))
    assert list_volumes(harness.view) == ()
