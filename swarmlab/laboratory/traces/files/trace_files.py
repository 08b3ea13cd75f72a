"""Writes the files of a trace."""

from pathlib import Path

from swarmlab.framework.compressed_files import write_output
from swarmlab.laboratory.traces.trace import TaskKind, Trace


def write_trace_file(trace: Trace, path: Path, data: bytes) -> None:
    """Write one file of a trace, compressed as its suffix says.

    If the trace has labels, only the owner may read it: those of proxies often contain passwords and tokens.
    """
    if any(machine.labels for machine in trace.machines) or any(map(_has_labels, trace.kinds)):
        path.touch(0o600)
        path.chmod(0o600)  # An existing file has a mode of its own.
    write_output(path, data)


def _has_labels(kind: TaskKind) -> bool:
    container = None if kind.rules is None else kind.rules.task.container
    if kind.labels or container is None:
        return bool(kind.labels)
    volumes = (mount.volume_options for mount in container.mounts if mount.volume_options is not None)
    return bool(container.labels) or any(volume.labels for volume in volumes)
