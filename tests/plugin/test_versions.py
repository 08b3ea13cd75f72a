"""Versions of the plugin API, and locations in error messages."""

from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest

from swarmlab.plugin import API, PluginError, Strategy, hookimpl
from swarmlab.plugin_host.hooks.hook_implementations import HOOK_SPECS
from swarmlab.plugin_host.hooks.validation import check_api, source_location
from swarmlab.plugin_host.host import Host


@pytest.mark.parametrize(
    ("api", "message"),
    [
        ((1, 3), ""),
        ((1, 0), ""),
        ((1, 4), "the thing is written for plugin API 1.4, this is 1.3; install a swarmlab that has plugin API 1.4"),
        ((2, 0), "is written for plugin API 2.0, this is 1.3; install a swarmlab"),
        ((0, 9), "is written for plugin API 0.9, this is 1.3; write it for 1.3"),
        ("1.3", "the thing has api = '1.3', wanted (major, minor)"),
        ((1,), "wanted (major, minor)"),
        ((1, True), "wanted (major, minor)"),
        ((1, -1), "wanted (major, minor)"),
    ],
)
def test_an_older_minor_number_fits_and_nothing_else(api: Any, message: str) -> None:
    if not message:
        check_api(api, "mine.py", "the thing", (1, 3))
        return
    with pytest.raises(PluginError) as caught:
        check_api(api, "mine.py", "the thing", (1, 3))
    assert message in str(caught.value)


def test_a_plugin_declares_its_api_as_a_strategy_does(tmp_path: Path) -> None:
    file = tmp_path / "mine.py"
    file.write_text("from swarmlab.plugin import hookimpl\napi = (1, 9)\n@hookimpl\ndef swarmlab_filter(): ...\n")
    with pytest.raises(PluginError, match=r"mine: the plugin is written for plugin API 1\.9, this is 1\.8; install"):
        Host.load("spread", [str(file)])
    file.write_text(file.read_text().replace("(1, 9)", "(1, 0)"))
    (row,) = [row for row in Host.load("spread", [str(file)]).list_plugins() if row.name == "mine"]
    assert (row.api, row.origin) == ("1.0", str(file))


#: {version: the hooks that it added}. Add a row; never change one.
ADDED_HOOKS = {
    (1, 0): "register_strategies register_plugins add_options filter limit gang schedule power speed metrics score "
    "usage affinity observe",
    (1, 1): "rebalance cost measure",
    (1, 5): "scale_down",
    (1, 6): "start_delay",
}


def test_a_new_hook_raises_the_api() -> None:
    known = {f"swarmlab_{hook}" for version, hooks in ADDED_HOOKS.items() if version <= API for hook in hooks.split()}
    assert set(HOOK_SPECS) == known, "raise API in swarmlab/plugin/strategy.py, and add a row for that version"
    assert (
        f"This page describes API {API[0]}.{API[1]}."
        in (Path(__file__).parents[2] / "docs/reference/plugin-api.md").read_text()
    )


class Plain(Strategy):
    name = "plain"


# Each kind of mistake, with its location and the correction

HEAD = "from swarmlab.plugin import Option, Strategy, hookimpl\n"


