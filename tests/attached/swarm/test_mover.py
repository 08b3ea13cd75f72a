"""Moves in a stock swarm, against a model of SwarmKit."""

import copy
import random
from collections.abc import Callable

import pytest
from attached.swarm.mover_harness import MoverHarness
from attached.swarm.swarmkit_model import ImageModel, Json, SwarmKitModel

from swarmlab import api
from swarmlab.attached.swarm.copied_updates import find_due_write, find_repeat
from swarmlab.attached.swarm.move_checks import NOT_ALONE
from swarmlab.attached.swarm.mover_messages import NodeRead, ReadNode, ServiceRead, ServiceWritten, WriteService
from swarmlab.attached.swarm.node_marks import MarkNode
from swarmlab.attached.swarm.reading import ServiceReading
from swarmlab.attached.swarm.spec_edits import DEFAULT_UPDATE, find_label, has_remains
from swarmlab.framework.component import TimerFired
from swarmlab.scheduling.moves import ORDER, TASKS_CHANGED

NODES = ("w1", "w2", "w3")


def _mover(swarm: SwarmKitModel) -> MoverHarness:
    return MoverHarness(swarm, lambda: swarm.now, swarm.services)


def _stopping_first(swarm: SwarmKitModel, name: str, *counts: int) -> str:
    """Create a service whose tasks stop first."""
    service = swarm.create(name, *counts)
    _spec(swarm, service)["Labels"][ORDER] = "stop-first"
    return service


def _pass_time(swarm: SwarmKitModel, *movers: MoverHarness) -> None:
    """Go on to the next timer."""
    for mover in movers:
        mover.refresh()
    swarm.pass_time(*(at for mover in movers for at in mover.timers.values()))


def _settle(swarm: SwarmKitModel, *movers: MoverHarness, change: Callable[[], object] = lambda: None) -> None:
    """Let everything happen that can, with a change before each step. Time passes only if nothing else does."""
    for _ in range(5_000):
        change()
        if any(mover.act() for mover in movers) or swarm.step():
            continue
        if all(mover.is_idle for mover in movers):
            return
        _pass_time(swarm, *movers)
    raise AssertionError(f"no end: {[mover.timers for mover in movers]}")


def _run_until(swarm: SwarmKitModel, mover: MoverHarness, holds: Callable[[], object]) -> None:
    """Let the mover act. The managers make a step only while it waits."""
    while not holds():
        assert mover.act() or swarm.step() or swarm.pass_time(*mover.timers.values())


def _spec(swarm: SwarmKitModel, service: str) -> Json:
    spec: Json = swarm.services[service]["Spec"]
    return spec


def test_moves_replace_only_the_surplus() -> None:
    """Moves of one service follow each other. They are reported with the tasks that Docker has replaced."""
    swarm = SwarmKitModel(*NODES)
    web = swarm.create("web", 4, 5, 0)
    before, old = _spec(swarm, web), set(swarm.tasks)
    mover = _mover(swarm)
    mover.move(web, "w2", "w3", 2)
    mover.move(web, "w1", "w3")
    _settle(swarm, mover)
    assert swarm.spread(web) == (3, 3, 3)
    assert (_spec(swarm, web), swarm.services[web]["PreviousSpec"]) == (before, before)
    assert (len(mover.queued), mover.failed, mover.writes, swarm.fewest[web]) == (3, {}, 9, 9)
    stopped = {key for key in old if swarm.tasks[key]["DesiredState"] == "shutdown"}
    assert {(move.task, move.to) for move in mover.begun} == {(key, "w3") for key in stopped}
    assert [name for name, _ in mover.records] == ["move-begun", "moved"] * 3


@pytest.mark.parametrize("seed", range(3))
def test_tasks_stop_first_one_at_a_time(seed: int) -> None:
    swarm = SwarmKitModel(*NODES, seed=seed)
    web = _stopping_first(swarm, "web", 3, 3, 0)
    before = _spec(swarm, web)
    mover = _mover(swarm)
    mover.move(web, "w1", "w3")
    mover.move(web, "w2", "w3")
    _settle(swarm, mover)
    assert (swarm.spread(web), _spec(swarm, web), swarm.fewest[web]) == ((2, 2, 2), before, 5)
    assert (mover.failed, mover.writes, swarm.marked) == ({}, 6, {})
    moved = [(fields["from"], fields["to"]) for name, fields in mover.records if name == "moved"]
    assert moved == [("w1", "w3"), ("w2", "w3")]


