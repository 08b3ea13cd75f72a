"""A hand-written package loads by path, module name and entry point, and plugins share their modules."""

import json
import subprocess
import sys
import time
from contextlib import closing
from pathlib import Path

import msgspec
import pytest
from support.command_line import run_command

from swarmlab.api import PluginError
from swarmlab.laboratory import run_workload
from swarmlab.plugin_host.discovery.file_import import import_file, read_sources, use_source
from swarmlab.plugin_host.discovery.loading import Catalog, load_plugin
from swarmlab.plugin_host.discovery.module_names import resolve_module_name
from swarmlab.plugin_host.host import Host
from swarmlab.plugin_host.processes.plugin_process import PluginProcess
from swarmlab.plugin_host.reload import reload_plugins
from swarmlab.testing import SchedulerHarness, a_node, a_service, tasks_of

HOOK = "from swarmlab.plugin import hookimpl\n@hookimpl\n"
STRATEGY = "from swarmlab.plugin import Strategy\nclass Cheap(Strategy):\n  name = 'cheap'\n  def score(self, node):\n"
PACKAGE = {
    "pricing/__init__.py": "RATE = 2\nfrom .rules.hooks import swarmlab_measure\nfrom pricing.place import Cheap",
    "pricing/price.txt": "7",
    "pricing/conf.py": "from importlib.resources import files\n"
    "PRICE = int((files('pricing') / 'price.txt').read_text())",
    "pricing/place.py": f"from . import conf\n{STRATEGY}    conf.PRICE = 9\n    return 0",
    "pricing/rules/__init__.py": "",
    "pricing/rules/hooks.py": f"import pricing.conf\nfrom .. import RATE\n{HOOK}"
    "def swarmlab_measure(nodes): return {'own': (RATE * pricing.conf.PRICE, 'lower')}",
}
FLAGS = ("--workload=poisson:tasks=1", "--cluster=2x4cpu/16GiB", "--skip-estimates", "-o", "json")


