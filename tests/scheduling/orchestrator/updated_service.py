"""A replicated service for the tests of updates: how to change it, and what it runs."""

from msgspec.structs import replace
from orchestrator_harness import OrchestratorHarness, a_spec, image_of

from swarmlab.api import ServiceId, UpdateConfig, UpdateStatus


def with_service(replicas: int = 4, **spec: object) -> tuple[OrchestratorHarness, ServiceId]:
    harness = OrchestratorHarness(["n1", "n2"])
    harness.rejected = {"bad"}
    harness.unplaceable = {"nowhere"}
    web = harness.create(a_spec(replicas=replicas, **spec))  # type: ignore[arg-type]
    harness.run(20)
    return harness, web


def change(harness: OrchestratorHarness, web: ServiceId, image: str, **config: object) -> None:
    spec = harness.service(web).spec
    assert spec.task.container is not None
    task = replace(spec.task, container=replace(spec.task.container, image=image))
    update = replace(spec.update or UpdateConfig(), **config) if config else spec.update
    harness.update(web, replace(spec, task=task, update=update))


def images(harness: OrchestratorHarness, web: ServiceId) -> str:
    """Return the image of the running task in each slot; '-' without one, both with two."""
    found: dict[int, list[str]] = {task.slot: [] for task in harness.tasks(web)}
    for task in harness.running(web):
        found[task.slot].append(image_of(task))
    return " ".join("+".join(found[slot]) or "-" for slot in sorted(found))


def status(harness: OrchestratorHarness, web: ServiceId) -> UpdateStatus | None:
    return harness.service(web).update_status


def state(harness: OrchestratorHarness, web: ServiceId) -> str:
    present = status(harness, web)
    return present.state.name if present is not None else "none"
