"""Finds the A/B test in which untested code can act. It only advises, and never changes the present workload."""

import shlex
from collections.abc import Callable, Mapping
from pathlib import Path
from typing import NamedTuple

from msgspec.structs import replace

from swarmlab import api
from swarmlab.api.quantities import format_duration
from swarmlab.laboratory.ab.comparison import Comparison, UntestedCode
from swarmlab.laboratory.ab.cost_strategy import COST_STRATEGY
from swarmlab.laboratory.ab.idle_costs import IDLE_COST
from swarmlab.laboratory.ab.trial_report import TrialPlan, TrialReport
from swarmlab.laboratory.ab.untested import NO_EVENTS, NO_SERVICES, REFUSED_MOVES
from swarmlab.laboratory.experiment.runs import Arm, Run
from swarmlab.laboratory.traces.sources import is_scenario, path_of
from swarmlab.plugin_host.discovery.file_import import INIT
from swarmlab.plugin_host.discovery.loading import is_file, split_member, to_plugin_name

#: Returns the same test with other inputs, from {name of a flag: its new value; empty: without the flag}.
type CommandWriter = Callable[[Mapping[str, str]], str]

#: Each node reboots about once in this time. After it, the last moves get another hour.
_REBOOTS = 3 * api.HOUR
#: The inputs that describe one workload, and do not fit another.
_NO_INPUTS = dict.fromkeys(
    ("workload", "cluster", "baseline-cluster", "candidate-cluster", "warmup", "horizon", "windows", "platform"), ""
)
#: {hook: the flag of `plugin new` whose example has a scenario for it}
_TEMPLATES = {
    "swarmlab_filter": "--filter",
    "swarmlab_score": "--score",
    "swarmlab_affinity": "--affinity",
    "swarmlab_rebalance": "--rebalance",
    "swarmlab_scale_down": "--scale-down",
    "swarmlab_cost": "--cost",
}
_KEYS = "'swarmlab help scenario-files' lists the keys."


class RebootInputs(NamedTuple):
    """A transform for the workload, and the earliest end of a run with it."""

    transform: str
    horizon: api.Duration


def with_next_tests(report: TrialReport, write: CommandWriter) -> TrialReport:
    """Return the report with `next_step` and `next_command` for each candidate with untested code."""
    comparisons = [_with_next_test(one, report.plan, write) if one.untested else one for one in report.comparisons]
    return replace(report, comparisons=tuple(comparisons))


def _with_next_test(comparison: Comparison, plan: TrialPlan, write: CommandWriter) -> Comparison:
    arms = {arm.name: arm for arm in plan.arms}
    first = comparison.untested[0]
    scenario = _locate_scenario(first, arms[comparison.candidate], arms[comparison.baseline])
    start, setting = f"To test {first.owner}", plan.setting
    if first.code == REFUSED_MOVES:
        advice = "let it propose moves that the guards allow; 'swarmlab help rebalancing-rules' has their settings."
        return replace(comparison, next_step=f"{start}, {advice}")
    if first.code == IDLE_COST:
        return replace(comparison, next_step=f"{start}, let both arms minimize it, as with --baseline {COST_STRATEGY}.")
    if first.code == NO_EVENTS:
        step, reboots = f"{start}, let the nodes reboot for a few hours:", suggest_reboots(setting)
        inputs = {"workload": f"{setting.workload} | {reboots.transform}", "horizon": format_duration(reboots.horizon)}
    elif plan.needs_trace or any(arm.queue for arm in plan.arms):  # A scenario can run neither.
        return replace(comparison, next_step=f"{start}, pass a trace or generator in which it acts as --workload.")
    elif scenario and _can_load(scenario) and not _is_same_file(scenario, setting.workload):
        step, inputs = f"{start}, run its scenario:", {**_NO_INPUTS, "workload": str(scenario), "move-time": ""}
    elif first.code == NO_SERVICES:
        step, inputs = f"{start}, run the default workload, which has services on nodes that fail:", _NO_INPUTS
    else:
        return replace(comparison, next_step=f"{start}, {_ask_for_scenario(first, scenario, setting.workload)}")
    return replace(comparison, next_step=step, next_command=write(inputs))


def suggest_reboots(setting: Run) -> RebootInputs:
    """Return the inputs that give a rebalancer an occasion to move tasks in this setting."""
    span = api.Duration(setting.warmup + _REBOOTS)
    failures = f"failures:mtbf={format_duration(api.Duration(_REBOOTS))},mttr=10m,span={format_duration(span)}"
    return RebootInputs(failures, api.Duration(max(setting.horizon, span + api.HOUR)))


def _ask_for_scenario(untested: UntestedCode, scenario: Path | None, workload: str) -> str:
    if is_scenario(workload):
        return f"add the nodes, services or events on which it acts to {workload}; see 'swarmlab help scenario-files'."
    name = shlex.quote(str(scenario)) if scenario and not scenario.exists() else "FILE.yml"
    step = f"write a scenario in which it acts, and pass it as --workload {name}."
    flags = [_TEMPLATES[hook] for hook in untested.hooks or ["swarmlab_rebalance"] if hook in _TEMPLATES]
    if scenario and flags:  # Without a file, the code is built in or installed.
        return f"{step} 'swarmlab plugin new {flags[0]} --file example' writes an example, and {_KEYS}"
    return f"{step} {_KEYS}"


def _locate_scenario(untested: UntestedCode, candidate: Arm, baseline: Arm) -> Path | None:
    """Return where `plugin new` puts the scenario of this code: NAME.yml beside its file or package."""
    plugins = [spec for spec in (*candidate.plugins, *baseline.plugins) if to_plugin_name(spec) == untested.owner]
    strategy = candidate.strategy if untested.hooks else candidate.rebalance or candidate.strategy
    spec = plugins[0] if plugins else strategy
    if not is_file(spec):
        return None
    file, _ = split_member(spec)
    code = Path(file).parent if Path(file).name == INIT else Path(file)
    return code.parent / f"{to_plugin_name(str(code.absolute()))}.yml"


def _can_load(file: Path) -> bool:
    """Return whether the file is a scenario. A plugin may keep its own data under that name."""
    from swarmlab.sim import load_scenario

    if not file.is_file():
        return False
    try:
        load_scenario(file)
    except api.InvalidSpec:
        return False
    return True


def _is_same_file(file: Path, workload: str) -> bool:
    other = path_of(workload)
    return other is not None and other.samefile(file)
