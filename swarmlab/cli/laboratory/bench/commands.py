"""The benchmarks: each prints a JSON object with parameters, `seconds_total` and its parts, and `peak_rss_bytes`."""

import argparse
import shutil
import sys
from collections.abc import Callable, Mapping
from typing import Any

from msgspec.structs import replace

from swarmlab.cli.output.formats import show_data
from swarmlab.cli.parser import call_with_flags
from swarmlab.cli.run.arguments import shadow_names
from swarmlab.formats.notation.errors import CommandError, UsageError
from swarmlab.framework.process.resources import read_peak_memory


def _call[R](benchmark: Callable[..., R], options: argparse.Namespace, **more: object) -> R:
    """Call a benchmark with its flags and `more`.

    Raises:
        CommandError: It could not do its work, for example because some tasks were not placed.
    """
    try:
        return call_with_flags(benchmark, options, **more)
    except RuntimeError as error:
        raise CommandError(str(error)) from error


def scheduler(options: argparse.Namespace) -> None:
    """Measure scheduling decisions and their commit."""
    if options.one_off and options.services is not None:
        raise UsageError("--one-off and --services cannot be combined")
    if options.distinct and not options.one_off:
        raise UsageError("--distinct needs --one-off")
    if (
        options.own_process
        and not options.all_hooks
        and not any(".py" in each or "/" in each for each in (options.strategy or "", *options.plugin))
    ):
        raise UsageError(
            "--own-process needs --all-hooks or a --strategy or --plugin from a file; built-in ones run in the manager"
        )
    from swarmlab.studies.bench import scheduler_bench

    result = _call(scheduler_bench, options, services=0 if options.one_off else options.services or 1)
    show_result({"bench": "scheduler", **result}, options.output)


def solving(options: argparse.Namespace) -> None:
    """Measure decisions with and without a running solver."""
    from swarmlab.studies.bench.solver_load import solving_bench

    show_result({"bench": "solving", **_call(solving_bench, options)}, options.output)


def shadow(options: argparse.Namespace) -> None:
    """Measure decisions with and without shadow strategies."""
    from swarmlab.studies.bench.shadow import ShadowBench, shadow_bench

    bench = _call(ShadowBench, options, strategies=shadow_names(options.shadow) or None)
    show_result({"bench": "shadow", **shadow_bench(bench)}, options.output)


def rebalance(options: argparse.Namespace) -> None:
    """Measure the planning of moves."""
    nodes, empty = options.nodes or 1000, options.empty or 0
    if empty >= nodes:
        raise UsageError(f"--empty: {empty}, wanted: less than {nodes}, the number of --nodes")
    from swarmlab.studies.bench import rebalance_bench

    show_result({"bench": "rebalance", **_call(rebalance_bench, options)}, options.output)


async def scrape(options: argparse.Namespace) -> None:
    """Measure scrapes, and decisions with and without them."""
    from swarmlab.studies.bench.scrape import scrape_bench

    show_result({"bench": "scrape", **await _call(scrape_bench, options)}, options.output)


async def pages(options: argparse.Namespace) -> None:
    """Measure decisions while pages are open in browsers."""
    from swarmlab.studies.bench.pages import pages_bench

    show_result({"bench": "pages", **await _call(pages_bench, options)}, options.output)


async def decisions(options: argparse.Namespace) -> None:
    """Measure decisions while clients use a published port, and while others use Docker's API."""
    from swarmlab.studies.bench.decisions import DecisionsBench, decisions_bench
    from swarmlab.studies.bench.ports.request_bench import require_uvloop

    require_uvloop()
    result = await decisions_bench(_call(DecisionsBench, options), progress_printer(options))
    show_result({"bench": "decisions", **result}, options.output)


async def start(options: argparse.Namespace) -> None:
    """Measure the start of a service, and of as many tasks with the runtime alone."""
    from swarmlab.cli.laboratory.bench.start import StartBench, measure

    show_result(await measure(_call(StartBench, options), progress_printer(options)), options.output)


