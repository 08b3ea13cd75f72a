"""Texts of `swarmlab explain`: one for each filter and each state of a task."""

from collections.abc import Callable

import pytest
from msgspec.structs import replace
from support.transcripts import SCENARIOS

from swarmlab.api import (
    SECOND,
    Availability,
    Driver,
    Duration,
    Mount,
    MountType,
    Network,
    NetworkAttachment,
    NodeState,
    Platform,
    RestartPolicy,
    ServiceId,
    TaskId,
    TaskState,
)
from swarmlab.cli.diagnosis.explain import explanation_text, service_text
from swarmlab.plugin import ClusterView, Plan, Strategy
from swarmlab.plugin_host.discovery.loading import with_default_plugins
from swarmlab.plugin_host.host import Host
from swarmlab.scheduling.scheduler.rules.filters import REASONS
from swarmlab.testing import MIB, SchedulerHarness, a_node, a_service, a_spec, a_task, an_endpoint, tasks_of

GOLDEN = SCENARIOS / "explain"
Case = Callable[[], SchedulerHarness]


def host() -> Host:
    return Host.load("spread", plugins=with_default_plugins(()), strict=True)


def with_pending_task(*nodes: object, **options: object) -> SchedulerHarness:
    """Return a harness with one pending task."""
    service = a_service("web", 1, **options)  # type: ignore[arg-type]
    return SchedulerHarness(list(nodes), service, a_task("t", service), host=host())


def in_use() -> SchedulerHarness:
    other = a_task("o", node="n0", state=TaskState.RUNNING, endpoint=an_endpoint(80))
    service = a_service("web", 1)
    return SchedulerHarness(a_node("n0"), other, service, a_task("t", service, endpoint=an_endpoint(80)), host=host())


def on_an_engine() -> SchedulerHarness:
    service = a_service("web", 1)
    attachment = NetworkAttachment(network=Network(id="net", driver_state=Driver("swarmlab-overlay")))
    engine = a_node("n0", plugins=[("Network", "overlay")])
    return SchedulerHarness(engine, service, a_task("t", service, networks=(attachment,)), host=host())


def too_many() -> SchedulerHarness:
    service = a_service("web", 2, max_replicas=1)
    first = a_task("f", service, node="n0", slot=2, state=TaskState.RUNNING)
    return SchedulerHarness(a_node("n0"), service, first, a_task("t", service), host=host())


def apart() -> SchedulerHarness:
    db = a_service("db")
    service = a_service("web", 1, labels={"swarmlab.affinity.1": "service!=db"})
    there = a_task("d", db, node="n0", state=TaskState.RUNNING)
    return SchedulerHarness(a_node("n0"), db, there, service, a_task("t", service), host=host())


class IdleStrategy(Strategy):
    """Places nothing."""

    name = "reluctant"

    def place(self, groups: object, view: ClusterView) -> Plan:
        del groups, view
        return Plan()


def held_back() -> SchedulerHarness:
    service = a_service("web", 1)
    return SchedulerHarness(a_node("n0"), service, a_task("t", service), host=Host(IdleStrategy(), strict=True))


def delayed() -> SchedulerHarness:
    """Return a harness in which a failed task has a successor that may not start yet."""
    service = a_service("web", 1, spec=replace(a_spec(), restart=RestartPolicy(delay=Duration(5 * SECOND))))
    harness = SchedulerHarness(a_node("n0"), service, host=host())
    harness.create(a_task("before", service, node="n0", state=TaskState.FAILED, desired=TaskState.SHUTDOWN))
    harness.pass_time(SECOND)
    harness.create(a_task("t", service, desired=TaskState.READY))
    return harness


def placed(state: TaskState, **status: object) -> Case:
    def made() -> SchedulerHarness:
        service = a_service("web", 3, cpus=1, labels={"swarmlab.affinity.1": "node.labels.disk==ssd weight=2"})
        nodes = [a_node("n0", labels={"disk": "ssd"}), a_node("n1"), a_node("n2", state=NodeState.DOWN)]
        harness = SchedulerHarness(nodes, service, host=host())
        harness.create(*tasks_of(service, 2), a_task("t", service, slot=3))
        if state != TaskState.ASSIGNED:
            harness.report("t", state, **status)
        return harness

    return made


def before_the_allocator() -> SchedulerHarness:
    service = a_service("web", 1)
    return SchedulerHarness(a_node("n0"), service, a_task("t", service, state=TaskState.NEW), host=host())


def stopped_before_assignment() -> SchedulerHarness:
    service = a_service("web", 1)
    task = a_task("t", service, desired=TaskState.REMOVE)
    return SchedulerHarness(a_node("n0"), service, task, host=host())


