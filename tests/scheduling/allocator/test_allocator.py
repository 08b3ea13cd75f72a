"""Tests of the allocator: ports of services, and tasks that become PENDING."""

import pytest
from allocator_harness import AllocatorHarness, port, service, service_spec, task
from msgspec.structs import replace

from swarmlab.api import (
    Endpoint,
    EndpointSpec,
    Instant,
    PortConfig,
    PortProtocol,
    ProposalDropped,
    PublishMode,
    ServiceId,
    TaskId,
    TaskState,
    TaskStatus,
)
from swarmlab.framework.component import Proposed, TimerFired
from swarmlab.scheduling.allocator import Allocator


@pytest.fixture
def harness() -> AllocatorHarness:
    harness = AllocatorHarness()
    harness.become_leader()
    return harness


def reshaped(harness: AllocatorHarness, name: str, *ports: PortConfig) -> None:
    held = harness.view.service(ServiceId(name))
    harness.change(replace(held, spec=service_spec(*ports, name=name)))


def test_a_task_without_needs_is_pending_in_the_next_commit(harness: AllocatorHarness) -> None:
    harness.put(service("web"), task("t1"), task("t2"))
    assert harness.state("t1") == (TaskState.PENDING, "")
    found = harness.view.task(TaskId("t2"))
    assert found.status == TaskStatus(timestamp=Instant(1), state=TaskState.PENDING, message="pending task scheduling")
    assert found.endpoint is None
    assert harness.proposals == 1


def test_all_that_one_commit_makes_necessary_is_one_proposal(harness: AllocatorHarness) -> None:
    harness.put(*(service(f"s{n}", port()) for n in range(40)))
    assert harness.proposals == 1
    harness.put(*(task(f"t{n}", f"s{n}") for n in range(40)))
    assert harness.proposals == 2
    assert {harness.state(f"t{n}")[0] for n in range(40)} == {TaskState.PENDING}


def test_tasks_wait_for_the_ports_of_their_service_and_get_its_endpoint(harness: AllocatorHarness) -> None:
    harness.held = True
    harness.put(service("web", port(8080)), task("t1"))
    assert harness.state("t1") == (TaskState.NEW, "")
    harness.finish()
    assert harness.state("t1") == (TaskState.NEW, "")
    harness.finish()
    assert harness.state("t1") == (TaskState.PENDING, "")
    held = harness.view.service(ServiceId("web"))
    assert held.endpoint == Endpoint(spec=held.spec.endpoint, ports=(port(8080),))
    assert harness.view.task(TaskId("t1")).endpoint == held.endpoint
    assert harness.waiting == []


def test_requested_ports_are_exact_and_others_dynamic(harness: AllocatorHarness) -> None:
    harness.put(service("web", port(30001), port(0, 81), port(0, 82), port(0, 53, protocol=PortProtocol.UDP)))
    assert harness.ports("web") == [30001, 30000, 30002, 30000]


def test_host_ports_are_copied_without_an_owner(harness: AllocatorHarness) -> None:
    on_host = port(8080, publish_mode=PublishMode.HOST)
    harness.put(service("a", on_host), service("b", on_host), service("c", port(0, publish_mode=PublishMode.HOST)))
    assert [harness.ports(name) for name in "abc"] == [[8080], [8080], [0]]


def test_a_dynamic_port_is_kept_over_updates(harness: AllocatorHarness) -> None:
    harness.put(service("web", port(0, 80), port(0, 81)))
    reshaped(harness, "web", port(0, 443), port(0, 81), port(9000))
    assert harness.ports("web") == [30002, 30001, 9000]
    reshaped(harness, "web", port(0, 81), port(0, 443))
    assert harness.ports("web") == [30001, 30002]


def test_two_equal_dynamic_ports_keep_theirs_in_order(harness: AllocatorHarness) -> None:
    harness.put(service("web", port(0), port(0)))
    reshaped(harness, "web", port(0), port(0), port(0, 81))
    assert harness.ports("web") == [30000, 30001, 30002]


def test_a_released_port_is_not_reused_at_once(harness: AllocatorHarness) -> None:
    harness.put(service("a", port()))
    harness.drop(harness.view.service(ServiceId("a")))
    harness.put(service("b", port()))
    assert harness.ports("b") == [30001]


def test_the_dynamic_range_wraps_and_ends(harness: AllocatorHarness) -> None:
    harness.put(service("last", port(32767)), service("web", port()))
    assert harness.ports("web") == [30000]
    harness.put(service("rest", *(port(number, 80) for number in range(30001, 32767))))
    harness.put(service("none", port()), task("t1", "none"))
    assert harness.state("t1") == (
        TaskState.NEW,
        "no dynamic tcp port is free: all of 30000-32767 are published",
    )
    harness.drop(harness.view.service(ServiceId("last")))
    assert harness.ports("none") == [32767]


def test_without_ports_the_endpoint_goes(harness: AllocatorHarness) -> None:
    harness.put(service("web", port(8080)))
    reshaped(harness, "web")
    assert harness.view.service(ServiceId("web")).endpoint is None
    harness.put(service("api", port(8080)))
    assert harness.ports("api") == [8080]


