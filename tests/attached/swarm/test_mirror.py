"""The copy of a swarm's state, with what decides about its moves."""

from pathlib import Path

import msgspec
import pytest
from attached.swarm.swarmkit_model import SwarmKitModel
from msgspec.structs import replace

from swarmlab import api
from swarmlab.attached.swarm.mirror import SwarmMirror
from swarmlab.attached.swarm.reading import ServiceReading
from swarmlab.attached.swarm.temporary_specs import to_evict_spec
from swarmlab.framework.store import ImmediateProposer, Store
from swarmlab.scheduling.moves import load_promise


def test_the_delay_after_a_deployment_ends_with_time() -> None:
    """Nothing changes in the swarm then. The next list of services shows it."""
    swarm = SwarmKitModel("w1", "w2")
    web = swarm.create("web", 1, 1)
    swarm.edit(web, lambda spec: spec["TaskTemplate"]["ContainerSpec"].update(Image="v3"))
    while swarm.step():
        pass
    store = Store(ImmediateProposer(), lambda: swarm.now)
    mirror = SwarmMirror(store, api.HOUR)
    service, tasks = swarm.read(web)
    lists = {api.Service: msgspec.json.encode([service]), api.Task: msgspec.json.encode(tasks)}

    def is_delayed() -> bool:
        promise = load_promise(store.view, api.ServiceId(web))
        assert not promise.objection
        return bool(promise.only_on_request)

    mirror.apply(lists, swarm.now)
    assert is_delayed()
    later = api.after(swarm.now, api.Duration(2 * api.HOUR))
    mirror.apply({api.Task: lists[api.Task]}, later)
    assert is_delayed()
    mirror.apply(lists, later)
    assert not is_delayed()


@pytest.mark.parametrize("release", ["20.10.24", "28.5.2"])
def test_events_of_swarmkit_change_the_states_of_known_tasks(release: str) -> None:
    """Older events change nothing. The service of a new task has to be read."""
    answers = msgspec.json.decode(
        (Path(__file__).parents[2] / "formats/docker_json" / f"engine-{release}.json").read_bytes()
    )
    store, now = Store(ImmediateProposer(), lambda: api.Instant(0)), api.Instant(0)
    mirror = SwarmMirror(store, api.HOUR)
    mirror.apply(
        {api.Service: msgspec.json.encode(answers["services"]), api.Task: msgspec.json.encode(answers["tasks"])}, now
    )
    task = next(task for task in store.view.tasks() if task.status.state is api.TaskState.RUNNING)
    version = next(one["Version"]["Index"] for one in answers["tasks"] if one["ID"] == task.id)
    kinds = api.WatchActionKind

    def report(action: api.WatchActionKind, index: int, **changes: object) -> set[api.ServiceId]:
        changed = replace(task, meta=replace(task.meta, version=api.Version(index)), **changes)
        return mirror.apply_events([api.WatchEvent(action=action, object=changed)], now)

    failed = replace(task.status, state=api.TaskState.FAILED, err="exit 1")
    assert (report(kinds.WATCH_ACTION_UPDATE, version, status=failed), store.view.task(task.id)) == (set(), task)
    report(kinds.WATCH_ACTION_UPDATE, version + 1, status=failed)
    seen = store.view.task(task.id)
    assert (seen.status, seen.spec, seen.networks) == (failed, task.spec, task.networks)
    assert report(kinds.WATCH_ACTION_CREATE, version + 2, id="new") == {task.service_id}
    report(kinds.WATCH_ACTION_REMOVE, version + 3)
    assert {one.id for one in store.view.tasks()} == {one["ID"] for one in answers["tasks"]} - {task.id}


@pytest.mark.parametrize("place", ["Spec", "PreviousSpec"])
def test_remains_of_a_move_are_marked_for_the_mover(place: str) -> None:
    """A process may be killed between the two writes of the owner's spec. A rollback would then repeat the move."""
    swarm = SwarmKitModel("w1", "w2")
    service, tasks = swarm.read(swarm.create("web", 2, 0))
    service[place] = to_evict_spec(ServiceReading(service, tasks), (), ("w1", "w2"), "start-first", "mark")
    store = Store(ImmediateProposer(), lambda: swarm.now)
    mirror = SwarmMirror(store, api.HOUR)
    mirror.apply({api.Service: msgspec.json.encode([service])}, swarm.now)
    [found] = store.view.services()
    assert (mirror.remains.services, found.spec.annotations.labels) == (("web",), {})
    mirror.apply({api.Service: b"[]"}, swarm.now)
    assert (mirror.remains.services, load_promise(store.view, found.id).picks_task) == ((), False)
