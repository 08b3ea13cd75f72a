"""A change of a service gives its tasks time to start. When does its trouble last through that time?"""

from msgspec.structs import replace
from serving.page.test_recorded_facts import RUNNING, WEB, State, a_recorder, at, commit, update

from swarmlab import api
from swarmlab.testing import a_service, a_task


def change_labels(recorder, second):
    spec = recorder.history.view.service("web").spec
    labeled = replace(spec, annotations=replace(spec.annotations, labels={"team": "shop"}))
    update(recorder, second, api.Service, "web", spec=labeled)


def test_a_task_on_a_lost_node_does_not_run_after_a_change_of_its_service():
    recorder = a_recorder(WEB, RUNNING)
    update(recorder, 600, api.Node, "w1", status=api.NodeStatus(state=api.NodeState.DOWN))
    change_labels(recorder, 610)
    recorder.advance(at(630))
    assert [(one.at, one.say) for one in recorder.troubles[1:]] == [(610, "the others have not started yet")]


def test_the_trouble_of_a_job_ends_with_its_failed_task():
    """A job has no number of tasks that should run."""
    job = replace(WEB, spec=replace(WEB.spec, replicated=None, replicated_job=api.ReplicatedJob(1, 1)))
    failed = a_task("old", job, node="w1", state=State.FAILED, desired=State.SHUTDOWN)
    recorder = a_recorder(job, failed)
    commit(recorder, 10, api.Delete(api.Task, "old"), api.Create(a_task("new", job, desired=State.READY)))
    recorder.advance(at(30))
    assert [(one.at, bool(one.say)) for one in recorder.troubles] == [(0, True), (10, False)]


def test_a_surplus_task_that_never_starts_keeps_a_trouble_only_for_a_minute():
    recorder = a_recorder(a_service("web", 2), RUNNING, a_task("surplus", WEB, slot=2), now=at(600))
    update(recorder, 610, api.Service, "web", spec=WEB.spec)
    recorder.advance(at(700))
    assert [(int(one.at), bool(one.say)) for one in recorder.troubles[-1:]] == [(670, False)]
