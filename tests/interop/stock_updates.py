"""A real Docker Swarm ends each rolling update as `tests/support/update_table.txt` says.

To record a new case, add a row with the outcome `unknown`. The chapter fails, and prints Docker's.
"""

import contextlib
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor

from docker import APIClient
from docker.errors import APIError
from interop.steps import Steps
from interop.stock_stage import Stage
from interop.stock_swarm import StockSwarm
from support.update_table import UpdateCase, UpdateOutcome, read_rows, run_case

#: Seconds between the starts of two cases. Many containers that start at once would delay each other.
_PAUSE = 3


@contextlib.contextmanager
def stage(steps: Steps) -> Iterator[Stage]:
    steps.title("the outcomes of Docker's rolling updates")
    with StockSwarm(workers=2) as swarm:
        swarm.docker("swarm", "update", "--dispatcher-heartbeat", "30s", "--task-history-limit", "50")
        yield Stage(swarm.hosts, swarm, steps)


class EngineService:
    """The `ServiceDriver` for Docker."""

    sleep = staticmethod(time.sleep)

    def __init__(self, client: APIClient, name: str, case: UpdateCase) -> None:
        self._client, self._name, self._case = client, name, case

    def deploy(self, version: str) -> None:
        spec = self._case.to_spec(self._name, version)
        task = {**spec["TaskTemplate"], "Networks": [{"Target": "host"}]}  # Such containers start faster.
        rest = {"mode": spec["Mode"], "update_config": spec["UpdateConfig"], "rollback_config": spec["RollbackConfig"]}
        if version == "v1":
            self._client.create_service(task, self._name, **rest)
            return
        try:
            index = self._client.inspect_service(self._name)["Version"]["Index"]
            self._client.update_service(self._name, index, task, self._name, **rest)
        except APIError as error:
            if "out of sequence" not in str(error):
                raise
            self.deploy(version)

    def read_state(self) -> str:
        return self._client.inspect_service(self._name).get("UpdateStatus", {}).get("State", "updating")

    def list_tasks(self) -> list[tuple[str, str]]:
        tasks = self._client.tasks({"service": self._name})
        return [(task["Spec"]["ContainerSpec"]["Labels"]["version"], task["Status"]["State"]) for task in tasks]

    def find_first_slot(self, version: str) -> int | str:
        tasks = sorted(self._client.tasks({"service": self._name}), key=lambda task: task["CreatedAt"])
        first = next(task for task in tasks if task["Spec"]["ContainerSpec"]["Labels"]["version"] == version)
        return first.get("Slot") or first["NodeID"]


def _record(swarm: StockSwarm, name: str, case: UpdateCase) -> UpdateOutcome:
    """Docker takes the slots in a random order. The table is about runs in which both updates begin with one slot."""
    with swarm.api() as client:
        service = EngineService(client, name, case)
        outcome = run_case(case, service)
        order_matters = case.v3 != "-" and case.parallelism == "1"
        has_other_order = order_matters and service.find_first_slot("v2") != service.find_first_slot("v3")
        client.remove_service(name)
    return _record(swarm, f"{name}x", case) if has_other_order else outcome


def updates_end_as_in_the_table(stage: Stage) -> None:
    rows, runs = list(read_rows())[::-1], []  # The longest cases begin first.
    stage.steps.step(f"{len(rows)} updates")
    with ThreadPoolExecutor(len(rows)) as pool:
        for number, row in enumerate(rows):
            runs.append(pool.submit(_record, stage.swarm, f"case{number:03}", row.case))
            time.sleep(_PAUSE)
    wrong = []
    for row, run in zip(rows, runs, strict=True):
        outcome = run.exception() or run.result()
        if outcome != row.docker:
            wrong.append(f"{' '.join(row.case)} | {outcome}")
    stage.steps.checked(not wrong, "\n".join([f"{len(wrong)} rows differ from the table", *wrong]))


CHAPTERS = (updates_end_as_in_the_table,)
