"""Flags for Prometheus and Grafana that `ab` and `sim run` share."""

import argparse
import re
import time
from datetime import UTC, datetime
from typing import TYPE_CHECKING

from swarmlab.cli.parser import Parser
from swarmlab.formats.notation.errors import UsageError
from swarmlab.formats.notation.key_values import labels

if TYPE_CHECKING:
    from swarmlab.laboratory.reports.run_series import RunSeries

#: Prometheus has the samples of up to three hours in no block yet. It drops those before the end of an imported run.
_HEAD_SECONDS = 3 * 3600
_DAY = 86_400


def add_grafana(parser: Parser) -> None:
    """Add `--grafana`."""
    parser.switch(
        "--grafana", "save the run in grafana/runs for the Docker Compose monitoring stack, and print its Grafana link"
    )


def export_labels(options: argparse.Namespace, *reserved: str) -> dict[str, str]:
    """Return the labels of `--export-label`. Raises UsageError for a name that is not valid, or is `reserved`."""
    found = labels("--export-label", options.export_label)
    for name in found:
        if not re.fullmatch(r"(?!__)[A-Za-z_][A-Za-z0-9_]*", name):
            raise UsageError(f"--export-label: {name!r}, wanted: a name of letters, digits and _, such as team")
        if name in reserved:
            raise UsageError(f"--export-label: {name!r} tells the arms of this run apart, wanted: another name")
    return found


def add_export_start(parser: Parser, flag: str) -> None:
    """Add `--export-start`, for the file of this flag."""
    parser.value(
        "--export-start",
        "TIME",
        f"with {flag}: start time of the run in the file (default: it ends at the last midnight UTC that is at least "
        "3h ago)",
        _parse_start,
    )


def _parse_start(text: str) -> datetime:
    """Parse an ISO 8601 time, UTC if it has no time zone. Raises ValueError, also if no run can start so late."""
    try:
        start = datetime.fromisoformat(text)
    except ValueError:
        raise ValueError(f"{text!r}, wanted: a time such as 2026-01-31T12:00:00Z") from None
    if start.tzinfo is None:
        start = start.replace(tzinfo=UTC)
    if start.timestamp() > _find_latest_end():
        raise ValueError(f"{text!r}, wanted: a time at least three hours ago, or Prometheus would lose its own samples")
    return start


def _find_latest_end() -> int:
    return int(time.time()) - _HEAD_SECONDS


def set_export_time(run: RunSeries, start: datetime | None) -> None:
    """Let a run begin at `start`, or else end at a midnight that the default retention of Prometheus covers.

    Raises:
        UsageError: It would end less than three hours ago.
    """
    latest_end = _find_latest_end()
    if start is None:
        run.shift_to(latest_end // _DAY * _DAY - run.shown_seconds)
        return
    run.shift_to(start.timestamp())
    _, end = run.time_range
    if end > latest_end:
        raise UsageError(
            f"--export-start: the run would end at {_format_time(end)}, and Prometheus would lose its own samples; "
            f"wanted: an end at least three hours ago, so omit the flag or start by "
            f"{_format_time(latest_end - run.shown_seconds)}"
        )


def print_time_range(run: RunSeries) -> None:
    """Print the time range of an exported run on standard error."""
    from swarmlab.cli.output.formats import print_line  # `--help` must not wait for it.

    start, end = map(_format_time, run.time_range)
    print_line(f"Exported time range: {start} to {end}", error=True)


def _format_time(seconds: int) -> str:
    return time.strftime("%Y-%m-%dT%H:%M:%SZ", time.gmtime(seconds))