@pytest.mark.parametrize(
    ("fault", "reason"), [("full", "the new task finds no node"), ("hanging", "the new task did not run in time")]
)
def test_after_a_failed_move_no_further_task_stops(fault: str, reason: str) -> None:
    swarm = SwarmKitModel(*NODES)
    web = _stopping_first(swarm, "web", 3, 3, 0)
    before = _spec(swarm, web)
    getattr(swarm, fault).add("w3")
    mover = _mover(swarm)
    mover.move(web, "w1", "w3", 2)
    _settle(swarm, mover)
    assert [reason in why for why in mover.failed.values()] == [True]
    assert (_spec(swarm, web), swarm.fewest[web], swarm.marked) == (before, 5, {})
    assert swarm.spread(web) == (3, 3, 0), "the replica is back"


@pytest.mark.parametrize("steps", range(1, 16))
def test_a_killed_move_that_stops_first_is_finished(steps: int) -> None:
    swarm = SwarmKitModel(*NODES, seed=steps)
    web = _stopping_first(swarm, "web", 3, 3, 0)
    before, killed = _spec(swarm, web), _mover(swarm)
    killed.move(web, "w1", "w3")
    for _ in range(steps):
        if not killed.act() and not swarm.step():
            _pass_time(swarm, killed)
    _settle(swarm, _mover(swarm))
    assert swarm.spread(web) in ((3, 3, 0), (2, 3, 1))
    assert (_spec(swarm, web), has_remains(swarm.services[web]), swarm.marked) == (before, False, {})
    assert swarm.fewest[web] >= 5


def test_a_task_cannot_leave_its_room_beside_others_of_its_service() -> None:
    swarm = SwarmKitModel(*NODES)
    web = _stopping_first(swarm, "web", 2, 0, 0)
    mover = _mover(swarm)
    mover.move(web, "w1", "w2", releases=True)
    _settle(swarm, mover)
    assert (list(mover.failed.values()), swarm.fewest[web]) == ([str(NOT_ALONE)], 2)


def test_services_move_side_by_side() -> None:
    """A slow service does not delay the others."""
    swarm = SwarmKitModel(*NODES)
    mover = _mover(swarm)
    services = [swarm.create(name, 2, 0, 0) for name in ("a", "b")]
    for service in services:
        mover.move(service, "w1", "w3")
    assert [type(request).__name__ for request in mover.requests] == ["ReadService"] * 2
    _settle(swarm, mover)
    assert [swarm.spread(service)[0] for service in services] == [1, 1]


@pytest.mark.parametrize(
    ("fault", "reason"),
    [
        ("failing", "the new task is failed: exit 1"),
        ("hanging", "the new task did not run in time"),
        ("full", "the new task finds no node: no suitable node"),
    ],
)
@pytest.mark.parametrize("seed", range(8))
def test_a_failed_move_is_undone(fault: str, reason: str, seed: int) -> None:
    """The old task runs all the time. The other moves of the plan do not begin."""
    swarm = SwarmKitModel(*NODES, seed=seed)
    web = swarm.create("web", 3, 3, 0, Placement={"MaxReplicas": 3})
    before = _spec(swarm, web)
    getattr(swarm, fault).add("w3")
    mover = _mover(swarm)
    mover.move(web, "w1", "w3", 2)
    _settle(swarm, mover)
    assert (swarm.spread(web), swarm.fewest[web]) == ((3, 3, 0), 6)
    assert list(mover.failed.values()) == [reason]
    assert (_spec(swarm, web), swarm.services[web]["PreviousSpec"]) == (before, before)


@pytest.mark.parametrize("steps", range(0, 16, 3))
def test_a_killed_move_is_finished_or_undone(steps: int) -> None:
    """The next instance does this without a request."""
    swarm = SwarmKitModel(*NODES)
    web = swarm.create("web", 3, 3, 0)
    before = _spec(swarm, web)
    mover = _mover(swarm)
    mover.move(web, "w1", "w3")
    _run_until(swarm, mover, lambda: mover.writes)
    for _ in range(steps):
        swarm.step()
    _settle(swarm, _mover(swarm))
    assert swarm.spread(web) == (2, 3, 1)
    assert (_spec(swarm, web), swarm.services[web]["PreviousSpec"]) == (before, before)
    assert swarm.fewest[web] == 6


