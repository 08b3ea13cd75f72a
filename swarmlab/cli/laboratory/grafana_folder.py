"""`--grafana`: stores a run where docker-compose.monitoring.yml imports it, and prints the link to its dashboard."""

import json
import os
import shlex
from collections.abc import Iterable
from pathlib import Path
from typing import TYPE_CHECKING
from urllib.parse import urlencode

from swarmlab import api
from swarmlab.cli.laboratory.shipped_files import read_shipped_files
from swarmlab.cli.output.formats import print_line
from swarmlab.edges.directories import READABLE, create_directory

if TYPE_CHECKING:
    from swarmlab.laboratory.reports.run_series import RunSeries

COMPOSE_FILE = Path("docker-compose.monitoring.yml")
_FOLDER = Path("grafana")
RUNS = _FOLDER / "runs"
DASHBOARD = "http://localhost:3000/d/swarmlab-compare"
JOB_DASHBOARD = "http://localhost:3000/d/swarmlab-queues"
#: The Compose file and the files that it mounts, as part of the package.
_SHIPPED = (str(COMPOSE_FILE), "grafana/dashboards", "grafana/prometheus", "grafana/provisioning")
#: Mode of files: the containers read them as other users.
_READABLE = 0o644
#: Users add their clusters to this one.
_EDITABLE = _FOLDER / "prometheus" / "prometheus.yml"
#: First line of a Compose file that only includes that of the store.
_SHORTCUT = "# Written by swarmlab --grafana. It starts the Compose file that all your directories share.\n"


def find_store() -> Path:
    """Return this user's directory with the Compose file, the dashboards and the runs. The Compose file names it too.

    It is not below ~/.local/share, since Docker would create missing parents as root.
    """
    return Path(os.environ.get("XDG_DATA_HOME") or Path.home()).absolute() / ".swarmlab-monitoring"


def _find_project() -> Path:
    """Return the nearest folder of this git repository with a Compose file, or else the working directory."""
    here = Path.cwd()
    folders = [here, *here.parents]
    depth = next((up for up, folder in enumerate(folders) if (folder / ".git").exists()), 0)
    return next((folder for folder in folders[: depth + 1] if (folder / COMPOSE_FILE).exists()), here)


def prepare_folder() -> None:
    """Bring the store up to date, and copy the project's runs into it. Raises StateError."""
    try:
        store, project = find_store(), _find_project()
        create_directory(store)
        create_directory(store / RUNS, READABLE)
        for path, data in read_shipped_files(*_SHIPPED):
            if path != _EDITABLE or not (store / path).exists():
                create_directory(store / path.parent, READABLE)
                write_lines(store / path, [data.decode()], _READABLE)
        for path in (project / RUNS).glob("*.om"):
            if not (store / RUNS / path.name).exists():
                _copy_run(path, store)
        _write_shortcut(project / COMPOSE_FILE, store / COMPOSE_FILE)
    except OSError as error:
        raise api.StateError(f"--grafana: {error.filename}: {error.strerror}") from error


def _write_shortcut(path: Path, target: Path) -> None:
    """Let the Compose command work without a path. A Compose file of a clone, or of the user, stays."""
    text = path.read_text(encoding="utf-8", errors="replace") if path.exists() else _SHORTCUT
    if not text.startswith(_SHORTCUT):
        if target.parent.name not in text:
            print_line(f"Note: {path} shows no runs of other directories; use: {write_compose_command()}", error=True)
    elif os.access(path.parent, os.W_OK):
        included = json.dumps(str(target).replace("$", "$$"), ensure_ascii=False)
        write_lines(path, [_SHORTCUT, "name: swarmlab-monitoring\n", f"include: [{included}]\n"])


def _copy_run(path: Path, folder: Path) -> None:
    with path.open(encoding="utf-8", errors="surrogateescape") as lines:
        write_lines(folder / RUNS / path.name, lines, _READABLE)


def store_run(run: "RunSeries") -> None:
    """Store a run with a unique name. Raises StateError."""
    path = find_store() / RUNS / f"{run.name}.om"
    try:
        write_lines(path, run.lines(), _READABLE)
        # The project's Compose file misses the store under sudo, or if an earlier release wrote it.
        project = _find_project()
        if os.access(project / RUNS, os.W_OK):
            _copy_run(path, project)
    except OSError as error:
        raise api.StateError(f"--grafana: {path}: {error.strerror}") from error


def write_compose_command() -> str:
    """Return the command that starts Prometheus and Grafana from any directory."""
    return shlex.join(["docker", "compose", "-f", str(find_store() / COMPOSE_FILE), "up"])


def print_link(run: "RunSeries", output: str) -> None:
    """Print the link to a stored run; on standard error if the `output` is for programs."""
    start, end = run.time_range
    dashboard = JOB_DASHBOARD if run.has_jobs else DASHBOARD
    link = f"{dashboard}?{urlencode({'var-run': run.name, 'from': 1000 * start, 'to': 1000 * end})}"
    for line in (f"Grafana: {link}", f"If it is not running: {write_compose_command()}"):
        print_line(line, error=output not in ("table", "wide"))


def write_lines(path: Path, lines: Iterable[str], mode: int | None = None) -> None:
    """Write a file, which gets its name when it is complete: it may be imported at once. Raises OSError."""
    fresh = path.with_name(f".{path.name}.{os.getpid()}.new")
    try:
        with fresh.open("w", encoding="utf-8", errors="surrogateescape") as file:
            file.writelines(lines)
        if mode is not None:
            fresh.chmod(mode)
        fresh.replace(path)
    finally:
        fresh.unlink(missing_ok=True)
