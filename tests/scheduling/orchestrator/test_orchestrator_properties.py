"""Property tests: from any reachable state, the orchestrators converge to the requested tasks.

Random events happen to the harness, which checks each commit. Then all faults end, and after a while exactly the
requested tasks must exist.
"""

import hashlib
import os
import subprocess
import sys
from pathlib import Path
from typing import Any

import hypothesis.strategies as st
import pytest
from hypothesis import HealthCheck, Phase, given, settings
from msgspec.structs import replace
from orchestrator_harness import LIVE, OrchestratorHarness, a_spec, image_of

from swarmlab.api import (
    SECOND,
    Availability,
    Delete,
    Duration,
    FailureAction,
    NodeId,
    ReplicatedService,
    RestartCondition,
    RestartPolicy,
    Service,
    Task,
    TaskState,
    UpdateConfig,
    UpdateOrder,
    UpdateState,
)
from swarmlab.scheduling.orchestrator.slots import node_keeps_tasks

#: Without the phase "explain", which takes long here.
PHASES = (Phase.explicit, Phase.generate, Phase.shrink)
IMAGES = ("v1", "v2", "v3", "fails", "fails-late", "rejected", "nowhere")
MODES = ("replicated", "replicated", "replicated", "global", "replicated-job", "global-job")
PAUSED = (UpdateState.PAUSED, UpdateState.ROLLBACK_PAUSED)

S = SECOND
#: {name: (update config, rollback config)}
UPDATES = {
    "default": (None, None),
    "all": (UpdateConfig(parallelism=0), None),
    "start-first": (UpdateConfig(parallelism=1, order=UpdateOrder.START_FIRST), None),
    "start-first-2": (
        UpdateConfig(parallelism=2, delay=Duration(2 * S), order=UpdateOrder.START_FIRST, max_failure_ratio=0.4),
        UpdateConfig(parallelism=0),
    ),
    "continue": (UpdateConfig(parallelism=2, failure_action=FailureAction.CONTINUE), None),
    "rollback": (
        UpdateConfig(parallelism=1, failure_action=FailureAction.ROLLBACK, monitor=Duration(S)),
        UpdateConfig(parallelism=1, failure_action=FailureAction.ROLLBACK, order=UpdateOrder.START_FIRST),
    ),
    "rollback-start-first": (
        UpdateConfig(
            parallelism=2,
            delay=Duration(2 * S),
            failure_action=FailureAction.ROLLBACK,
            max_failure_ratio=0.4,
            order=UpdateOrder.START_FIRST,
        ),
        UpdateConfig(parallelism=2, failure_action=FailureAction.CONTINUE),
    ),
}
#: {name: restart policy}
RESTARTS = {
    "default": None,
    "at-once": RestartPolicy(condition=RestartCondition.ANY, delay=Duration(0)),
    "slow": RestartPolicy(condition=RestartCondition.ANY, delay=Duration(7 * S)),
    "on-failure": RestartPolicy(condition=RestartCondition.ON_FAILURE, delay=Duration(S)),
    "none": RestartPolicy(condition=RestartCondition.NONE),
    "twice": RestartPolicy(condition=RestartCondition.ANY, delay=Duration(S), max_attempts=2),
    "windowed": RestartPolicy(
        condition=RestartCondition.ON_FAILURE, delay=Duration(S), max_attempts=1, window=Duration(20 * S)
    ),
}

