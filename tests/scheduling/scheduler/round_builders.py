"""Builds the tasks of drains and updates, for tests of single rounds."""

from swarmlab import api
from swarmlab.plugin import DeferredGroups, Strategy
from swarmlab.plugin_host.host import Host
from swarmlab.scheduling.moves import REPLACES, REPLACES_ORDER, STOP_FIRST
from swarmlab.testing import SchedulerHarness, a_node, a_task

RUNNING, READY, DRAIN = api.TaskState.RUNNING, api.TaskState.READY, api.Availability.DRAIN
HIGH = {"swarmlab.priority": "10"}
DRAINED = a_node("old", cpus=32, availability=DRAIN)


def replaced(service, node="old", slot=1, before=None):
    """Return a running task, and its stop-first successor, which has the name SERVICE.SLOT."""
    name = f"{service.id}.{slot}"
    old = a_task(f"0-{name}", before or service, node=node, slot=slot, state=RUNNING)
    labels = api.Annotations(labels={REPLACES: old.id, REPLACES_ORDER: STOP_FIRST})
    return [old, a_task(name, service, slot=slot, desired=READY, annotations=labels)]


def nodes_of(harness, *services):
    return [harness.task(f"{name}.1").node_id for name in services]


def with_plugins(*objects, strategy="spread"):
    return SchedulerHarness(*objects, host=Host.load(strategy, ["affinity", "gang"], strict=True))


class Patient(Strategy):
    """Plans each batch for a second. Another batch cancels that."""

    name = "patient"
    batch, since = (), 0

    def plan_in_background(self, groups, view):
        batch = tuple(group.id for group in groups)
        if batch != self.batch:
            self.batch, self.since = batch, view.now
        return DeferredGroups(batch, api.seconds(0.1)) if view.now - self.since < api.SECOND else None
