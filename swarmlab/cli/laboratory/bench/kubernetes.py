"""`bench kubernetes`: measures `attach --kube` beside kube-scheduler, on a control plane of its own."""

import argparse
import os
import shutil
import time
from pathlib import Path

from swarmlab import api
from swarmlab.cli.laboratory.bench.commands import progress_printer, show_result
from swarmlab.cli.laboratory.data_folder import find_data
from swarmlab.cli.laboratory.parallel import choose_parts
from swarmlab.cli.parser import call_with_flags
from swarmlab.formats.notation.errors import UsageError
from swarmlab.framework.file_presence import describe_missing

_COMMAND = "swarmlab bench kubernetes"
#: {flag that not every case has: those that have it}
_CASES_OF = {
    "pods": ("placing", "attached"),
    "workloads": ("placing", "attached"),
    "rules": ("placing",),
    "schedulers": ("placing", "openb"),
    "rounds": ("placing", "openb"),
    "seed": ("openb",),
    "idle-seconds": ("attached",),
}


async def kubernetes(options: argparse.Namespace) -> None:
    """Run one case of the benchmark."""
    from swarmlab.plugin_host.host import Host
    from swarmlab.studies.bench.kubernetes import attached, manifests, openb, placing

    case, progress, started = options.case or "placing", progress_printer(options), time.monotonic()
    for flag, cases in _CASES_OF.items():
        if case not in cases and getattr(options, flag.replace("-", "_")) is not None:
            raise UsageError(f"--{flag} needs --case {' or '.join(cases)}", _COMMAND)
    if options.strategy:
        Host.load(options.strategy, strict=True)
    if case == "openb":
        schedulers = tuple(choose_parts("--schedulers", options.schedulers, openb.OPENB_SCHEDULERS))
        if not (data := find_data() / "openb").is_dir():
            reason = describe_missing(data, "no such directory")
            raise api.NotFound(f"{data}: {reason}; set SWARMLAB_DATA to the directory that contains openb/")
        orders = call_with_flags(openb.OpenbBench, options, schedulers=schedulers)
        result = await openb.openb_bench(orders, _find_programs(options), data, progress)
    elif case == "attached":
        cluster = call_with_flags(attached.AttachedBench, options)
        _check_workloads(cluster.workloads, cluster.pods)
        result = await attached.attached_bench(cluster, _find_programs(options), progress)
    else:
        rules = tuple(choose_parts("--rules", options.rules, manifests.RULES))
        schedulers = tuple(choose_parts("--schedulers", options.schedulers, placing.PLACERS))
        bench = call_with_flags(placing.PlacingBench, options, rules=rules, schedulers=schedulers)
        _check_workloads(bench.workloads, bench.pods)
        if bench.nodes < (least := bench.least_nodes):
            raise UsageError(f"--nodes: {bench.nodes}, wanted: at least {least}, so that all pods fit", _COMMAND)
        result = await placing.placing_bench(bench, _find_programs(options), progress)
    seconds = round(time.monotonic() - started, 2)
    show_result({"bench": "kubernetes", "case": case, **result, "seconds_total": seconds}, options.output)


def _check_workloads(workloads: int, pods: int) -> None:
    if workloads > pods:
        raise UsageError(f"--workloads: {workloads}, wanted: at most {pods}, the number of --pods", _COMMAND)


def _find_programs(options: argparse.Namespace) -> Path:
    """Return the folder with Kubernetes' programs. Raises `NotFound`."""
    from swarmlab.studies.bench.kubernetes.control_plane import NEEDED_PROGRAMS

    named = options.programs or os.environ.get("SWARMLAB_KUBERNETES_BIN")
    wanted = f"wanted: --programs with the directory of {', '.join(NEEDED_PROGRAMS)}"
    if named:
        folder = Path(named).absolute()
    elif found := shutil.which("kube-apiserver"):
        folder = Path(found).absolute().parent
    else:
        raise api.NotFound(f"kube-apiserver is not in PATH, {wanted}")
    for name in NEEDED_PROGRAMS:
        if not os.access(folder / name, os.X_OK):
            raise api.NotFound(f"{folder / name}: no such program, {wanted}")
    return folder
