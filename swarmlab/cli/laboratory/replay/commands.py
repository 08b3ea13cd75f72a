"""`replay`: repeats the decisions of a recording, or simulates another strategy."""

import argparse
import time
from importlib.metadata import version
from operator import itemgetter
from pathlib import Path
from typing import TYPE_CHECKING

from swarmlab import api
from swarmlab.cli.exit_codes import Exit
from swarmlab.cli.laboratory.scene_page import refuse_format, show_page, wants_page
from swarmlab.cli.output.formats import format_instant, print_line, show, show_data
from swarmlab.cli.output.table import Column
from swarmlab.cli.run.arguments import shadow_names
from swarmlab.cli.shadow.commands import show_shadows
from swarmlab.formats.notation.errors import InvalidInput
from swarmlab.formats.notation.key_values import labels
from swarmlab.framework.file_presence import describe_missing
from swarmlab.laboratory.experiment.execution.output_paths import check_outputs

if TYPE_CHECKING:
    from swarmlab.laboratory.experiment.replay import DecisionDifference, PlacementCount, ReplayResult

#: Maximum number of differences, and of pairs of service and node, in a table.
_SHOWN, _PLACES = 20, 40


def replay(options: argparse.Namespace) -> int:
    """Repeat the decisions and compare the placements."""
    path = Path(options.file)
    if not path.exists():
        raise api.NotFound(f"{describe_missing(path)}: {path}")
    if options.html:
        check_outputs([("--html", Path(options.html))], lambda: [path])
    if wants_page(options):
        refuse_format(options)
        return _play(path, options)
    if options.strategy or options.queue:
        return _otherwise(path, options)
    if options.shadow:
        return _beside(path, options)
    from swarmlab.edges.recording_file import frames_of
    from swarmlab.laboratory.experiment.replay import replay as replay_frames

    found = replay_frames(frames_of(path))
    if found.unasked and not found.placements:
        raise InvalidInput(f"{path} has no times of decisions, only their results; use it with --strategy")
    if not show_data((f"{row.service}/{row.node}" for row in found.rows), found, options.output):
        _show(found, options.output)
    return Exit.OK if found.identical else Exit.ERROR


def _play(path: Path, options: argparse.Namespace) -> int:
    """Show the recording as a page, beside simulations of the other strategies."""
    from msgspec.structs import replace

    from swarmlab.control_plane.recording.frames import Gap, RecordingEnd
    from swarmlab.edges.recording_file import frames_of
    from swarmlab.laboratory.reports.replay_scenes import ReplayArm, replay_scene
    from swarmlab.plugin_host.discovery.registry import parse_choice

    arms = [ReplayArm(choice.name, choice.parameters) for choice in map(parse_choice, shadow_names(options.shadow))]
    if options.strategy or options.queue:
        arms.append(ReplayArm(options.strategy or "", labels("--set", options.set), options.queue or ""))
    scene, faults = replay_scene(lambda: frames_of(path), arms)
    missed, is_whole = 0, False
    for frame in frames_of(path):
        missed += frame.commits if isinstance(frame, Gap) else 0
        is_whole = isinstance(frame, RecordingEnd)
    gaps = _describe_gaps(missed, is_whole=is_whole)
    for note in (*gaps, *faults):
        print_line(f"note: {note}", error=True)
    return show_page(replace(scene, notes=[f"{gap.capitalize()}." for gap in gaps]), options)


def _describe_gaps(missed: int, *, is_whole: bool) -> list[str]:
    """Return the notes about what a recording lacks."""
    notes = [f"{missed} commits are missing: the recording was written too slowly"] if missed else []
    return notes if is_whole else [*notes, "the recording is truncated; its complete part was replayed"]


def _beside(path: Path, options: argparse.Namespace) -> int:
    """Compare each decision with those of other strategies."""
    from swarmlab.control_plane.recording.shadow_comparison import ShadowComparison, ShadowStatistics
    from swarmlab.edges.recording_file import frames_of

    names = shadow_names(options.shadow)
    shadow, accounts = ShadowComparison(names, time.process_time), ShadowStatistics(names)
    for frame in frames_of(path):
        for record in shadow.process_frame(frame):
            accounts.process_record(record.name, record.fields)
    show_shadows(accounts.summaries, options.output)
    return Exit.ERROR if any(one.error for one in accounts.summaries) else Exit.OK


