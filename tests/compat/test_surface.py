"""Programs and scripts for earlier versions keep working: commands, flags, exported names and hooks are still there.

`surface.json.gz` of each version describes what it had. Additions are no break.
"""

import gzip
import inspect
import json
import sys
from collections.abc import Iterator
from importlib import import_module
from pathlib import Path
from typing import Any

import pytest

from swarmlab.cli.commands import COMMANDS
from swarmlab.cli.parser import Parser
from swarmlab.plugin import Host, hookspecs

#: The modules of `swarmlab_strategies` in 9a52a936. Strategies of users extend their classes.
EARLIER_STRATEGY_MODULES = """
affinity_model balanced batch_problem best_fit binpack cpsat dotproduct fgd fgd_evolved first_fit gpu_clustering
gpu_packing kube kube_pods kube_scores lasting least_allocated leveling lifetimes make_room misplaced_tasks move_problem
nilas node_load offers optimal optimal_moves random_ rebalance room_problem room_search score_columns share_prices
solver_process solver_query spread typical_tasks usage_aware
"""


@pytest.fixture(params=["v1", "v2", "v3", "v4"])
def surface(request: pytest.FixtureRequest) -> dict[str, Any]:
    return json.loads(gzip.decompress((Path(__file__).parent / request.param / "surface.json.gz").read_bytes()))


def command_breaks(words: str, old: dict[str, Any]) -> Iterator[str]:
    parser = Parser(f"swarmlab {words}", "")
    next(command for command in COMMANDS if command.words == words).declare(parser)
    flags = {name: action for action in parser._actions for name in action.option_strings}
    for name, flag in old["flags"].items():
        if name not in flags:
            yield f"{words} {name} is gone"
        elif repr(flags[name].default) != flag["default"]:
            yield f"{words} {name} has the default {flags[name].default!r}, wanted: {flag['default']}"
        elif flags[name].choices and (lost := set(flag["choices"] or ()) - set(map(str, flags[name].choices))):
            yield f"{words} {name} has lost the choices {sorted(lost)}"
    if sum(not action.option_strings for action in parser._actions) < len(old["arguments"]):
        yield f"{words} has lost an argument"


def export_breaks(name: str, export: Any, old: dict[str, Any]) -> Iterator[str]:
    members = {*dir(export), *getattr(export, "__renamed__", ())}
    yield from (
        f"{name}.{one} is gone" for one in (*old.get("members", ()), *old.get("fields", ())) if one not in members
    )
    if "parameters" not in old:
        return
    earlier, present = {one["name"] for one in old["parameters"]}, inspect.signature(export).parameters
    named = [one for one in present.values() if one.kind not in (one.VAR_KEYWORD, one.VAR_POSITIONAL)]
    if len(named) == len(present):
        yield from (f"{name}({one}) is gone" for one in sorted(earlier - present.keys()))
    yield from (
        f"{name}({one}) has no default" for one in named if one.name not in earlier and one.default is one.empty
    )


def test_commands_and_flags(surface: dict[str, Any]) -> None:
    assert surface["commands"].keys() <= {command.words for command in COMMANDS}
    assert [text for words, old in surface["commands"].items() for text in command_breaks(words, old)] == []


@pytest.mark.filterwarnings("ignore:swarmlab.* is deprecated:DeprecationWarning")
def test_exported_names(surface: dict[str, Any]) -> None:
    found = [
        text
        for module, exports in surface["modules"].items()
        for name, old in exports.items()
        for text in export_breaks(f"{module}.{name}", getattr(import_module(module), name), old)
    ]
    assert found == []


@pytest.mark.parametrize("old", EARLIER_STRATEGY_MODULES.split())
def test_a_module_of_the_strategies_keeps_its_old_name(old: str) -> None:
    module = import_module(f"swarmlab_strategies.{old}")
    assert module is import_module(module.__name__)
    assert Path(module.__file__).is_file()


def test_a_strategy_is_one_class_under_both_names() -> None:
    sys.modules.pop("swarmlab_strategies.offers", None)
    from swarmlab_strategies.offers import OffersStrategy

    assert type(Host.load("offers").strategy) is OffersStrategy


def test_hooks(surface: dict[str, Any]) -> None:
    for name, parameters in surface["hooks"].items():
        assert set(parameters) <= inspect.signature(getattr(hookspecs, name)).parameters.keys(), name
