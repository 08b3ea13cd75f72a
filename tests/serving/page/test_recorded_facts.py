"""Rare commits and runs, and the facts that a scene has of them."""

from pathlib import Path
from types import SimpleNamespace

import msgspec
import pytest
from msgspec.structs import replace

from swarmlab import api
from swarmlab.api.quantities import parse_generic_resources
from swarmlab.control_plane.recording.frames import CommitFrame, SnapshotChunk, SnapshotStart
from swarmlab.framework.store import Committed, apply, decode_chunks, encode_chunks
from swarmlab.framework.store.codec import encode_change, encode_entry
from swarmlab.laboratory.experiment.meters import scene_observer
from swarmlab.laboratory.experiment.runs import Run, RunScene
from swarmlab.laboratory.experiment.simulate import simulate
from swarmlab.laboratory.reports.run_scenes import repeat_scene
from swarmlab.plugin_host.discovery.registry import STRATEGY_LABEL
from swarmlab.plugin_host.host import Host
from swarmlab.serving.page import Scene, SceneRecorder, StrategyPanel, join_scenes, shadow_scene
from swarmlab.serving.page.recorded_scene import recorded_scene
from swarmlab.serving.page.scene import PageNode, PageService, SlotChange, forget_before
from swarmlab.sim.scenarios.scenes import record_scene
from swarmlab.testing import START, a_node, a_service, a_task, a_view

State = api.TaskState
WEB = a_service("web")
RUNNING = a_task("old", WEB, node="w1", state=State.RUNNING)


def at(second):
    return api.after(START, api.seconds(second))


def a_recorder(*objects, **options):
    return SceneRecorder(a_view(a_node("w1"), a_node("w2"), *objects), START, "spread", **options)


def commit(recorder, second, *actions):
    view = recorder.history.view
    result = apply(view, [actions], at(second), view.version + 1)
    assert not result.refused
    recorder.apply(Committed(view=result.snapshot, changes=result.changes), at(second))


def update(recorder, second, kind, key, **fields):
    commit(recorder, second, api.Update(replace(recorder.history.view.get(kind, key), **fields)))


def states_of(nodes, node):
    return [(one.at, one.state) for one in nodes if one.id == node]


def test_a_node_can_be_removed_while_its_status_is_unknown():
    recorder = a_recorder()
    update(recorder, 1, api.Node, "w1", status=api.NodeStatus(state=api.NodeState.UNKNOWN))
    commit(recorder, 2, api.Delete(api.Node, "w1"))
    assert states_of(recorder.nodes, "w1") == [(0, "ready"), (2, "gone")]


def test_a_manager_without_an_agent_takes_no_tasks_until_it_is_gone():
    recorder = a_recorder(agentless={"w1"})
    commit(recorder, 2, api.Delete(api.Node, "w1"))
    assert states_of(recorder.nodes, "w1") == [(0, "agentless"), (2, "gone")]


def test_a_flapping_node_is_stable_only_after_a_minute():
    recorder = a_recorder()
    for second, state in enumerate([api.NodeState.DOWN, api.NodeState.READY] * 3, 1):
        update(recorder, second, api.Node, "w1", status=api.NodeStatus(state=state))
    recorder.advance(at(65))
    assert states_of(recorder.nodes, "w1")[-1] == (6, "flapping")
    recorder.advance(at(70))
    assert states_of(recorder.nodes, "w1")[-1] == (66, "ready")


@pytest.mark.parametrize(("state", "place"), [(State.PENDING, (None, "")), (State.ASSIGNED, ("w2", "starting"))])
def test_a_slot_follows_its_next_task_once_that_is_assigned(state, place):
    """The next task names its node from the start. It waits for the old one, which then stops."""
    recorder = a_recorder(WEB, RUNNING)
    successor = a_task("new", WEB, node="w2", state=state, desired=State.READY)
    stopping = replace(recorder.history.view.task("old"), desired_state=State.SHUTDOWN)
    commit(recorder, 1, api.Update(stopping), api.Create(successor))
    update(recorder, 2, api.Task, "old", status=api.TaskStatus(state=State.SHUTDOWN))
    assert [(one.at, one.to, one.state) for one in recorder.changes] == [(1, "w1", "stopping"), (2, *place)]


