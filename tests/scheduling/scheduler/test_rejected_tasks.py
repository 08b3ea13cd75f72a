"""A task that a plugin has rejected is tried again after each placement that could change the answer."""

import pytest

from swarmlab import api
from swarmlab.laboratory import run_workload
from swarmlab.plugin import Strategy
from swarmlab.plugin_host.host import Host
from swarmlab.testing import SchedulerHarness, a_node, a_service, a_task
from tests.plugin.hook_builders import a_host, place

NODES, DB = [a_node("n1"), a_node("n2")], a_service("db", constraints=["node.id==n2"])


def beside_db(task, node):
    return task.service != "backup" or node.count("db") > 0


class BesideDb(Strategy):
    name = "beside"

    def place(self, task, nodes):
        return next((node for node in nodes if beside_db(task, node)), None)


@pytest.mark.parametrize("is_late", [False, True])
@pytest.mark.parametrize("kind", ["filter", "global", "strategy"])
def test_the_task_starts_once_its_partner_has_a_node(kind, is_late):
    backup = a_service("backup", mode="global" if kind == "global" else "replicated")
    task = a_task("backup.1", backup, **({"node": "n2", "slot": 0} if kind == "global" else {}))
    host = Host(BesideDb(), strict=True) if kind == "strategy" else a_host(filter=beside_db)
    harness = SchedulerHarness(NODES, [backup, DB, task], host=host, lead=is_late)
    harness.create(a_task("db.1", DB))
    if not is_late:
        harness.lead()
    assert harness.on("backup") == {"n1": 0, "n2": 1}
    reasons = [text for each in harness.records if each.name == "pending" for text in each.fields["shortages"]]
    if kind == "filter":
        assert reasons == (["refused by mine on 2 nodes"] if is_late else [])


def test_a_task_that_another_scheduler_has_placed_counts_too():
    backup = a_service("backup")
    harness = SchedulerHarness(NODES, [backup, DB, a_task("backup.1", backup)], host=a_host(filter=beside_db))
    harness.create(a_task("db.1", DB, node="n2", state=api.TaskState.RUNNING))
    assert harness.on("backup") == {"n1": 0, "n2": 1}


def test_a_task_without_room_causes_no_further_round():
    backup, rounds = a_service("backup", cpus=9), []
    harness = SchedulerHarness(NODES, [backup, DB, a_task("backup.1", backup)], host=a_host(filter=beside_db))
    harness.scheduler._on_round = lambda *_: rounds.append(1)
    harness.create(a_task("db.1", DB))
    assert len(rounds) == 1


def test_a_queue_tries_a_job_again_after_the_start_of_a_later_one(tmp_path):
    (plugin := tmp_path / "company.py").write_text(
        "from swarmlab.plugin import hookimpl\n"
        "@hookimpl\ndef swarmlab_filter(task, node, cluster):\n    return task.cpus > 1 or len(cluster.tasks) != 1\n"
    )
    (queue := tmp_path / "any.py").write_text(
        "from swarmlab.plugin import hookimpl\n"
        "@hookimpl\ndef swarmlab_schedule(turn):\n    for job in turn.waiting:\n        turn.start(job)\n"
    )
    (jobs := tmp_path / "jobs.csv").write_text("job,arrival,duration,cpus\na,0,100,2\nb,10,100,1\nc,20,100,2\n")
    result = run_workload(str(jobs), "2x4cpu/4GiB", "spread", plugins=[str(plugin)], queue=str(queue))
    assert sorted(job.start_seconds for job in result.periods) == pytest.approx([0, 20, 20], abs=1)


@pytest.mark.parametrize("strategy", ["spread", "optimal"])
def test_the_retry_comes_before_a_lower_priority_takes_the_room(strategy, needs_solver):
    sizes = {"backup": 2, "db": 1, "huge": 9}
    high = [a_service(name, cpus=cpus, labels={"swarmlab.priority": "9"}) for name, cpus in sizes.items()]
    harness = place(a_host(strategy, filter=beside_db), NODES[:1], *high, a_service("low", 3, cpus=1))
    assert [harness.on(name)["n1"] for name in ("backup", "db", "low")] == [1, 1, 1]
    assert all("insufficient resources" in why for why in harness.pending().values())
