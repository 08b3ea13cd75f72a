"""Rules of the code base: import direction, components without clock and random choices, complete lists."""

import ast
import re
import sys
import tomllib
from collections import Counter
from collections.abc import Callable, Iterable, Iterator
from functools import cache
from graphlib import CycleError, TopologicalSorter
from pathlib import Path
from typing import NamedTuple

ROOT = Path(__file__).resolve().parent.parent

#: Imports point to a smaller number; packages of one number never import each other.
ROWS = {
    "settings": -1,
    "api": 0,
    "component": 1,
    "docker_json": 1,
    "kubernetes": 1,
    "notation": 1,
    "process": 1,
    "store": 2,
    "plugin": 2,
    "metrics": 2,
    "raft": 2,
    "manager": 3,
    "agent": 3,
    "ca": 3,
    "compose": 3,  # parses affinity terms, which belong to `plugin`
    "node": 4,
    "page": 4,
    "edges": 5,
    "relay": 5,
    "sim": 5,
    "overlay": 6,
    "executors": 7,
    "traces": 7,  # a recording of a live cluster is one
    "docker_api": 8,
    "serving": 8,
    "daemon": 9,
    "attached_swarm": 9,
    "attached_kubernetes": 9,
    "local_cluster": 10,
    "experiment": 11,
    "laboratory": 12,
    "reproduce": 12,
    "testing": 12,
    "strategy_search": 13,
    "bench": 13,
    "cli": 14,
}
#: The three parts of the product. Only `ABOVE_PARTS` combines them, and all other packages are their shared core.
PARTS = {
    "the laboratory": {"traces", "experiment", "sim", "laboratory", "testing", "strategy_search", "reproduce"},
    "the cluster that you have": {"attached_swarm", "attached_kubernetes"},
    "a cluster of its own": {"daemon", "local_cluster", "executors", "overlay", "relay", "docker_api"},
}
ABOVE_PARTS = {"cli", "bench"}
#: The only import between parts, as (file, package): `--executor sim` runs simulated tasks on a real node.
BETWEEN_PARTS = (ROOT / "swarmlab/own_cluster/daemon/executors.py", "sim")
#: Packages that decide: no clock, no chance, no I/O.
CORES = {
    "settings",
    "api",
    "component",
    "docker_json",
    "kubernetes",
    "store",
    "plugin",
    "raft",
    "manager",
    "agent",
    "ca",
    "metrics",
    "attached_swarm",
    "attached_kubernetes",
}
#: Their modules that do I/O, and the reason.
NOT_CORES = {
    "swarmlab/attached/kubernetes/attached_kubernetes.py",  # the process beside the cluster
    "swarmlab/attached/kubernetes/rights.py",  # sends several requests at once
    "swarmlab/attached/swarm/attached_swarm.py",  # the process beside the swarm
    "swarmlab/attached/swarm/swarm_logs.py",  # reads several streams at once
    "swarmlab/attached/swarm/swarmkit_socket.py",  # finds a socket of the Engine
    "plugins/decisions.py",  # an observer: writes to a file, from a thread
    "plugins/usage_prometheus.py",  # asks a server, from a thread
    "strategies/optimal/solver_process.py",  # waits for another process, in a thread
    "strategies/queues/slurm/exports.py",  # reads the files that its options name
    "swarmlab/api/proto/generate.py",  # a tool that runs the protobuf compiler
    "swarmlab/plugin/hosting/loading.py",  # finds and imports plugin files
}
FORBIDDEN_MODULES = {"asyncio", "socket", "uuid", "threading", "multiprocessing", "subprocess", "secrets"}
#: {module: names that a component may use}
RESTRICTED = {"time": set[str](), "random": {"Random"}, "datetime": {"timedelta", "UTC", "timezone", "datetime"}}
FORBIDDEN_CALLS = {"open", "hash", "id", "input", "print", "breakpoint"}
FORBIDDEN_METHODS = {("datetime", "now"), ("datetime", "utcnow"), ("datetime", "today")}

MODULES = sorted(
    path
    for folder in ("swarmlab", "strategies", "plugins")
    for path in (ROOT / folder).rglob("*.py")
    if not path.name.endswith(("_pb2.py", "_pb2_grpc.py"))
)


def _package(path: Path) -> str:
    parts = path.relative_to(ROOT).parts
    return parts[1] if parts[0] == "swarmlab" and len(parts) > 2 else parts[0]


def _module_name(path: Path) -> str:
    name = ".".join(path.relative_to(ROOT).with_suffix("").parts).removesuffix(".__init__")
    return name if name.startswith("swarmlab") else f"swarmlab_{name}"


class Facts(NamedTuple):
    """Facts of a module that the rules check, with their lines."""

    imports: list[tuple[int, str]]
    #: Called names.
    calls: list[tuple[int, str]]
    #: (line, name, attribute)
    attributes: list[tuple[int, str, str]]


