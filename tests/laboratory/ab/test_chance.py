"""Which strategies, queues and plugins count as using chance."""

from pathlib import Path

import pytest

from swarmlab.laboratory.ab.chance import find_chance
from swarmlab.laboratory.experiment.runs import Run


@pytest.mark.parametrize(
    ("text", "source"),
    [
        ("from random import Random", "random in mine.py"),
        ("import numpy as np\ndice = np.random.default_rng(1)", "random in mine.py"),
        ("order = view.rng.shuffle", "rng in mine.py"),
        ("from swarmlab_strategies.random_ import Random", "random_ in mine.py"),
        ("key = hash(job.name)", "hash in mine.py"),
        ("from dice import order", "crc32 in dice.py"),
        ("import mine  # Nothing is random.", ""),
    ],
)
def test_a_file_and_its_neighbours(tmp_path: Path, text: str, source: str) -> None:
    (tmp_path / "dice.py").write_text("from zlib import crc32")
    (tmp_path / "mine.py").write_text(text)
    assert find_chance(Run(workload="", strategy="spread", queue=str(tmp_path / "mine.py"))) == source


def test_installed_names(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    (tmp_path / "lottery_queue.py").write_text("import random\nNAME = 'queue-lottery'")
    (info := tmp_path / "lottery-1.dist-info").mkdir()
    (info / "METADATA").write_text("Name: lottery\nVersion: 1\n")
    (info / "entry_points.txt").write_text("[swarmlab]\nlottery = lottery_queue\n")
    monkeypatch.syspath_prepend(tmp_path)
    assert find_chance(Run(workload="", strategy="spread", queue="lottery")) == "random in lottery_queue.py"
    assert find_chance(Run(workload="", strategy="random"))
    assert not find_chance(Run(workload="", strategy="spread", queue="easy"))
