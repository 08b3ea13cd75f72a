"""Hashes of the code and the options of plugins, which show whether two arms define a number alike."""

import ast
import hashlib
from collections.abc import Iterable

from swarmlab.laboratory.experiment.runs import COST, MEASURE, METRICS, MODELS, Run
from swarmlab.plugin_host.discovery.file_import import read_sources
from swarmlab.plugin_host.discovery.loading import is_file, split_spec, to_plugin_name
from swarmlab.plugin_host.hooks.hook_implementations import CALLED_HOOKS
from swarmlab.plugin_host.host import Host


def hash_job_models(run: Run, host: Host) -> dict[str, str]:
    """Return `RunResult.job_models`. Hooks that all arms share are left out."""
    files = {to_plugin_name(spec): split_spec(spec)[0] for spec in filter(is_file, run.plugins)}
    hooks = [hook for hook in (*MODELS, METRICS) if hook not in host.shared_hooks]
    if not host.measuring_hosts:
        hooks.append(MEASURE)
    hashes = {}
    for name in (one.plugin for hook in hooks for one in host.hooks.by_hook[hook]):
        sources = read_sources(files[name]).values() if name in files else ()
        # No hook is shared beside another version of swarmlab, which may hash the files as they are.
        code = map(_without_comments, sources) if run.shared_hooks else sources
        hashes[name] = _hash(_list_options(host, name), code)
    return hashes


def hash_costs(host: Host) -> dict[str, str]:
    """Return `RunDefinitions.costs`."""
    hashes = {}
    for hook in host.hooks.costs:
        spec = host.registry.sources.plugins.get(hook.plugin)
        sources = read_sources(split_spec(spec)[0]).values() if spec else ()
        hashes[hook.plugin] = _hash(_list_options(host, hook.plugin), map(_without_other_hooks, sources))
    return hashes


def _list_options(host: Host, plugin: str) -> list[tuple[str, object]]:
    return sorted(option for option in host.hooks.options.items() if option[0].startswith(f"{plugin}."))


def _hash(options: object, sources: Iterable[bytes]) -> str:
    return hashlib.sha256(repr(options).encode() + b"".join(sources)).hexdigest()


def _without_comments(source: bytes) -> bytes:
    try:
        return ast.dump(ast.parse(source)).encode()
    except SyntaxError, ValueError:
        return source  # The run has not imported this neighbour.


def _without_other_hooks(source: bytes) -> bytes:
    """Return the module of a cost function without its comments, and without the functions of its other hooks."""
    if COST.encode() not in source:
        return _without_comments(source)
    tree = ast.parse(source)
    for node in ast.walk(tree):
        if isinstance(node, ast.Module | ast.ClassDef):
            node.body = [each for each in node.body if not _is_other_hook(each)]
    return ast.dump(tree).encode()


def _is_other_hook(node: ast.stmt) -> bool:
    return isinstance(node, ast.FunctionDef) and node.name in CALLED_HOOKS and node.name != COST
