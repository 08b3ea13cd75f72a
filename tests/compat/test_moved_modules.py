"""The paths that modules had in earlier releases."""

import subprocess
import sys
from importlib import import_module
from importlib.util import find_spec
from pathlib import Path

import pytest
from compat.releases import ROOT, find_releases, for_each_release

from swarmlab.cli.run.process_options import levels
from swarmlab.moved_modules import MOVED, to_present_path
from swarmlab.plugin import Host

#: The modules of `swarmlab_strategies` in 9a52a936. Strategies of users extend their classes.
EARLIER_STRATEGY_MODULES = """
affinity_model balanced batch_problem best_fit binpack cpsat dotproduct fgd fgd_evolved first_fit gpu_clustering
gpu_packing kube kube_pods kube_scores lasting least_allocated leveling lifetimes make_room misplaced_tasks move_problem
nilas node_load offers optimal optimal_moves random_ rebalance room_problem room_search score_columns share_prices
solver_process solver_query spread typical_tasks usage_aware
"""
#: Imports each path that it reads. No import may replace a member of a package, or load a module twice.
IMPORT_ALL = """
import sys
from importlib import import_module
from swarmlab.moved_modules import to_present_path

paths = sys.stdin.read().split()
modules = [import_module(to_present_path(path)) for path in paths]
members = [(module, name, value) for module in modules for name, value in vars(module).items()]
print([path for path, module in zip(paths, modules) if import_module(path) is not module])
print([f"{module.__name__}.{name}" for module, name, value in members if getattr(module, name) is not value])
"""


def run_python(*words, text=""):
    done = subprocess.run([sys.executable, "-W", "error", *words], input=text, capture_output=True, text=True)
    return done.stdout + done.stderr


@pytest.fixture(scope="module")
def released():
    """The Python files of the releases that promise their paths, as dotted names."""
    files = set()
    for release in find_releases("packages.txt"):
        words = ["git", "ls-tree", "-r", "--name-only", release.commit, "swarmlab", "strategies", "plugins"]
        listed = subprocess.run(words, cwd=ROOT, capture_output=True, text=True)
        if listed.returncode:
            pytest.skip(f"no history with {release.commit} here: the paths of this release were not tried")
        files.update(listed.stdout.split())
    names = (file.removesuffix(".py").replace("/", ".") for file in sorted(files) if file.endswith(".py"))
    return [name if name.startswith("swarmlab.") else f"swarmlab_{name}" for name in names]


@pytest.mark.live
def test_each_released_path_gives_the_present_module(released):
    paths = [name.removesuffix(".__init__") for name in released if "templates" not in name and "__main__" not in name]
    assert run_python("-c", IMPORT_ALL, text=" ".join([*paths, *MOVED])) == "[]\n[]\n"


@pytest.mark.live
def test_the_log_level_takes_each_released_package(released):
    packages = [name.split(".")[1:-1] for name in released if name.startswith("swarmlab.") and "__init__" in name]
    wanted = {".".join(parts): "debug" for parts in packages if parts[-1:] != ["docker_api"]}
    assert levels([f"{part}=debug" for part in wanted]) == wanted


@for_each_release("packages.txt")
def test_each_released_package_is_imported(release):
    for name in release.read_text("packages.txt").split():
        assert import_module(name) is import_module(to_present_path(name))


@pytest.mark.parametrize("old", EARLIER_STRATEGY_MODULES.split())
def test_a_module_of_the_strategies_keeps_its_old_name(old):
    module = import_module(f"swarmlab_strategies.{old}")
    assert module is import_module(module.__name__)
    assert Path(module.__file__).is_file()


def test_a_strategy_is_one_class_under_both_names():
    sys.modules.pop("swarmlab_strategies.offers", None)
    from swarmlab_strategies.offers import OffersStrategy

    assert type(Host.load("offers").strategy) is OffersStrategy


def test_no_earlier_path_hides_a_present_module():
    files = [path.relative_to(ROOT).with_suffix("") for path in (ROOT / "swarmlab").rglob("*.py")]
    assert [name for name in (".".join(file.parts) for file in files) if to_present_path(name) != name] == []


def test_a_module_is_a_member_of_the_package_that_it_has_left():
    program = "from swarmlab.manager import job_labels; print(job_labels.__name__)"
    assert run_python("-c", program) == "swarmlab.scheduling.facts.job_labels\n"


def test_a_program_runs_under_its_earlier_path():
    """Without an owner, the relay ends in the same line under both paths."""
    earlier = run_python("-m", "swarmlab.relay.main")
    assert "own_cluster/relay/main.py" in earlier
    assert earlier == run_python("-m", "swarmlab.own_cluster.relay.main")


def test_a_path_that_never_existed_is_not_found():
    assert find_spec("swarmlab.store.nothing") is None
    with pytest.raises(ModuleNotFoundError, match=r"swarmlab\.store\.nothing"):
        import_module("swarmlab.store.nothing")


@pytest.mark.parametrize(
    ("part", "module", "room"),
    [
        ("executors.docker", "own_cluster.executors.docker.controller", "executors.docker"),
        ("own_cluster.executors", "own_cluster.executors.docker.controller", "executors.docker"),
        ("edges", "serving.http.server", "edges.http"),
    ],
)
def test_the_log_keeps_the_names_of_its_parts(part, module, room):
    program = f"""
import logging
from swarmlab.edges.log_output import configure_logging
configure_logging("console", {{"{part}": "debug"}})
logging.getLogger("swarmlab.{module}").debug("shown")
logging.getLogger("swarmlab.own_cluster.relay.link").debug("hidden")
"""
    assert run_python("-c", program).split()[-2:] == [room, "shown"]
