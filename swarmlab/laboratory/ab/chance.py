"""Finds out whether the strategy, the queue or a plugin of a run uses chance.

Runs cannot show it: a generator with a fixed seed repeats its luck at each seed, like a rule without chance.
"""

import ast
import inspect
from collections.abc import Iterator, Mapping
from pathlib import Path
from types import CodeType

from swarmlab.laboratory.experiment.runs import Run
from swarmlab.plugin_host.discovery.file_import import read_sources
from swarmlab.plugin_host.discovery.loading import is_file, queue_specs, split_spec
from swarmlab.plugin_host.discovery.module_names import list_installed_files

#: Modules and attributes that give random or scrambled numbers. `random_` has the shipped strategy.
_SOURCES = frozenset({"random", "random_", "rng", "secrets", "uuid", "urandom", "hashlib", "crc32", "adler32"})


def find_chance(run: Run, own: Mapping[str, str] | None = None) -> str:
    """Return where a run's own decisions use chance, such as `random in mine.py`; empty if they do not.

    It reads the files of the run, and the modules beside them that they import. `own` is {name: result of
    `find_chance_in_object`} for strategies and plugins without a file that use chance.
    """
    if run.strategy == "random":
        return "the strategy random"
    specs = (*run.strategies, *run.named_strategies, *queue_specs(run.queue), *run.plugins)
    for spec in specs:
        if own and spec in own:
            return f"{own[spec]} in {spec}"
    paths = [Path(split_spec(spec)[0]) for spec in specs if is_file(spec)]
    paths += list_installed_files([spec for spec in specs if not is_file(spec)])
    sources_by_path = {file: code for path in paths for file, code in read_sources(str(path)).items()}
    for path, code in sources_by_path.items():
        try:
            nodes = list(ast.walk(ast.parse(code)))
        except SyntaxError, ValueError:
            continue  # The run reports the error if it needs the file.
        imports = [node.name for node in nodes if isinstance(node, ast.alias)]
        imports += [node.module for node in nodes if isinstance(node, ast.ImportFrom) and node.module]
        names = {part for name in imports for part in name.split(".")}
        names |= {node.attr for node in nodes if isinstance(node, ast.Attribute)}
        sources = (names & _SOURCES) | {node.id for node in nodes if isinstance(node, ast.Name) and node.id == "hash"}
        if sources:
            return f"{min(sources)} in {path.name}"
    return ""


def find_chance_in_object(given: object) -> str:
    """Return a source of chance in a function, class, instance or module; empty if it has none.

    The source text of a notebook's cell may be gone, so it reads the compiled code, and that of the same module which
    this code refers to.
    """
    home, names = _module_of(given), set[str]()
    pending, seen = [given], dict[int, object]()
    while pending:
        if id(one := pending.pop()) in seen:
            continue
        seen[id(one)] = one
        if inspect.ismethod(one) or inspect.isbuiltin(one):
            pending.append(one.__self__)
        elif _module_of(one) != home:
            names.update(_module_of(one).split("."))
        elif inspect.isfunction(one):
            names.update(used := list(list_code_names(one.__code__)))
            pending += [one.__globals__.get(name) for name in used]
            pending += [*inspect.getclosurevars(one).nonlocals.values(), *(one.__defaults__ or ())]
        else:
            pending += [type(one), *getattr(one, "__bases__", ()), *getattr(one, "__dict__", {}).values()]
    return min(names & {*_SOURCES, "hash"}, default="")


def _module_of(given: object) -> str:
    return given.__name__ if inspect.ismodule(given) else str(getattr(given, "__module__", type(given).__module__))


def list_code_names(code: CodeType) -> Iterator[str]:
    """Yield the global names and the attributes that code uses, also in its inner functions."""
    yield from code.co_names
    for constant in code.co_consts:
        if isinstance(constant, CodeType):
            yield from list_code_names(constant)
