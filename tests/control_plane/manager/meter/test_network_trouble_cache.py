"""The gauge of the troubles of networks: its labels, its end, its limit and its cost."""

from collections.abc import Callable

import pytest
from support.overlay_reports import a_carrier, a_service_on, an_overlay

from swarmlab import api
from swarmlab.control_plane.manager.meter import ManagerMeter, NetworkTroubleCache
from swarmlab.framework.metrics.catalogue import MAX_NETWORK_TROUBLES
from swarmlab.framework.store import BecameLeader, Snapshot
from swarmlab.scheduling.rebalancer import Rebalancer
from swarmlab.testing import SchedulerHarness, a_view


def scraper(harness: SchedulerHarness) -> Callable[[], dict[tuple[str, ...], object]]:
    """Return a function that returns the gauge of a meter which follows the harness."""
    meter = ManagerMeter(harness.host, harness.scheduler, Rebalancer(harness.host))
    meter.step(BecameLeader(harness.view), harness.now)
    harness.store.watch(None, lambda committed: meter.step(committed, harness.now))
    return lambda: dict(meter.collect(harness.now).get("swarmlab_network_troubles", {}))


def forbid_reading_tasks(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(Snapshot, "tasks", lambda _: pytest.fail("all tasks are read"))


def test_the_gauge_names_pair_and_cause_until_it_is_mended() -> None:
    route = api.HostRoute("10.64.0.0/16", "tun0")
    harness = SchedulerHarness(a_carrier(1, 2), a_carrier(2, 1), a_carrier(3, routes=(route,)))
    scrape = scraper(harness)
    assert scrape() == {}
    harness.create(an_overlay())
    assert scrape() == {("blocked", "front", "w1", "w2"): 1, ("overlap", "front", "w3", ""): 1}
    harness.change(api.Node, "w2", description=a_carrier(2).description)
    assert scrape() == {("overlap", "front", "w3", ""): 1}
    harness.remove(api.Network, "front")
    assert scrape() == {}


def test_series_are_limited_and_their_sum_is_right() -> None:
    """One node is cut off from 30 others, in 10 networks. Each pair is named."""
    nodes = [a_carrier(1, *range(2, 32)), *(a_carrier(number, 1) for number in range(2, 32))]
    found = scraper(SchedulerHarness(nodes, [an_overlay(f"net{n}", f"10.64.{n}.0/24") for n in range(10)]))()
    assert found.pop(("blocked", "", "", "")) == 300 - MAX_NETWORK_TROUBLES
    assert list(found.values()) == [1] * MAX_NETWORK_TROUBLES
    assert len({labels[2:] for labels in found}) == 30


def test_addresses_are_counted_from_commits(monkeypatch: pytest.MonkeyPatch) -> None:
    """The subnet has 13 addresses. After each change of tasks or virtual addresses, the cache agrees with `doctor`."""
    network = an_overlay(subnet="10.64.0.0/28")
    service, *tasks = a_service_on(network, 12, node="w1", state=api.TaskState.RUNNING)
    harness = SchedulerHarness(a_carrier(1), network, service, tasks[:10], lead=False)
    cache, counts = NetworkTroubleCache(harness.view), []
    harness.store.watch(None, lambda committed: cache.apply_commit(committed.view, committed.changes))
    assert cache.troubles() == ()
    endpoint = api.Endpoint(virtual_ips=(api.VirtualIP(network_id=network.id, addr="10.64.0.14/28"),))
    for change in (
        lambda: harness.change(api.Service, "web", endpoint=endpoint),
        lambda: harness.create(*tasks[10:]),
        lambda: harness.report(tasks[0].id, api.TaskState.FAILED),
        lambda: harness.remove(api.Task, tasks[0].id),
        lambda: harness.remove(api.Task, tasks[1].id),
        lambda: harness.remove(api.Task, tasks[2].id),
    ):
        change()
        view = harness.view
        wanted = list(NetworkTroubleCache(view).troubles())
        with monkeypatch.context() as patch:
            forbid_reading_tasks(patch)
            assert list(cache.troubles()) == wanted
        counts.append("".join(trouble.text.split(": ")[1][:2] for trouble in wanted))
    assert counts == ["11", "13", "12", "12", "11", ""]


def test_without_subnets_neither_tasks_nor_changes_are_read(monkeypatch: pytest.MonkeyPatch) -> None:
    view = a_view(a_carrier(1), api.Network(id=api.NetworkId("local"), driver_state=api.Driver("local@a")))
    forbid_reading_tasks(monkeypatch)
    cache = NetworkTroubleCache(view)
    assert cache.troubles() == ()
    cache.apply_commit(view, iter(lambda: pytest.fail("changes are read"), None))
