"""`replay --html`: the recording beside simulations of other strategies."""

import json
import re
from collections import Counter
from pathlib import Path

import pytest
from support.browser import node_of, open_browser
from support.command_line import run_command

from swarmlab.control_plane.recording.frames import encode_frame
from swarmlab.edges.recording_file import RecordingFile, frames_of

RECORDING = Path(__file__).parents[2] / "compat/v13/recording"


def list_arms(page: Path) -> list[str]:
    [scene] = re.findall(r'<script id="scene" type="application/json">(.*?)</script>', page.read_text())
    return [panel["strategy"] for panel in json.loads(scene)["panels"]]


@pytest.mark.long
def test_the_page_ends_with_the_placements_of_the_table(tmp_path: Path) -> None:
    words = ["replay", str(RECORDING), "--strategy", "binpack"]
    table = json.loads(run_command([*words, "-o", "json"]).out)
    assert table["recorded"]["tasks"] != table["other"]["tasks"]
    result = run_command([*words, f"--html={tmp_path}/page.html"])
    assert (result.code, result.err) == (0, "")
    with open_browser() as page:
        page.goto(f"file://{tmp_path}/page.html")
        for name, column in ((table["recorded"]["strategy"], "recorded"), ("binpack, simulated", "other")):
            squares = page.locator(f'[aria-label="strategy {name}"] .task:visible')
            tasks = squares.evaluate_all("all => all.map(one => one.dataset.task)")
            shown = Counter((task.rpartition(".")[0], node_of(page, name, task)) for task in tasks)
            places = table[column]["tasks"]
            assert shown == {(service, node): count for service in places for node, count in places[service].items()}


@pytest.mark.parametrize(
    ("flags", "simulated"),
    [
        ([], []),
        (["--shadow", "spread,binpack,spread"], ["spread", "binpack"]),
        (["--shadow", "optimal objective=pack"], ["optimal objective=pack"]),
        (["--strategy", "optimal", "--set", "objective=pack"], ["optimal objective=pack"]),
        (["--queue", "fcfs"], ["rebalance fcfs"]),
    ],
)
def test_each_policy_has_an_arm(flags: list[str], simulated: list[str], tmp_path: Path) -> None:
    assert run_command(["replay", str(RECORDING), *flags, f"--html={tmp_path}/page"]).code == 0
    assert list_arms(tmp_path / "page")[1:] == [f"{name}, simulated" for name in simulated]


@pytest.mark.parametrize("flag", ["--strategy", "--shadow", "--queue"])
def test_an_unknown_policy_is_refused(flag: str, tmp_path: Path) -> None:
    result = run_command(["replay", str(RECORDING), flag, "nonsense", f"--html={tmp_path}/page"])
    assert (result.code > 0, "nonsense" in result.err, (tmp_path / "page").exists()) == (True, True, False)


def test_a_strategy_that_fails_is_not_played_as_its_fallback(tmp_path: Path) -> None:
    (tmp_path / "broken.py").write_text(
        "from swarmlab.plugin import *\nclass Broken(Strategy):\n"
        "    name = 'broken'\n    def score(self, task, node):\n        return 1 / 0\n"
    )
    result = run_command(["replay", str(RECORDING), f"--strategy={tmp_path}/broken.py", f"--html={tmp_path}/page"])
    assert (result.code > 0, "ZeroDivisionError" in result.err, (tmp_path / "page").exists()) == (True, True, False)


@pytest.mark.long
def test_a_truncated_recording_has_a_note(tmp_path: Path) -> None:
    with RecordingFile(tmp_path / "cut.rec") as file:
        for frame in list(frames_of(RECORDING))[:-5]:
            file.write(encode_frame(frame))
    result = run_command(["replay", f"{tmp_path}/cut.rec", f"--html={tmp_path}/page.html"])
    assert (result.code, result.err) == (0, "note: the recording is truncated; its complete part was replayed\n")
    with open_browser() as page:
        page.goto(f"file://{tmp_path}/page.html")
        assert page.inner_text("#also").startswith("The recording is truncated;")
