"""The machines of a virtual cluster, and its observers."""

import pytest
from msgspec.structs import replace

from swarmlab import api
from swarmlab.control_plane.virtual.simulation import SampleTimer, load_simulation_host
from swarmlab.control_plane.virtual.virtual_cluster import found_virtual_cluster, power_state
from swarmlab.testing import a_node, a_service, a_task


@pytest.fixture
def cluster():
    return found_virtual_cluster(1, load_simulation_host("spread"), [a_node("n0")], lambda *_: None)


def test_a_machine_is_on_after_its_boot_time(cluster):
    cluster.switch_off(["n0"])
    seen = [power_state(cluster.view.node("n0"))]
    cluster.switch_on(["n0"], api.MINUTE)
    for seconds in (59, 61):
        cluster.events.schedule_after(api.seconds(seconds), lambda: seen.append(power_state(cluster.view.node("n0"))))
    assert cluster.run_until_idle()
    assert seen == ["off", "booting", "on"]


@pytest.mark.parametrize("state", ["down", "off"])
def test_a_boot_does_not_end_if_the_machine_fails_or_is_switched_off(cluster, state):
    cluster.switch_off(["n0"])
    cluster.switch_on(["n0"], api.MINUTE)
    if state == "down":
        cluster.stop("n0")
    else:
        cluster.switch_off(["n0"])
    assert cluster.run_until_idle()
    assert power_state(cluster.view.node("n0")) == state


def test_late_samples_have_the_load_of_their_instants(cluster):
    seen = []
    timer = SampleTimer(cluster, api.MINUTE, lambda _: seen.append(len(list(cluster.placement()[1].tasks_on("n0")))))
    creation = api.Changes.atomic(api.Create(a_service("web", replicas=2)))
    cluster.events.schedule_after(api.seconds(150), lambda: cluster.commit(creation))
    cluster.events.schedule_after(api.seconds(250), timer.finish)
    cluster.events.schedule_after(api.seconds(400), lambda: cluster.stop("n0"))
    assert cluster.run_until_idle()
    assert seen == [0, 0, 2, 2]


@pytest.mark.parametrize(("has_failed", "state"), [(False, api.TaskState.SHUTDOWN), (True, api.TaskState.ASSIGNED)])
def test_a_task_on_a_sleeping_machine_stops_unless_that_has_failed(cluster, has_failed, state):
    cluster.switch_off(["n0"])
    if has_failed:
        cluster.stop("n0")
    task = a_task("t", node="n0", state=api.TaskState.ASSIGNED, desired=api.TaskState.SHUTDOWN)
    cluster.commit(api.Changes.atomic(api.Create(task)))
    seen = []
    cluster.events.schedule_after(api.SECOND, lambda: seen.append(cluster.view.task("t").status.state))
    assert cluster.run_until_idle()
    assert seen == [state]


def test_the_end_of_a_task_is_predicted_once_at_its_start(cluster, monkeypatch):
    states = []
    monkeypatch.setattr(cluster, "_predict_end", lambda task: states.append(task.status.state))
    cluster.commit(api.Changes.atomic(api.Create(a_task("t"))))
    assert cluster.run_until_idle()
    assert states == [api.TaskState.RUNNING]
    cluster.commit(api.Changes.atomic(api.Update(replace(cluster.view.task("t"), annotations=api.Annotations("new")))))
    assert states == [api.TaskState.RUNNING]
