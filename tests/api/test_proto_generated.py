"""The generated protobuf modules match the .proto files."""

import subprocess
import sys
from importlib.util import find_spec
from pathlib import Path

import pytest

from swarmlab.api.proto.generate import ROOT


@pytest.mark.skipif(find_spec("grpc_tools") is None, reason="grpcio-tools has no wheel for this Python")
def test_generated_code_is_up_to_date(tmp_path: Path) -> None:
    """`python -m swarmlab.api.proto.generate` would change nothing.

    It runs in a new process, since protoc may conflict with a solver that is already loaded.
    """
    command = [sys.executable, "-m", "swarmlab.api.proto.generate", str(tmp_path)]
    result = subprocess.run(command, check=True, capture_output=True, text=True, cwd=ROOT)
    written = [Path(line) for line in result.stdout.splitlines()]
    assert len(written) == len(list((ROOT / "swarmlab/api/proto").glob("*.proto"))) > 0
    stale = [path.name for path in written if path.read_text() != (ROOT / path.relative_to(tmp_path)).read_text()]
    assert stale == []
    existing = {path.name for path in (ROOT / "swarmlab/api/proto").glob("*_pb2.py")}
    assert existing == {path.name for path in written}
