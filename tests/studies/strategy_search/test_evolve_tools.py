"""Tools from PyPI, unchanged, search in a folder of `evolve new`. A mock stands in for the language model."""

import re
import shutil
import subprocess
from collections.abc import Iterator
from pathlib import Path

import pytest
import uv
from mock_model import BEST, PROGRAMS, MockModel, run_mock_model
from support.command_line import run_command
from support.suite.environment import installer_environment

#: A short task. Its baseline fills the nodes one after the other, so other strategies are much better.
TASK = (
    "--workload poisson:rate=1/s,tasks=24 --cluster 4x3cpu/12GiB --seeds 1 --metric imbalance_cpu --decision-timeout 1s"
)
#: The environments of the tools stay, since their installation takes longer than the searches.
ENVIRONMENTS = Path(__file__).resolve().parents[3] / ".pytest_cache" / "evolve_tools"
#: Replaces the library through which GEPA calls models: that one loads a list of prices from the internet.
LITELLM = """
import json, types, urllib.request

def completion(model, messages, api_base, **_):
    body = json.dumps({"model": model, "messages": messages}).encode()
    with urllib.request.urlopen(api_base + "/chat/completions", body) as response:
        return json.load(response, object_hook=lambda found: types.SimpleNamespace(**found))
"""


@pytest.fixture(scope="module")
def task(tmp_path_factory: pytest.TempPathFactory) -> Iterator[tuple[Path, MockModel]]:
    """A new folder, and the model that it names."""
    folder = tmp_path_factory.mktemp("evolve") / "search"
    with run_mock_model() as model:
        created = run_command(["evolve", "new", str(folder), "--model", "mock", "--api-base", model.url, *TASK.split()])
        assert created.code == 0, created.err
        yield folder, model


@pytest.mark.long
@pytest.mark.timeout(1200)  # ShinkaEvolve has 677 MB of dependencies.
@pytest.mark.parametrize("package", ["openevolve==0.4.1", "shinka-evolve==0.0.7", "skydiscover==0.1.0", "gepa==0.1.4"])
def test_a_search_finds_the_best_strategy(package, task, tmp_path):
    """Programs that are broken or never end do not stop it."""
    tool = install(package)
    new, model = task
    model.begin()
    folder = shutil.copytree(new, tmp_path / "search")
    (tmp_path / "litellm.py").write_text(LITELLM)
    command, best = read_instructions(folder / "README.md", package.partition("==")[0])
    environment = {
        "PATH": f"{tool}/bin:/usr/bin:/bin",
        "PYTHONPATH": str(tmp_path),
        # The tool finds no other model, no keys and no Engine.
        "OPENAI_BASE_URL": model.url,
        "OPENAI_API_BASE": model.url,
        "OPENAI_API_KEY": "none",
        "HOME": str(tmp_path),
        "DOCKER_HOST": f"unix://{tmp_path}/no-engine",
    }
    done = subprocess.run(
        ["bash", "-c", command.replace("100", str(len(PROGRAMS) + 1))],
        cwd=folder,
        env=environment,
        capture_output=True,
        text=True,
    )
    assert done.returncode == 0, f"{command}\n{done.stdout}{done.stderr}"
    assert BEST in (folder / best).read_text()
    assert "# Write a scheduling strategy" in model.prompts[0]
    assert any("waited, the longest" in prompt for prompt in model.prompts)


def install(package: str) -> Path:
    """Return a Python environment that has the package. The first run creates it."""
    environment = ENVIRONMENTS / package
    complete = environment / "complete"
    if not complete.exists():
        for words in (["venv", "--clear", environment], ["pip", "install", "--python", environment, package]):
            subprocess.run([uv.find_uv_bin(), *words], check=True, capture_output=True, env=installer_environment())
        complete.touch()
    return environment


def read_instructions(readme: Path, package: str) -> tuple[str, str]:
    """Return the command that starts the tool, and the file with its best program."""
    found = re.search(rf"`pip install '?{package}.*`(results/.*)`:\n\n((?:    .*\n)+)", readme.read_text())
    assert found, f"{readme} does not name {package}"
    return found[2], found[1]
