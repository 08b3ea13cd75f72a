"""Labels with the boot time, the power and the price of a machine. They are the same for all arms of a comparison."""

import math
from collections.abc import Mapping, Sequence

from swarmlab import api
from swarmlab.laboratory.traces import Trace, TraceMachine
from swarmlab.laboratory.traces.nodes.machines import read_own_labels
from swarmlab.plugin_host.host import Host

BOOT_TIME, PRICE = "boot_time", "price"
_WATTS = ("idle_watts", "off_watts")
_LONGEST_BOOT = 24 * api.HOUR


def needs_meter(trace: Trace, host: Host) -> bool:
    """Return whether a run measures the hours of its machines. Only their periods have the usage of a trace."""
    reads_usage = trace.usage is not None and any("node_periods" in hook.arguments for hook in host.hooks.metrics)
    return (reads_usage or _has_labels(trace.machines)) and not _find_invalid_label(trace.machines)


def _has_labels(machines: Sequence[TraceMachine]) -> bool:
    keys = {BOOT_TIME, *_WATTS}
    return any(not keys.isdisjoint(read_own_labels(machine)) for machine in machines if machine.labels)


def boot_time_of(labels: Mapping[str, str]) -> int:
    """Return the boot time in the labels of a machine; -1 if there is none. Raises InvalidSpec."""
    return api.parse_duration(labels[BOOT_TIME]) if BOOT_TIME in labels else -1


def check_machines(machines: Sequence[TraceMachine], host: Host) -> list[str]:
    """Return a note if a label is invalid. Its name may mean something else on these machines.

    Raises:
        InvalidSpec: A plugin needs the labels to switch or to measure machines, and they are missing or invalid.
    """
    readers = [hook.plugin for hook in host.hooks.metrics if {*hook.arguments} - {"options"} == {"node_periods"}]
    if host.hooks.powers and not any(BOOT_TIME in read_own_labels(machine) for machine in machines):
        raise api.InvalidSpec(
            f"the plugin {host.hooks.powers[0].plugin} switches machines, but none has a time to boot, wanted: a label "
            f"as in 8x16cpu/64GiB@{BOOT_TIME}=2m, or the transform `| labels:{BOOT_TIME}=2m` after a source of machines"
        )
    if readers and not _has_labels(machines):
        raise api.InvalidSpec(
            f"the plugin {readers[0]} reads node_periods, wanted: machines with a label {BOOT_TIME} or idle_watts"
        )
    why = _find_invalid_label(machines) if _has_labels(machines) else ""
    if why and (readers or host.hooks.powers):
        raise api.InvalidSpec(why)
    return [f"The hours and the idle power of the machines are not measured because of {why}"] if why else []


def _find_invalid_label(machines: Sequence[TraceMachine]) -> str:
    for machine in machines:
        labels = read_own_labels(machine)
        for key in (BOOT_TIME, PRICE, *_WATTS):
            if key in labels and not _is_valid(key, labels):
                wanted = "a duration from 0s to 24h" if key == BOOT_TIME else "a number, 0 or more"
                return f"machine {machine.name}: {key} is {labels[key]!r}, wanted: {wanted}"
    return ""


def _is_valid(key: str, labels: Mapping[str, str]) -> bool:
    try:
        return 0 <= boot_time_of(labels) <= _LONGEST_BOOT if key == BOOT_TIME else 0 <= float(labels[key]) < math.inf
    except api.InvalidSpec, ValueError:
        return False
