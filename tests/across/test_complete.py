"""Everything that users can set has a scenario in this folder."""

import ast
import importlib.util
import re
from collections.abc import Iterator
from functools import cache
from pathlib import Path

import msgspec
import pytest
import swarmlab_plugins
from support.command_line import run_command

from swarmlab.plugin import hookspecs
from swarmlab.plugin_host.host import Host
from swarmlab.scheduling.rebalancer.settings import RebalancerSettings

FOLDER = Path(__file__).parent
MANUAL = FOLDER.parent.parent / "docs"

#: {name: why it has no scenario here}
ELSEWHERE = dict.fromkeys(("--socket", "--help"), "about the command") | {
    "--role": "several managers: tests/fleet",
    "--autolock": "several managers: tests/fleet",
    "--cert-expiry": "real certificates: tests/own_cluster/daemon",
    "--snapshot-interval": "a real log: tests/own_cluster/daemon",
    "--max-snapshots": "one value only",
    "usage_prometheus": "needs a server: tests/strategies/test_usage_prometheus.py",
    **dict.fromkeys(("calls", "swarmlab.talks.api"), "it decides nothing: tests/strategies/calls"),
    "halt-after=": "tests/scheduling/rebalancer",
    "no-return=": "tests/scheduling/rebalancer",
    "stable=": "tests/scheduling/rebalancer",
    "swarmlab.move.source": "a swarm of others: tests/attached/swarm",
    "swarmlab.move.restore": "a swarm of others: tests/attached/swarm",
    "swarmlab.move.repeat": "a swarm of others: tests/attached/swarm",
    **dict.fromkeys(("def swarmlab_speed(", "def swarmlab_metrics("), "tests/laboratory/experiment/test_job_models.py"),
    **dict.fromkeys(("power", "speed"), "only for simulated jobs: tests/laboratory/experiment/test_job_models.py"),
    **dict.fromkeys(("def swarmlab_start_delay(", "images"), "tests/laboratory/experiment/test_start_delays.py"),
    **dict.fromkeys(("def swarmlab_power(", "sleep"), "tests/laboratory/experiment/test_sleeping_machines.py"),
    "def swarmlab_measure(": "it decides nothing: tests/laboratory/experiment/test_usage_of_runs.py",
    "swarmlab.cluster": "Engine: tests/own_cluster/executors/docker",
    "swarmlab.nodes": "a driver option: tests/own_cluster/overlay/test_overlay_managers.py",
    "swarmlab.metrics": "it decides nothing: tests/serving/http/test_metrics_server.py",
    "swarmlab.internal": "a search domain",
    "swarmlab.service": "a file name",
    "swarmlab.sock": "a file name",
    **dict.fromkeys(("swarmlab.gang.size", "swarmlab.io", "swarmlab.team"), "Kubernetes: tests/attached/kubernetes"),
    **dict.fromkeys(("swarmlab.kube.node", "swarmlab.kube.pod"), "Kubernetes: tests/scheduling/scheduler/pods"),
    "swarmlab.default-spread": "Kubernetes: tests/attached/kubernetes/test_default_spread.py",
    "swarmlab.yml": "a file name",
    "swarmlab.tar.gz": "a file name",
}


def texts_in(node: ast.AST) -> Iterator[str]:
    """Yield the strings that the code uses, and `def NAME(` for its functions. Docstrings and messages do not count."""
    match node:
        case ast.Expr(value=ast.Constant()):
            return
        case ast.Assert():
            yield from texts_in(node.test)
            return
        case ast.Constant(value=str()):
            yield node.value
        case ast.FunctionDef():
            yield f"def {node.name}("
    for child in ast.iter_child_nodes(node):
        yield from texts_in(child)


@cache
def scenarios() -> str:
    """Return the texts that the scenarios use: their commands, files and plugins."""
    files = (path for path in sorted(FOLDER.glob("test_*.py")) if path != Path(__file__))
    return "\n".join(text for path in files for text in texts_in(ast.parse(path.read_text())))


def is_used(name: str, texts: str) -> bool:
    """Return whether the name stands in the texts as a whole: `--dns-search` is no use of `--dns`."""
    end = "" if name.endswith(("=", "(", ".")) else r"(?![\w-]|\.\w)"
    return re.search(rf"(?<![\w.-]){re.escape(name)}{end}", texts) is not None


def labels() -> Iterator[str]:
    """Yield the labels that the manual lets users set: all words `swarmlab.x` that are no modules."""
    paths = (path for path in MANUAL.rglob("*.md") if path.parent.name != "changelogs")
    pages = (re.sub(r"(?s)### Labels that swarmlab sets.*?\n#", "", path.read_text()) for path in paths)
    words = {word for page in pages for word in re.findall(r"\bswarmlab\.[a-z.-]+\b", page)}
    for word in sorted(words):
        if importlib.util.find_spec(".".join(word.split(".")[:2])) is None:
            yield word


def flags() -> Iterator[str]:
    """Yield the long flags of the commands that set something in the cluster."""
    for words in ("service create", "service update", "node update", "network create", "swarm update"):
        yield from re.findall(r"^  .*?(--[a-z0-9-]+)", run_command([*words.split(), "--help"]).out, re.MULTILINE)


def options() -> Iterator[str]:
    """Yield the options of the shipped plugins."""
    for name in swarmlab_plugins.PLUGINS:
        yield from Host.load("spread", [name]).hooks.options


def settings() -> Iterator[str]:
    """Yield the settings of the rebalancer."""
    yield from (f"{name.replace('_', '-')}=" for name in msgspec.structs.asdict(RebalancerSettings()))


def hooks() -> Iterator[str]:
    yield from (f"def {name}(" for name in dir(hookspecs) if name.startswith("swarmlab_"))


def has_scenario(name: str) -> bool:
    """Return whether a scenario uses the name. `--env` also stands for `--env-add` and `--env-rm`."""
    return is_used(name, scenarios()) or is_used(re.sub("-(add|rm)$", "", name), scenarios())


@pytest.mark.parametrize("names", [labels, flags, options, settings, hooks])
def test_everything_has_a_scenario(names):
    known = [name for name in names() if name not in ELSEWHERE and name.split(".")[0] not in ELSEWHERE]
    assert len(known) > 5
    assert [name for name in known if not has_scenario(name)] == []


def test_reasons_are_needed():
    assert [name for name in ELSEWHERE if is_used(name, scenarios()) and name.startswith("--")] == []


@pytest.mark.parametrize(
    ("source", "counts"),
    [
        ("type('service create --dns 10.0.0.1')", True),
        ("type(f'service create --dns={address}')", True),
        ("type('service create')  # --dns", False),
        ("def test():\n    'With --dns here.'", False),
        ("assert works, 'with --dns here'", False),
        ("type('service create --dns-search a')", False),
    ],
)
def test_only_a_whole_name_in_code_counts(source, counts):
    assert is_used("--dns", "\n".join(texts_in(ast.parse(source)))) is counts
