"""Runs a program of the benchmark "prism" as a strategy, in the confined process of strategies that do not ship.

The program is a Python file with the benchmark's function: `compute_model_placement(gpu_num, models)` returns the
models of each GPU, {0: [model, ...], ...}. It sees the instances and nothing else.
"""

from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from fractions import Fraction
from operator import index
from pathlib import Path
from typing import Any

import numpy as np
from msgspec.structs import replace

from swarmlab import api
from swarmlab.framework.file_presence import describe_missing
from swarmlab.laboratory.experiment.runs import CandidateLimits
from swarmlab.plugin import ClusterView, Group, Placement, Plan, Strategy
from swarmlab.plugin_host.calls.circuit_breaker import LimitExceeded
from swarmlab.plugin_host.discovery.file_import import import_file
from swarmlab.plugin_host.host import Host
from swarmlab.studies.reproduce.prism import PrismInstance, pressure

FUNCTION = "compute_model_placement"


def run_program(path: Path, instances: Sequence[PrismInstance], limits: CandidateLimits) -> Iterator[Fraction]:
    """Yield the highest pressure of the program's placement of each instance.

    Raises:
        NotFound: There is no such file.
        LimitExceeded: The program took too long.
        PluginError: It raised an exception, ended, or returned a placement that breaks a rule.
        Unsupported: This system cannot confine a process.
    """
    from swarmlab.framework.component.virtual_time import EPOCH
    from swarmlab.laboratory.experiment.execution.candidate_process import open_catalog
    from swarmlab.laboratory.experiment.meters.repacking import empty_view

    if not path.is_file():
        raise api.NotFound(f"{path}: {describe_missing(path)}")
    spec, program = f"{__file__}:{PrismProgram.__name__}", str(path.absolute())
    about = "import"
    try:
        with open_catalog([spec, program], replace(limits, confined=True)) as catalog:
            host = Host.load(spec, parameters={"program": program}, strict=True, catalog=catalog)
            for number, instance in enumerate(instances):
                about = f"instance {number}"
                gpus = [api.Node(id=api.NodeId(f"gpu{gpu}")) for gpu in range(instance.gpus)]
                models = [
                    Group(id=str(at), labels={"size": str(one.size), "rate": str(one.rate), "target": str(one.target)})
                    for at, one in enumerate(instance.models)
                ]
                plan = host.strategy.place(models, empty_view(gpus, (), host, EPOCH))
                yield pressure(instance, tuple(int(placement.nodes[0]) for placement in plan.placements))
    except LimitExceeded as error:
        raise LimitExceeded(str(path), "", f"{about}: {error.message}", error.status) from error
    except (api.PluginError, api.InvalidSpec) as error:
        why = error.message if isinstance(error, api.PluginError) else error
        raise api.PluginError(str(path), "", f"{about}: {why}") from error


@dataclass
class GivenModel:
    """A model, with the attributes that the benchmark gives it."""

    model_name: str
    model_size: int
    req_rate: int
    slo: int
    cur_gpu_id: int


class PrismProgram(Strategy):
    """Calls the program. The groups are models with their properties as labels, and the nodes are GPUs."""

    name = "prism-program"

    def __init__(self, *, program: str = "") -> None:
        self._path = program
        self._function: Any = getattr(import_file(program), FUNCTION, None)
        if not callable(self._function):
            raise api.PluginError(program, "", f"the file has no function {FUNCTION}")

    def place(self, groups: Sequence[Group], view: ClusterView) -> Plan:
        """Return the GPU of each model, in their order."""
        models = [
            GivenModel(f"model_{at}", int(labels["size"]), int(labels["rate"]), int(labels["target"]), at)
            for at, labels in enumerate(group.labels for group in groups)
        ]
        try:
            gpus = _gpus_of(self._function(gpu_num=len(view.nodes), models=list(models)), models)
        except Exception as error:
            why = str(error) if isinstance(error, api.InvalidSpec) else api.summarize_exception(error, self._path)
            raise api.PluginError(self._path, "", why) from error
        return Plan(
            placements=tuple(
                Placement(group.id, np.array([gpu]), np.ones(1, np.int64))
                for group, gpu in zip(groups, gpus, strict=True)
            )
        )


def _gpus_of(placement: object, models: Sequence[GivenModel]) -> list[int]:
    """Return the GPU of each model. Raises InvalidSpec if the placement does not contain each model once."""
    if not isinstance(placement, dict):
        raise api.InvalidSpec(f"it returned {type(placement).__name__}, wanted: a dict of lists")
    gpus: dict[int, list[int]] = {id(model): [] for model in models}
    for gpu, placed in placement.items():
        for one in placed:
            if id(one) not in gpus:
                raise api.InvalidSpec(f"GPU {gpu} has {one!r:.80}, which is none of the given models")
            gpus[id(one)].append(index(gpu))
    for model in models:
        if len(gpus[id(model)]) != 1:
            raise api.InvalidSpec(f"{model.model_name} is placed {len(gpus[id(model)])} times, wanted: once")
    return [gpus[id(model)][0] for model in models]