CASES: dict[str, Case] = {
    "ready: down, paused, drained": lambda: with_pending_task(
        a_node("n0", state=NodeState.DOWN),
        a_node("n1", availability=Availability.PAUSE),
        a_node("n2", availability=Availability.DRAIN),
    ),
    "resources: cpu and memory": lambda: with_pending_task(
        a_node("n0", cpus=1), a_node("n1", memory=100 * MIB), cpus=2, memory=512 * MIB
    ),
    "resources: generic": lambda: with_pending_task(a_node("n0", generic="gpu=1"), generic="gpu=2"),
    "drivers": lambda: with_pending_task(a_node("n0", plugins=[("Log", "json-file")]), logs="splunk"),
    "constraints": lambda: with_pending_task(a_node("n0"), constraints=["node.labels.disk == ssd"]),
    "platform": lambda: with_pending_task(a_node("n0"), platforms=[Platform("arm64", "linux")]),
    "network": on_an_engine,
    "host-ports": in_use,
    "max-replicas": too_many,
    "volumes": lambda: with_pending_task(
        a_node("n0"), mounts=[Mount(type=MountType.CLUSTER, source="vol", target="/data")]
    ),
    "affinity": apart,
    "two filters on each node": lambda: with_pending_task(
        a_node("n0", cpus=1), a_node("n1", state=NodeState.DOWN, cpus=1), cpus=2, constraints=["node.labels.a == 1"]
    ),
    "throttled: the strategy held it back": held_back,
    "throttled: the delay of a restart": delayed,
    "pending: the allocator": before_the_allocator,
    "pending: should stop": stopped_before_assignment,
    "placed: ASSIGNED": placed(TaskState.ASSIGNED),
    "placed: ACCEPTED": placed(TaskState.ACCEPTED, message="accepted"),
    "placed: PREPARING": placed(TaskState.PREPARING, message="preparing"),
    "placed: READY": placed(TaskState.READY, message="ready"),
    "placed: STARTING": placed(TaskState.STARTING, message="starting"),
    "placed: RUNNING": placed(TaskState.RUNNING, message="started"),
    "ended: COMPLETE": placed(TaskState.COMPLETE, message="finished"),
    "ended: SHUTDOWN": placed(TaskState.SHUTDOWN, message="shutdown"),
    "ended: FAILED": placed(TaskState.FAILED, message="started", err="task: non-zero exit (1)"),
    "ended: REJECTED": placed(TaskState.REJECTED, message="preparing", err="No such image: nope:latest"),
    "ended: REMOVE": placed(TaskState.REMOVE, message="removed"),
    "ended: ORPHANED": placed(TaskState.ORPHANED, message="orphaned", err="node n0 is down for too long"),
}


def test_there_is_a_text_for_each_state_and_each_filter() -> None:
    names = " ".join(CASES)
    assert all(name.split(":")[0] in names for name in REASONS)
    assert all(state.name in names for state in TaskState if state >= TaskState.ASSIGNED)


@pytest.mark.parametrize(
    ("name", "code"),
    [
        *((name, name.split(":")[0]) for name in CASES if name.split(":")[0] in REASONS),
        ("affinity", "plugin"),
        ("throttled: the strategy held it back", "strategy"),
        ("pending: the allocator", None),
    ],
)
def test_the_code_of_a_pending_task(name: str, code: str | None) -> None:
    """The next leader has it, too, though it writes no text again."""
    harness = CASES[name]()
    assert harness.scheduler.count_pending() == ({code: 1} if code else {})
    texts = harness.pending()
    harness.lead()
    assert harness.scheduler.count_pending() == ({code: 1} if code else {})
    assert harness.pending() == texts


@pytest.mark.parametrize("name", CASES)
def test_the_text(name: str, request: pytest.FixtureRequest) -> None:
    """`pytest --rewrite` writes the expected texts again."""
    harness = CASES[name]()
    found = harness.scheduler.explain(TaskId("t"), harness.view, harness.now)
    text = explanation_text(found, "web.1", colour=False) + "\n"
    if found.service_id and harness.view.service(found.service_id) is not None:
        service_explanation = harness.scheduler.explain_service(ServiceId(found.service_id), harness.view, harness.now)
        text += service_text(service_explanation) + "\n"
    file = GOLDEN / f"{name.replace(': ', '.').replace(', ', '-').replace(' ', '-')}.txt"
    if request.config.getoption("--rewrite"):
        file.parent.mkdir(exist_ok=True)
        file.write_text(text)
    assert text == file.read_text()
    assert found.verdict == name.split(":")[0] or found.verdict == "forbidden"
