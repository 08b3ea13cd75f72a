"""Temporary directory with a path that is short enough for sockets."""

import tempfile
from collections.abc import Iterator
from pathlib import Path

import pytest
from swarmlab_strategies.optimal.solver_process import stop_idle_solvers


@pytest.fixture
def temporary(monkeypatch: pytest.MonkeyPatch) -> Iterator[Path]:
    """Set a new temporary directory for this process."""
    stop_idle_solvers()  # Earlier tests of this process may have left one, as intended.
    with tempfile.TemporaryDirectory(prefix="bench-") as folder:
        monkeypatch.setattr(tempfile, "tempdir", folder)
        yield Path(folder)