def _otherwise(path: Path, options: argparse.Namespace) -> int:
    """Simulate the recorded time with another strategy."""
    from swarmlab.edges.recording_file import frames_of
    from swarmlab.laboratory.experiment.counterfactual import compute_counterfactual

    found = compute_counterfactual(
        lambda: frames_of(path), options.strategy or "", labels("--set", options.set), options.queue or ""
    )
    runs = (found.recorded, found.model, found.other)
    names = ("RECORDED", f"MODEL OF {found.model.name}", found.other.name)
    rows = [
        ("placements", *(str(one.placements) for one in runs)),
        ("of them moves", *(str(one.moves) for one in runs)),
        *([("preempted tasks", *(str(one.preempted) for one in runs))] if any(one.queue for one in runs) else []),
        ("wait p50", *(f"{one.wait_p50:.2f}s" for one in runs)),
        ("wait p99", *(f"{one.wait_p99:.2f}s" for one in runs)),
        ("pending at the end", *(str(one.waiting) for one in runs)),
        ("nodes in use", *(f"{one.nodes_used:.1f}" for one in runs)),
        *(
            (f"imbalance, {load}", *(f"{one.imbalance[load]:.2f}" for one in runs))
            for load in ("tasks", "cpu", "memory")
        ),
    ]
    places = sorted({(service, node) for one in runs for service in one.tasks for node in one.tasks[service]})
    shown = places if options.output == "wide" or len(places) <= _PLACES else []
    rows += [
        (f"{service} on {node}", *(str(one.tasks.get(service, {}).get(node, 0)) for one in runs))
        for service, node in shown
    ]
    if show_data(map(itemgetter(0), rows), found, options.output):
        return Exit.OK
    columns: list[Column[tuple[str, ...]]] = [Column(name, itemgetter(at)) for at, name in enumerate(("", *names))]
    show(rows, columns, output=options.output)
    if len(shown) < len(places):
        print(f"-o wide shows the tasks of each service on each node at the end: {len(places)} rows")
    for note in found.notes:
        print_line(f"note: {note}", error=True)
    return Exit.OK


def _show(found: ReplayResult, output: str) -> None:
    rows: list[Column[PlacementCount]] = [
        Column("SERVICE", lambda row: row.service),
        Column("NODE", lambda row: row.node),
        Column("RECORDED", lambda row: str(row.recorded)),
        Column("REPLAYED", lambda row: str(row.replayed)),
        Column("SAME", lambda row: str(row.same)),
    ]
    show(found.rows, rows, output=output)
    if found.differences:
        print()
        columns: list[Column[DecisionDifference]] = [
            Column("AT", lambda one: format_instant(one.at)),
            Column("VERSION", lambda one: str(one.version), wide=True),
            Column("TASK", lambda one: f"{one.service}.{one.slot or one.task}" if one.task else one.service),
            Column("WHAT", lambda one: one.what),
            Column("RECORDED", lambda one: one.recorded or "-"),
            Column("REPLAYED", lambda one: one.replayed or "-"),
        ]
        show(found.differences[:_SHOWN], columns, output=output)
        if len(found.differences) > _SHOWN:
            print(f"... and {len(found.differences) - _SHOWN} more; -o json shows all")
    print()
    span = api.format_duration(round(found.seconds) * api.SECOND)
    moves = f", {found.same_moves} of {found.moves} planned moves" if found.moves else ""
    if found.job_decisions:
        moves += f", {found.same_job_decisions} of {found.job_decisions} starts and preemptions"
    print(f"{found.strategy}, {span}: {found.same} of {found.placements} placements{moves} are the same")
    notes = []
    if found.differences and found.release not in ("", own := version("swarmlab")):
        notes.append(
            f"swarmlab {found.release} made the recording, and this is {own}: see the changelog for changed decisions"
        )
    if found.unasked:
        notes.append(f"{found.unasked} other placements were decided before the recording, or in a gap of it")
    notes += _describe_gaps(found.missed, is_whole=found.whole)
    for note in (*notes, *found.faults):
        print_line(f"note: {note}", error=True)
