"""A file that cannot be examined is not missing."""

import os

from swarmlab.api.file_presence import may_exist


def test_only_an_empty_place_is_missing(tmp_path):
    (tmp_path / "file").touch()
    assert [may_exist(tmp_path / name) for name in ("file", "none", "file/below")] == [True, False, False]


def test_a_file_in_a_closed_directory_may_exist(tmp_path, monkeypatch):
    def refuse(*_, **__):
        raise PermissionError

    with monkeypatch.context() as patch:
        patch.setattr(os, "stat", refuse)  # Root may examine any directory.
        found = may_exist(tmp_path / "closed" / "file")
    assert found
