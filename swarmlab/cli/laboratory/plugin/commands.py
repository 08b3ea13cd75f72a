"""The plugin commands. Those for plugin authors need no cluster."""

import argparse
import importlib.util
import os
import subprocess
import sys
from collections.abc import Callable, Sequence
from contextlib import AbstractContextManager, suppress
from pathlib import Path
from typing import TYPE_CHECKING, Any

from msgspec.structs import replace

from swarmlab import api
from swarmlab.cli.connection.client import Client, connect, is_kube
from swarmlab.cli.connection.paths import socket_path
from swarmlab.cli.exit_codes import Exit, Unreachable
from swarmlab.cli.node.policy_warnings import NOT_LOADED_ON, describe_failed_reloads
from swarmlab.cli.output.formats import print_line, show, show_data, show_names
from swarmlab.cli.output.table import Column
from swarmlab.cli.parser import limits_of
from swarmlab.cli.strategy.commands import user_at_host
from swarmlab.formats.notation.errors import CommandError, InvalidInput
from swarmlab.formats.notation.key_values import labels
from swarmlab.framework.file_presence import describe_missing, may_exist
from swarmlab.framework.output_files import write_together
from swarmlab.framework.output_lock import make_output_directory
from swarmlab.laboratory.experiment.runs import OWN_FILES, CandidateLimits

if TYPE_CHECKING:
    from swarmlab.plugin_host.discovery.loading import Catalog
    from swarmlab.testing import Report
    from swarmlab.testing.hook_calls import HookCall

COLUMNS: tuple[Column[api.PluginInfo], ...] = (
    Column("NAME", lambda row: row.name),
    Column("KIND", lambda row: row.kind),
    Column("IN USE", lambda row: "yes" if row.in_use else ""),
    Column("STATE", lambda row: state_of(row), fold=True),
    Column("HOOKS", lambda row: ", ".join(row.hooks), fold=True, wide=True),
    Column("API", lambda row: row.api),
    Column("ORIGIN", lambda row: row.origin),
    Column("ERROR", lambda row: row.error or "; ".join(one.error for one in row.faults), fold=True),
)
_WORDS = {"closed": "fails", "open": "paused", "half-open": "retried"}


def state_of(row: api.PluginInfo) -> str:
    """Return the hooks that fail, with their number of errors; "ok" for none; empty if the plugin is not in use."""
    if row.disabled_by:
        return "disabled"
    if row.error.startswith(NOT_LOADED_ON):
        return row.error.partition(": ")[0]
    if row.in_use and row.error:
        return "not loaded"
    if row.faults:
        return ", ".join(f"{one.hook} {_WORDS[one.state]} ({one.faults})" for one in row.faults)
    return "ok" if row.in_use else ""


async def ls(options: argparse.Namespace) -> None:
    """List the strategies and plugins of the cluster; without a cluster, those that are installed."""
    rows = await _rows(options)
    if options.quiet:
        show_names(row.name for row in rows)
    else:
        show(rows, COLUMNS, output=options.output)
        for row in rows if options.output in ("table", "wide") else ():
            for note in row.notes:
                print_line(f"Note: {row.name}: {note}", error=True)


async def reload(options: argparse.Namespace) -> None:
    """Reload plugins from their files."""
    async with connect(options) as client:
        show_names(await client.reload_plugin(options.name, by=user_at_host()))


async def disable(options: argparse.Namespace) -> None:
    """Stop calling a plugin, in the whole cluster."""
    async with connect(options) as client:
        await client.disable_plugin(options.name, by=user_at_host())
        await _show_change(client, options.name)


async def enable(options: argparse.Namespace) -> None:
    """Call a disabled plugin again."""
    async with connect(options) as client:
        await client.enable_plugin(options.name)
        await _show_change(client, options.name)


async def _show_change(client: Client, name: str) -> None:
    """Print the name of a changed plugin, and a warning if the change could not be stored."""
    show_names([name])
    if error_text := (await client.rebalance_status()).storage_error:
        print_line(f"Warning: this holds only for this 'swarmlab attach', until it ends: {error_text}", error=True)


def new(options: argparse.Namespace) -> None:
    """Write the files of a new plugin, and print its A/B test. Raises CommandError if one of its code exists."""
    from swarmlab.testing.skeleton import skeleton, write_ab_command

    files = skeleton(options.name, options.kind, package=options.package)
    *_, workload = files
    command = write_ab_command(options.kind, list(files))
    keeps_workload = bool(command) and Path(workload).exists()
    if keeps_workload:
        del files[workload]
    for path in files:
        if Path(path).exists():
            raise CommandError(f"{path} exists already", Exit.CONFLICT)
    with write_together() as group:
        for path, text in files.items():
            make_output_directory(Path(path).parent)
            group.write(Path(path), text.encode())
    show_names(files)
    if keeps_workload:
        print_line(f"Note: {workload} exists already, so no example of a workload was written", error=True)
    if command:
        print_line("To A/B test it:", error=True)
        print_line(f"    {command}", error=True)


