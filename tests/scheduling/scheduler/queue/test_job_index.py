"""The tasks of a job form groups of equal ones."""

from msgspec.structs import replace

from swarmlab.api import Annotations
from swarmlab.scheduling.scheduler.queue.job_index import JobIndex
from swarmlab.testing import a_task


def test_tasks_that_share_a_spec_are_grouped_by_their_kind():
    first, index = a_task("t"), JobIndex()
    kinds = {"a": "driver", "b": "worker", "c": "worker"}
    index.tasks["job"] = {
        name: replace(first, id=name, service_annotations=Annotations(name=kind)) for name, kind in kinds.items()
    }
    assert sorted(len(batch.tasks) for batch in index.batches("job")) == [1, 2]
