"""Writes the files of a trace."""

import gzip
from pathlib import Path

from swarmlab.laboratory.traces.trace import TaskKind, Trace


def write_trace_file(trace: Trace, path: Path, data: bytes) -> None:
    """Write one file of a trace, with gzip if the name ends in .gz.

    If the trace has labels, only the owner may read it: those of proxies often contain passwords and tokens.
    """
    if any(machine.labels for machine in trace.machines) or any(map(_has_labels, trace.kinds)):
        path.touch(0o600)
        path.chmod(0o600)  # An existing file has a mode of its own.
    path.write_bytes(gzip.compress(data, 6, mtime=0) if path.suffix.lower() == ".gz" else data)


def _has_labels(kind: TaskKind) -> bool:
    container = None if kind.rules is None else kind.rules.task.container
    if kind.labels or container is None:
        return bool(kind.labels)
    volumes = (mount.volume_options for mount in container.mounts if mount.volume_options is not None)
    return bool(container.labels) or any(volume.labels for volume in volumes)
