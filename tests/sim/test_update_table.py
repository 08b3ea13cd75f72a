"""Rolling updates end as on a real Docker Engine, or differ for a reason that the manual lists."""

from itertools import combinations, product
from pathlib import Path

import pytest
from support.update_table import EARLY_EXIT, LATE_EXIT, UpdateCase, read_rows, run_case

from swarmlab import api
from swarmlab.control_plane.manager.controlapi import create_service, update_service
from swarmlab.formats.docker_json.specs import service_spec_from_json
from swarmlab.framework.component.virtual_time import RandomDuration
from swarmlab.serving.config import SchedulingConfig
from swarmlab.sim import SimCluster, SimClusterConfig
from swarmlab.sim.executor import ExecutorModel, TaskModel

ROWS = list(read_rows())
EARLY, LATE = (RandomDuration.parse(f"{seconds}s") for seconds in (EARLY_EXIT, LATE_EXIT))
MODELS = {
    "works": TaskModel(),
    "unhealthy": TaskModel(start=EARLY, start_fails=1),
    "exits-0": TaskModel(run=EARLY),
    "exits-1": TaskModel(run=EARLY, exit_code=1),
    "fails-late": TaskModel(run=LATE, exit_code=1),
    "cannot-start": TaskModel(start_fails=1),
}


class SimulatedService:
    """The `ServiceDriver` for the simulator. The image names the behavior."""

    def __init__(self, case):
        models = ExecutorModel(versions={("app", name): model for name, model in MODELS.items()})
        self._case, self._cluster = (
            case,
            SimCluster(SimClusterConfig(tasks=models), SchedulingConfig(strategy="spread").host()),
        )
        for name in ("w1", "w2"):
            self._cluster.add_worker(name, api.NodeDescription(hostname=name))
        self.sleep(2)

    def deploy(self, version):
        document = self._case.to_spec("app", version)
        document["TaskTemplate"]["ContainerSpec"]["Image"] = getattr(self._case, version)
        spec = service_spec_from_json(document)

        def request(view, ids, now):
            if (service := view.by_name(api.Service, "app")) is None:
                return create_service(view, spec, ids, now)
            return update_service(view, service.id, service.meta.version.index, spec, api.Rollback.NONE, now)

        self._cluster.request_with_retry(request)

    def read_state(self):
        status = self._cluster.view.by_name(api.Service, "app").update_status
        return status.state.name.lower() if status else "updating"

    def list_tasks(self):
        tasks = self._cluster.view.tasks()
        return [(task.spec.container.labels["version"], task.status.state.name.lower()) for task in tasks]

    def sleep(self, seconds):
        self._cluster.run_for(api.seconds(seconds))


@pytest.mark.parametrize("row", ROWS, ids=lambda row: ",".join(row.case))
def test_an_update_ends_as_in_the_table(row):
    assert run_case(row.case, SimulatedService(row.case)) == (row.swarmlab or row.docker)


def test_each_difference_is_in_the_manual_and_costs_no_replica():
    manual = (Path(__file__).parents[2] / "docs/operations/docker-compatibility.md").read_text()
    for row in ROWS:
        if row.swarmlab is not None:
            assert row.swarmlab != row.docker
            assert len(row.swarmlab.serving) >= len(row.docker.serving), row
            assert f"\n| {row.reason} |" in manual


def test_the_table_has_all_pairs_of_values():
    for first, second in combinations(range(len(UpdateCase._fields)), 2):
        pairs = {(row.case[first], row.case[second]) for row in ROWS}
        assert pairs == set(product(*map(set, zip(*pairs, strict=True))))
