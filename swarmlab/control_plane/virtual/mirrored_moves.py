"""What a virtual copy of a live cluster takes over in order to move tasks as that does."""

from collections.abc import Iterable, Iterator

from msgspec.structs import replace

from swarmlab import api
from swarmlab.framework.store import Snapshot


class KnownImages:
    """Facts of images, as real tasks have reported them. Without them, no container moves."""

    def __init__(self) -> None:
        #: {(image, service or ""): status with only the facts}. The spec of a service may add to those of its image.
        self._statuses: dict[tuple[str, str], api.ContainerStatus] = {}

    def add(self, tasks: Iterable[api.Task]) -> bool:
        """Store the facts that these tasks report. Return whether any are new."""
        has_news = False
        for task in tasks:
            spec, status = task.spec.container, task.status.container
            if spec is not None and status is not None and status.image is not None:
                facts = api.ContainerStatus(image=status.image)
                has_news |= self._statuses.get((spec.image, task.service_id)) != facts
                self._statuses[spec.image, task.service_id] = self._statuses[spec.image, ""] = facts
        return has_news

    def with_facts(self, status: api.TaskStatus, task: api.Task) -> api.TaskStatus:
        """Return the status of a simulated task with the facts of its image, if they are known."""
        if not self._statuses or task.spec.container is None:
            return status
        image = task.spec.container.image
        facts = self._statuses.get((image, task.service_id)) or self._statuses.get((image, ""))
        return status if facts is None else replace(status, container=facts)


def repeat_settings(before: Snapshot, after: Snapshot, target: Snapshot) -> Iterator[api.Action]:
    """Yield the actions that repeat in `target` what an operator did to the rebalancer between two live states.

    The copy keeps its own moves, and so its own budgets, cool-downs and halts.
    """
    from swarmlab.scheduling.rebalancer.state import load_state, state_changes  # Most simulations can save this import.

    was, now, own = load_state(before), load_state(after), load_state(target)
    wanted = replace(own, settings=now.settings, paused=now.paused)
    if was.blocking_reason and not now.blocking_reason:
        is_mere_pause = not was.halted and not own.halted
        wanted = replace(wanted, halted="", failed_plans=own.failed_plans if is_mere_pause else 0)
    if forgotten := [failure for failure in was.failures if failure not in now.failures]:
        wanted = replace(wanted, failures=tuple(failure for failure in own.failures if failure not in forgotten))
    if wanted != own:
        for group in state_changes(target, lambda _: wanted).groups:
            yield from group
