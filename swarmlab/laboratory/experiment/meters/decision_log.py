"""The decision log of a run: its hash, its file, and what it shows about moves and proofs."""

import hashlib
from collections.abc import Mapping
from typing import IO, Any

from swarmlab import api
from swarmlab.control_plane.virtual.move_obstacles import ObstacleCounter
from swarmlab.control_plane.virtual.proof_counts import ProofCounter
from swarmlab.framework.component.virtual_time import encode_log_line


class DecisionLog:
    """Collects decisions, and writes them to `file` if given."""

    def __init__(self, file: IO[bytes] | None = None, warmup: int = 0) -> None:
        self.obstacles = ObstacleCounter(warmup)
        self.proofs = ProofCounter()
        self._hash = hashlib.sha256()
        self._file = file
        #: The lines since `mark_end`; None before its first call.
        self._later: list[tuple[api.Duration, str, str, Mapping[str, Any]]] | None = None

    def __call__(self, at: api.Duration, component: str, event: str, fields: Mapping[str, Any]) -> None:
        """Add a line to the log."""
        if self._later is not None:
            self._later.append((at, component, event, fields))
            return
        self.obstacles.on_record(at, event, fields)
        self.proofs.on_record(event, fields)
        line = encode_log_line(at, component, event, fields) + b"\n"
        self._hash.update(line)
        if self._file is not None:
            self._file.write(line)

    def mark_end(self) -> None:
        """End the log here, unless this is called again."""
        lines, self._later = self._later or [], None
        for line in lines:
            self(*line)
        self._later = []

    @property
    def sha256(self) -> str:
        """Hash of the uncompressed lines so far."""
        return self._hash.hexdigest()

    @property
    def later_sha256(self) -> str:
        """Hash of the decisions after the end of the log."""
        return hashlib.sha256(b"".join(encode_log_line(*line) for line in self._later or ())).hexdigest()
