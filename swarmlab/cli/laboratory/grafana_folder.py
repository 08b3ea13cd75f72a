"""`--grafana`: stores a run where docker-compose.monitoring.yml imports it, and prints the link to its dashboard."""

import os
import shlex
from collections.abc import Iterable, Mapping
from pathlib import Path
from typing import TYPE_CHECKING
from urllib.parse import urlencode

from swarmlab import api
from swarmlab.cli.laboratory.shipped_files import read_shipped_files
from swarmlab.cli.output.formats import print_line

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


def _find_home() -> Path:
    """Return the relative path of the nearest folder of this git repository with the Compose file, or else "."."""
    here = Path.cwd()
    folders = [here, *here.parents]
    depth = next((up for up, folder in enumerate(folders) if (folder / ".git").exists()), 0)
    return next((Path(*[".."] * up) for up in range(depth + 1) if (folders[up] / COMPOSE_FILE).exists()), Path())


def prepare_folder() -> None:
    """Write the Compose file and what it mounts, as far as they are missing.

    Raises:
        StateError: A file cannot be written, or the folder `grafana` belongs to something else.
    """
    try:
        home = _find_home()
        shipped = {home / path: data for path, data in read_shipped_files(*_SHIPPED)}
        if not (home / COMPOSE_FILE).exists():
            for path in sorted(_FOLDER.rglob("*")):
                if path.is_file() and RUNS not in path.parents and path.read_bytes() != shipped.get(path):
                    raise api.StateError(
                        f"--grafana: {path} is not from this version of swarmlab, wanted: a working directory with "
                        f"{COMPOSE_FILE}, or without a directory {_FOLDER}"
                    )
        for folder in sorted({home / RUNS, *(parent for path in shipped for parent in path.parents)}):
            if not folder.is_dir():
                folder.mkdir()
                folder.chmod(_READABLE | 0o111)
        missing = [path for path in shipped if not path.exists()]
        for path in missing:
            write_lines(path, [shipped[path].decode()], _READABLE)
        _open_to_containers(home, shipped)
        other = [str(path) for path, data in shipped.items() if path != home / _EDITABLE and path.read_bytes() != data]
    except OSError as error:
        raise api.StateError(f"--grafana: {error.filename}: {error.strerror}") from error
    if COMPOSE_FILE in missing:
        print_line(f"Note: {COMPOSE_FILE} and the directory {_FOLDER} are new in this directory", error=True)
    if other:
        note = "differ from those of this version, and were kept; delete them, and --grafana writes new ones"
        print_line(f"Note: the files {', '.join(other)} {note}", error=True)


def _open_to_containers(home: Path, shipped: Mapping[Path, bytes]) -> None:
    """Let other users read what Compose mounts, as in a clone with the umask 027. Raises OSError.

    A file with content of the user may hold a password, so then nothing changes, and a note has the command.
    """
    mounts = sorted(
        {home / RUNS, *(path for file in shipped for path in file.parents if path.parent == home / _FOLDER)}
    )
    paths = [path for mount in mounts for path in (mount, *mount.rglob("[!.]*")) if not path.is_symlink()]
    needed = {path: 0o055 if path.is_dir() else 0o044 for path in paths}
    closed = [path for path, bits in needed.items() if path.stat().st_mode & bits != bits]
    if not closed:
        return
    files = [path for path in paths if path.is_file() and path.suffix != ".om"]
    is_public = all(path in shipped and path.read_bytes() == shipped[path] for path in files)
    if is_public and all(path.stat().st_uid == os.geteuid() for path in closed):
        for path in closed:
            path.chmod(path.stat().st_mode | needed[path])
        print_line(
            f"Note: the files in {home / _FOLDER} that the containers mount are now readable for all", error=True
        )
    else:
        command = shlex.join(["chmod", "-R", "go+rX", *map(str, mounts)])
        print_line(f"Note: the containers run as other users, and cannot read {closed[0]}; type: {command}", error=True)


def store_run(run: "RunSeries") -> None:
    """Store a run with a unique name. Raises StateError."""
    path = _find_home() / RUNS / f"{run.name}.om"
    try:
        write_lines(path, run.lines(), _READABLE)
    except OSError as error:
        raise api.StateError(f"--grafana: {path}: {error.strerror}") from error


def print_link(run: "RunSeries", output: str) -> None:
    """Print the link to a stored run; on standard error if the `output` is for programs."""
    start, end = run.time_range
    dashboard = JOB_DASHBOARD if run.has_jobs else DASHBOARD
    link = f"{dashboard}?{urlencode({'var-run': run.name, 'from': 1000 * start, 'to': 1000 * end})}"
    for line in (f"Grafana: {link}", f"If it is not running: docker compose -f {_find_home() / COMPOSE_FILE} up"):
        print_line(line, error=output not in ("table", "wide"))


def write_lines(path: Path, lines: Iterable[str], mode: int | None = None) -> None:
    """Write a file, which gets its name when it is complete: it may be imported at once. Raises OSError."""
    fresh = path.with_name(f".{path.name}.new")
    try:
        with fresh.open("w", encoding="utf-8") as file:
            file.writelines(lines)
        if mode is not None:
            fresh.chmod(mode)
        fresh.replace(path)
    finally:
        fresh.unlink(missing_ok=True)
