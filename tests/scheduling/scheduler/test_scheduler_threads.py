"""Performance problems of schedulers from public threads; each test is named after its thread."""

import sys
from collections.abc import Callable
from typing import Any

import pytest

from swarmlab.api import Task, TaskState
from swarmlab.framework.component import Propose
from swarmlab.plugin_host.host import Host
from swarmlab.testing import SchedulerHarness, a_node, a_service, a_task


def count_calls(work: Callable[[], None]) -> int:
    """Return the number of Python function calls: a measure that does not depend on the load of the machine."""
    count = 0

    def note(_: Any, event: str, __: Any) -> None:
        nonlocal count
        count += event == "call"

    before = sys.getprofile()
    sys.setprofile(note)
    try:
        work()
    finally:
        sys.setprofile(before)
    return count


@pytest.mark.long
def test_moby_30820_each_of_500_one_task_services_costs_the_same_and_is_placed_once() -> None:
    """Meanwhile a task that fits on no node waits; it is checked in each round."""
    stuck = a_service("stuck", cpus=99)
    harness = SchedulerHarness(
        [a_node(f"n{number:02}", cpus=64) for number in range(20)], stuck, host=Host.load("spread", strict=True)
    )
    harness.create(a_task("stuck.1", stuck))
    work = []
    for number in range(500):
        service = a_service(f"s{number:03}", cpus=0.1)
        harness.create(service)
        before = len(harness.effects)

        def place(name: str = f"t{number:03}", service: Any = service) -> None:
            harness.create(a_task(name, service))

        work.append(count_calls(place))
        assert len(harness.effects) == before + 1
        harness.report(f"t{number:03}", TaskState.RUNNING)
    first, last = sum(work[20:120]), sum(work[400:])
    assert last < 1.1 * first, (first, last)
    assert sorted(harness.on().values()) == [25] * 20
    assert list(harness.pending()) == ["stuck.1"]
    placed = [record.fields["service"] for record in harness.records if record.name == "placed"]
    assert placed == [f"s{number:03}" for number in range(500)]
    assigned = [
        change.object.id
        for changes in harness.commits
        for change in changes
        if isinstance(change.object, Task) and change.object.status.state == TaskState.ASSIGNED
    ]
    assert assigned == [f"t{number:03}" for number in range(500)]
    quiet = len(harness.effects)
    harness.pass_time(3600 * 10**9)
    assert len(harness.effects) == quiet
    assert all(isinstance(effect, Propose) for effect in harness.effects)
