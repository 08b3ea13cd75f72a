"""What Docker shows of one service and its tasks, and the facts that follow from that alone."""

from collections import Counter, defaultdict
from collections.abc import Sequence
from datetime import datetime
from functools import cached_property

from msgspec import Struct

from swarmlab import api
from swarmlab.attached.swarm.spec_edits import (
    EARLIER,
    EXCLUDED,
    Json,
    TemporaryParts,
    differs,
    find_label,
    has_remains,
    read_label,
)
from swarmlab.formats.docker_json import parse_enum

#: States of a task that has ended by itself.
FAILURES = ("complete", "failed", "rejected")


class ServiceReading(Struct, frozen=True, dict=True):
    """A service and all its tasks, as they were read. They stay raw JSON, since a write has to keep unknown fields."""

    service: Json
    tasks: Sequence[Json]

    def with_spec(self, spec: Json) -> ServiceReading:
        """Return the same reading as if the service had this spec."""
        return ServiceReading({**self.service, "Spec": spec}, self.tasks)

    @property
    def id(self) -> api.ServiceId:
        return api.ServiceId(self.service["ID"])

    @property
    def name(self) -> str:
        return str(self.spec["Name"])

    @property
    def version(self) -> int:
        return int(self.service["Version"]["Index"])

    @property
    def spec(self) -> Json:
        spec: Json = self.service["Spec"]
        return spec

    @property
    def previous_spec(self) -> Json | None:
        """The spec for rollbacks: the one before the last write."""
        return self.service.get("PreviousSpec")

    @property
    def placement(self) -> Json | None:
        placement: Json | None = self.spec["TaskTemplate"].get("Placement")
        return placement

    @property
    def replicas(self) -> int:
        return int(self.spec["Mode"]["Replicated"]["Replicas"])

    @property
    def label(self) -> str | None:
        """What identifies the temporary spec; None if the spec is the owner's."""
        return find_label(self.spec)

    @cached_property
    def parts(self) -> TemporaryParts | None:
        return read_label(self.spec)

    @cached_property
    def previous_parts(self) -> TemporaryParts | None:
        return read_label(self.previous_spec or {})

    @cached_property
    def has_remains(self) -> bool:
        return has_remains(self.service)

    @property
    def update_state(self) -> str:
        """The state of the last update; empty if there was none since the last write."""
        return (self.service.get("UpdateStatus") or {}).get("State") or ""

    @property
    def is_updating(self) -> bool:
        """Whether an update is unfinished. A write would resume it, or restart it without its failure action."""
        return self.update_state in ("updating", "paused", "rollback_started", "rollback_paused")

    @property
    def is_rollback(self) -> bool:
        """Whether the last update is a rollback, finished or not."""
        return self.update_state.startswith("rollback")

    @cached_property
    def live(self) -> list[Json]:
        return find_live(self.tasks)

    @cached_property
    def live_ids(self) -> set[str]:
        return {task["ID"] for task in self.live}

    def count_on(self, node: str) -> int:
        """Return the number of live tasks on the node."""
        return self._counts[node]

    @cached_property
    def _counts(self) -> Counter[str]:
        return Counter(task.get("NodeID") or "" for task in self.live)

    @cached_property
    def doubled_slots(self) -> list[list[Json]]:
        """The live tasks of the slots that have several, by id."""
        slots = defaultdict(list)
        for task in self.live:
            slots[task.get("Slot")].append(task)
        return [slot for slot in slots.values() if len(slot) > 1]

    @cached_property
    def has_older_tasks(self) -> bool:
        """Whether a live task has an older spec than the service, apart from its placement."""
        return any(differs(self.spec["TaskTemplate"], task["Spec"]) for task in self.live)

    @property
    def has_owner_update(self) -> bool:
        """Whether the owner has updated the service during a move, or has changed how SwarmKit updates it."""
        update = self.spec.get("UpdateConfig") or {}
        temporary = self.parts.temporary_settings["UpdateConfig"] if self.parts is not None else {}
        return any(update.get(key) != value for key, value in temporary.items()) or self.has_older_tasks

    @property
    def excluded(self) -> api.NodeId:
        """The node whose id the temporary spec excludes, while a write of it would stop a task; else an empty id."""
        parts = self.parts
        if parts and parts.constraint.startswith(EXCLUDED) and (parts.kind == EARLIER or self.count_on(parts.source)):
            return parts.source
        return api.NodeId("")

    @cached_property
    def is_safe_to_restore(self) -> bool:
        """Whether no running task stops for one that does not run, if the spec is restored now.

        SwarmKit keeps one task of each slot. It takes those with a node and the current spec; among them the first one,
        by id, that is to run. A task that waits for its start may get it at any moment.
        """
        template = self.spec["TaskTemplate"]
        for slot in self.doubled_slots:
            kept = next((task for task in slot if task.get("NodeID") and not differs(template, task["Spec"])), None)
            if kept is not None and not is_running(kept) and any(map(is_running, slot)):
                return False
        return True


def find_live(tasks: Sequence[Json]) -> list[Json]:
    """Return the tasks that run or are to run, by id."""
    return sorted((task for task in tasks if task["DesiredState"] in ("ready", "running")), key=lambda task: task["ID"])


def is_running(task: Json) -> bool:
    """Return whether the task runs, even if it is to stop."""
    return bool(task["Status"]["State"] == "running")


def has_stopped(task: Json) -> bool:
    """Return whether the task has ended."""
    return parse_enum(api.TaskState, task["Status"]["State"]) > api.TaskState.RUNNING


def creation_time(task: Json) -> datetime:
    """Return when Docker's leader has created the task."""
    return datetime.fromisoformat(task["CreatedAt"])
