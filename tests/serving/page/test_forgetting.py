"""What a scene has at its start, what it keeps, and how it forgets what is long past."""

import time
from itertools import chain, repeat
from pathlib import Path

import pytest

from swarmlab import api
from swarmlab.framework.store import Store
from swarmlab.serving.page import LiveScene, PageSource, SceneRecorder, StrategyPanel, live_scene
from swarmlab.serving.page.scene import forget_before
from swarmlab.serving.page.service_troubles import TASKS
from swarmlab.sim.scenarios.scenes import record_scene
from swarmlab.studies.bench.scrape import SteadyDecisions
from swarmlab.studies.bench.solver_load import light_service


def _end(panel: StrategyPanel) -> tuple[dict[str, tuple[str | None, str]], dict[str, str]]:
    """Return {slot: (node, state)} and {service: its trouble} at the end of a panel."""
    states = {slot: state for state, slots in panel.states.items() for slot in slots}
    places = {slot: (node, states.get(slot, "")) for node, slots in panel.start.items() for slot in slots}
    for change in panel.changes:
        places.pop(change.slot, None)
        if not change.gone:
            places[change.slot] = change.to, change.state
    troubles = {trouble.service: trouble.say for trouble in panel.troubles}
    return places, {service: say for service, say in troubles.items() if say}


@pytest.mark.parametrize("name", ["rejoin", "crash-loop"])
def test_the_end_stays_the_same(name: str) -> None:
    """Wherever the scene is cut."""
    [panel, *_] = record_scene(Path(f"examples/scenarios/{name}.yml"), ("spread",)).panels
    end = _end(panel)
    assert any(change.state for change in panel.changes)
    for first in sorted({change.at for change in panel.changes}):
        later = forget_before(panel, first)
        assert _end(later) == end
        assert all(change.at > first or change.to is None or change.held or change.others for change in later.changes)


def test_the_half_that_is_kept_counts_for_the_length(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(live_scene, "MAX_CHANGES", 60)
    decisions, now = SteadyDecisions(5, 20, 2, 0), _now()
    source, lengths = _source(decisions.scheduler.store), []
    scene = LiveScene(source, source.view(), now)
    source.watch(lambda committed: scene.add(committed, now))
    for number in range(60):
        now = api.after(now, api.SECOND)
        decisions.scheduler.fill(light_service(f"n{number}", decisions.rng))
        list(scene.record())
        scene.news(now)
        whole = scene.scene(now)
        [panel] = whole.panels
        lengths.append(sum(fact.at > whole.start for fact in (*panel.changes, *panel.services, *panel.troubles)))
    assert whole.start > 0
    assert 50 < max(lengths) <= 60


async def test_a_live_scene_stays_short(monkeypatch: pytest.MonkeyPatch) -> None:
    """After hundreds of changes, it has the last ones, and the present places."""
    monkeypatch.setattr(live_scene, "MAX_CHANGES", 60)
    store = (decisions := SteadyDecisions(5, 20, 2, 0)).scheduler.store
    source = _source(store)
    scene = LiveScene(source, store.view, _now())
    lengths, changes = [], 0

    def add(committed: object) -> None:
        nonlocal changes
        changes += len(committed.changes)  # type: ignore[attr-defined]
        scene.add(committed, _now())  # type: ignore[arg-type]
        for _ in scene.record():
            pass
        scene.news(_now())
        whole = scene.scene(_now())
        lengths.append(sum(change.at > whole.start for change in whole.panels[0].changes))

    source.watch(add)
    await decisions.decide(2)
    assert changes > 200
    assert max(lengths) <= 60
    late = scene.scene(_now())
    assert late.start > 0
    fresh = LiveScene(source, store.view, _now()).scene(_now())
    assert _end(late.panels[0])[0] == _end(fresh.panels[0])[0]
    assert {node.id for node in late.panels[0].nodes} == {node.id for node in fresh.panels[0].nodes}


def test_a_removed_service_still_exists_before_its_removal() -> None:
    store = SteadyDecisions(2, 4, 2, 0).scheduler.store
    recorder = SceneRecorder(store.view, start := api.Instant(0), "s")
    store.watch(None, lambda committed: recorder.apply(committed, api.after(start, api.seconds(100))))
    service = next(iter(store.view.services()))
    deletes = [api.Delete(api.Task, task.id) for task in store.view.tasks_of(service.id)]
    store.commit(api.Changes.atomic(*deletes, api.Delete(api.Service, service.id)))

    def forget(first: float) -> list[bool]:
        recorder.forget(first)
        return [fact.removed for fact in recorder.services if fact.name == api.name_of(service)]

    assert (forget(50), forget(150)) == ([False, True], [])


def test_the_first_picture_has_all_troubles() -> None:
    """No task of this cluster has started. They are more than one check looks at."""
    store = SteadyDecisions(100, 2 * TASKS, 10, 0).scheduler.store
    scene = LiveScene(_source(store), store.view, now := _now())
    assert len(_end(scene.scene(now).panels[0])[1]) == 10
    assert scene.news(api.after(now, api.MINUTE)) is None


def test_a_short_wait_is_kept() -> None:
    """Pages that are open and those that are opened later get the same changes."""
    decisions = SteadyDecisions(5, 20, 2, 0)
    source, now = _source(decisions.scheduler.store), _now()
    scene = LiveScene(source, source.view(), now)
    instants = chain([now], repeat(api.after(now, api.seconds(0.1))))
    source.watch(lambda committed: scene.add(committed, next(instants)))
    decisions.scheduler.fill(light_service("new", decisions.rng))
    list(scene.record())
    news = scene.news(now)
    assert news is not None
    assert [change.to is None for change in news.panels[0].changes] == [True, False]
    assert scene.scene(now).panels[0].changes == news.panels[0].changes


def _source(store: Store) -> PageSource:
    async def no_details(*_: object) -> tuple[()]:
        return ()

    return PageSource(
        store, lambda: store.view, lambda deliver: store.watch(None, deliver), lambda: ("s", ""), no_details
    )


def _now() -> api.Instant:
    return api.Instant(time.time_ns())