async def raft(options: argparse.Namespace) -> None:
    """Measure the throughput of the Raft group, and the loss of its leader."""
    from swarmlab.studies.bench.raft import RaftBench, raft_bench

    if not options.kill_leader:
        for flag in ("kills", "workers", "tasks"):
            if getattr(options, flag) is not None:
                raise UsageError(f"--{flag} needs --kill-leader")
    kills = (options.kills or 1) if options.kill_leader else 0
    bench = _call(RaftBench, options, tick_ms=options.tick, kills=kills)
    if bench.kills and bench.managers < 3:
        raise UsageError(f"--kill-leader: {bench.managers} managers, wanted: at least 3, so that a majority remains")
    show_result(await raft_bench(bench, progress_printer(options)), options.output)


async def live(options: argparse.Namespace) -> None:
    """Measure the start of tasks on many workers, and the idle manager."""
    from swarmlab.studies.bench.live import LiveBench, live_bench

    bench = _call(LiveBench, options)
    if bench.services > bench.tasks:
        raise UsageError(f"--services: {bench.services}, wanted: at most {bench.tasks}, the number of --tasks")
    bench = replace(bench, processes=min(bench.processes, bench.workers))
    show_result(await live_bench(bench, progress_printer(options)), options.output)


async def requests(options: argparse.Namespace) -> None:
    """Measure requests to a published port while tasks move, are updated and are lost."""
    from swarmlab.studies.bench.ports import hosts_bench, request_bench

    known: tuple[str, ...] = hosts_bench.EVENTS if options.hosts else request_bench.EVENTS
    if options.earlier:
        if not options.hosts or not shutil.which(options.earlier):
            raise UsageError(f"--earlier: {options.earlier!r}, wanted: the path of a program, and --hosts")
        known = (hosts_bench.UPGRADE, *known)
    events = tuple(options.events.split(",")) if options.events else known
    for event in events:
        if event not in known:
            more = f"; {event} needs --hosts and --earlier" if event == hosts_bench.UPGRADE else ""
            raise UsageError(f"--events: {event!r}, wanted: some of {','.join(known)}{more}")
    if options.earlier and events[0] != hosts_bench.UPGRADE:
        raise UsageError(f"--events: {options.events!r}, wanted with --earlier: {hosts_bench.UPGRADE} as the first one")
    if options.hosts and options.workers is not None:
        raise UsageError("--workers: there are three with --hosts")
    request_bench.require_uvloop()
    if options.hosts:
        bench = _call(hosts_bench.HostsBench, options, events=events)
        result = await hosts_bench.hosts_bench(bench, progress_printer(options))
    else:
        result = await request_bench.request_bench(
            _call(request_bench.RequestBench, options, events=events), progress_printer(options)
        )
    show_result({"bench": "requests", **result}, options.output)


def overlay(options: argparse.Namespace) -> None:
    """Measure traffic over overlay networks, and the times that changes take."""
    from swarmlab.studies.bench.overlay import CASES, OverlayBench, overlay_bench

    cases = tuple(options.cases.split(",")) if options.cases else CASES
    for case in cases:
        if case not in CASES:
            raise UsageError(f"--cases: {case!r}, wanted: some of {','.join(CASES)}")
    bench = _call(OverlayBench, options, cases=cases)
    result = _call(overlay_bench, options, bench=bench, progress=progress_printer(options))
    show_result({"bench": "overlay", **result}, options.output)


def progress_printer(options: argparse.Namespace) -> Callable[[str], None]:
    """Return a function that prints a step on standard error, and nothing with -q."""
    return lambda text: None if options.quiet else print(text, file=sys.stderr, flush=True)


def show_result(result: Mapping[str, Any], output: str) -> None:
    """Print a result; add `peak_rss_bytes` of this process if it is missing."""
    found = dict(result)
    found.setdefault("peak_rss_bytes", read_peak_memory())
    if not show_data(found, found, output):
        width = max(map(len, found))
        for name, value in found.items():
            print(f"{name:<{width}}  {value}")
