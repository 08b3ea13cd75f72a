"""Scenario files with several managers: fields, defaults, and the place of each error."""

from pathlib import Path

import pytest
from test_scenario_loader import _error, _write

from swarmlab.api import Precondition, seconds
from swarmlab.framework.component.virtual_time import RandomDuration
from swarmlab.plugin_host.host import Host
from swarmlab.sim import load_scenario, play_scenario
from swarmlab.sim.cluster import SimCluster, SimClusterConfig
from swarmlab.sim.managers.disk import DiskModel
from swarmlab.sim.managers.manager_network import ManagerNetworkModel
from swarmlab.sim.managers.replicated_managers import GroupModel
from swarmlab.sim.scenarios.manager_faults import group_of
from swarmlab.sim.scenarios.scenario_loader import parse_disk_delay

GOOD = """
description: Three managers, two nodes.
managers: 3
nodes: [{name: w, count: 2}]
group: {delay: 3ms, loses: 0.1, disk: 1ms, snapshot-every: 9}
load: {clients: 2, until: 30s}
events:
  - {at: 10s, kill-leader: 2s, times: 3, every: 5s}
  - {at: 12s, promote: m4}
until: 60s
"""


def test_group_and_load_are_read(tmp_path: Path) -> None:
    """`kill-leader` has one occurrence by default."""
    scenario = load_scenario(_write(tmp_path, GOOD))
    assert scenario.group.model().mesh == ManagerNetworkModel(delay=RandomDuration(median=seconds(0.003)), loses=0.1)
    assert scenario.group.model().disk == DiskModel(delay=RandomDuration(median=seconds(0.001)))
    assert scenario.group.model().raft.snapshot_every == 9
    assert scenario.load is not None
    assert (scenario.load.clients, scenario.load.until) == (2, "30s")
    assert [event.occurrences for event in scenario.events] == [3, 1]
    assert load_scenario(_write(tmp_path, GOOD.replace("group:", "#"))).group.model() == GroupModel()


def test_run_counts_the_requests_of_clients(tmp_path: Path) -> None:
    scenario = load_scenario(_write(tmp_path, GOOD))
    result = play_scenario(scenario, Host.load("spread", strict=True), "three", 1)
    assert result.failures == ()
    assert result.requests > 30


@pytest.mark.parametrize(
    ("old", "new", "message"),
    [
        ("promote: m4", "promote: w1", "nodes[0]: node 'w1' has the name of a manager"),
        ("name: w, count: 2", "name: m2", "nodes[0]: node 'm2' has the name of a manager"),
        ("promote: m4", "demote: m9", "events[1].demote: manager 'm9' is not known; there are m1, m2, m3"),
        (
            "promote: m4",
            "disk: {m1: slow}",
            "events[1].disk.m1: disk 'slow': wanted stalls, fails, well, or a duration",
        ),
        ("promote: m4", "partition: m1 | m9", "events[1].partition: machine 'm9' is not known; there are m1, m2, m3"),
        ("promote: m4", "partition: m1 |", "events[1].partition: partition 'm1 |': wanted sides such as"),
        ("promote: m4", "partition: w9", "events[1].partition: machine 'w9' is not known; there are m1, m2, m3, w1"),
        ("kill-leader: 2s", "kill-leader: soon", "events[0].kill-leader: "),
        ("times: 3", "times: 0", "events[0].times: 0, wanted 1 or more"),
        ("loses: 0.1", "loses: 2", "group: loses 2.0: wanted a probability, 0 to 1"),
        ("snapshot-every: 9", "snapshot-every: -1", "group: snapshot-every -1: wanted 0 or more"),
        ("clients: 2", "clients: 0", "load.clients: 0, wanted 1 or more"),
        ("clients: 2", "pace: 0s", "load.pace: '0s', wanted more than 0"),
        ("until: 30s", "until: 2m", "load.until: '2m' is after the end"),
        ("managers: 3", "managers: 1", "load: wanted several managers"),
    ],
)
def test_error_has_the_place_in_the_file(tmp_path: Path, old: str, new: str, message: str) -> None:
    assert old in GOOD
    assert _error(tmp_path, GOOD.replace(old, new, 1)).startswith(message)


@pytest.mark.parametrize("event", ["kill-leader: 1s", "manager-down: m1", "hand-over: so", "promote: m2"])
def test_faults_of_managers_need_several_managers(tmp_path: Path, event: str) -> None:
    text = f"description: One.\nevents: [{{at: 1s, {event}}}]\nuntil: 2s\n"
    action = event.partition(":")[0]
    assert _error(tmp_path, text).startswith(f"events[0].{action}: wanted several managers")


def test_parse_disk_faults() -> None:
    assert [parse_disk_delay(text) for text in ("well", "stalls", "fails")] == [None, None, None]
    assert parse_disk_delay("20ms~1") == RandomDuration(median=seconds(0.02), sigma=1.0)


def test_single_manager_is_no_group() -> None:
    with pytest.raises(Precondition, match="the cluster has one manager, wanted several"):
        group_of(SimCluster(SimClusterConfig(), Host.load("spread", strict=True)))
