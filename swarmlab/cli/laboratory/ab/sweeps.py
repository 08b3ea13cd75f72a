"""`--sweep` and repeated `--workload`: the candidates and workloads of `ab`."""

import argparse
import itertools
import math
from collections.abc import Mapping
from typing import NamedTuple

from swarmlab.formats.notation.errors import UsageError

#: Most candidates times workloads.
MAX_COMBINATIONS = 10_000


class SweptWorkload(NamedTuple):
    """Workload and cluster of one comparison; empty for the default ones."""

    #: Name in reports.
    name: str
    workload: str
    cluster: str


def parameter_points(options: argparse.Namespace) -> list[Mapping[str, str]]:
    """Return the parameters of each candidate; a single empty one if no parameter is swept."""
    return _points(options, of_workloads=False)


def swept_workloads(options: argparse.Namespace) -> list[SweptWorkload]:
    """Return each workload with each combination of the values that replace `{KEY}` in it or in the cluster."""
    texts = list(dict.fromkeys(options.workload or [""]))
    found: dict[tuple[str, str], str] = {}
    for text, point in itertools.product(texts, _points(options, of_workloads=True)):
        workload, cluster = text, options.cluster or ""
        used = [f"{key}={value}" for key, value in point.items() if f"{{{key}}}" in f"{workload} {cluster}"]
        for key, value in point.items():
            workload, cluster = workload.replace(f"{{{key}}}", value), cluster.replace(f"{{{key}}}", value)
        found[workload, cluster] = " ".join(used if used and len(texts) == 1 else [text, *used])
    return [SweptWorkload(name, *setting) for setting, name in found.items()]


def _check_size(options: argparse.Namespace) -> None:
    repeated = options.workload, options.candidate, options.candidate_rebalance, options.candidate_queue
    sizes = [len(values) for values in (*repeated, options.candidate_cluster) if values]
    sizes += [text.count(",") + 1 for text in options.sweep]
    if (total := math.prod(sizes)) > MAX_COMBINATIONS:
        raise UsageError(
            f"{total:,} combinations of candidates, workloads and values of --sweep, wanted: at most "
            f"{MAX_COMBINATIONS:,}; sweep fewer values at a time",
            "swarmlab ab",
        )


def _points(options: argparse.Namespace, *, of_workloads: bool) -> list[Mapping[str, str]]:
    """Return all combinations of the values of `KEY=V,V,...`, for the keys that workloads name or for the others."""
    _check_size(options)
    axes, texts = [], " ".join([*(options.workload or ()), options.cluster or ""])
    for text in options.sweep:
        key, sign, values = text.partition("=")
        if not key or not sign or not all(values.split(",")):
            raise UsageError(f"--sweep: {text!r}, wanted: KEY=VALUE,VALUE,...", "swarmlab ab")
        if (f"{{{key}}}" in texts) == of_workloads:
            axes.append([(key, value) for value in values.split(",")])
    return [dict(point) for point in itertools.product(*axes)]