@pytest.fixture(autouse=True)
def _in_own_directory(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    yield
    for name in [name for name in sys.modules if name.partition(".")[0] == "pricing"]:
        del sys.modules[name]


def write(files, below="."):
    for name, text in files.items():
        Path(below, name).parent.mkdir(parents=True, exist_ok=True)
        Path(below, name).write_text(text)


def measure(*plugins, strategy="spread"):
    return run_workload("poisson:tasks=1", "2x4cpu/16GiB", strategy, plugins=plugins, skip_estimates=True).metrics[
        "own"
    ]


@pytest.mark.parametrize(
    ("plugin", "strategy"),
    [
        ("./pricing", "pricing/"),
        ("pricing", "./pricing:Cheap"),
        ("pricing.rules.hooks", "pricing.place:Cheap"),
        ("./pricing/rules/hooks.py", "./pricing/place.py"),
    ],
)
def test_each_form_loads_the_package_once_for_a_run(plugin, strategy):
    write(PACKAGE)
    assert [measure(plugin, strategy=strategy), measure(plugin)] == [18, 14]


@pytest.mark.parametrize("point", ["", "prices = pricing", "prices = pricing.rules.hooks\nb = pricing.place:Cheap"])
def test_an_installed_package(point, tmp_path, monkeypatch):
    metadata = {"METADATA": "Name: pricing\nVersion: 1\n", "entry_points.txt": f"[swarmlab]\n{point}\n"}
    write(PACKAGE, "site-packages")
    write({"pricing/__init__.py": PACKAGE["pricing/__init__.py"] + "\nclass Tariff: name = 'day'"}, "site-packages")
    write(metadata, "site-packages/pricing-1.dist-info")
    monkeypatch.syspath_prepend(tmp_path / "site-packages")
    if point:
        write({"prices.py": "1 / 0", "cheap.py": "1 / 0"})
        assert measure("prices", strategy="cheap") == 18
    else:
        assert measure("pricing.rules.hooks", strategy="pricing") == 18
    write(PACKAGE | {"pricing/price.txt": "1"}, "work")
    assert measure("./work/pricing") == 2


def test_a_package_has_the_declarations_beside_its_hooks():
    rules = f"aim, rebalance_every = 'pack', 60 * 10**9\n{HOOK}def swarmlab_rebalance(cluster): pass"
    write({"__init__.py": "from .rules import swarmlab_rebalance\naim = 'spread'", "rules.py": rules}, "pricing")
    plugin = Host.load("spread", ["./pricing"]).hooks.plugins["pricing"]
    assert (plugin.aim, plugin.rebalance_every) == ("spread", 60 * 10**9)


@pytest.mark.parametrize("is_all", [True, False])
def test_a_package_is_static_only_if_the_modules_of_all_its_hooks_are(is_all):
    files = {
        "__init__.py": "from .one import swarmlab_filter\nfrom .two import swarmlab_score",
        "one.py": f"is_static = is_simulation_only = True\n{HOOK}def swarmlab_filter(node): return True",
        "two.py": f"is_static = {is_all}\n{HOOK}def swarmlab_score(node): return 0",
    }
    write(files, "pricing")
    plugin = load_plugin("./pricing", Catalog())[0]
    assert (getattr(plugin, "is_static", False), plugin.is_simulation_only) == (is_all, True)


@pytest.mark.parametrize("name", ["swarmlab", "random", "numpy"])
def test_a_plain_directory_with_the_name_of_an_installed_package_is_not_read(name):
    write({"solo.py": f"import random, numpy\n{STRATEGY}    return 0", "other.py": ""}, name)
    assert [file.name for file in read_sources(f"{name}/solo.py")] == ["solo.py"]


@pytest.mark.parametrize(
    "name", ["spread", "random", "easy", "docker", "__main__", "os.path", "pricing.none", "a-b", ""]
)
def test_other_names_stay(name):
    write(PACKAGE | {"__main__.py": "", "spread.py": "", "easy.py": ""})
    assert resolve_module_name(name) == name


@pytest.mark.parametrize("order", [1, -1])
def test_a_plugin_that_imports_another_gets_the_same_module(order):
    write({"one.py": f"SEEN = []\n{HOOK}def swarmlab_measure(nodes): return {{'own': len(SEEN)}}"})
    write({"two.py": f"import one\none.SEEN.append(1)\n{HOOK}def swarmlab_score(node): return 0"})
    plugins = ["./one.py", "./two.py"][::order]
    assert [measure(*plugins), measure(*plugins), measure("./one.py")] == [1, 1, 0]


@pytest.mark.parametrize(
    ("files", "spec", "remedy"),
    [
        ({"pricing/__init__.py": ""}, "./pricing", "import the hooks there, or name a module: .*rules/hooks.py"),
        ({}, "./", "is no package; add an __init__.py, or name a module: pricing/place.py"),
        ({"a.py": "import no_such_library"}, "a", "install it with .* -m pip"),
        ({"a.py": "import swarmlab.store"}, "a", "see Upgrading in the changelog"),
        ({"a.py": "from swarmlab.plugin import Wish"}, "a", "see Upgrading in the changelog"),
        ({"a.py": "import swarmlab_strategies.fgd"}, "a", "see Upgrading in the changelog"),
        ({"a.py": "from ..b import c"}, "a", "give each directory of the package an __init__.py"),
        ({}, "pricing.none", "for a module install it"),
    ],
)
def test_errors_name_their_remedy(files, spec, remedy):
    write(PACKAGE | files)
    with pytest.raises(PluginError, match=remedy):
        measure(spec)


def test_a_file_that_does_not_need_its_package_leaves_it_alone():
    write(
        {
            "__init__.py": "1 / 0",
            "a.py": "from . import b\nimport c, importlib.util\nN = 'pricing'",
            "b.py": "",
            "c.py": "X = 1",
        },
        "pricing",
    )
    assert import_file("pricing/a.py").c.X == 1
    write({"__init__.py": "Y = 2", "b.py": "from . import Y"}, "pricing")
    module = import_file("pricing/a.py")
    assert (module.c.X, module.b.Y) == (1, 2)


@pytest.mark.parametrize("file", ["__init__.py", "pricing.py"])
@pytest.mark.parametrize(
    "text", ["from pricing.conf import X", "import pkgutil\nX = int(pkgutil.get_data('pricing', 'x'))"]
)
def test_the_package_that_the_code_names_is_the_top(file, text):
    write({"repo/__init__.py": "1 / 0"})
    write({"__init__.py": "", "conf.py": "X = 3", "x": "3"} | {file: text}, "repo/pricing")
    assert import_file(f"repo/pricing/{file}").X == 3


def test_a_file_may_have_the_name_of_its_plain_directory():
    write({"pricing.py": "X = 3\nimport helper", "helper.py": "from pricing import X"}, "pricing")
    assert import_file("pricing/pricing.py").helper.X == 3


def test_a_manager_of_an_earlier_release_repeats_its_import():
    write({"pricing/__init__.py": "1 / 0"})
    sources = {"__init__.py": b"from pricing.conf import X", "conf.py": b"X = 3"}
    with use_source("pricing/__init__.py", msgspec.msgpack.encode(sources)):
        assert import_file("pricing/__init__.py").X == 3


@pytest.mark.parametrize("file", ["__init__.py", "main.py"])
def test_two_packages_keep_their_resources(file):
    text = "from importlib.resources import files\ndef read(): return (files(__package__) / 'x').read_text()"
    for name in "pricing", "tariffs":
        write({"__init__.py": "", "x": name} | {file: text}, name)
    modules = import_file(f"pricing/{file}"), import_file(f"tariffs/{file}")
    assert [module.read() for module in modules] == ["pricing", "tariffs"]


def test_files_of_a_package_share_its_modules():
    write({"__init__.py": "", "state.py": "", "a.py": "from . import state", "b.py": "from . import state"}, "pricing")
    assert import_file("pricing/a.py").state is import_file("pricing/b.py").state


@pytest.mark.slow
def test_a_reload_reads_the_data_again_and_a_restart_keeps_the_code():
    def place():
        harness = SchedulerHarness([a_node("n7"), a_node("n8")], web := a_service("web", 2), host=host)
        harness.create(*tasks_of(web, 2))
        return harness.on()["n7"]

    rule = f"from pricing.conf import PRICE\n{HOOK}def swarmlab_filter(node): return node.id == f'n{{PRICE}}'"
    write(PACKAGE | {"pricing/__init__.py": rule})
    with closing(PluginProcess(time.monotonic_ns)) as process:
        host = Host.load("spread", ["./pricing"], watch=process)
        assert place() == 2
        write({"pricing/price.txt": "8"})
        host.replace_plugins(*reload_plugins(host, "pricing"))
        assert place() == 0
        write({"pricing/conf.py": "PRICE = 7"})
        process.close()
        assert place() == 0


@pytest.mark.long
@pytest.mark.parametrize("spec", ["./pricing", "pricing.rules.hooks"])
def test_a_regression_test_takes_the_package_from_the_commit(spec, tmp_path, monkeypatch):
    monkeypatch.setenv("XDG_CACHE_HOME", str(tmp_path / "cache"))
    write(PACKAGE)
    for words in ("init -q", "add .", "-c user.name=a -c user.email=a@example.org commit -qm first"):
        subprocess.run(["git", *words.split()], check=True)
    write({"pricing/price.txt": "1"})
    done = run_command(["ab", "--plugin", spec, "--baseline-ref=HEAD", "--seeds=2", "--jobs=1", *FLAGS])
    assert {run["metrics"]["own"] for run in json.loads(done.out)["runs"]} == {14}
    done = run_command(["sim", "run", "--plugin", spec, "--strategy=pricing.place", *FLAGS])
    assert json.loads(done.out)["metrics"]["own"] == 18
