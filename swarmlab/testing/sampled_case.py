"""Test cases from an author's own scenario or workload: a state of its cluster, perhaps with changes."""

import re
from collections import Counter
from collections.abc import Iterable, Sequence
from dataclasses import dataclass, replace
from typing import Any

import msgspec

from swarmlab import api
from swarmlab.framework.store import Snapshot, apply, decode_snapshot, encode_snapshot
from swarmlab.plugin import ClusterView, Group
from swarmlab.plugin_host.host import Host
from swarmlab.plugin_host.usage_history import UsageHistory
from swarmlab.scheduling.scheduler.columns.demand import to_group
from swarmlab.scheduling.scheduler.pending.pending_tasks import PendingTasks
from swarmlab.testing.cases import Case
from swarmlab.testing.desk import SchedulerHarness

#: A cluster with more nodes or services is described without its placement.
_MAX_LISTED = 8


@dataclass(frozen=True, eq=False)
class SampledCase:
    """A cluster whose tasks either run or are pending. The checks use it as they use a `Case`."""

    #: Where the state is from, and then each change of it.
    story: tuple[str, ...]
    snapshot: Snapshot
    now: api.Instant
    usage: UsageHistory | None = None
    #: What makes the cluster unusual; empty if nothing does.
    oddity: str = ""
    #: Whether the run has proposed moves in the state that this is from.
    has_moves: bool = False
    #: The cluster before the last change.
    parent: SampledCase | None = None

    def __str__(self) -> str:
        story = ", then ".join(self.story)
        if max(self.snapshot.count(api.Node), self.snapshot.count(api.Service)) > _MAX_LISTED:
            return story
        nodes = sorted(self.snapshot.nodes(), key=lambda node: api.natural_sort_key(api.node_name(node)))
        running = [task for task in self.snapshot.tasks() if task.status.state is api.TaskState.RUNNING]
        parts = [story]
        for node in nodes:
            tasks = _count_tasks(task for task in running if task.node_id == node.id)
            parts.append(f"{api.node_name(node)}{'' if api.node_takes_tasks(node) else ' (not ready)'}: {tasks}")
        if pending := PendingTasks(self.snapshot.tasks()).tasks:
            parts.append(f"to place: {_count_tasks(pending.values())}")
        return "; ".join(parts)

    def __reduce__(self) -> tuple[Any, ...]:
        """Let the case pass to another process, without its parent."""
        return _restore, (self.story, encode_snapshot(self.snapshot), self.now, self.usage)

    def desk(self, host: Host, *, lead: bool = True, seed: int = 1) -> SchedulerHarness:
        """Return a harness with the cluster. With `lead`, its scheduler places the pending tasks at once."""
        host.usage_history = self.usage
        harness = SchedulerHarness(host=host, lead=lead, seed=seed, snapshot=self.snapshot, now=self.now)
        if not lead:
            harness.columns.reset(harness.view)
        return harness

    def groups(self, desk: SchedulerHarness, host: Host, seed: int = 1) -> tuple[list[Group], ClusterView]:
        """Return the groups of pending tasks as the scheduler forms them, and the view for their placement."""
        host.usage_history = self.usage
        view, groups = desk.seen(host, seed), []
        for batch in PendingTasks(self.snapshot.tasks()).for_round().unassigned:
            first = batch.tasks[0]
            group = to_group(batch.id, first, self.snapshot.service(first.service_id), len(batch.tasks))
            groups.append(view.register_group(group))
        return groups, view

    def to_usual(self) -> None:
        """Return no usual cluster in place of this one: the checks try its parent anyway."""

    def with_names(self, text: str) -> str:
        """Return the text with the author's names in place of the ids of nodes, services and tasks."""
        names: dict[str, str] = {node.id: api.node_name(node) for node in self.snapshot.nodes()}
        names |= {service.id: api.name_of(service) for service in self.snapshot.services()}
        for task in self.snapshot.tasks():
            names[task.id] = task.service_annotations.name + (f".{task.slot}" if task.slot else "")
        return re.sub(r"(\w+)(?:@\d+)?", lambda word: names.get(word[1]) or word[0], text)

    def with_change(self, text: str, actions: Sequence[api.Action] = (), *, oddity: str = "") -> SampledCase:
        """Return the cluster after these actions. A service gains and loses replicas with its tasks.

        `text` says what they do; if it is empty, they are not worth a mention.
        """
        snapshot = _apply(self.snapshot, actions, self.now)
        scaled = []
        for service in snapshot.services():
            more = len(snapshot.tasks_of(service.id)) - len(self.snapshot.tasks_of(service.id))
            if more and service.spec.replicated is not None:
                replicated = api.ReplicatedService(max(service.spec.replicated.replicas + more, 0))
                spec = msgspec.structs.replace(service.spec, replicated=replicated)
                scaled.append(api.Update(msgspec.structs.replace(service, spec=spec)))
        return replace(
            self,
            story=(*self.story, text) if text else self.story,
            snapshot=_apply(snapshot, scaled, self.now),
            oddity=oddity or self.oddity,
            parent=self if text else self.parent,
        )

    def with_wait(self, span: int) -> SampledCase:
        """Return the same cluster at a later time. Its samples of the usage are as recent as before."""
        usage = None
        if self.usage is not None:
            usage = UsageHistory(self.usage.source, self.usage.interval)
            usage.samples = tuple(one._replace(at=api.after(one.at, span)) for one in self.usage.samples)
        return replace(self, now=api.after(self.now, span), usage=usage)

    def with_usage(self, usage: UsageHistory) -> SampledCase:
        """Return the same cluster with other samples."""
        return replace(self, usage=usage)


#: A cluster that the checks can use.
AnyCase = Case | SampledCase


def _restore(story: tuple[str, ...], data: bytes, now: api.Instant, usage: UsageHistory | None) -> SampledCase:
    return SampledCase(story, decode_snapshot(data), now, usage)


def _apply(snapshot: Snapshot, actions: Sequence[api.Action], now: api.Instant) -> Snapshot:
    applied = apply(snapshot, [(action,) for action in actions], now, snapshot.version + 1)
    assert not applied.refused, applied.refused
    return applied.snapshot


def _count_tasks(tasks: Iterable[api.Task]) -> str:
    counts = Counter(task.service_annotations.name for task in tasks)
    return ", ".join(f"{count} {name}" for name, count in sorted(counts.items())) or "empty"