def test_a_restart_on_another_node_counts_once():
    recorder = a_recorder(WEB, RUNNING)
    update(recorder, 1, api.Task, "old", status=api.TaskStatus(state=State.FAILED), desired_state=State.SHUTDOWN)
    paused = replace(recorder.history.view.node("w1"), spec=api.NodeSpec(availability=api.Availability.PAUSE))
    commit(recorder, 2, api.Update(paused), api.Create(a_task("new", WEB)))
    update(recorder, 2.1, api.Task, "new", node_id="w2", status=api.TaskStatus(state=State.RUNNING))
    changes = recorder.news().changes
    assert (sum(one.restarts for one in changes), changes[-1].to) == (1, "w2")


def test_an_update_without_a_state_is_none():
    assert [one.update for one in a_recorder(replace(WEB, update_status=api.UpdateStatus())).services] == [""]


def test_a_service_without_its_tasks_has_a_trouble():
    recorder = a_recorder(a_service("web", 3), RUNNING, now=at(600))
    assert [(one.wanted, one.say) for one in recorder.troubles] == [(3, "the others are missing")]


@pytest.mark.parametrize(("replicas", "troubles"), [(1, []), (3, [(3, "the others are missing")])])
def test_tasks_that_are_never_created_begin_a_trouble(replicas, troubles):
    recorder = a_recorder(a_service("web", replicas), RUNNING)
    recorder.advance(at(600))
    assert [(one.wanted, one.say) for one in recorder.troubles] == troubles


def test_the_name_of_ended_tasks_without_a_service_is_forgotten():
    ended, running = (
        replace(RUNNING, id=name, service_id="", service_annotations=api.Annotations(name=name))
        for name in ("ended", "running")
    )
    recorder = a_recorder(a_service("web", 0), ended, running)
    commit(recorder, 10, api.Delete(api.Task, "ended"))
    recorder.forget(5)
    assert [(one.at, one.name) for one in recorder.services if one.removed] == [(10, "ended")]
    recorder.forget(20)
    assert sorted(one.name for one in recorder.services) == ["running", "web"]


def test_the_loss_of_a_node_alone_begins_a_trouble():
    recorder = a_recorder(WEB, RUNNING)
    update(recorder, 600, api.Node, "w1", status=api.NodeStatus(state=api.NodeState.DOWN))
    recorder.advance(at(610))
    assert [(one.wanted, one.say) for one in recorder.troubles] == [(1, "web.1 is on a node that is not ready")]


@pytest.mark.parametrize(("is_live", "end"), [(False, 620), (True, 621)])
def test_a_trouble_ends_with_its_cause_and_on_a_live_page_a_second_later(is_live, end):
    recorder = a_recorder(WEB, RUNNING, is_live=is_live)
    update(recorder, 600, api.Node, "w1", status=api.NodeStatus(state=api.NodeState.DOWN))
    update(recorder, 620, api.Node, "w1", status=api.NodeStatus(state=api.NodeState.READY))
    recorder.advance(at(630))
    assert [(one.at, bool(one.say)) for one in recorder.troubles] == [(601, True), (end, False)]


def test_a_trouble_ends_in_the_last_instant_of_a_scene():
    recorder = a_recorder(WEB, RUNNING)
    update(recorder, 600, api.Node, "w1", status=api.NodeStatus(state=api.NodeState.DOWN))
    update(recorder, 620, api.Node, "w1", status=api.NodeStatus(state=api.NodeState.READY))
    [panel] = recorder.scene("", at(620)).panels
    assert [(one.at, bool(one.say)) for one in panel.troubles] == [(601, True), (620, False)]


def test_a_trouble_changes_no_earlier_than_its_service():
    recorder = a_recorder(a_service("web", 3), RUNNING, now=at(600))
    update(recorder, 610, api.Task, "old", status=api.TaskStatus(state=State.RUNNING, message="still"))
    commit(recorder, 610.001, api.Delete(api.Service, "web"))
    recorder.advance(at(630))
    assert [(one.at, one.removed) for one in recorder.troubles[1:]] == [(610.001, True)]


