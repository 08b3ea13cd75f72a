"""Writes the files of a trace."""

from collections.abc import Mapping
from pathlib import Path

from swarmlab import api
from swarmlab.framework.output_files import write_output, write_together
from swarmlab.framework.output_lock import lock_directories
from swarmlab.laboratory.traces.trace import TaskKind, Trace

#: Exists while the files of a directory are replaced one by one.
_UNFINISHED = ".swarmlab-unfinished"


def write_trace_file(trace: Trace, path: Path, data: bytes) -> None:
    """Write a trace as one file, compressed as its suffix says. Raises OutputError."""
    write_output(path, data, _choose_mode(trace))


def write_trace_directory(trace: Trace, directory: Path, texts: Mapping[str, str | None]) -> None:
    """Write a trace as several files; `texts` is {name: content, or None to remove the file}. Raises StateError."""
    mode = _choose_mode(trace)
    with lock_directories(directory), write_together() as files:
        files.write(directory / _UNFINISHED, b"")
        for name, text in texts.items():
            if text is None:
                files.remove(directory / name)
            else:
                files.write(directory / name, text.encode(), mode)
        files.remove(directory / _UNFINISHED)


def require_finished(path: Path) -> None:
    """Raise InvalidSpec for a directory that may mix the files of two traces."""
    if (path / _UNFINISHED).exists():
        raise api.InvalidSpec(
            f"{path}: the trace is unfinished, since {_UNFINISHED} exists; repeat the command that was writing it"
        )


def _choose_mode(trace: Trace) -> int | None:
    """If a trace has labels, only the owner may read it: those of proxies often contain passwords and tokens."""
    has_labels = any(machine.labels for machine in trace.machines) or any(map(_has_labels, trace.kinds))
    return 0o600 if has_labels or any(trace.label_sets) else None


def _has_labels(kind: TaskKind) -> bool:
    container = None if kind.rules is None else kind.rules.task.container
    if kind.labels or container is None:
        return bool(kind.labels)
    volumes = (mount.volume_options for mount in container.mounts if mount.volume_options is not None)
    return bool(container.labels) or any(volume.labels for volume in volumes)