@cache
def _facts(path: Path) -> Facts:
    """Return the facts of a module. Its syntax tree is not kept."""
    found = Facts([], [], [])
    for node in ast.walk(ast.parse(path.read_text())):
        match node:
            case ast.Import(names=names):
                found.imports.extend((node.lineno, alias.name) for alias in names)
            case ast.ImportFrom(module=module, names=names, level=level):
                package = _module_name(path.parents[level - 1] / "__init__.py") if level else ""
                prefix = ".".join(filter(None, (package, module)))
                found.imports.extend((node.lineno, f"{prefix}.{alias.name}") for alias in names)
            case ast.Call(func=ast.Name(id=name)):
                found.calls.append((node.lineno, name))
            case ast.Attribute(value=ast.Name(id=name), attr=member):
                found.attributes.append((node.lineno, name, member))
    return found


def _is_core(path: Path) -> bool:
    name = path.relative_to(ROOT).as_posix()
    is_in_core = _package(path) in (*CORES, "strategies", "plugins") or name.startswith(
        "swarmlab/studies/reproduce/roadef/"
    )
    return is_in_core and name not in NOT_CORES


def _violations(rule: Callable[[Path], Iterator[tuple[int, str]]], paths: Iterable[Path]) -> str:
    """Return a line `file:line: text` for each violation of a rule."""
    return "\n".join(
        f"{path.relative_to(ROOT)}:{line}: {text}" for path in paths for line, text in sorted(set(rule(path)))
    )


def _upward_imports(path: Path) -> Iterator[tuple[int, str]]:
    package = _package(path)
    for line, name in _facts(path).imports:
        parts = name.split(".")
        if parts[0] in ("swarmlab_strategies", "swarmlab_plugins", "strategies", "plugins") and package not in (
            "strategies",
            "plugins",
        ):
            yield line, f"{name}: found by name, never imported"
        if parts[0] != "swarmlab" or len(parts) < 2:
            continue
        other = parts[1]
        if package in ("strategies", "plugins"):
            if other != "plugin":
                yield line, f"{name}: only swarmlab.plugin"
        elif package != "swarmlab" and other != package and other in ROWS and ROWS[other] >= ROWS[package]:
            yield line, f"{name}: {package} lies below or beside {other}"


def _imports_of_other_parts(path: Path) -> Iterator[tuple[int, str]]:
    foreign = {other: part for part, packages in PARTS.items() if _package(path) not in packages for other in packages}
    for line, name in _imports_of("swarmlab.")(path):
        other = name.split(".")[1]
        if other in foreign and (path, other) != BETWEEN_PARTS:
            yield line, f"{name}: {other} belongs to {foreign[other]}, and {_package(path)} does not"


def _outside_world(path: Path) -> Iterator[tuple[int, str]]:
    facts = _facts(path)
    for line, name in facts.imports:
        module, _, member = name.partition(".")
        if module in FORBIDDEN_MODULES or (module in RESTRICTED and member and member not in RESTRICTED[module]):
            yield line, f"import of {name}"
    yield from ((line, f"call of {name}()") for line, name in facts.calls if name in FORBIDDEN_CALLS)
    for line, module, member in facts.attributes:
        if (module in ("time", "random") and member not in RESTRICTED[module]) or (module, member) in FORBIDDEN_METHODS:
            yield line, f"{module}.{member}"


def test_imports_point_downward() -> None:
    """A package imports only lower layers. Strategies and plugins import only `swarmlab.plugin`."""
    assert _violations(_upward_imports, MODULES) == ""


def test_the_three_parts_do_not_import_each_other() -> None:
    """The core imports none of them, so it is no way around the rule."""
    assert _violations(_imports_of_other_parts, (path for path in MODULES if _package(path) not in ABOVE_PARTS)) == ""


def test_no_module_imports_itself_through_others() -> None:
    """Imports for types and inside functions count too: parts get values and functions, never their owner."""
    modules = {_module_name(path): path for path in MODULES}
    graph: dict[str, set[str]] = {}
    for module, path in modules.items():
        graph[module] = set()
        for _, name in _facts(path).imports:
            while name and name not in modules:  # a member of a module
                name = name.rpartition(".")[0]
            if name not in ("", module):
                graph[module].add(name)
    circle: list[str] = []
    try:
        TopologicalSorter(graph).prepare()
    except CycleError as error:
        circle = error.args[1]
    assert not circle, " is imported by ".join(circle)


def _imports_of(*prefixes: str) -> Callable[[Path], Iterator[tuple[int, str]]]:
    return lambda path: ((line, name) for line, name in _facts(path).imports if name.startswith(prefixes))


def test_modules_for_authors_do_not_import_the_host() -> None:
    modules = [path for path in (ROOT / "swarmlab/plugin").glob("*.py") if path.stem != "__init__"]
    assert _violations(_imports_of("swarmlab.plugin.hosting."), modules) == ""


