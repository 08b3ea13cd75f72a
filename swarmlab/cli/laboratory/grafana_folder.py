"""`--grafana`: stores a run where docker-compose.monitoring.yml imports it, and prints the link to its dashboard."""

import errno
import hashlib
import os
import shlex
from collections.abc import Iterable, Mapping
from pathlib import Path
from typing import TYPE_CHECKING
from urllib.parse import urlencode

from swarmlab import api
from swarmlab.cli.laboratory.shipped_files import read_shipped_files
from swarmlab.cli.output.formats import print_line
from swarmlab.edges.directories import READABLE, create_directory
from swarmlab.framework.output_files import open_output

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
_STORE = ".swarmlab-monitoring"
#: Lists the digests of all files that were written to the store. A file with another one has been edited.
_DIGESTS = ".digests"


def find_store() -> Path:
    """Return this user's directory with the Compose file, the dashboards and the runs. The Compose file names it too.

    It is not below ~/.local/share, since Docker would create missing parents as root. Like Docker, it takes / for the
    home of a user without one.
    """
    home = Path("/", os.path.expanduser("~").removeprefix("~"))  # noqa: PTH111
    return Path(os.environ.get("XDG_DATA_HOME") or home).absolute() / _STORE


def _find_project() -> Path:
    """Return the nearest folder of this git repository with a Compose file, or else the working directory."""
    here = Path.cwd()
    folders = [here, *here.parents]
    depth = next((up for up, folder in enumerate(folders) if (folder / ".git").exists()), 0)
    return next((folder for folder in folders[: depth + 1] if (folder / COMPOSE_FILE).exists()), here)


def prepare_folder() -> None:
    """Write the Compose file and what it mounts to the project and to the store. No edit is overwritten.

    Raises:
        StateError: Neither can be written.
    """
    shipped = dict(read_shipped_files(*_SHIPPED))
    problems = []
    try:
        _prepare_project(shipped)
    except OSError as error:
        problems.append(f"{error.filename}: {error.strerror}")
    try:
        _prepare_store(shipped)
    except OSError as error:
        remedy = "to share runs between directories, set XDG_DATA_HOME to a directory of your own"
        problems.append(f"{error.filename}: {error.strerror}; {remedy}")
    if not _list_writable_folders():
        raise api.StateError(f"--grafana: {'; '.join(problems) or f'{RUNS} is not writable'}")
    for problem in problems:
        _print_note(f"--grafana skips {problem}")


def _prepare_project(shipped: Mapping[Path, bytes]) -> None:
    """Write the files that are missing. Raises OSError."""
    project = _find_project()
    is_new = not (project / COMPOSE_FILE).exists()
    if is_new and not (project / RUNS).exists() and _has_own_files(project, shipped):
        raise FileExistsError(errno.EEXIST, "it has files that are not from swarmlab", project / _FOLDER)
    create_directory(project / RUNS, READABLE)
    _write_files(project, shipped, replaceable=set())
    if is_new:
        _print_note(f"{COMPOSE_FILE} and the directory {_FOLDER} are new in this directory")
    if not _mounts_store(project):
        _print_note(
            f"{project / COMPOSE_FILE} shows no runs of other directories. Use the one in {find_store()}, "
            f"and repeat your edits there, such as those of {_EDITABLE}"
        )


def _prepare_store(shipped: Mapping[Path, bytes]) -> None:
    """Update the files that have no edits, and add the project's runs. Raises OSError."""
    store = find_store()
    create_directory(store)
    if not _is_own(store):
        command = shlex.join(["sudo", "chown", "-R", str(os.geteuid()), str(store)])
        raise PermissionError(errno.EPERM, f"it belongs to another user (type: {command})", store)
    create_directory(store / RUNS, READABLE)
    (store / _DIGESTS).touch()
    digests = {*(store / _DIGESTS).read_text().split(), *map(_to_digest, shipped.values())}
    write_lines(store / _DIGESTS, [f"{digest}\n" for digest in sorted(digests)])
    _write_files(store, shipped, replaceable=digests)
    for path in (_find_project() / RUNS).glob("*.om"):
        if not (store / RUNS / path.name).exists():
            with path.open(encoding="utf-8", errors="surrogateescape") as lines:
                write_lines(store / RUNS / path.name, lines, _READABLE)


