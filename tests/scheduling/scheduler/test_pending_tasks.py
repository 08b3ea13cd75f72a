"""The queue of pending tasks."""

import random
from collections import defaultdict

import pytest
from msgspec.structs import replace

from swarmlab.api import Annotations, Endpoint, Instant, Meta, NodeId, PortConfig, Task, TaskId, TaskState, Version
from swarmlab.scheduling.facts.job_labels import JOB_LABEL
from swarmlab.scheduling.facts.task_states import age_key
from swarmlab.scheduling.moves import MOVE_TO
from swarmlab.scheduling.scheduler.columns.demand import group_key
from swarmlab.scheduling.scheduler.pending.arrival_order import has_several_arrivals
from swarmlab.scheduling.scheduler.pending.pending_tasks import PendingTasks, TaskBatch, group_tasks
from swarmlab.testing import a_service, a_task


def test_adding_many_tasks_at_once_equals_adding_them_one_by_one() -> None:
    web, db = a_service("web", cpus=1), a_service("db")
    tasks = [a_task(f"t{number:02}", of=(web, db)[number % 2]) for number in range(12)]
    # The order of creation is the reverse of the order of ids, and not all tasks may go to any node.
    tasks = [replace(task, meta=Meta(created_at=Instant(100 - place))) for place, task in enumerate(tasks)]
    tasks[3] = replace(tasks[3], node_id=NodeId("n1"))
    tasks[4] = replace(tasks[4], desired_state=TaskState.SHUTDOWN)
    tasks[5] = replace(tasks[5], annotations=Annotations(labels={MOVE_TO: "n2"}))
    tasks[6] = replace(tasks[6], annotations=Annotations(labels={"team": "a"}))
    late = replace(tasks[0], id=a_task("later").id, meta=Meta(created_at=Instant(95)))

    def add_each(pending_tasks: PendingTasks, found: list[Task]) -> PendingTasks:
        for task in found:
            pending_tasks.add(task)
        return pending_tasks

    at_once = PendingTasks(tasks)
    found = at_once.for_round()
    assert found == add_each(PendingTasks(), tasks).for_round()
    assert [task.id for batch in found.unassigned for task in batch.tasks] == [
        *("t11", "t09", "t07", "t01"),
        *("t10", "t08", "t06", "t02", "t00"),
    ], "the batch with the oldest task first"
    assert [task.id for batch in found.preassigned for task in batch.tasks] == ["t03"]
    assert ([task.id for task in found.ending], [task.id for task in found.moving]) == (["t04"], ["t05"])
    assert add_each(at_once, [late]).for_round() == add_each(PendingTasks(), [late, *tasks]).for_round()
    for task in (*tasks, late):
        at_once.remove(task.id)
    assert not len(at_once)


@pytest.mark.parametrize("seed", range(20))
def test_the_tuned_grouping_equals_the_plain_one(seed: int) -> None:
    rng = random.Random(seed)
    of_web, alone = a_task("t", of=a_service("web")), a_task("t", cpus=1)
    endpoint = Endpoint(ports=(PortConfig(published_port=80),))
    kinds = [
        of_web,
        replace(of_web, spec_version=Version(of_web.spec_version.index)),
        replace(of_web, spec_version=Version(99)),
        replace(of_web, spec_version=None),
        replace(of_web, service_id=a_service("db").id),
        alone,
        a_task("t", cpus=1),
        replace(alone, spec=a_task("t", cpus=2).spec),
        replace(alone, annotations=Annotations(labels={JOB_LABEL: "job"})),
        replace(alone, endpoint=endpoint),
        replace(alone, service_annotations=Annotations(name="other")),
    ]
    ages = 1 + seed % 3
    tasks = [
        replace(rng.choice(kinds), id=TaskId(f"t{number:02}"), meta=Meta(created_at=Instant(rng.randrange(ages))))
        for number in range(60)
    ]
    plain = defaultdict(list)
    for task in sorted(tasks, key=age_key):
        plain[group_key(task)].append(task)
    assert group_tasks(tasks) == plain


@pytest.mark.parametrize("labels", [{}, {JOB_LABEL: "train"}])
def test_the_tasks_of_a_job_stay_together_whatever_their_ages(labels: dict[str, str]) -> None:
    tasks = [
        replace(a_task(f"t{at}"), annotations=Annotations(labels=labels), meta=Meta(created_at=Instant(at)))
        for at in (1, 2)
    ]
    assert has_several_arrivals(TaskBatch.of("batch", tasks)) == (not labels)
