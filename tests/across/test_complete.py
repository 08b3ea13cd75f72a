"""Everything that users can set has a scenario in this folder."""

import importlib.util
import re
from collections.abc import Iterator
from functools import cache
from pathlib import Path

import msgspec
import pytest
import swarmlab_plugins
from command_line import run_command

from swarmlab.manager.rebalancer.settings import RebalancerSettings
from swarmlab.plugin import Host, hookspecs

FOLDER = Path(__file__).parent
MANUAL = FOLDER.parent.parent / "docs"

#: {name: why it has no scenario here}
ELSEWHERE = dict.fromkeys(("--socket", "--wait", "--timeout", "--detach", "--quiet", "--help"), "about the command") | {
    "--no-resolve-image": "no effect",
    "--role": "several managers: tests/fleet",
    "--autolock": "several managers: tests/fleet",
    "--cert-expiry": "real certificates: tests/daemon",
    "--snapshot-interval": "a real log: tests/daemon",
    "--max-snapshots": "one value only",
    "usage_prometheus": "needs a server: tests/strategies/test_usage_prometheus.py",
    "halt-after=": "tests/manager/rebalancer",
    "no-return=": "tests/manager/rebalancer",
    "stable=": "tests/manager/rebalancer",
    "swarmlab.move.source": "a swarm of others: tests/attached_swarm",
    "swarmlab.move.restore": "a swarm of others: tests/attached_swarm",
    **dict.fromkeys(("def swarmlab_speed(", "def swarmlab_metrics("), "tests/experiment/test_job_models.py"),
    **dict.fromkeys(("power", "speed"), "only for simulated jobs: tests/experiment/test_job_models.py"),
    "swarmlab.cluster": "Engine: tests/executors/docker",
    "swarmlab.service": "a file name",
    "swarmlab.sock": "a file name",
    "swarmlab.tar.gz": "a file name",
}


@cache
def scenarios() -> str:
    """Return the source of all scenarios."""
    return "\n".join(path.read_text() for path in sorted(FOLDER.glob("test_*.py")) if path != Path(__file__))


def labels() -> Iterator[str]:
    """Yield the labels that the manual mentions: all words `swarmlab.x` that are no modules."""
    words = {word for page in MANUAL.rglob("*.md") for word in re.findall(r"\bswarmlab\.[a-z.-]+\b", page.read_text())}
    for word in sorted(words):
        if importlib.util.find_spec(".".join(word.split(".")[:2])) is None:
            yield word


def flags() -> Iterator[str]:
    """Yield the long flags of the commands that set something in the cluster."""
    for words in ("service create", "service update", "node update", "network create", "swarm update"):
        yield from re.findall(r"^  .*?(--[a-z-]+)", run_command([*words.split(), "--help"]).out, re.MULTILINE)


def options() -> Iterator[str]:
    """Yield the options of the shipped plugins."""
    for name in swarmlab_plugins.PLUGINS:
        yield from Host.load("spread", [name]).hooks.options


def settings() -> Iterator[str]:
    """Yield the settings of the rebalancer."""
    yield from (f"{name.replace('_', '-')}=" for name in msgspec.structs.asdict(RebalancerSettings()))


def hooks() -> Iterator[str]:
    yield from (f"def {name}(" for name in dir(hookspecs) if name.startswith("swarmlab_"))


@pytest.mark.parametrize("names", [labels, flags, options, settings, hooks])
def test_everything_has_a_scenario(names):
    known = [name for name in names() if name not in ELSEWHERE and name.split(".")[0] not in ELSEWHERE]
    assert len(known) > 5
    assert [name for name in known if re.sub("-(add|rm)$", "", name) not in scenarios()] == []


def test_reasons_are_needed():
    assert [name for name in ELSEWHERE if name in scenarios() and name.startswith("--")] == []
