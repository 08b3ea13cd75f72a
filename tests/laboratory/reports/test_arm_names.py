"""Each page calls an arm what `ab` calls it."""

import json
import re
import shutil
import signal
import subprocess
from pathlib import Path
from urllib.request import urlopen

import pytest
from support.command_line import SWARMLAB, run_command
from support.live_cluster import live_cluster
from support.waiting import wait_until

from swarmlab.control_plane.virtual.simulation import load_simulation_host
from swarmlab.laboratory.ab import reasons
from swarmlab.laboratory.experiment.meters.reason_recorder import RecordedPlacement
from swarmlab.laboratory.experiment.runs import Arm, name_arms
from swarmlab.plugin_host.discovery.arm_names import name_running_arm

REJOIN = str(Path(__file__).parents[3] / "examples/scenarios/rejoin.yml")
WORKLOAD = "--workload=services:count=2,replicas=2", "--cluster=3x8cpu/32GiB"
PLUGIN = "from swarmlab.plugin import *\n@hookimpl\ndef swarmlab_score(node):\n    return 0.5\n"
FILES = {
    "calm.py": PLUGIN,
    "affinity.py": PLUGIN,
    "own.py": "from swarmlab_strategies.spread import Spread\nclass Own(Spread):\n    name = 'fancy'\n",
}


@pytest.fixture(autouse=True)
def files(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)
    for name, text in FILES.items():
        Path(name).write_text(text)


def list_arms(*words: str) -> list[str]:
    run_command([*words, "--html=page.html"])
    return re.findall(r'\{"strategy":"([^"]*)"', Path("page.html").read_text())


@pytest.mark.parametrize(
    ("strategy", "flags", "name"),
    [
        ("spread", ["plugin=./calm.py"], "spread + calm"),
        ("spread", ["plugin=./affinity.py"], "spread + affinity"),
        ("spread", ["rebalance=rebalance", "plugin=./calm.py"], "spread + rebalance + calm"),
        ("./own.py", ["plugin=./calm.py"], "fancy + calm"),
    ],
)
def test_the_page_of_a_run_has_the_name_of_ab(strategy: str, flags: list[str], name: str) -> None:
    candidate = f"--candidate={strategy}", *(f"--candidate-{flag}" for flag in flags)
    run_command(["ab", "-q", "--seeds=1", "--jobs=1", "--skip-estimates", *WORKLOAD, *candidate, "--json=report"])
    arm = json.loads(Path("report").read_text())["plan"]["arms"][1]
    assert (arm.get("title") or arm["name"]) == name
    own = f"--strategy={strategy}", *(f"--{flag}" for flag in flags)
    assert list_arms("sim", "run", f"--scenario={REJOIN}", *own) == [name]


def test_each_strategy_of_a_scenario_has_the_plugin() -> None:
    names = list_arms("sim", "run", f"--scenario={REJOIN}", "--plugin=./calm.py")
    assert names == ["spread + calm", "rebalance + calm"]


def test_stored_runs_have_their_plugins_and_equal_arms_their_directories() -> None:
    for folder, *flags in ("plain",), ("again",), ("other", "--plugin=./calm.py"), ("own", "--strategy=./own.py"):
        assert run_command(["sim", "run", *WORKLOAD, "--skip-estimates", f"--output={folder}", *flags]).code == 0
    assert list_arms("sim", "show", "other") == ["spread + calm"]
    assert list_arms("sim", "show", "plain", "other", "own") == ["spread", "spread + calm", "fancy"]
    assert list_arms("sim", "show", "plain", "again") == ["plain", "again"]
    shutil.copytree("plain", "copy/plain")
    assert list_arms("sim", "show", "plain", "copy/plain") == ["plain", "copy/plain"]


def test_only_an_arm_with_its_own_cluster_names_it() -> None:
    arms = name_arms([Arm(strategy="spread"), Arm(strategy="spread", cluster="3x8cpu/32GiB")])
    assert [arm.label for arm in arms] == ["spread", "spread on 3x8cpu/32GiB"]


def test_a_live_cluster_its_shadow_and_its_recording_have_the_plugin(tmp_path: Path) -> None:
    def read_live_arms() -> list[str]:
        with urlopen(f"{url}/page/state") as answer:
            panels = json.load(answer)["panels"]
        return [name for one in panels for fact in (one, *one.get("controls", ())) if (name := fact.get("strategy"))]

    flags = "--workers=1", "--executor=sim", "--metrics=127.0.0.1:0", "--shadow=binpack", f"--plugin={tmp_path}/calm.py"
    with live_cluster(tmp_path / "cluster", "--strategy=spread", *flags) as cluster:
        url = json.loads(cluster.ok("status", "-o", "json"))["page"].partition("/#")[0]
        with subprocess.Popen([*SWARMLAB, "record", "-q", "-f", "day.rec", "--socket", cluster.socket]) as recorder:
            try:
                wait_until(lambda: read_live_arms() == ["spread + calm", "binpack + calm"], read_live_arms)
                wait_until(lambda: Path("day.rec").exists() and Path("day.rec").stat().st_size, lambda: "no recording")
                size = Path("day.rec").stat().st_size
                cluster.ok("plugin", "disable", "calm")
                wait_until(lambda: Path("day.rec").stat().st_size > size, lambda: "the change is not recorded")
                wait_until(lambda: read_live_arms()[:2] == ["spread + calm", "spread"], read_live_arms)
            finally:
                recorder.send_signal(signal.SIGINT)
    assert list_arms("replay", "day.rec", "--strategy=random") == ["spread + calm", "random + calm, simulated"]
    assert re.search(r'"controls":\[\{"at":[\d.]+,"strategy":"spread"', Path("page.html").read_text())


def test_a_disabled_plugin_leaves_the_name() -> None:
    registry = load_simulation_host("spread", ["./calm.py"]).registry
    assert name_running_arm(registry, "binpack") == "binpack + calm"
    registry.disable(["calm"])
    assert name_running_arm(registry, "binpack") == "binpack"


@pytest.mark.parametrize(("owner", "text"), [("task-09", "service task-09"), ("task-1cpu-2GiB",) * 2, ("web",) * 2])
def test_a_generated_service_is_called_a_service(owner: str, text: str) -> None:
    placement = RecordedPlacement(0.0, owner, "w1", "", "")
    assert reasons._describe_placements([placement]) == f"puts a task of {text} on w1"
    assert reasons._describe_owner(owner) == text
