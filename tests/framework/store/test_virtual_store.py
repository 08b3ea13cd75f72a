"""The store of a simulation gives the commits, results and snapshots of an ordinary one."""

import copy
import random

import pytest
from msgspec.structs import replace
from support.suite.size_limits import SHORTCUTS, with_tiny

from swarmlab import api
from swarmlab.framework.store import EMPTY, ImmediateProposer, Store, VirtualStore

State = api.TaskState
NEW = api.Task(id="t", desired_state=State.RUNNING, status=api.TaskStatus(state=State.PENDING))
ASSIGNED, RUNNING = api.TaskStatus(state=State.ASSIGNED), api.TaskStatus(state=State.RUNNING)
UNUSUAL = (
    {"service_id": "web"},
    {"networks": (api.NetworkAttachment(),)},
    {"desired_state": State.SHUTDOWN},
    {"status": api.TaskStatus(state=State.NEW)},
    {"status": api.TaskStatus(state=State.FAILED)},
    {"node_id": "gone"},
)
NAMES = [f"t{number}" for number in range(5)]


def assign(task, node="n", status=ASSIGNED):
    return api.Changes(assignments=(api.TaskAssignments([task], [node], status),))


def draw_changes(rng, view, earlier):
    """Most are valid, and some are made from an earlier view."""
    name = rng.choice(NAMES)
    task = rng.choices((view, earlier), (9, 1))[0].task(name)
    fields = rng.choice((*UNUSUAL, {"id": ""})) if rng.random() < 0.1 else {}
    if rng.random() < 0.05:
        return api.Changes.atomic(rng.choice((api.Update(view.node("n")), api.Delete(api.Node, name))))
    if task is None:
        return api.Changes.atomic(api.Create(replace(NEW, **{"id": name, **fields})))
    if not task.node_id and rng.random() < 0.7:
        return assign(task)
    update = api.Update(replace(task, **{"status": RUNNING, **fields}))
    return api.Changes.atomic(rng.choice((update, api.Delete(api.Task, name))))


def play(seed, create_store):
    rng, clock, events = random.Random(seed), iter(range(1, 1000)), []

    def on_commit(event):
        if event.view.version > 1 and rng.random() < 0.2:
            propose()  # Its callbacks must follow those of this commit.
        events.append((event.changes, event.view))

    def propose():
        earlier = next((view for _, view in events[-6:]), store.view)
        changes = sum((draw_changes(rng, store.view, earlier) for _ in range(rng.randint(0, 2))), api.Changes())
        store.propose(changes, lambda result: events.append((repr(result), store.view)))

    store = create_store(clock.__next__, on_commit)
    store.commit(api.Changes.atomic(api.Create(api.Node(id="n"))))
    for number in range(80):
        if number == 65:
            store.watch(None, lambda event: events.append(("watched", event.view)))
        if number == 78:
            store.close()
        propose()
    return [
        (what, view.version, view.task("t0"), view.count(api.Task), view.tasks(), view.tasks_on("n"), view.node("n"))
        for what, view in events
    ]


@with_tiny(SHORTCUTS)
@pytest.mark.search(100, quick=10)
def test_any_proposals_have_their_ordinary_results(seed):
    ordinary = play(seed, lambda clock, on_commit: Store(ImmediateProposer(), clock, EMPTY, on_commit))
    assert play(seed, lambda clock, on_commit: VirtualStore(clock, EMPTY, on_commit)) == ordinary


class Commits:
    def __init__(self):
        self._events = []
        self.store = VirtualStore(lambda: 1, EMPTY, self._events.append)
        assert not self.is_routine(api.Create(api.Node(id="n")))

    def is_routine(self, change):
        self.store.commit(change if isinstance(change, api.Changes) else api.Changes.atomic(change))
        return self._events[-1].is_routine

    def task(self, **fields):
        return replace(self.store.view.task("t"), **fields) if fields else self.store.view.task("t")


def test_the_usual_steps_are_routine():
    commits = Commits()
    assert commits.is_routine(api.Create(NEW))
    assert commits.is_routine(assign(commits.task()))
    assert commits.is_routine(api.Update(commits.task(status=RUNNING)))
    assert copy.deepcopy(commits.store.view).tasks_on("n") == (commits.task(),)
    assert commits.is_routine(api.Delete(api.Task, "t"))


@pytest.mark.parametrize("fields", UNUSUAL, ids=lambda fields: next(iter(fields)))
def test_other_steps_are_not(fields):
    commits = Commits()
    assert not commits.is_routine(api.Create(replace(NEW, **fields)))
    assert not commits.is_routine(api.Update(replace(NEW, meta=commits.task().meta)))
    assert not commits.is_routine(api.Update(commits.task(**fields)))
    assert commits.is_routine(api.Delete(api.Task, "t")) == ("node_id" in fields)


@pytest.mark.parametrize(("node", "status"), [("gone", ASSIGNED), ("later", ASSIGNED), ("n", RUNNING)])
def test_the_enforcer_and_the_reaper_get_a_doubtful_assignment(node, status):
    commits = Commits()
    commits.is_routine(api.Create(NEW))
    commits.is_routine(api.Create(api.Node(id="later")))
    assert not commits.is_routine(assign(commits.task(), node, status))


def test_a_closed_store_makes_no_routine_commit():
    store, results = Commits().store, []
    store.close()
    store.propose(api.Changes.atomic(api.Create(NEW)), results.append)
    assert results[0].error is not None
    assert store.view.task("t") is None
