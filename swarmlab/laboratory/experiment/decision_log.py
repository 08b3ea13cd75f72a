"""The decision log of a run: its hash, its file, and what it shows about moves and proofs."""

import gzip
import hashlib
from collections.abc import Mapping
from pathlib import Path
from typing import IO, Any

from swarmlab import api
from swarmlab.control_plane.virtual.move_obstacles import ObstacleCounter
from swarmlab.control_plane.virtual.proof_counts import ProofCounter
from swarmlab.framework.component.virtual_time import encode_log_line


class DecisionLog:
    """Collects decisions, and writes them to `path` if given. The file is compressed if its name ends in ".gz"."""

    def __init__(self, path: Path | None = None, warmup: int = 0) -> None:
        self.obstacles = ObstacleCounter(warmup)
        self.proofs = ProofCounter()
        self._hash = hashlib.sha256()
        self._raw: IO[bytes] | None = None if path is None else path.open("wb")
        self._file = self._raw
        if self._raw is not None and path is not None and path.suffix == ".gz":
            # No name and time in the header, so that equal logs give equal files.
            self._file = gzip.GzipFile("", "wb", 6, self._raw, 0)  # type: ignore[assignment]
        #: {event: number of lines}
        self.counts: dict[str, int] = {}
        self._is_closed = False

    def __call__(self, at: api.Duration, component: str, event: str, fields: Mapping[str, Any]) -> None:
        """Add a line to the log, unless it is closed."""
        if self._is_closed:
            return
        self.counts[event] = self.counts.get(event, 0) + 1
        self.obstacles.on_record(at, event, fields)
        self.proofs.on_record(event, fields)
        line = encode_log_line(at, component, event, fields) + b"\n"
        self._hash.update(line)
        if self._file is not None:
            self._file.write(line)

    @property
    def sha256(self) -> str:
        """Hash of the uncompressed lines so far."""
        return self._hash.hexdigest()

    def close(self) -> None:
        """End the log, and close the file."""
        self._is_closed = True
        if self._file is not None and self._raw is not None:
            self._file.close()
            self._raw.close()
