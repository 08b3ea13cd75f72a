"""The fast ways to read a log give what the general ones give."""

import random

import pytest

from swarmlab.laboratory.traces.formats import swf
from swarmlab.laboratory.traces.sources import open_trace
from swarmlab.laboratory.traces.tables.cells import parse_seconds, parse_time


@pytest.mark.parametrize("damage", ["", "\n", "; a comment\n", "1 2 3\n", "7 " * 17 + "\n" + "7 " * 19 + "\n"])
def test_a_plain_log_is_read_as_any_table(damage, tmp_path, monkeypatch):
    rows = [
        f" {n} {n}.5 0 {n % 9 - 1} 2 -1 -1 {n % 3 or -1} 60 -1 1 {n // 300} -1 -1 -1 -1 -1 -1\n" for n in range(600)
    ]
    path = tmp_path / "log.swf"
    path.write_text("".join(["; MaxProcs: 4\n\n", *rows[:400], damage, *rows[400:]]))

    def read():
        trace = open_trace(str(path), 0)
        return trace.jobs, trace.at.tolist(), trace.lifetime.tolist(), trace.about

    assert (swf._read_plain(path, swf.COLUMNS, 3, swf.TableSettings()) is None) is bool(damage)
    fast = read()
    monkeypatch.setattr(swf, "_read_plain", lambda *_: None)
    assert fast == read()


def test_a_column_of_seconds_is_exact():
    rng = random.Random(1)
    cells = ["0", "999999999.999999", *(f"{rng.randrange(10**9)}.{rng.randrange(10**6)}" for _ in range(2000))]
    assert parse_seconds(cells).tolist() == list(map(parse_time, cells))


@pytest.mark.parametrize("cell", ["", "1 2", "-1", "1e3", "1.", "1.0000001", "1000000000"])
def test_other_cells_are_left_to_the_general_reader(cell):
    assert parse_seconds(["1", cell]) is None
