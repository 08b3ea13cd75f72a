"""The record of restricted workloads, by which the watchdog keeps the gates of new pods."""

import asyncio

import msgspec
import pytest
from attached.kubernetes.placer_harness import owned
from support.kubernetes.builders import pod

from swarmlab import api
from swarmlab.attached.kubernetes import restricted_workloads
from swarmlab.attached.kubernetes.messages import WorkloadChecked
from swarmlab.attached.kubernetes.restricted_workloads import RestrictedWorkloads
from swarmlab.formats.kubernetes.objects import Pod
from swarmlab.formats.kubernetes.watchdog import to_workload_path


class FakeConfigMap:
    name = "fake"

    def __init__(self, text=""):
        self.text, self.reads, self.writes, self.conflicts, self.error = text, 0, 0, 0, None

    async def read(self):
        self.reads += 1
        if self.error:
            raise self.error
        return self.text

    async def write(self, text):
        self.writes += 1
        if self.writes <= self.conflicts:
            return False
        self.text = text
        return True


def create(text="", plugins=("region", "zone")):
    stored, events = FakeConfigMap(text), []
    return RestrictedWorkloads(stored, lambda: plugins, lambda name, _: events.append(name)), stored, events


async def sync(record, **checks):
    for workload, plugin in checks.items():
        record.on_check(WorkloadChecked(workload, plugin))
    await record.sync()


async def let_others_run():
    for _ in range(10):
        await asyncio.sleep(0)


@pytest.mark.parametrize(
    ("kind", "name", "wanted"),
    [
        ("ReplicaSet", "web-5d9f", "ReplicaSet/web"),
        ("StatefulSet", "db-20270101", "StatefulSet/db-20270101"),
        ("Job", "night-29991234", "Job/night"),
        ("Job", "train-2", "Job/train-2"),
        ("A b", "c\nd", "A+b/c%0Ad"),
        ("", "", "Pod/single"),
    ],
)
def test_the_path_of_a_workload(kind, name, wanted):
    found = owned(pod("single", labels={"pod-template-hash": "5d9f"}), kind, name)
    assert to_workload_path(msgspec.convert(found, Pod)) == f"default/{wanted}"


async def test_the_last_check_decides_and_other_workloads_stay():
    record, stored, _ = create('old "region"\nfreed "region"\nchanged "region"\ndisabled "gone"\n')
    stored.conflicts = 1
    await sync(record, new="region", freed="", changed="zone", other="")
    assert stored.text == 'old "region"\nchanged "zone"\nnew "region"\n'
    await sync(record, new="region", other="")
    assert stored.writes == 2


async def test_a_failed_write_is_reported_once_and_repeated():
    record, stored, events = create()
    stored.error = api.Forbidden("no permission")
    await sync(record, free="")
    assert (record.error, events) == ("", [])
    await sync(record, db="region", web="region")
    await sync(record, web="")
    assert (record.error.endswith("no permission"), events) == (True, ["write-failed"])
    stored.error = None
    await sync(record)
    assert (record.error, stored.text) == ("", 'db "region"\n')


@pytest.mark.parametrize(("lines", "wanted"), [(4, "abcd"), (3, "acd"), (2, "ad"), (1, "d")])
async def test_a_full_record_drops_jobs_and_single_pods_first(monkeypatch, lines, wanted):
    paths = ("a/Set/x", "b/Job/x", "c/Pod/x", "d/Set/x")
    monkeypatch.setattr(restricted_workloads, "MAX_BYTES", lines * len('a/Set/x "zone"\n'))
    record, stored, _ = create()
    await sync(record, **dict.fromkeys(paths, "zone"))
    assert "".join(line[0] for line in stored.text.splitlines()) == wanted


@pytest.mark.parametrize(
    ("workload", "plugin", "has_failed", "reads"),
    [("new", "zone", False, 1), ("known", "zone", False, 0), ("new", "", False, 0), ("new", "zone", True, 0)],
)
async def test_only_a_new_restriction_is_stored_at_once(workload, plugin, has_failed, reads):
    record, stored, _ = create()
    stored.error = api.ExecutorError("away") if has_failed else None
    record.on_check(WorkloadChecked("known", "zone"))
    following = asyncio.create_task(record.follow(lambda: True))
    await let_others_run()
    record.on_check(WorkloadChecked(workload, plugin))
    await let_others_run()
    following.cancel()
    assert stored.reads == 1 + reads


async def test_a_standby_stores_nothing_even_after_it_takes_over():
    record, stored, _ = create('db "region"\n')
    record.on_check(WorkloadChecked("db", ""))
    following = asyncio.create_task(record.follow(lambda: False))
    await let_others_run()
    following.cancel()
    await record.sync()
    assert (stored.reads, stored.writes) == (1, 0)