def test_a_command_that_cleans_up_waits_for_the_update_that_it_has_caused() -> None:
    """The stopped replica starts only with the restored spec. Until it runs, the spec for rollbacks has to stay."""
    swarm = SwarmKitModel(*NODES)
    swarm.images["v2"], swarm.full = ImageModel(start=30), {"w3"}
    web = _stopping_first(swarm, "web", 3, 3, 0)
    before, killed = _spec(swarm, web), _mover(swarm)
    killed.move(web, "w1", "w3")
    _run_until(swarm, killed, lambda: killed.writes)
    other = _mover(swarm)
    while not other.mover.is_idle:
        assert swarm.step() or other.act() or swarm.pass_time(*other.timers.values())
    assert (_spec(swarm, web), swarm.services[web]["PreviousSpec"]) == (before, before)


def test_a_paused_restore_is_resumed_although_a_task_has_moved_before() -> None:
    swarm = SwarmKitModel(*NODES)
    swarm.images["v2"] = ImageModel(start=30)
    web = _stopping_first(swarm, "web", 3, 3, 0)
    before, mover = _spec(swarm, web), _mover(swarm)
    mover.move(web, "w1", "w3")
    _settle(swarm, mover)
    swarm.full = {"w3"}
    mover.move(web, "w2", "w3")
    while not (starting := [task for task in swarm.live(web) if task["Status"]["State"] == "starting"]):
        assert swarm.step() or mover.act() or swarm.pass_time(*mover.timers.values())
    swarm.crash(starting[0])
    _settle(swarm, mover)
    assert swarm.services[web]["PreviousSpec"] == before


def test_an_only_replica_waits_for_the_one_that_another_instance_has_stopped() -> None:
    swarm = SwarmKitModel(*NODES)
    swarm.images["v2"] = ImageModel(start=20)
    one, two = _stopping_first(swarm, "one", 1, 0, 0), _stopping_first(swarm, "two", 0, 1, 0)
    first = _mover(swarm)
    first.move(one, "w1", "w3")
    _run_until(swarm, first, lambda: not any(swarm.spread(one)))
    second, running = _mover(swarm), []
    second.move(two, "w2", "w3")
    _settle(swarm, first, second, change=lambda: running.append(sum(swarm.spread(one) + swarm.spread(two))))
    assert (min(running), swarm.spread(two)) == (1, (0, 0, 1))


def test_a_node_does_not_stay_paused_after_a_kill() -> None:
    """The next instance activates it once it knows that no move needs it, and counts as busy until then."""
    swarm = SwarmKitModel(*NODES)
    web = swarm.create("web", 4, 2, 0)
    killed = _mover(swarm)
    killed.move(web, "w1", "w3")
    while not swarm.marked:
        killed.act()
    other = _mover(swarm)
    assert not other.mover.is_idle
    _settle(swarm, other)
    assert (swarm.marked, swarm.spread(web), other.mover.is_idle) == ({}, (4, 2, 0), True)


def test_tasks_that_stay_survive_changes_of_their_node() -> None:
    """Docker's managers check constraints when a node changes, except for paused nodes."""
    swarm = SwarmKitModel(*NODES)
    web = swarm.create("web", 4, 2, 0)
    mover = _mover(swarm)
    mover.move(web, "w1", "w3")
    _settle(swarm, mover, change=lambda: swarm.change_node("w1"))
    assert (swarm.spread(web), swarm.fewest[web], swarm.marked) == ((3, 2, 1), 6, {})
    assert {task["Status"]["State"] for task in swarm.tasks.values()} == {"running", "shutdown"}


@pytest.mark.parametrize("seed", range(8))
def test_a_change_by_the_owner_ends_the_move(seed: int) -> None:
    """SwarmKit may then replace another task, and new replicas find no node before the spec is restored."""
    swarm = SwarmKitModel(*NODES, seed=seed)
    web = swarm.create("web", 3, 3, 0)
    mover = _mover(swarm)
    mover.move(web, "w1", "w3")
    _run_until(swarm, mover, lambda: mover.writes and not mover.requests)
    swarm.step()
    swarm.edit(web, lambda spec: spec["Mode"]["Replicated"].update(Replicas=9))
    begin = swarm.now
    _settle(swarm, mover)
    assert (sum(swarm.spread(web)), has_remains(swarm.services[web])) == (9, False)
    assert swarm.fewest[web] >= 5  # SwarmKit may keep the new task before it runs.
    assert api.between(begin, swarm.now) < 30 * api.SECOND


