"""Whatever happens to the overlay process, the kernel ends with the wanted state."""

import sys
from pathlib import Path

import pytest

from swarmlab.studies.bench.overlay_change import measure_change
from swarmlab.studies.bench.ports.hosts import NetworkHost, NetworkHosts, missing_tools

MISSING = missing_tools("nft", "bridge")
pytestmark = pytest.mark.skipif(bool(MISSING), reason=f"the kernel's part of overlays needs {MISSING}")


@pytest.mark.long
@pytest.mark.search(2)
def test_changes_kills_and_damage_end_in_the_wanted_state(seed):
    with NetworkHosts(NetworkHost, "node") as hosts:
        host, search = hosts["node"], str(Path(__file__).with_name("kernel_search.py"))
        assert "as wanted" in host.run(sys.executable, search, str(seed), host.address, str(host.home), seconds=200)


@pytest.mark.long
def test_the_cost_of_a_change_is_measured():
    result = measure_change(services=20, tasks=100)
    assert 0 < result["change_seconds_median"] <= result["change_seconds_max"]