@pytest.mark.parametrize(
    ("text", "message"),
    [
        (
            "class Mine:\n    pass\n",
            "the class Mine (mine.py, line 2) is no strategy: it does not derive from "
            "swarmlab.plugin.Strategy; write it as 'class NAME(Strategy):'",
        ),
        (
            "class Mine(Strategy):\n    name = 'My Own'\n",
            "(mine.py, line 2); write such as name = 'my-own'",
        ),
        (
            "class Mine(Strategy):\n    name = 'm'\n    api = (2, 0)\n",
            "Mine (mine.py, line 2) is written for plugin API 2.0, this is 1.8; install a swarmlab",
        ),
        (
            "class Mine(Strategy):\n    name = 'm'\n    async def score(self, group, nodes, view): ...\n",
            "has the coroutine score (mine.py, line 4); write a plain method, without 'async'",
        ),
        (
            "class Mine(Strategy):\n    name = 'm'\n    def place(self, batch): ...\n",
            "(mine.py, line 4); write def place(self, groups, view)",
        ),
        (
            "class Mine(Strategy):\n    name = 'm'\n    place = 3\n",
            "has place = 3 (mine.py, line 2); write it as a method",
        ),
        (
            "class Mine(Strategy):\n    name = 'm'\n    def __init__(self, size): ...\n",
            "has no default (mine.py, line 4); give it one that is a bool",
        ),
        (
            "class Mine(Strategy):\n    name = 'm'\n    def __init__(self, size=()): ...\n",
            "size=() (mine.py, line 4); give it one",
        ),
        (
            "class Mine(Strategy):\n    name = 'm'\n    deadline_seconds = -1\n",
            "has deadline_seconds = -1 (mine.py, line 2), wanted seconds",
        ),
        (
            "class Mine(Strategy):\n    name = 'm'\n    def __init__(self): 1 / 0\n",
            "its constructor raised ZeroDivisionError: division by zero (mine.py, line 4)",
        ),
        (
            "1 / 0\n",
            "raised on import: ZeroDivisionError: division by zero (mine.py, line 2)",
        ),
        (
            "raise SystemExit(3)\n",
            "raised on import: SystemExit: 3 (mine.py, line 2)",
        ),
        (
            "def f(:\n",
            "raised on import: SyntaxError: invalid syntax (mine.py, line 2)",
        ),
    ],
)
def test_a_mistake_in_a_strategy_has_its_place_and_a_remedy(text: str, message: str, tmp_path: Path) -> None:
    (tmp_path / "mine.py").write_text(HEAD + text)
    with pytest.raises(PluginError) as caught:
        Host.load(f"{tmp_path}/mine.py:Mine")
    assert message in str(caught.value)


@pytest.mark.parametrize(
    ("text", "message"),
    [
        (
            "@hookimpl\ndef swarmlab_fliter(group): ...\n",
            "unknown hook 'swarmlab_fliter' (mine.py, line 2); did you mean swarmlab_filter?",
        ),
        (
            "@hookimpl\ndef swarmlab_filter(group, nodez): ...\n",
            "swarmlab_filter: is not a valid plugin: it takes 'nodez' (mine.py, line 2); "
            "write def swarmlab_filter(task, node, cluster); in the vectorized API, it may take "
            "group, nodes, view, options, or fewer",
        ),
        (
            "@hookimpl\ndef swarmlab_register_plugins(x): ...\n",
            "it takes 'x' (mine.py, line 2); it takes none",
        ),
        (
            "@hookimpl\nasync def swarmlab_score(nodes): ...\n",
            "is a coroutine (mine.py, line 2); write it as a plain function, without 'async'",
        ),
        (
            "@hookimpl\nasync def swarmlab_rebalance(cluster): yield\n",
            "is a coroutine (mine.py, line 2); write it as a plain function, without 'async'",
        ),
        (
            "@hookimpl(wrapper=True)\ndef swarmlab_score(nodes): yield\n",
            "is a hook wrapper (mine.py, line 2), which has no effect here; write a plain hook implementation",
        ),
        (
            "@hookimpl\ndef swarmlab_add_options(): return ['x']\n",
            "swarmlab_add_options: gave 'x', wanted Option with a bool, int, float or str",
        ),
        (
            "@hookimpl\ndef swarmlab_add_options(): 1 / 0\n",
            "raised ZeroDivisionError: division by zero (mine.py, line 3)",
        ),
    ],
)
def test_a_mistake_in_a_plugin_has_its_place_and_a_remedy(text: str, message: str, tmp_path: Path) -> None:
    (tmp_path / "mine.py").write_text(HEAD + text)
    with pytest.raises(PluginError) as caught:
        Host.load("spread", [f"{tmp_path}/mine.py"])
    assert message in str(caught.value)


def test_arguments_with_defaults_are_the_authors_own() -> None:
    kept: list[int] = []
    own = SimpleNamespace(swarmlab_filter=hookimpl(lambda nodes, size=3: kept.append(size)))
    assert tuple(Host(Plain(), {"own": own}).hooks.plugins) == ("own",)


def test_what_has_no_file_has_no_place() -> None:
    assert source_location(3) == ""
    assert source_location(eval("lambda: 1")) == ""