def test_a_plan_of_earlier_tasks_is_refused() -> None:
    """Two instances with the same plan do not move twice as much."""
    swarm = SwarmKitModel(*NODES)
    web = swarm.create("web", 4, 2, 0)
    movers = [_mover(swarm), _mover(swarm)]
    for mover in movers:
        mover.move(web, "w1", "w3", 2)
    _settle(swarm, *movers)
    assert swarm.spread(web) == (2, 2, 2)
    assert sorted(len(mover.failed) for mover in movers) == [0, 1]
    assert {why for mover in movers for why in mover.failed.values()} == {str(TASKS_CHANGED)}


def test_a_move_follows_its_probe_without_a_cleanup() -> None:
    """The probe and the move take two writes each, and a last one replaces the spec for rollbacks."""
    swarm = SwarmKitModel(*NODES)
    web = swarm.create("web", 2, 2, 0)
    swarm.edit(web, lambda _: None)  # It may have renewed the login.
    mover = _mover(swarm)
    mover.move(web, "w1", "w3")
    _settle(swarm, mover)
    assert (swarm.spread(web), mover.writes, has_remains(swarm.services[web])) == ((1, 2, 1), 5, False)


def test_a_waiting_move_reports_what_a_killed_instance_has_stopped() -> None:
    """The other instance marks the source first, and its move fails. Only the spec for rollbacks shows that move."""
    swarm = SwarmKitModel(*NODES)
    web, db = swarm.create("web", 2, 2, 0), swarm.create("db", 1, 0, 0)
    swarm.full.add("w3")
    waiting, killed = _mover(swarm), _mover(swarm)
    for mover in waiting, killed:
        mover.move(web, "w1", "w3")
        _run_until(swarm, mover, lambda mover=mover: any(isinstance(each, MarkNode) for each in mover.requests))
    _spec(swarm, db)["TaskTemplate"]["Placement"] = {"Constraints": ["node.id!=w1"]}
    killed.act()
    waiting.act()
    _run_until(swarm, killed, lambda: find_label(swarm.services[web].get("PreviousSpec") or {}))
    _run_until(swarm, killed, lambda: not find_label(_spec(swarm, web)))
    while swarm.step():
        pass
    swarm.full.clear()
    waiting.refresh()
    _settle(swarm, waiting)
    assert [why.partition(":")[0] for why in waiting.disturbed] == ["Docker has stopped a task of db on w1"]


def test_an_objection_fails_the_move() -> None:
    """Nothing is written."""
    swarm = SwarmKitModel(*NODES)
    web = swarm.create("web", 4, 2, 0)
    swarm.services[web]["UpdateStatus"] = {"State": "paused"}
    mover = _mover(swarm)
    mover.move(web, "w1", "w3")
    _settle(swarm, mover)
    assert (list(mover.failed.values()), mover.writes) == (["its update is paused"], 0)


def test_a_service_that_is_gone_fails_its_moves() -> None:
    """Also during a move."""
    swarm = SwarmKitModel(*NODES)
    web = swarm.create("web", 4, 2, 0)
    mover = _mover(swarm)
    mover.move(web, "w1", "w3", 2)
    _run_until(swarm, mover, lambda: mover.writes)
    swarm.remove(web)
    _settle(swarm, mover)
    assert list(mover.failed.values()) == ["the task is gone"]


@pytest.mark.parametrize("is_written", [False, True])
def test_after_an_error_the_state_is_read_again(is_written: bool) -> None:
    """The write may have succeeded."""
    swarm = SwarmKitModel(*NODES)
    web = swarm.create("web", 4, 2, 0)
    before = _spec(swarm, web)
    mover = _mover(swarm)
    mover.move(web, "w1", "w3")
    _run_until(swarm, mover, lambda: mover.is_writing)
    write = mover.requests.popleft()
    assert isinstance(write, WriteService)
    if is_written:
        swarm.write(web, write.version, write.spec)
    mover.step(ServiceWritten(write.service, "timeout"))
    _settle(swarm, mover)
    assert list(mover.failed.values()) == ([] if is_written else ["the service cannot be written: timeout"])
    assert swarm.spread(web) == ((3, 2, 1) if is_written else (4, 2, 0))
    assert (_spec(swarm, web), has_remains(swarm.services[web])) == (before, False)