def test_only_modules_for_authors_lie_beside_the_host() -> None:
    """Each one has an export that `__all__` lists for authors, and the host has the only folder."""
    package = ROOT / "swarmlab/plugin"
    _, exports = (package / "__init__.py").read_text().split("__all__ = [")
    for_authors, _ = exports.split("# For programs that host")
    imports = [name.split(".") for _, name in _imports_of("swarmlab.plugin.")(package / "__init__.py")]
    exporting = {parts[2] for parts in imports if f'"{parts[-1]}"' in for_authors}
    present = {path.relative_to(package).parts[0].removesuffix(".py") for path in package.rglob("*.py")}
    assert present - exporting == {"__init__", "hosting"}


def test_folders_of_the_scheduler_import_in_one_direction() -> None:
    """The modules without a folder lie in the middle, and the component above all."""
    rows = {"columns": 0, "pods": 1, "explain": 3, "queue": 4, "scheduler": 5, "__init__": 6}
    folder = ROOT / "swarmlab/scheduling/scheduler"

    def upward(path: Path) -> Iterator[tuple[int, str]]:
        own = rows.get(path.relative_to(folder).parts[0].removesuffix(".py"), 2)
        imports = _imports_of("swarmlab.scheduling.scheduler.")(path)
        return ((line, name) for line, name in imports if rows.get(name.split(".")[3], 2) > own)

    assert _violations(upward, folder.rglob("*.py")) == ""


def test_the_view_does_not_ask_whether_a_group_has_pods() -> None:
    pods = "swarmlab.scheduling.scheduler.pods."
    rule = _imports_of("swarmlab.formats.kubernetes", f"{pods}pod_filter", f"{pods}default_spread")
    assert _violations(rule, [ROOT / "swarmlab/scheduling/scheduler/view.py"]) == ""


def test_components_use_no_clock_global_rng_or_io() -> None:
    """Components get time, random generators and messages as arguments."""
    assert _violations(_outside_world, filter(_is_core, MODULES)) == ""


def test_each_test_file_has_a_name_of_its_own() -> None:
    """Pytest imports two files of one name only if their folders are packages."""
    files = Counter(path.name for path in (ROOT / "tests").rglob("test_*.py"))
    assert [name for name, count in files.items() if count > 1] == []


def test_failed_seeds_belong_to_searches() -> None:
    """After a test was renamed, its seeds would not run any more."""
    lines = (ROOT / "tests" / "failed_seeds.txt").read_text().splitlines()
    tests = {line.split()[0].partition("::")[::2] for line in lines if not line.startswith("#")}
    texts = {file: (ROOT / file).read_text() for file, _ in tests if (ROOT / file).exists()}
    assert [test for test in tests if f"def {test[1]}(" not in texts.get(test[0], "")] == []


def test_the_distribution_lists_every_package() -> None:
    """pyproject.toml lists the packages, since two top-level folders install under longer names."""
    listed = set(tomllib.loads((ROOT / "pyproject.toml").read_text())["tool"]["setuptools"]["packages"])
    assert listed == {_module_name(path) for path in MODULES if path.name == "__init__.py"}


def test_the_distribution_requires_what_is_imported() -> None:
    """Each imported package is declared, and nothing else is."""
    other_names = {
        "dns": "dnspython",
        "google": "protobuf",
        "grpc": "grpcio",
        "grpc_tools": "grpcio_tools",
        "yaml": "pyyaml",
    }
    project = tomllib.loads((ROOT / "pyproject.toml").read_text())["project"]
    lists = {"": project["dependencies"], **project["optional-dependencies"]}
    declared = {
        extra: {re.split(r"[^\w-]", line)[0].replace("-", "_") for line in lines} for extra, lines in lists.items()
    }
    tops = {
        name.partition(".")[0]
        for path in MODULES
        if "templates" not in path.parts  # files for users, who install what these need
        for _, name in _facts(path).imports
    }
    imported = {other_names.get(top, top) for top in tops - sys.stdlib_module_names if not top.startswith("swarmlab")}
    development = declared.pop("dev")
    required = set().union(*declared.values())
    assert imported - development == required - development
    assert imported <= required | development


def test_no_catch_all_modules() -> None:
    """A function belongs into the module of its subject."""
    names = {"utils.py", "util.py", "helpers.py", "common.py", "misc.py"}
    assert not [path for path in MODULES if path.name in names]


def test_example_policies_are_short_and_need_only_the_plugin_api() -> None:
    for path in [*(ROOT / "examples/policies").glob("*.py"), ROOT / "plugins/sleep.py"]:
        assert len(path.read_text().splitlines()) <= 25, path
        assert [name for _, name in _facts(path).imports if not name.startswith(("swarmlab.plugin.", "numpy"))] == []
