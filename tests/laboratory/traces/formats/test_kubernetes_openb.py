"""openb's machines and tasks as Kubernetes objects are placed exactly as from its CSV files."""

import csv
import json
from pathlib import Path

import pytest
import yaml

from swarmlab.cli.laboratory.data_folder import find_data
from swarmlab.laboratory.experiment.runs import Run
from swarmlab.laboratory.experiment.simulate import simulate

OPENB = find_data() / "openb"
ALIBABA = "alibabacloud.com/gpu-"


def machine_object(row: dict[str, str]) -> dict[str, object]:
    """Return a node as Alibaba publishes it."""
    amounts = {"cpu": f"{row['cpu_milli']}m", "memory": f"{row['memory_mib']}Mi", f"{ALIBABA}count": row["gpu"]}
    labels = {f"{ALIBABA}card-model": row["model"]}
    return {"kind": "Node", "metadata": {"name": row["sn"], "labels": labels}, "status": {"allocatable": amounts}}


def task_object(row: dict[str, str]) -> dict[str, object]:
    """Return a pod as Alibaba's own script makes it."""
    gpus = {"count": row["num_gpu"], "milli": row["gpu_milli"], "card-model": row["gpu_spec"]}
    annotations = {f"{ALIBABA}{key}": value for key, value in gpus.items()} if row["num_gpu"] != "0" else {}
    requests = {"cpu": f"{row['cpu_milli']}m", "memory": f"{row['memory_mib']}Mi"}
    return {
        "kind": "Pod",
        "metadata": {"name": row["name"], "namespace": "paib-gpu", "annotations": annotations},
        "spec": {"containers": [{"image": "tensorflow:latest", "resources": {"requests": requests}}]},
    }


def decisions(log: Path) -> list[dict[str, object]]:
    """Return all lines of a decision log, without the names of the workloads."""
    lines = [json.loads(line) for line in log.read_text().splitlines()]
    return [{key: value for key, value in line.items() if key != "service"} for line in lines]


@pytest.mark.parametrize("strategy", ["fgd", "kube"])
def test_openb_as_kubernetes_objects(strategy: str, tmp_path: Path) -> None:
    if not OPENB.is_dir():
        pytest.skip(f"{OPENB}: no such directory; set SWARMLAB_DATA to the folder of the public traces")
    with (
        (OPENB / "openb_node_list_gpu_node.csv").open() as nodes,
        (OPENB / "openb_pod_list_gpuspec33.csv").open() as pods,
    ):
        machines, tasks = list(csv.DictReader(nodes))[::20], list(csv.DictReader(pods))[:400]
    table, objects = tmp_path / "csv", tmp_path / "objects"
    table.mkdir()
    objects.mkdir()
    # Objects have no time of deletion. Without these columns, the tasks of the table arrive at 0 and stay, too.
    columns = ("name", "cpu_milli", "memory_mib", "num_gpu", "gpu_milli", "gpu_spec")
    for name, rows in (("openb_node_list_gpu_node.csv", machines), ("openb_pod_list_default.csv", tasks)):
        with (table / name).open("w") as file:
            writer = csv.DictWriter(file, rows[0] if rows is machines else columns, extrasaction="ignore")
            writer.writeheader()
            writer.writerows(rows)
    (objects / "nodes.yaml").write_text(yaml.safe_dump_all(map(machine_object, machines)))
    (objects / "pods.json").write_text(json.dumps({"kind": "PodList", "items": [*map(task_object, tasks)]}))
    logs = []
    for folder in (table, objects):
        log = tmp_path / f"{folder.name}.jsonl"
        simulate(Run(workload=str(folder), strategy=strategy), log=log)
        logs.append(decisions(log))
    assert logs[0] == logs[1]
    assert sum(line.get("tasks", 0) for line in logs[0] if line["event"] == "placed") > 300
