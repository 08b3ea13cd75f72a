"""`reproduce swarmkit-bench`: reports our time and SwarmKit's, and fails if ours exceeds the limit."""

import json

import pytest
from msgspec.structs import replace

from swarmlab.cli.exit_codes import Exit
from swarmlab.cli.laboratory.reproduce import swarmkit_bench
from swarmlab.cli.main import main

SMALL = swarmkit_bench.SwarmKitCase(name="small", nodes=20, tasks=100, swarmkit=1000.0, promised=1000.0)


@pytest.mark.long
def test_exit_code_depends_on_the_time_limit(
    monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    monkeypatch.setattr(swarmkit_bench, "CASES", (SMALL, replace(SMALL, name="hard", promised=0.0)))
    assert main(["reproduce", "swarmkit-bench", "--cases", "small", "--runs", "1", "-o", "json"]) == Exit.OK
    [row] = json.loads(capsys.readouterr().out)
    assert (row["case"]["name"], row["runs"]) == ("small", 1)
    assert 0 < row["seconds_cpu"] < 1000
    assert main(["reproduce", "swarmkit-bench", "--cases", "hard", "--runs", "1"]) == Exit.ERROR
    shown = capsys.readouterr()
    assert shown.out.splitlines()[1].startswith("hard   1000 s ")
    assert shown.err.startswith("Failed: hard: ")
    assert main(["reproduce", "swarmkit-bench", "--cases", "smal"]) == Exit.USAGE
    assert 'did you mean "small"' in capsys.readouterr().err