def check(options: argparse.Namespace) -> int:
    """Run the conformance suite; exit code 1 if a check fails."""
    from swarmlab.plugin_host.calls.circuit_breaker import LimitExceeded
    from swarmlab.testing import Report, Result

    with _open_catalog(options, limits_of(options)) as catalog:
        strategy, plugins, queue = _subject_with_queue(options, catalog)
        try:
            report = _run_checks(options, strategy, plugins, queue, catalog)
        except api.UnknownPlugin:
            raise
        except api.PluginError as error:
            check, promise = "loads", "it can be loaded and has the required functions"
            if isinstance(error, LimitExceeded):
                check, promise = "limits", "each call keeps the limits of time and memory"
            broken = Result(check=check, promise=promise, broken=str(error))
            report = Report(strategy=strategy, plugins=plugins, queue=queue, seed=options.seed or 0, results=(broken,))
    broken_checks = (result.check for result in report.results if result.broken and not result.allowed)
    if not show_data(broken_checks, report, options.output):
        print(report)
    return Exit.OK if report.passed else Exit.ERROR


def _run_checks(
    options: argparse.Namespace, strategy: str, plugins: Sequence[str], queue: str, catalog: Catalog
) -> Report:
    """Return the checks of placements, or with a queue those of jobs. A plugin for simulated jobs gets both."""
    from swarmlab.control_plane.virtual.move_obstacles import SETTING_PREFIX
    from swarmlab.plugin_host.host import Host
    from swarmlab.testing.conformance import CASES, conformance

    parameters = labels("--set", options.set)
    cases = CASES if options.cases is None else options.cases
    settings: dict[str, Any] = {"cases": cases, "seed": options.seed or 0, "catalog": catalog}
    workload, horizon = _read_workload(options), api.format_duration(options.horizon or api.Duration(0))
    if workload and queue:
        raise api.InvalidSpec(
            f"{queue} is a queue, whose checks have their own jobs; 'sim run --queue' runs it on yours"
        )
    if options.strict and queue:
        raise api.InvalidSpec(f"{queue} is a queue, whose checks are always strict, wanted: no --strict")
    own: dict[str, Any] = {
        "strict": bool(options.strict),
        "workload": workload,
        "cluster": options.cluster or "",
        "horizon": horizon,
    }
    of_code = {key: text for key, text in parameters.items() if not (workload and key.startswith(SETTING_PREFIX))}
    hooks = Host.load(strategy, plugins, of_code, catalog=catalog).hooks if plugins and not queue else None
    if not queue and not (hooks and (hooks.simulation_plugins or hooks.powers)):
        return conformance(strategy, plugins, parameters, allow=options.allow, **settings, **own)
    from swarmlab.testing.job_conformance import JOB_CHECKS, job_conformance

    allowed = [name for name in options.allow if queue or name in JOB_CHECKS]
    report = job_conformance(queue, strategy, plugins, of_code, allow=allowed, **settings)
    if queue:
        return report
    others = [name for name in options.allow if name not in allowed]
    placements = conformance(strategy, plugins, parameters, allow=others, **settings, **own)
    return replace(placements, results=(*placements.results, *report.results))


def test(options: argparse.Namespace) -> int:
    """Run pytest on the folder with this interpreter."""
    if not Path(options.path).exists():
        raise api.NotFound(f"{options.path}: {describe_missing(options.path, 'no such file or directory')}")
    if importlib.util.find_spec("pytest") is None:
        raise api.NotFound(f"pytest is not installed; run '{sys.executable} -m pip install pytest'")
    folder = Path(options.path)
    where, what = (folder, ".") if folder.is_dir() else (folder.parent, folder.name)
    words = [sys.executable, "-m", "pytest", "-q", what]
    # pytest would fail if its output were a closed pipe, so this process relays it.
    output = None if sys.stdout.isatty() else subprocess.PIPE
    with subprocess.Popen(words, cwd=where, stdout=output, errors="replace") as process:  # noqa: S603 - as asked
        for line in process.stdout or ():
            print(line, end="", flush=True)
    return Exit.OK if process.returncode == 0 else Exit.ERROR


def trace(options: argparse.Namespace) -> None:
    """Show each call of a hook on a small cluster, or in a run."""
    calls: list[HookCall] = []
    # The text appears at once, so that it has the calls before an error.
    on_call = _print_call if options.output in ("table", "wide") else calls.append
    with _open_catalog(options, OWN_FILES) as catalog:
        strategy, plugins, queue = _subject_with_queue(options, catalog)
        if queue:
            raise api.InvalidSpec(
                f"{queue} is a queue, and this command has no jobs; 'sim run --log' has its decisions"
            )
        _trace_calls(options, strategy, plugins, catalog, on_call)
    show_data((call.hook for call in calls), calls, options.output)