@pytest.mark.parametrize("is_live", [False, True])
def test_a_trouble_lasts_until_the_tasks_run_although_the_service_changes(is_live):
    """After a change, `swarmlab doctor` gives a service a minute."""
    recorder = a_recorder(WEB, a_task("old", WEB), now=at(600), is_live=is_live)
    labeled = replace(WEB.spec, annotations=replace(WEB.spec.annotations, labels={"team": "shop"}))
    update(recorder, 610, api.Service, "web", spec=labeled)
    update(recorder, 620, api.Task, "old", node_id="w1", status=api.TaskStatus(state=State.RUNNING))
    recorder.advance(at(630))
    assert [(int(one.at), one.say) for one in recorder.troubles[1:]] == [
        (610, "the others have not started yet"),
        (620 + is_live, ""),
    ]


def test_a_service_has_its_generic_resources():
    reserved = api.ResourceRequirements(reservations=api.Resources(generic=parse_generic_resources("gpu=2")))
    task = replace(WEB.spec.task, resources=reserved)
    [service] = a_recorder(replace(WEB, spec=replace(WEB.spec, task=task))).services
    assert service.generic == {"gpu": 2}


def test_a_scene_has_the_names_of_service_labels_and_none_of_their_values():
    """Neither its name nor its form tells whether a value is a password."""
    first, later = {"team": "swordfish", "db": "hunter2"}, {"door": "73914"}
    own = {STRATEGY_LABEL: "binpack", "com.docker.stack.namespace": "shop"}

    def with_labels(labels):
        return replace(WEB.spec, annotations=replace(WEB.spec.annotations, labels=labels | own))

    recorder = a_recorder(replace(WEB, spec=with_labels(first)), RUNNING)
    update(recorder, 5, api.Service, "web", spec=with_labels(later))
    assert [service.label_names for service in recorder.services] == [("db", "team"), ("door",)]
    text = msgspec.json.encode(recorder.scene("", at(10))).decode()
    assert [value for value in (first | later).values() if value in text] == []


def test_an_exit_explains_only_the_next_wait_of_its_slot():
    recorder = a_recorder(WEB, RUNNING)
    for second, old, new, state in [(1, "old", "next", State.COMPLETE), (3, "next", "last", State.SHUTDOWN)]:
        ended = replace(
            recorder.history.view.task(old), status=api.TaskStatus(state=state), desired_state=State.SHUTDOWN
        )
        commit(recorder, second, api.Update(ended), api.Create(a_task(new, WEB, desired=State.READY)))
        running = api.TaskStatus(state=State.RUNNING)
        update(recorder, second + 1, api.Task, new, node_id="w1", status=running, desired_state=State.RUNNING)
    assert [one.why.startswith("exited") for one in recorder.changes if one.to is None] == [True, False]


@pytest.mark.parametrize("is_removed", [False, True])
def test_an_exit_explains_the_wait_of_a_task_that_a_later_commit_creates(is_removed):
    """The slot has no task in between. The exit is forgotten with its task."""
    recorder = a_recorder(WEB, RUNNING)
    update(recorder, 1, api.Task, "old", status=api.TaskStatus(state=State.COMPLETE))
    if is_removed:
        commit(recorder, 2, api.Delete(api.Task, "old"))
    commit(recorder, 3, api.Create(a_task("next", WEB, desired=State.READY)))
    assert recorder.changes[-1].why.startswith("exited with code 0") != is_removed


