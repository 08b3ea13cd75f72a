"""Atomic replacement of files."""

import os
import stat

import pytest

from swarmlab.edges.file_replacement import replace_atomically


@pytest.fixture
def path(tmp_path):
    (tmp_path / "file").write_text("old")
    return tmp_path / "file"


def test_two_writers_do_not_mix_and_the_last_one_wins(path):
    with replace_atomically(path) as outer:
        outer.write_text("outer")
        with replace_atomically(path) as inner:
            inner.write_text("inner")
            assert path.read_text() == "old"
        assert path.read_text() == "inner"
    assert path.read_text() == "outer"
    assert list(path.parent.iterdir()) == [path]


def test_an_interrupted_write_leaves_the_old_file_alone(path):
    with pytest.raises(KeyboardInterrupt), replace_atomically(path):
        raise KeyboardInterrupt
    assert path.read_text() == "old"
    assert list(path.parent.iterdir()) == [path]


def test_a_named_draft_replaces_what_a_killed_writer_left(path):
    path.with_name("draft").write_text("secret")
    with replace_atomically(path, draft_name="draft"):
        pass
    assert path.read_text() == ""
    assert list(path.parent.iterdir()) == [path]


@pytest.mark.parametrize(("mode", "wanted"), [(None, 0o640), (0o600, 0o600), (0o644, 0o644)])
def test_the_mode_applies_before_anything_is_written(path, mode, wanted):
    before = os.umask(0o027)
    try:
        with replace_atomically(path, mode) as draft:
            assert stat.S_IMODE(draft.stat().st_mode) == wanted
    finally:
        os.umask(before)
    assert stat.S_IMODE(path.stat().st_mode) == wanted
