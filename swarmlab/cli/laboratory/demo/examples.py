"""`demo examples`: writes the examples of the manual, for users who have no clone of the repository."""

import argparse
from pathlib import Path

from swarmlab import api
from swarmlab.cli.laboratory.grafana_folder import prepare_folder, write_compose_command
from swarmlab.cli.laboratory.shipped_files import read_shipped_files
from swarmlab.cli.output.formats import print_line
from swarmlab.framework.output_files import write_output


def examples(options: argparse.Namespace) -> None:
    """Write the examples that are missing, and name those that differ. Raises StateError."""
    folder = Path(options.folder)
    written = 0
    try:
        for name, data in read_shipped_files("examples"):
            path = folder / name.relative_to("examples")
            if not path.exists():
                path.parent.mkdir(parents=True, exist_ok=True)
                write_output(path, data, compress=False)
                written += 1
            elif path.read_bytes() != data:
                print_line(
                    f"Note: {path} differs from the example of this version, and was not overwritten", error=True
                )
    except OSError as error:
        raise api.StateError(
            f"{error.filename or folder}: {error.strerror}, wanted: a directory for the examples"
        ) from error
    print_line(f"files written to {folder}: {written}")
    if options.grafana:
        prepare_folder()
        print_line(f"Start Grafana with: {write_compose_command()}")