def test_a_stopped_node_that_rejoins_is_not_silent_until_the_next_look():
    """Another node that was stopped stays silent, and so does this one after it is stopped again."""
    recorder = a_recorder()
    recorder.set_silent(["w1", "w2"], at(1))
    for second, state in [(2, api.NodeState.DOWN), (3, api.NodeState.READY)]:
        update(recorder, second, api.Node, "w1", status=api.NodeStatus(state=state))
    update(recorder, 3, api.Node, "w2", status=api.NodeStatus(state=api.NodeState.READY, message="changed"))
    assert states_of(recorder.nodes, "w2")[-1] == (1, "silent")
    recorder.set_silent(["w1", "w2"], at(4))
    assert states_of(recorder.nodes, "w1")[1:] == [(1, "silent"), (2, "lost"), (3, "back"), (4, "silent")]


def test_the_arm_that_is_cut_first_ends_all():
    scenes = [Scene(panels=[StrategyPanel(strategy=f"s{end}")], end=end, run_end=100) for end in (30, 20)]
    assert join_scenes(scenes).end == 20


def test_forgetting_keeps_the_node_and_the_service_of_a_task_that_outlives_them():
    node, service = PageNode(at=5, id="w1", name="w1", state="gone"), PageService(at=5, name="db", removed=True)
    changes = [SlotChange(at=20, slot="db.1", gone=True)]
    panel = StrategyPanel(strategy="s", nodes=[node], services=[service], start={"w1": ["db.1"]}, changes=changes)
    before, after = forget_before(panel, 10), forget_before(panel, 30)
    assert (before.nodes, before.services, after.nodes, after.services) == ((node,), (service,), (), ())


@pytest.mark.parametrize(("began", "since"), [(-30, 30), (30, 0)])
def test_a_shadow_has_no_facts_before_its_start_or_that_of_its_scene(began, since):
    events, view = SimpleNamespace(now=START), a_view(a_node("w1"))
    cluster = SimpleNamespace(host=Host.load("spread"), events=events, view=view, subscribe=lambda _: None)
    _, panel = shadow_scene._record(cluster, at(began))
    assert (panel.since, states_of(panel.nodes, "w1")) == (since, [(since, "ready")])


def test_only_managers_of_a_scenario_have_no_agent_and_a_demoted_one_is_not_missed(tmp_path):
    (tmp_path / "managers.yml").write_text(
        "managers: 3\nnodes: [{name: w, count: 1}]\nstrategies: [spread]\nuntil: 50s\nservices: {web: {replicas: 1}}\n"
        "events: [{at: 10s, promote: m4}, {at: 10s, join: {name: late}}, {at: 20s, demote: m1},\n"
        "  {at: 30s, manager-down: m2}]"
    )
    [panel] = record_scene(tmp_path / "managers.yml").panels
    states = {node.name: node.state for node in panel.nodes}
    agentless = dict.fromkeys(["m1", "m3", "m4"], "agentless")
    assert states == agentless | {"m2": "silent", "w1": "ready", "late": "ready"}


def a_run(folder: Path, *rows: str, **fields) -> Run:
    (folder / "tasks.csv").write_text("\n".join(["arrival,lifetime,cpus,memory", *rows, ""]))
    fields = {"cluster": "1x4cpu/16GiB"} | fields
    return Run(workload=str(folder / "tasks.csv"), strategy="spread", scene=True, **fields)


def decode(scene: RunScene) -> Scene:
    return msgspec.json.decode(scene.json, type=Scene)


def test_a_long_run_keeps_only_the_reasons_of_waits(tmp_path, monkeypatch):
    monkeypatch.setattr(scene_observer, "_MAX_REASONS", 1)
    [panel] = decode(simulate(a_run(tmp_path, "0,100,3,1MiB", "10,100,3,1MiB")).scene).panels
    assert [(one.at, one.to) for one in panel.changes if one.why] == [(10, None)]


def test_a_refused_scene_records_no_commit(tmp_path, monkeypatch):
    monkeypatch.setattr(scene_observer, "MAX_NODES", 1)
    monkeypatch.delattr(SceneRecorder, "apply")
    result = simulate(a_run(tmp_path, "0,100,3,1MiB", cluster="2x4cpu/16GiB"))
    assert result.scene.refusal.endswith("at most 1 nodes, and this one has 2")


