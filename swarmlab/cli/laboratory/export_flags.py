"""Flags for Prometheus and Grafana that `ab` and `sim run` share."""

import argparse
import re

from swarmlab.cli.parser import Parser
from swarmlab.formats.notation.errors import UsageError
from swarmlab.formats.notation.key_values import labels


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