def test_a_port_in_use_is_allocated_once_its_owner_releases_it(harness: AllocatorHarness) -> None:
    harness.put(service("api", port(8080)))
    harness.put(service("web", port(9090), port(8080)), task("t1"))
    reason = "port 8080/tcp is published already by service api (api)"
    assert harness.state("t1") == (TaskState.NEW, reason)
    assert ("allocation-failed", {"service": "web", "reason": reason}) in harness.records
    assert harness.ports("web") == []
    harness.put(task("t2"))
    assert harness.state("t2") == (TaskState.NEW, reason)
    harness.put(service("other", port(9090)))
    assert harness.ports("other") == [9090]
    harness.drop(harness.view.service(ServiceId("api")))
    assert harness.state("t1")[1] == "port 9090/tcp is published already by service other (other)"
    reshaped(harness, "other", port(9091))
    assert harness.ports("web") == [9090, 8080]
    assert [harness.state(name) for name in ("t1", "t2")] == [(TaskState.PENDING, "")] * 2


def test_a_reason_is_written_once(harness: AllocatorHarness) -> None:
    harness.put(service("api", port(8080)), service("zzz", port(1)))
    harness.put(service("web", port(8080)), task("t1"))
    before = harness.view.version
    harness.drop(harness.view.service(ServiceId("zzz")))
    assert harness.view.version == before + 1
    assert len([name for name, _ in harness.records if name == "allocation-failed"]) == 1


def test_a_failed_service_is_tried_again_when_its_spec_changes(harness: AllocatorHarness) -> None:
    harness.put(service("api", port(8080)))
    harness.put(service("web", port(8080)), task("t1"))
    reshaped(harness, "web", port(8081))
    assert harness.ports("web") == [8081]
    assert harness.state("t1") == (TaskState.PENDING, "")


def test_two_services_of_one_commit_do_not_get_one_port(harness: AllocatorHarness) -> None:
    harness.put(service("a", port(80)), service("b", port(80)), task("ta", "a"), task("tb", "b"))
    assert harness.state("ta")[0] == TaskState.PENDING
    assert harness.state("tb") == (TaskState.NEW, "port 80/tcp is published already by service a (a)")


def test_existing_allocations_are_restored_before_new_ones() -> None:
    """A service with a low id requests any port, but a later one has the first dynamic port already."""
    harness = AllocatorHarness()
    ports = (port(30000),)
    done = service("z", port(0), endpoint=Endpoint(spec=EndpointSpec(ports=(port(0),)), ports=ports))
    harness.put(service("a", port(0)), done, task("t1", "z"), task("t2", "a"))
    harness.allocator = Allocator()
    harness.become_leader()
    assert (harness.ports("a"), harness.ports("z")) == ([30001], [30000])
    assert {harness.state("t1")[0], harness.state("t2")[0]} == {TaskState.PENDING}


def test_a_new_leader_ignores_the_proposal_of_the_old_term(harness: AllocatorHarness) -> None:
    harness.held = True
    harness.put(service("web", port(0)))
    lost = harness.waiting.pop()
    harness.become_leader()
    harness.step(Proposed(lost.tag, error=ProposalDropped("no leader")))
    assert harness.timers == []
    harness.finish()
    assert harness.ports("web") == [30000]


def test_a_service_that_changed_meanwhile_is_allocated_as_it_is_now(harness: AllocatorHarness) -> None:
    harness.held = True
    harness.put(service("web", port(8080)), task("t1"))
    reshaped(harness, "web", port(8081))
    harness.finish()
    harness.finish()
    assert harness.ports("web") == [8081]
    harness.finish()
    assert harness.state("t1") == (TaskState.PENDING, "")


def test_a_dropped_proposal_is_made_again_after_a_pause(harness: AllocatorHarness) -> None:
    harness.held = True
    harness.put(service("web"), task("t1"))
    lost = harness.waiting.pop()
    harness.step(Proposed(lost.tag, error=ProposalDropped("no quorum")))
    assert [timer.at - harness.now for timer in harness.timers] == [1_000_000_000]
    assert harness.waiting == []
    harness.step(TimerFired(harness.timers[0].name))
    harness.finish()
    assert harness.state("t1") == (TaskState.PENDING, "")


def test_new_tasks_that_are_shut_down_end(harness: AllocatorHarness) -> None:
    """Found by fault injection: tasks that were shut down at the moment of their creation stayed NEW forever."""
    harness.put(service("web"), task("t1", "web", TaskState.SHUTDOWN), task("t2", "gone"), task("t3", ""))
    ends = [harness.state(name)[0] for name in ("t1", "t2", "t3")]
    assert ends == [TaskState.SHUTDOWN, TaskState.NEW, TaskState.PENDING]


def test_a_waiting_task_that_is_shut_down_ends(harness: AllocatorHarness) -> None:
    harness.put(service("api", port(8080)), service("web", port(8080)), task("t1"))
    waiting = harness.view.task(TaskId("t1"))
    assert waiting.status.state == TaskState.NEW
    harness.change(replace(waiting, desired_state=TaskState.SHUTDOWN))
    assert harness.state("t1") == (TaskState.SHUTDOWN, "")


def test_a_deleted_task_is_ignored(harness: AllocatorHarness) -> None:
    harness.put(service("api", port(8080)))
    harness.put(service("web", port(8080)), task("t1"))
    harness.drop(harness.view.task(TaskId("t1")))
    harness.drop(harness.view.service(ServiceId("api")))
    assert harness.ports("web") == [8080]
    harness.drop(harness.view.service(ServiceId("web")))
    assert harness.view.tasks() == ()