def test_a_limit_that_is_reached_after_the_end_of_a_run_cuts_nothing(tmp_path, monkeypatch):
    """The run ends with the last start. It goes on for the hours of its machines. A repetition is read after that."""
    rows = (f"{number},100,3,1MiB" for number in range(3))
    result = simulate(a_run(tmp_path, *rows, cluster="1x4cpu/16GiB@boot_time=1m"))
    whole, ends = decode(result.scene), set()
    for facts in range(10, 18):
        monkeypatch.setattr(scene_observer, "_UNSEEN", facts / scene_observer.MAX_CHANGES)
        scene = decode(repeat_scene("run", result))
        assert scene == whole or scene.end < scene.run_end == whole.end
        ends.add(scene.end)
    assert min(ends) < max(ends) == whole.end


def test_a_task_that_has_a_node_for_no_time_goes_on_waiting():
    changes = [SlotChange(at=1, slot="db.1"), SlotChange(at=2, slot="db.1", to="w1"), SlotChange(at=2, slot="db.1")]
    merged = scene_observer._merge_instants(StrategyPanel(strategy="spread", changes=changes))
    assert [(one.at, one.to, one.stays) for one in merged] == [(1, None, False), (2, None, True)]


def test_a_refused_scene_records_no_loss_of_power(monkeypatch):
    monkeypatch.setattr(scene_observer, "MAX_NODES", 0)
    listeners, events = [], SimpleNamespace(start=START, now=at(1))
    cluster = SimpleNamespace(host=Host.load("spread"), events=events, view=a_view(a_node("w1")))
    cluster.subscribe, cluster.subscribe_power = lambda _: None, listeners.append
    recording = scene_observer._WorkloadRecording(cluster, lambda _: None)
    [on_power_change] = listeners
    on_power_change("w1", False)
    assert states_of(recording._recorder.nodes, "w1") == [(0, "ready")]


def test_the_longest_run_gives_its_end_to_arms_that_are_cut():
    scenes = [Scene(panels=[StrategyPanel(strategy=f"s{end}")], end=20, run_end=end) for end in (50, 100)]
    assert join_scenes(scenes).run_end == 100


def with_meta(view, service, **fields):
    """Return the view with other times for a service. The store would set them itself."""

    def show(one):
        return replace(one, meta=replace(one.meta, **fields)) if one.id == service else one

    return decode_chunks(view.version, (data for _, data in encode_chunks(view, show)))


def test_a_service_without_a_time_of_creation_comes_first():
    view = with_meta(a_view(a_service("db"), WEB), "web", created_at=None)
    assert [one.name for one in SceneRecorder(view, START, "spread").services] == ["web", "db"]


def test_a_service_without_a_time_of_update_misses_its_tasks_from_its_creation():
    recorder = SceneRecorder(with_meta(a_view(WEB), "web", updated_at=None), START, "spread")
    assert not recorder.troubles
    recorder.advance(at(600))
    assert [one.wanted for one in recorder.troubles] == [1]


def test_a_recording_has_a_new_strategy_that_shares_its_commit():
    view = a_view(a_node("w1"))
    spec = api.ClusterSpec(annotations=api.Annotations("default", {STRATEGY_LABEL: "binpack"}))
    created = api.Create(api.Cluster(id="cluster", spec=spec)), api.Create(WEB)
    changes = apply(view, [created], at(5), view.version + 1).changes
    frames = [
        SnapshotStart(at=START, version=view.version, objects=1),
        *(SnapshotChunk(at=START, data=data) for _, data in encode_chunks(view)),
        CommitFrame(at=at(5), data=encode_entry(view.version + 1, map(encode_change, changes))),
    ]
    [panel] = recorded_scene(frames).panels
    assert [(one.at, one.strategy) for one in panel.controls] == [(5, "binpack")]


def test_a_task_that_arrives_and_starts_at_one_instant_keeps_the_reason_of_its_arrival():
    arrival = SlotChange(at=1, slot="db.1", to="w1", why="it has most room")
    changes = [arrival, SlotChange(at=1, slot="db.1", to="w1", stays=True)]
    assert scene_observer._merge_instants(StrategyPanel(strategy="spread", changes=changes)) == [arrival]