number = st.integers(0, 5)
spans = st.sampled_from([0.0, 0.005, 0.02, 0.15, 0.4, 1.0, 3.0, 9.0, 70.0])
creations = st.tuples(
    st.just("create"),
    st.sampled_from(MODES),
    number,
    st.sampled_from(sorted(RESTARTS)),
    st.sampled_from(sorted(UPDATES)),
)
to_tasks = st.tuples(st.sampled_from(["fail", "fail", "complete", "delete-task", "stubborn"]), number)
to_nodes = st.tuples(
    st.sampled_from(["down", "down", "up", "up", "drain", "pause", "activate", "remove-node", "add-node"]), number
)
to_services = st.one_of(
    st.tuples(st.just("scale"), number, number),
    st.tuples(st.just("update"), number, st.sampled_from(IMAGES)),
    st.tuples(st.just("update"), number, st.sampled_from(IMAGES)),
    st.tuples(st.just("constrain"), number, st.booleans()),
    st.tuples(st.sampled_from(["rollback", "rollback", "remove"]), number),
)
passing = st.tuples(st.just("run"), spans)
events = st.one_of(
    to_services,
    to_services,
    to_nodes,
    st.tuples(st.just("label"), number, st.booleans()),
    to_tasks,
    st.tuples(st.just("move"), number, number),
    st.one_of(creations, st.tuples(st.just("lead"))),
)
#: A history: services, then events with some time between them.
histories = st.tuples(
    st.lists(creations, min_size=1, max_size=3),
    st.lists(st.tuples(events, passing), min_size=3, max_size=30),
).map(lambda parts: [*parts[0], *(event for pair in parts[1] for event in pair)])


