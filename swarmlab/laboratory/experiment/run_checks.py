"""Refuses settings and hooks that would have no effect on a run, and times that cannot be."""

from swarmlab import api
from swarmlab.api.label_keys import to_label_key
from swarmlab.api.quantities import format_duration
from swarmlab.control_plane.virtual.simulation import find_settings
from swarmlab.laboratory.experiment.platforms.profiles import choose_profile
from swarmlab.laboratory.experiment.power.machine_labels import check_machines, needs_meter
from swarmlab.laboratory.experiment.runs import Run
from swarmlab.laboratory.traces import Trace
from swarmlab.laboratory.traces.nodes.machines import read_own_labels
from swarmlab.laboratory.traces.trace import ENDLESS, NO_JOB, STACK_SERVICES, is_service
from swarmlab.plugin_host.host import Host
from swarmlab.scheduling.moves import MOVE_TIMEOUT


def _find_need_for_jobs(run: Run, host: Host, *, has_meter: bool = False) -> str:
    """Return a setting of the run that has no effect without jobs; empty if there is none."""
    if run.queue:
        return f"the queue {run.queue}"
    # Without any periods, the energy would be 0.
    unmetered = (hook for hook in host.hooks.metrics if "node_periods" in hook.arguments and not has_meter)
    names = (hook.plugin for hook in (*host.hooks.speeds, *unmetered))
    return next((f"the plugin {name}" for name in names), "checkpoints" if run.checkpoint else "")


def _refuse_uncalled_hooks(host: Host, *hooks: str) -> None:
    """Refuse a run without a hook that the file of its strategy has: the metrics would not be those of the file."""
    for name, usage in host.registry.strategy_usages:
        for one in usage.uncalled:
            if (hook := one.top_level_name) in hooks and not host.hooks.by_hook[hook]:
                raise api.InvalidSpec(f"{name}: {one.sentence}")


def check_times(run: Run, end: api.Duration) -> None:
    """Raise InvalidSpec unless the times of the run are possible within `end`."""
    if not 0 <= run.move_time <= MOVE_TIMEOUT - api.MINUTE:
        raise api.InvalidSpec(
            f"the time of a move is {run.move_time / 1e9:g} s, wanted: 0 to "
            f"{format_duration(MOVE_TIMEOUT - api.MINUTE)}, since a move fails after {format_duration(MOVE_TIMEOUT)}"
        )
    if run.checkpoint < 0:
        raise api.InvalidSpec(f"the time between checkpoints is {run.checkpoint / 1e9:g} s, wanted: 0 or more")
    if run.horizon < 0 or not 0 <= run.warmup < max(end, 1):
        raise api.InvalidSpec(
            f"the warm-up is {run.warmup / 1e9:g} s, wanted: 0 or more, and less than the run of {end / 1e9:g} s"
            + ("" if run.horizon else " that the workload needs without waits")
        )


def check_trace(run: Run, trace: Trace, host: Host) -> list[str]:
    """Raise InvalidSpec unless workload, cluster and settings fit together. Return notes about the machines."""
    if not len(trace):
        error = f"{trace.name} has no task, wanted: a workload with tasks"
        raise api.InvalidSpec("; ".join([error, *trace.about.get("notes", ())]))
    if not trace.machines:
        shape = "3x4cpu/8GiB" if STACK_SERVICES in trace.about else "100x16cpu/64GiB"
        raise api.InvalidSpec(f"{trace.name} has no machines, wanted: a cluster such as --cluster {shape}")
    _refuse_uncalled_hooks(host, "swarmlab_power", "swarmlab_measure")
    notes = check_machines(trace.machines, host)
    if not trace.jobs and (what := _find_need_for_jobs(run, host, has_meter=needs_meter(trace, host))):
        wanted = "a log of jobs, or the transform `| jobs` (`| jobs:per=task` for independent tasks)"
        if (trace.lifetime == ENDLESS).all():
            wanted = "a log of jobs, or tasks with run times"
        if trace.about.get("format") == "planetlab":
            wanted += f"; if its numbers are run times and not CPU usage, write csv:{trace.about['file']}"
        raise api.InvalidSpec(f"{trace.name} has no jobs for {what}, wanted: {wanted}")
    is_about_moves = run.rebalance or run.move_time or find_settings(run.parameters, host)
    if is_about_moves and not any(map(is_service, trace.kinds)):
        raise api.InvalidSpec(
            f"{trace.name} has no replicas for the rebalancer to move, wanted: services, or the transform `| services`"
        )
    return notes


def describe_idle_speeds(trace: Trace, host: Host) -> list[str]:
    """Return notes about the tasks and machines on which a model of speeds has no effect."""
    notes, options = [], host.hooks.options
    if host.hooks.speeds and (others := int(((trace.job == NO_JOB) & (trace.lifetime != ENDLESS)).sum())):
        notes.append(f"Tasks outside jobs, which run at speed 1 on any machine: {others:,}")
    if not {"speed.domain", "speed.label"} <= options.keys() or any(job.max_size for job in trace.jobs):
        return notes
    domain, label = (to_label_key(str(options[f"speed.{name}"])) for name in ("domain", "label"))
    keys = {key for machine in trace.machines for key in read_own_labels(machine)}
    has_speeds = any(key == label or key.startswith(f"{label}.") for key in keys)
    has_gangs = (trace.job != NO_JOB).sum() > len(trace.jobs)
    has_racks = len({read_own_labels(machine).get(domain) for machine in trace.machines}) > 1
    if not has_speeds and not (has_gangs and has_racks):
        notes.append(
            f"The plugin speed has no effect: no machine has the label {label}, and no job can span racks. "
            f"Give the machines a column speed or mips, or a label as in 4x1cpu/4GiB@{label}=2"
        )
    return notes


def describe_idle_pulls(trace: Trace, host: Host) -> list[str]:
    """Return a note if the plugin `images` has nothing to pull."""
    if "images.table" not in host.hooks.options or any(kind.image for kind in trace.kinds):
        return []
    return ["The plugin images has no effect: no task names an image. Give the workload a column image"]


def check_scenario(run: Run, host: Host) -> None:
    """Raise InvalidSpec if the run has anything that only a trace can use."""
    choose_profile(run.platform, None)
    if what := _find_need_for_jobs(run, host):
        raise api.InvalidSpec(f"{run.workload}: a scenario has no jobs for {what}")
    if host.hooks.powers:
        raise api.InvalidSpec(
            f"{run.workload}: the plugin {host.hooks.powers[0].plugin} cannot switch the nodes of a scenario, wanted: "
            "a trace or a generator as --workload"
        )
    if host.hooks.start_delays:
        raise api.InvalidSpec(
            f"{run.workload}: the plugin {host.hooks.start_delays[0].plugin} cannot delay the tasks of a scenario, "
            "which have their own times, wanted: a trace, a stack or a generator as --workload"
        )
    if run.move_time:
        raise api.InvalidSpec(f"{run.workload}: the tasks of a scenario have their own times, wanted: no --move-time")
    if run.cluster or run.horizon:
        raise api.InvalidSpec(f"{run.workload}: a scenario has its own cluster and end, wanted: no other ones")
    _refuse_uncalled_hooks(host, "swarmlab_measure")