def _write_files(folder: Path, shipped: Mapping[Path, bytes], replaceable: set[str]) -> None:
    """Write the files that are missing or have one of these digests, and name the others that differ."""
    kept = []
    for name, data in shipped.items():
        path = folder / name
        if not path.exists() or _to_digest(path.read_bytes()) in replaceable - {_to_digest(data)}:
            create_directory(path.parent, READABLE)
            write_lines(path, [data.decode()], _READABLE)
        elif name != _EDITABLE and path.read_bytes() != data:
            kept.append(str(name))
    if kept:
        _print_note(
            f"the files {', '.join(kept)} differ from those of this version, and were kept in {folder}; "
            "delete them, and --grafana writes new ones"
        )


def _to_digest(data: bytes) -> str:
    return hashlib.sha256(data).hexdigest()


def _print_note(text: str) -> None:
    print_line(f"Note: {text}", error=True)


def _is_own(path: Path) -> bool:
    return path.stat().st_uid == os.geteuid()


def _has_content(path: Path, data: bytes | None) -> bool:
    return os.access(path, os.R_OK) and path.read_bytes() == data


def _has_own_files(project: Path, shipped: Mapping[Path, bytes]) -> bool:
    """Return whether a file other than a run was edited or added. A clone has the dashboards' sources."""
    paths = project / COMPOSE_FILE, *(project / _FOLDER).rglob("*")
    files = [path for path in paths if path.is_file() and project / RUNS not in path.parents]
    return not all(_has_content(path, shipped.get(path.relative_to(project))) for path in files)


def _mounts_store(project: Path) -> bool:
    path = project / COMPOSE_FILE
    return os.access(path, os.R_OK) and _STORE.encode() in path.read_bytes()


def _list_writable_folders() -> list[Path]:
    """Return the store and the project, as far as they can take a run."""
    store, project = find_store(), _find_project()
    writable = [folder for folder in (store, project) if os.access(folder / RUNS, os.W_OK)]
    return [folder for folder in writable if folder != store or _is_own(store)]


def store_run(run: RunSeries) -> None:
    """Store a run with a unique name, after `prepare_folder`. Raises StateError."""
    # If the folders have gone since then, writing to the project reports it.
    for folder in _list_writable_folders() or [_find_project()]:
        path = folder / RUNS / f"{run.name}.om"
        try:
            write_lines(path, run.lines(), _READABLE)
        except OSError as error:
            raise api.StateError(f"--grafana: {path}: {error.strerror}") from error


def write_compose_command() -> str:
    """Return the command that starts Prometheus and Grafana, with the project's configuration if it has its own."""
    store, project = find_store(), _find_project()
    is_customized = _mounts_store(project) and _has_own_files(project, dict(read_shipped_files(*_SHIPPED)))
    folder = project if is_customized or store not in _list_writable_folders() else store
    return shlex.join(["docker", "compose", "-f", str(folder / COMPOSE_FILE), "up"])


def print_link(run: RunSeries, output: str) -> None:
    """Print the link to a stored run; on standard error if the `output` is for programs."""
    start, end = run.time_range
    dashboard = JOB_DASHBOARD if run.has_jobs else DASHBOARD
    link = f"{dashboard}?{urlencode({'var-run': run.name, 'from': 1000 * start, 'to': 1000 * end})}"
    for line in (f"Grafana: {link}", f"If it is not running: {write_compose_command()}"):
        print_line(line, error=output not in ("table", "wide"))


def write_lines(path: Path, lines: Iterable[str], mode: int | None = None) -> None:
    """Write a file, which gets its name when it is complete: it may be imported at once. Raises OSError."""
    with open_output(path, mode) as file:
        file.writelines(line.encode(errors="surrogateescape") for line in lines)