def with_faults(history: int) -> OrchestratorHarness:
    harness = OrchestratorHarness(["n1", "n2", "n3"], history=history)
    harness.fails_after = {"fails": Duration(SECOND // 2), "fails-late": Duration(4 * SECOND)}
    harness.rejected = {"rejected"}
    harness.unplaceable = {"nowhere"}
    return harness


def happen(harness: OrchestratorHarness, event: tuple[Any, ...]) -> None:
    """Apply one event. An event that is not possible in this state has no effect."""
    kind, *arguments = event
    services = harness.view.services()
    nodes = harness.view.nodes()
    match kind:
        case "create" if len(services) < 4:
            mode, count, restart, update = arguments
            harness.create(
                a_spec(
                    f"service-{harness.seed}-{len(harness.log)}-{harness.view.version}",
                    mode=mode,
                    replicas=count,
                    completions=count,
                    concurrent=2,
                    restart=RESTARTS[restart],
                    update=UPDATES[update][0],
                    rollback=UPDATES[update][1],
                )
            )
        case "create":
            pass
        case "run":
            harness.run(arguments[0])
        case "lead":
            harness.become_leader()
        case "add-node":
            name = f"n{arguments[0]}"
            if harness.view.node(NodeId(name)) is None:
                harness.add_node(name)
        case "scale" | "update" | "rollback" | "remove" | "constrain":
            if services:
                happen_to_service(harness, kind, services[arguments[0] % len(services)], arguments)
        case "down" | "up" | "drain" | "pause" | "activate" | "remove-node" | "label":
            if nodes:
                happen_to_node(harness, kind, nodes[arguments[0] % len(nodes)].id, arguments)
        case _:
            happen_to_task(harness, kind, arguments)


def happen_to_service(harness: OrchestratorHarness, kind: str, service: Service, arguments: list[Any]) -> None:
    spec = service.spec
    match kind:
        case "scale" if spec.replicated is not None:
            harness.update(service.id, replace(spec, replicated=ReplicatedService(arguments[1])))
        case "update":
            assert spec.task.container is not None
            container = replace(spec.task.container, image=arguments[1])
            harness.update(service.id, replace(spec, task=replace(spec.task, container=container)))
        case "rollback" if service.previous_spec is not None:
            harness.roll_back(service.id)
        case "constrain":
            placement = a_spec(constraints=("node.labels.on == yes",) if arguments[1] else ()).task.placement
            harness.update(service.id, replace(spec, task=replace(spec.task, placement=placement)))
        case "remove":
            harness.remove(service.id)


def happen_to_node(harness: OrchestratorHarness, kind: str, node: NodeId, arguments: list[Any]) -> None:
    match kind:
        case "down":
            harness.down(node)
        case "up":
            harness.up(node)
        case "drain":
            harness.drain(node)
        case "pause":
            harness.availability(node, Availability.PAUSE)
        case "activate":
            harness.availability(node, Availability.ACTIVE)
        case "remove-node":
            harness.remove_node(node)
        case "label":
            harness.label(node, on="yes" if arguments[1] else "no")


def happen_to_task(harness: OrchestratorHarness, kind: str, arguments: list[Any]) -> None:
    tasks = [task for task in harness.view.tasks() if task.status.state == TaskState.RUNNING]
    if not tasks:
        return
    task = tasks[arguments[0] * 7 % len(tasks)]
    match kind:
        case "fail":
            harness.end(task)
        case "complete":
            harness.end(task, TaskState.COMPLETE)
        case "delete-task":
            harness.commit(Delete(Task, task.id))
        case "stubborn":
            harness.stubborn.add(task.id)
        case "move":
            harness.move(task, f"n{arguments[1]}")


def heal(harness: OrchestratorHarness) -> None:
    """End all faults."""
    harness.fails_after.clear()
    harness.rejected.clear()
    harness.unplaceable.clear()
    harness.stubborn.clear()
    if not harness.view.nodes():
        harness.add_node("n1")
    for node in harness.view.nodes():
        harness.availability(node.id, Availability.ACTIVE)
        harness.up(node.id)
        harness.label(node.id, on="yes")


def find_differences(harness: OrchestratorHarness, history: int) -> list[str]:
    """Return the differences between the converged state and the requested one."""
    found = []
    for task in harness.view.tasks():
        if harness.view.service(task.service_id) is None:
            found.append(f"{task.id} has no service")
        if task.desired_state == TaskState.REMOVE:
            found.append(f"{task.id} was not deleted")
    for service in harness.view.services():
        tasks = harness.view.tasks_of(service.id)
        status = service.update_status
        paused = status is not None and status.state in PAUSED
        if status is not None and status.state in (UpdateState.UPDATING, UpdateState.ROLLBACK_STARTED):
            found.append(f"{service.id} is updating still: {status}")
        run = service.job_status.job_iteration if service.job_status is not None else None
        live = [
            task
            for task in tasks
            if task.job_iteration == run
            and (task.desired_state <= LIVE or (run is not None and task.status.state == TaskState.COMPLETE))
        ]
        places: dict[Any, list[Task]] = {}
        slots: dict[Any, list[Task]] = {}
        bound = service.spec.global_ is not None or service.spec.global_job is not None
        for task in tasks:
            slots.setdefault(task.node_id if bound else task.slot, []).append(task)
        for task in sorted(live, key=lambda task: task.desired_state > LIVE):
            # A lost node may report a completion late, after the task was run again elsewhere.
            again = run is not None and task.status.state == TaskState.COMPLETE and task.desired_state > LIVE
            if not again or (task.node_id if bound else task.slot) not in places:
                places.setdefault(task.node_id if bound else task.slot, []).append(task)
        live = [task for here in places.values() for task in here]
        found += [f"{service.id}: {len(here)} live in {place}" for place, here in places.items() if len(here) != 1]
        image = service.spec.task.container.image if service.spec.task.container else ""
        restart = service.spec.task.restart
        forgiving = restart is None or (restart.condition != RestartCondition.NONE and not restart.max_attempts)
        attempts = restart.max_attempts if restart is not None else 0
        limit = max(1, attempts + 1 if attempts else history)
        for place, here in slots.items():
            if len(here) > limit + 1:
                found.append(f"{service.id}: {len(here)} tasks kept in {place}, limit {limit}")
        found += find_wrong_tasks(harness, service, live, forgiving, paused, image)
    return found


def find_wrong_tasks(
    harness: OrchestratorHarness, service: Service, live: list[Task], forgiving: bool, paused: bool, image: str
) -> list[str]:
    found = []
    job = service.spec.replicated_job is not None or service.spec.global_job is not None
    for task in live:
        state = task.status.state
        if state != (TaskState.COMPLETE if job else TaskState.RUNNING):
            found.append(f"{service.id}: {task.id} is {state!r} desired {task.desired_state!r} in slot {task.slot}")
        if not paused and image_of(task) != image:
            found.append(f"{service.id}: {task.id} has the image {image_of(task)}")
    if service.spec.replicated is not None:
        wanted: set[Any] = set()
        count = service.spec.replicated.replicas
        if len(live) > count or (forgiving and completed_none(harness, service) and len(live) != count):
            found.append(f"{service.id}: {len(live)} tasks, wanted {count}")
    elif service.spec.replicated_job is not None:
        count = service.spec.replicated_job.total_completions
        if len(live) > count or (forgiving and len(live) != count):
            found.append(f"{service.id}: {len(live)} completed, wanted {count}")
    elif forgiving and completed_none(harness, service):
        wanted = {node.id for node in harness.view.nodes() if node_keeps_tasks(node)}
        if {task.node_id for task in live} != wanted:
            found.append(f"{service.id}: on {sorted(t.node_id for t in live)}, wanted {sorted(wanted)}")
    return found


def completed_none(harness: OrchestratorHarness, service: Service) -> bool:
    """Return whether no task completed. With restarts on failure only, a completed task leaves its slot empty."""
    restart = service.spec.task.restart
    if restart is None or restart.condition == RestartCondition.ANY:
        return True
    return all(task.status.state != TaskState.COMPLETE for task in harness.view.tasks_of(service.id))


def check_convergence(harness: OrchestratorHarness, history: int, happenings: list[tuple[Any, ...]]) -> None:
    """Apply all events, end all faults, and check the result."""
    for event in happenings:
        happen(harness, event)
    harness.latency = None
    harness.run(2)
    heal(harness)
    harness.run(3000)
    assert find_differences(harness, history) == []
    version = harness.view.version
    harness.run(3000)
    assert harness.view.version == version, "it did not converge"


@settings(max_examples=3, suppress_health_check=list(HealthCheck), phases=PHASES)
@given(st.sampled_from([0, 1, 2, 5]), histories)
def test_orchestrators_converge_from_any_reachable_state(history: int, happenings: list[tuple[Any, ...]]) -> None:
    check_convergence(with_faults(history), history, happenings)


@settings(max_examples=3, suppress_health_check=list(HealthCheck), phases=PHASES)
@given(st.sampled_from([1, 5]), histories, st.sampled_from([0.004, 0.03, 0.3]), st.sampled_from([0, 3, 7]))
def test_they_converge_when_commits_take_time_and_fail(
    history: int, happenings: list[tuple[Any, ...]], latency: float, drop_every: int
) -> None:
    """Other writers are sometimes faster, and the leader may change during a proposal."""
    harness = with_faults(history)
    harness.latency = Duration(round(latency * SECOND))
    harness.drop_every = drop_every
    check_convergence(harness, history, happenings)


@pytest.mark.long
def test_the_same_history_gives_the_same_decisions_whatever_the_hash_seed() -> None:
    """No decision depends on the order of a set. The hash seed of this process is random."""
    script = (
        "import sys; sys.path.insert(0, sys.argv[1]); import test_orchestrator_properties as properties; "
        "print(properties.digest())"
    )
    elsewhere = subprocess.run(
        [sys.executable, "-c", script, str(Path(__file__).parent)],
        env={**os.environ, "PYTHONHASHSEED": "77"},
        capture_output=True,
        text=True,
        check=True,
    ).stdout
    assert elsewhere.strip() == digest()


def digest() -> str:
    """Return a digest of all decisions in one long history."""
    harness = with_faults(2)
    for mode in sorted(set(MODES)):
        happen(harness, ("create", mode, 5, "at-once", "start-first-2"))
    for number in range(18):
        for kind, *more in (
            ("update", IMAGES[number % len(IMAGES)]),
            ("move", number % 4),
            ("fail",),
            ("scale", number % 9),
            ("label", number % 3 == 0),
            (("down", "up", "drain", "activate", "add-node", "lead")[number % 6],),
        ):
            happen(harness, (kind, number * 5 % 11, *more) if kind != "lead" else (kind,))
            harness.run(0.07 * (number % 7))
    return hashlib.sha256(repr((harness.log, harness.view.tasks())).encode()).hexdigest()