def _trace_calls(
    options: argparse.Namespace,
    strategy: str,
    plugins: Sequence[str],
    catalog: Catalog,
    on_call: Callable[[HookCall], None],
) -> None:
    from swarmlab.testing.hook_calls import draw_variation, trace_case, trace_hook_calls, trace_run

    parameters = labels("--set", options.set)
    if not (workload := _read_workload(options)):
        for call in trace_hook_calls(strategy, plugins, parameters, seed=options.seed, catalog=catalog):
            on_call(call)
        return
    from swarmlab.testing.sampled_run import create_run

    others = {"seed": options.seed or 0, "cluster": options.cluster or "", "horizon": options.horizon or 0}
    run = create_run(workload, strategy, plugins, parameters, **others)
    if options.vary:
        case, host = draw_variation(run, catalog)
        print_line(f"cluster: {case}", error=options.output not in ("table", "wide"))
        trace_case(case, host, on_call)
    else:
        trace_run(run, catalog, on_call)


def _print_call(call: HookCall) -> None:
    when = "" if call.seconds is None else f"at {api.format_duration(api.seconds(round(call.seconds, 1)))}: "
    print_line(when + (f"{call.hook} of {call.about}" if call.about else call.hook))
    print_line(f"  {call.plugin}: {call.answer}")


def _read_workload(options: argparse.Namespace) -> str:
    """Return the value of --scenario or --workload; empty without both. Raises InvalidInput, InvalidSpec."""
    if not options.scenario:
        return options.workload or ""
    if not Path(options.scenario).is_file():
        raise InvalidInput(f"{options.scenario}: {describe_missing(options.scenario)}")
    from swarmlab.sim import load_scenario

    load_scenario(Path(options.scenario))  # It says what a stack or another kind of file lacks.
    return str(options.scenario)


def _open_catalog(options: argparse.Namespace, limits: CandidateLimits) -> AbstractContextManager[Catalog]:
    """Return the catalog. What does not ship with swarmlab runs in one process for the whole command."""
    from swarmlab.laboratory.experiment.execution.candidate_process import are_built_in, open_catalog
    from swarmlab.laboratory.experiment.execution.fixed_inputs import InputSources, read_inputs
    from swarmlab.laboratory.experiment.runs import Run
    from swarmlab.plugin_host.discovery.loading import queue_specs

    names = [name for name in (options.subject, options.strategy, *queue_specs(options.queue or "")) if name]
    if (workload := options.scenario or options.workload) and are_built_in(names):  # Other catalogs are complete.
        names += read_inputs(InputSources.of(Run(workload=workload, strategy=""))).named_strategies
    return open_catalog(names, limits)


def _subject_with_queue(options: argparse.Namespace, catalog: Catalog) -> tuple[str, tuple[str, ...], str]:
    """Return the strategy, the plugins and the queue to check. The argument may be any of them."""
    from swarmlab.plugin import QUEUE_PREFIX
    from swarmlab.plugin_host.discovery.loading import is_file, is_strategy, load_plugin
    from swarmlab.plugin_host.hooks.hook_implementations import hooks_of

    subject, strategy, queue = options.subject, options.strategy or "spread", options.queue or ""
    if not subject:
        return strategy, (), queue
    if not queue:
        is_queue = f"{QUEUE_PREFIX}{subject}" in catalog.plugins and subject not in {
            *catalog.strategies,
            *catalog.plugins,
        }
        if is_file(subject) and not is_strategy(subject, catalog):
            with suppress(api.PluginError):  # The check "loads" reports it.
                is_queue = "swarmlab_schedule" in hooks_of(load_plugin(subject, catalog)[0])
        if is_queue:
            return strategy, (), subject
    return *_subject(options, catalog), queue


def _subject(options: argparse.Namespace, catalog: Catalog) -> tuple[str, tuple[str, ...]]:
    """Return the strategy and the plugins to use."""
    from swarmlab.plugin_host.discovery.loading import is_strategy, load_strategy_class
    from swarmlab.plugin_host.discovery.uncalled_hooks import inspect_hooks

    if is_strategy(options.subject, catalog):
        with suppress(api.PluginError):  # The check "loads" reports it.
            cls, origin = load_strategy_class(options.subject, catalog)
            if any(one.top_level_name == "swarmlab_power" for one in inspect_hooks(cls, origin).uncalled):
                return options.subject, (origin,)
        return options.subject, ()
    return options.strategy or "spread", (options.subject,)


def _mark_unloaded(row: api.PluginInfo, nodes: Sequence[api.Node]) -> api.PluginInfo:
    """Return a row of the leader, with the failed reloads of all managers."""
    failed = describe_failed_reloads(row, nodes)
    return replace(row, error="; ".join(failed)) if failed else row


async def _rows(options: argparse.Namespace) -> Sequence[api.PluginInfo]:
    named = options.socket or os.environ.get("SWARMLAB_SOCKET") or is_kube(options)
    if named or may_exist(socket_path()):
        try:
            async with connect(options) as client:
                nodes = await client.list_nodes()
                return [_mark_unloaded(row, nodes) for row in await client.plugins()]
        except Unreachable as error:
            if named:
                raise
            print(f"Warning: {error}; the list shows what is installed on this machine", file=sys.stderr)
    from swarmlab.plugin_host.discovery.listing import list_plugins
    from swarmlab.plugin_host.discovery.loading import load_installed

    return list_plugins(load_installed())