def test_a_spec_that_cannot_be_restored_is_reported() -> None:
    """It is tried again, until it succeeds."""
    swarm = SwarmKitModel(*NODES)
    web = swarm.create("web", 4, 2, 0)
    mover = _mover(swarm)
    mover.move(web, "w1", "w3")
    while not (mover.writes and mover.is_writing):
        if not mover.act() and not swarm.step():
            swarm.pass_time(*mover.timers.values())
    mover.requests.remove(next(each for each in mover.requests if isinstance(each, WriteService)))
    mover.step(ServiceWritten(api.ServiceId(web), "secret not found"))
    assert mover.records[-1] == ("restore-failed", {"service": web, "error": "secret not found"})
    _settle(swarm, mover)
    assert (swarm.spread(web), has_remains(swarm.services[web])) == ((3, 2, 1), False)


def test_remains_wait_for_the_end_of_an_update() -> None:
    """A write would resume it. Until then, the mover counts as idle, so a command does not wait for the owner."""
    swarm = SwarmKitModel(*NODES)
    web = swarm.create("web", 4, 2, 0)
    mover = _mover(swarm)
    mover.move(web, "w1", "w3")
    while mover.writes < 2:
        if not mover.act() and not swarm.step():
            swarm.pass_time(*mover.timers.values())
    _spec(swarm, web)["UpdateConfig"] = DEFAULT_UPDATE
    swarm.services[web]["UpdateStatus"] = {"State": "paused"}
    swarm.node_specs["w1"] = swarm.node_specs["w2"]
    other = _mover(swarm)
    while other.act():
        pass
    assert (other.writes, other.is_idle, other.mover.is_idle) == (0, False, True)
    swarm.services[web]["UpdateStatus"] = None
    _settle(swarm, other)
    assert not has_remains(swarm.services[web])


def test_an_unreadable_service_is_read_again_during_a_move() -> None:
    """Without a move under way, the request fails."""
    swarm = SwarmKitModel(*NODES)
    web = swarm.create("web", 4, 2, 0)
    mover = _mover(swarm)
    mover.move(web, "w1", "w3")
    mover.requests.clear()
    mover.step(ServiceRead(api.ServiceId(web), None, (), "no answer"))
    assert (list(mover.failed.values()), mover.is_idle) == (["the service cannot be read: no answer"], False)
    mover.move(web, "w1", "w3")
    _run_until(swarm, mover, lambda: mover.writes)
    swarm.now = mover.timers.pop("agenda")
    mover.step(TimerFired("agenda"))
    mover.requests.clear()
    mover.step(ServiceRead(api.ServiceId(web), None, (), "no answer"))
    _settle(swarm, mover)
    assert (swarm.spread(web), has_remains(swarm.services[web])) == ((3, 2, 1), False)


def test_nothing_is_written_if_the_source_cannot_be_read() -> None:
    swarm = SwarmKitModel(*NODES)
    web = swarm.create("web", 4, 2, 0)
    mover = _mover(swarm)
    mover.move(web, "w1", "w3")
    mover.act()
    read = mover.requests.popleft()
    assert isinstance(read, ReadNode)
    mover.step(NodeRead(read.node, read.service, "no answer"))
    _settle(swarm, mover)
    assert (list(mover.failed.values()), mover.changes) == (["its node cannot be read: no answer"], 0)


