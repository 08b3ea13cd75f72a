"""A file that cannot be examined is not missing."""

from swarmlab.framework.file_presence import describe_missing, may_exist


def test_only_an_empty_place_is_missing(tmp_path):
    (tmp_path / "file").touch()
    assert may_exist(tmp_path / "file")
    for name in ("none", "file/below", "zero\0byte"):
        assert not may_exist(tmp_path / name)
        assert describe_missing(tmp_path / name) == "no such file"


def test_a_file_in_a_closed_directory_may_exist(tmp_path):
    (tmp_path / "closed").symlink_to("closed")  # Unlike a mode, a loop also keeps root out.
    assert may_exist(tmp_path / "closed" / "file")
    assert describe_missing(tmp_path / "closed" / "file") == "Too many levels of symbolic links"
