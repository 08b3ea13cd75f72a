"""The package of `plugin new` keeps the options and the data files of a plugin."""

import subprocess
import sys
from pathlib import Path

import pytest

from swarmlab.plugin_host.host import Host
from swarmlab.testing.skeleton import skeleton

OPTIONS = "from swarmlab.plugin import Option\n@hookimpl\ndef swarmlab_add_options(): return [Option('power', 1)]\n"
MORE = ("prices.csv", "data.v2/zones.csv", "rules/__init__.py")


@pytest.fixture
def package(tmp_path: Path) -> Path:
    folder = "low-price/swarmlab_low_price"
    files = skeleton("low-price", "score") | {f"{folder}/{name}": "" for name in (*MORE, "__pycache__/old.pyc")}
    files[f"{folder}/__init__.py"] += OPTIONS
    for name, text in files.items():
        (tmp_path / name).parent.mkdir(parents=True, exist_ok=True)
        (tmp_path / name).write_text(text)
    return tmp_path / folder


def test_its_file_has_the_options_of_the_installed_plugin(package: Path) -> None:
    assert Host.load("spread", [f"{package}/__init__.py"]).hooks.options == {"low-price.power": 1}


def test_a_build_has_its_data_and_subpackages(package: Path) -> None:
    pytest.importorskip("setuptools")
    command = [sys.executable, "-c", "import setuptools; setuptools.setup()", "build_py", "--build-lib", "built"]
    subprocess.run(command, cwd=package.parent, check=True)
    built = package.parent / "built" / package.name
    assert {str(file.relative_to(built)) for file in built.rglob("*") if file.is_file()} == {"__init__.py", *MORE}
