"""Hashes and sizes of an input directory cover the same files as its readers."""

from pathlib import Path

import pytest

from swarmlab.laboratory.experiment.execution.results import _list_files
from swarmlab.laboratory.experiment.instances import _hash_instance
from swarmlab.laboratory.traces.sources import _describe_excess


@pytest.fixture(autouse=True)
def _linked(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)
    for seed in (1, 2):
        Path(f"shared{seed}").mkdir()
        Path(f"shared{seed}/a.yml").write_text(f"services: {seed}")
        Path(f"lab{seed}").mkdir()
        Path(f"lab{seed}/shop").symlink_to(f"../shared{seed}")


def test_a_manifest_lists_linked_files() -> None:
    assert _list_files("lab1") == [Path("lab1/shop/a.yml")]


def test_instances_differ_in_linked_files() -> None:
    assert _hash_instance("lab{seed}", 1) != _hash_instance("lab{seed}", 2)


def test_the_size_of_a_workload_has_linked_files() -> None:
    assert _describe_excess("lab1").startswith("lab1, 0 MB, ")


def test_a_manifest_lists_no_device() -> None:
    assert _list_files("/dev/null") == []
