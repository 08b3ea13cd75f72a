"""Resolves a dotted module name to its path without importing it, so that the module loads like any plugin file."""

import sys
from collections.abc import Iterator, Sequence
from importlib.metadata import entry_points
from importlib.util import find_spec
from pathlib import Path

from swarmlab.plugin import QUEUE_PREFIX
from swarmlab.plugin_host.discovery.loading import GROUP, is_file, load_installed


def resolve_module_name(spec: str) -> str:
    """Return "PATH:member" for "package.module:member". A registered name, and any other string, stays as it is."""
    name, colon, member = spec.partition(":")
    if is_file(spec) or not all(map(str.isidentifier, name.split("."))) or not (path := _find_module(name)):
        return spec
    shipped, names = load_installed(shipped=True), (spec, QUEUE_PREFIX + spec)
    known = {*shipped.strategies, *shipped.plugins, *entry_points(group=GROUP).names}
    if known.intersection(names) or any(list_installed_files(names)):
        return spec
    # A mistyped plugin name may match an unrelated library, whose code never mentions swarmlab.
    if (
        path.is_absolute()
        and not any(b"swarmlab" in one.read_bytes() for one in [*path.rglob("*.py")] or [path])
        and "." not in name
    ):
        return spec
    return f"{'' if path.is_absolute() else './'}{path}{colon}{member}"


def _find_module(name: str) -> Path | None:
    """Return a file or package in the working directory, or else on Python's path."""
    first, *rest = name.split(".")
    if first in sys.stdlib_module_names or first == "__main__":
        return None
    spec, homes = find_spec(first), [Path(first)]
    if spec is not None:
        homes += map(Path, spec.submodule_search_locations or [(spec.origin or first).removesuffix(".py")])
    for base in (home.joinpath(*rest) for home in homes):
        if (base / "__init__.py").is_file():
            return base
        if (file := base.with_name(f"{base.name}.py")).is_file():
            return file
    return None


def list_installed_files(names: Sequence[str]) -> Iterator[Path]:
    """Yield the files of the third-party packages that probably register one of these strategy or plugin names.

    A package matches if its entry point has the name, or if its source has the name as a string literal.
    """
    shipped = load_installed(shipped=True)
    others = [name for name in names if name not in shipped.strategies and name not in shipped.plugins]
    strings = [f"{quote}{name}{quote}".encode() for name in others for quote in "'\""]
    for point in entry_points(group=GROUP) if others else ():
        spec = find_spec(point.module.partition(".")[0])
        if spec is not None and spec.origin and point.dist is not None and point.dist.name != "swarmlab":
            origin = Path(spec.origin)
            files = sorted(origin.parent.rglob("*.py")) if spec.submodule_search_locations else [origin]
            if point.name in others or any(string in file.read_bytes() for file in files for string in strings):
                yield from files
