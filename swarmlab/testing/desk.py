"""Scheduler harness: a scheduler with a store, on virtual time."""

import random
from collections.abc import Callable, Sequence
from typing import Any

from msgspec.structs import replace

from swarmlab import api
from swarmlab.control_plane.virtual.virtual_cluster import VirtualManager
from swarmlab.framework.component import ComponentRunner, Effect, Propose, Record
from swarmlab.framework.store import (
    EMPTY,
    BecameLeader,
    Committed,
    Entry,
    ImmediateProposer,
    ProposalResult,
    Proposer,
    Snapshot,
    Store,
)
from swarmlab.plugin_host.host import Host
from swarmlab.scheduling.scheduler import Scheduler, SchedulerColumns
from swarmlab.scheduling.scheduler.views.run_times import RunTimeCounter
from swarmlab.scheduling.scheduler.views.view import SchedulerView
from swarmlab.testing.clock import START


class ManualProposer:
    """A proposer that commits at once, or, if `at_once` is False, when `answer` is called."""

    max_entry_bytes: int | None = None

    def __init__(self) -> None:
        self.waiting: list[Callable[[Exception | None], None]] = []
        self.at_once = True

    def propose(self, _: Entry, done: Callable[[Exception | None], None]) -> None:
        if self.at_once:
            done(None)
        else:
            self.waiting.append(done)

    def answer(self, error: Exception | None = None) -> None:
        self.waiting.pop(0)(error)


class SchedulerHarness(VirtualManager):
    """Runs the real scheduler and its store in a test. Time advances only through `pass_time`.

    By default every proposal is committed at once, and the scheduler reacts to every commit at once. The store
    begins with `snapshot`, and the time with `now`.
    """

    def __init__(
        self,
        *objects: api.StoreObject | Sequence[api.StoreObject],
        host: Host | None = None,
        debounce: int = 0,
        proposer: Proposer | None = None,
        seed: int = 1,
        lead: bool = True,
        hurried: bool = False,
        snapshot: Snapshot = EMPTY,
        now: api.Instant = START,
    ) -> None:
        self.records: list[Record] = []
        self.effects: list[Effect] = []
        self.commits: list[tuple[api.Change, ...]] = []
        self.host = host or Host.load("spread", strict=True)
        self.host.real_time = hurried
        self.scheduler = Scheduler(self.host, random.Random(seed), debounce=api.Duration(debounce))
        self.columns = SchedulerColumns()
        self._leads = False
        super().__init__(
            [RunTimeCounter(self.host), self.scheduler],
            lambda _, __, event, fields: self.records.append(Record(event, fields)),
            now,
            lambda clock, on_commit: Store(proposer or ImmediateProposer(), clock, snapshot, on_commit),
        )
        for made in objects:
            self.create(*([made] if not isinstance(made, Sequence) else made))
        if lead:
            self.lead()

    def lead(self) -> SchedulerHarness:
        self._leads = True
        self.columns.reset(self.store.view)
        self.runner.broadcast(BecameLeader(self.store.view))
        return self

    @property
    def now(self) -> api.Instant:
        """The present time."""
        return self.events.now

    @now.setter
    def now(self, at: api.Instant) -> None:
        self.events.now = at

    @property
    def assembly(self) -> ComponentRunner:
        """The runner of the scheduler."""
        return self.runner

    @property
    def timers(self) -> dict[str, api.Instant]:
        """Times of the scheduler's timers, by name."""
        return {name: at for (_, name), at in self._timers.due().items()}

    def _on_commit(self, event: Committed) -> None:
        self.commits.append(event.changes)
        if self._leads:
            self.columns.apply_commit(event.view, event.changes)
            super()._on_commit(event)

    def _propose(self, source: str, effect: Propose) -> None:
        self.effects.append(effect)
        super()._propose(source, effect)

    def propose(self, *actions: api.Action) -> ProposalResult:
        outcomes: list[ProposalResult] = []
        self.store.propose(api.Changes.atomic(*actions), outcomes.append)
        assert not outcomes or (outcomes[0].error is None and not outcomes[0].refused), outcomes
        return outcomes[0] if outcomes else ProposalResult()

    def create(self, *objects: api.StoreObject) -> None:
        """Add nodes, services or tasks. The scheduler places new tasks at once."""
        self.propose(*map(api.Create, objects))

    def change(self, kind: type[Any], key: str, **fields: Any) -> None:
        """Update these fields of the object with that id."""
        found = self.store.view.get(kind, key)
        assert found is not None
        self.propose(api.Update(replace(found, **fields)))

    def remove(self, kind: type[Any], key: str) -> None:
        """Delete the object with that id. `kind` is a class of `swarmlab.api`, such as `Node`."""
        self.propose(api.Delete(kind, key))

    def report(self, task: str, state: api.TaskState, **fields: Any) -> None:
        """Report the state of a task, as its agent would."""
        found = self.task(task)
        self.change(api.Task, task, status=replace(found.status, state=state, **fields))

    def pass_time(self, span: int) -> None:
        """Advance the time by these nanoseconds, and fire the timers that are due."""
        self.events.run_until(api.after(self.now, span))

    def task(self, name: str) -> api.Task:
        """Return the stored task with that id."""
        found = self.view.task(api.TaskId(name))
        assert found is not None
        return found

    def on(self, *names: str) -> dict[str, int]:
        """Return {node: active tasks} of all nodes, optionally only of the services `names`."""
        found: dict[str, int] = {node.id: 0 for node in self.view.nodes()}
        for task in self.view.tasks():
            held = task.node_id and api.TaskState.ASSIGNED <= task.status.state <= api.TaskState.RUNNING
            if held and task.desired_state <= api.TaskState.COMPLETE and (not names or task.service_id in names):
                found[task.node_id] += 1
        return found

    def pending(self) -> dict[str, str]:
        """Return {task: reason} of the pending tasks."""
        return {task.id: task.status.err for task in self.view.tasks() if task.status.state == api.TaskState.PENDING}

    def seen(self, host: Host | None = None, seed: int = 1) -> SchedulerView:
        """Return the current view that strategies receive."""
        return self.columns.cluster_view(self.view, self.now, random.Random(seed), host or self.host)
