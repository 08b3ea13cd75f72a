"""The folder of the public data."""

from pathlib import Path

from swarmlab.cli.laboratory.data_folder import DATA, find_data


def test_the_variable_comes_first_then_the_cache_and_then_the_former_defaults(tmp_path, monkeypatch) -> None:
    (tmp_path / "clone").mkdir()
    monkeypatch.chdir(tmp_path / "clone")
    monkeypatch.delenv("SWARMLAB_DATA", raising=False)
    monkeypatch.setenv("XDG_CACHE_HOME", str(tmp_path))
    cache = tmp_path / "swarmlab" / "data"
    assert find_data() == cache
    DATA.mkdir(parents=True)
    assert find_data() == tmp_path / "shared" / "data"
    Path("data").mkdir()
    assert find_data() == Path("data")
    cache.mkdir(parents=True)
    assert find_data() == cache
    monkeypatch.setenv("SWARMLAB_DATA", "traces")
    assert find_data() == Path("traces")
