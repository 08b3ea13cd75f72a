"""Which mounts have data that stays on their node."""

import pytest

from swarmlab import api
from swarmlab.scheduling.facts.mounts import find_mounted_data


@pytest.mark.parametrize(
    ("source", "driver", "is_local", "is_default"),
    [
        ("data", "local", True, True),
        ("data", "unknown-plugin", True, False),
        ("data", "rexray/ebs", False, False),
        ("data-{{.Node.Hostname}}", "rexray/ebs", True, False),
    ],
)
def test_a_volume_by_its_driver_and_name(source, driver, is_local, is_default):
    options = api.VolumeOptions(driver_config=api.Driver(name=driver))
    mount = api.Mount(type=api.MountType.VOLUME, source=source, target="/data", volume_options=options)
    [data] = find_mounted_data(api.TaskSpec(container=api.ContainerSpec(image="db", mounts=(mount,))))
    assert (data.is_local, data.is_default_volume) == (is_local, is_default)