class _ServiceOwner:
    """Changes a service at random, and records what its spec has to be."""

    def __init__(self, swarm: SwarmKitModel, service: str, rng: random.Random) -> None:
        self._swarm = swarm
        self._service = service
        self._rng = rng
        #: The spec without the parts of moves; None if it depends on when the owner rolled back.
        self.spec: Json | None = copy.deepcopy(_spec(swarm, service))
        #: The fewest replicas that may run. An update stops tasks on its own account.
        self.fewest = swarm.fewest[service]

    def act(self) -> None:
        """Change something. During a move, SwarmKit may then keep the new task, and follow other update settings."""
        if find_label(_spec(self._swarm, self._service)) is not None:
            self.fewest -= 3
        match self._rng.randrange(8):
            case 0:
                self._swarm.roll_back(self._service)
                self.spec, self.fewest = None, 0
            case 1:
                image = self._rng.choice(("v2", "v3", "v4"))
                self._edit(lambda spec: spec["TaskTemplate"]["ContainerSpec"].update(Image=image))
                self.fewest = 0
            case 2 | 3:
                replicas = _spec(self._swarm, self._service)["Mode"]["Replicated"]["Replicas"] + 1
                self._edit(lambda spec: spec["Mode"]["Replicated"].update(Replicas=replicas))
            case 4:
                self._edit(lambda spec: spec.update(UpdateConfig={**DEFAULT_UPDATE, "Parallelism": 2}))
            case _:
                team = str(self._rng.random())
                self._edit(lambda spec: spec["Labels"].update(team=team))

    def resume_update(self) -> None:
        self._edit(lambda _: None)

    def accept_change_of(self, node: str) -> None:
        """Accept what the manual warns of: a change of an excluded node stops the task that is to leave it."""
        self.fewest -= ServiceReading(*self._swarm.read(self._service)).excluded == node

    def _edit(self, change: Callable[[Json], object]) -> None:
        # An update that was taken back is lost if its instance is killed, or if this one changes the same field.
        reading = ServiceReading(*self._swarm.read(self._service))
        if find_repeat(reading) or find_due_write(reading):
            self.spec = None
        self._swarm.edit(self._service, change)
        if self.spec is not None:
            change(self.spec)


@pytest.mark.search(100)
def test_whatever_happens_no_running_task_is_lost(seed: int) -> None:
    """Two instances move tasks, and are killed; nodes fail; the owners of the services change them."""
    rng = random.Random(seed)
    swarm = SwarmKitModel(*NODES, "w4", seed=seed)
    placements: dict[str, Json] = {"web": {}, "api": {"Constraints": ["node.id!=w4"], "MaxReplicas": 4}}
    owners = []
    for name, placement in placements.items():
        counts = [rng.randint(1, 3) if swarm.fits({"Placement": placement}, node) else 0 for node in swarm.nodes]
        owners.append(_ServiceOwner(swarm, swarm.create(name, *counts, Placement=placement), rng))
    movers = [_mover(swarm), _mover(swarm)]
    for _ in range(rng.choice((100, 400))):
        number = rng.randrange(2)
        writing = [mover for mover in movers if mover.is_writing]
        if writing and rng.random() < 0.9:
            rng.choice(writing).act()
            continue
        action = rng.random()
        if action < 0.02:
            rng.choice(owners).act()
        elif writing:
            continue  # between a reading and its write, only other users and instances are as quick
        elif action < 0.04:
            movers[number] = _mover(swarm)
        elif action < 0.08:
            faulty = rng.choice((swarm.failing, swarm.hanging, swarm.full))
            faulty ^= {rng.choice(swarm.nodes)}
        elif action < 0.09:
            node = rng.choice(swarm.nodes)
            for owner in owners:
                owner.accept_change_of(node)
            swarm.change_node(node)
        elif action < 0.13:
            service, (source, target) = rng.choice(tuple(swarm.services)), rng.sample(swarm.nodes, 2)
            count = min(2, swarm.spread(service)[swarm.nodes.index(source)])
            movers[number].move(service, source, target, count)
        elif action < 0.4:
            movers[number].act()
        elif action < 0.45 or not swarm.step():
            while sum(mover.act() for mover in movers):  # No instance stands still while time passes.
                pass
            _pass_time(swarm, *movers)
    for faulty in (swarm.failing, swarm.hanging, swarm.full):
        faulty.clear()
    while swarm.step():
        pass
    for owner in owners:
        owner.resume_update()
    _settle(swarm, *movers)
    for name, owner in zip(placements, owners, strict=True):
        assert swarm.fewest[name] >= owner.fewest
        service = swarm.services[name]
        assert not has_remains(service)
        assert service["Spec"]["TaskTemplate"]["Placement"] == placements[name]
        assert owner.spec in (None, service["Spec"])
