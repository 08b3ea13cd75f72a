"""What a comparison advises: the commands that run its winner, and the flags that end a standstill."""

import html
import json
import re
import shlex
import subprocess
from pathlib import Path
from types import SimpleNamespace

import pytest
from laboratory.measured_clusters import replicas, to_node, to_pod, write_inventory, write_log
from support.command_line import run_command
from support.kubernetes.builders import deployment

from swarmlab import api
from swarmlab.attached.kubernetes import KubernetesConfig
from swarmlab.attached.swarm import SwarmConfig
from swarmlab.cli.attach.commands import _settings
from swarmlab.cli.main import build_call
from swarmlab.control_plane.virtual.move_obstacles import MoveObstacles
from swarmlab.formats.notation.key_values import labels
from swarmlab.laboratory import compare
from swarmlab.laboratory.ab.advice import _describe_standstill, _find_winners
from swarmlab.laboratory.ab.cluster_commands import WorkloadOrigin, find_origin, write_commands
from swarmlab.laboratory.ab.comparison import DOCKER_SWARM, KUBERNETES, OWN_CLUSTER
from swarmlab.laboratory.ab.gate_commands import write_opt_in, write_opt_out
from swarmlab.laboratory.experiment.runs import OWN_FILES, Arm, CandidateLimits, Run, RunResult
from swarmlab.laboratory.traces.sources import open_trace
from swarmlab.plugin.move_rules import SHARED_FLAG
from swarmlab.plugin_host.host import Host
from swarmlab.scheduling.rebalancer.notes import to_set_flags
from swarmlab.scheduling.rebalancer.settings import KEYS, RebalancerSettings, format_settings, with_settings
from swarmlab.scheduling.rebalancer.standstill import to_note_parts

PAGE = Path(__file__).resolve().parents[3] / "docs/reference/platforms.md"
SETTING = Run(workload="", strategy="", limits=CandidateLimits(in_process=True))
MOVER = "from swarmlab.plugin import hookimpl\n@hookimpl\ndef swarmlab_rebalance(view):\n    return []\n"


@pytest.fixture(autouse=True)
def in_folder(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)


def write(cluster, strategy="rebalance", *, has_usage=False, has_moved=True, **fields):
    origin = WorkloadOrigin((cluster,), has_usage, lacks_default_spread=False, local_data=("/srv/db",))
    [found] = write_commands(Arm(name="new", strategy=strategy, **fields), SETTING, origin, has_moved=has_moved)
    return found


def parse(line):
    program, *words = shlex.split(line)
    assert program == "swarmlab"
    return build_call(words).options


def read_settings(commands):
    """Return the settings of the rebalancer after these commands."""
    start, *later = map(parse, commands)
    given = _settings(start) | {"mode": "auto" if start.auto else "plan"} if start.words == "attach" else {}
    for line in commands[1:]:
        given |= labels("set", shlex.split(line)[3:])
    assert [options.words for options in later] in ([], ["rebalance set"])
    return format_settings(with_settings(RebalancerSettings(), given))


CHANGED = {
    "mode": "auto",
    "allow": "one-replica,unknown-image",
    "shared": "/mnt/my disk,/srv/$(it's)",
    "schedule": "02:00,14:30",
    "hours": "22:00-06:00",
    **dict.fromkeys(("make-room", "only-labelled"), "true"),
    **dict.fromkeys(("cluster-moves", "service-moves", "node-moves", "arrivals", "halt-after"), "7"),
    **dict.fromkeys(("window", "cooldown", "min-age", "no-return", "drift", "stable", "return-wait"), "7m"),
}


@pytest.mark.parametrize("cluster", [DOCKER_SWARM, KUBERNETES, OWN_CLUSTER])
def test_each_setting_of_the_rebalancer_reaches_the_cluster(cluster):
    assert set(CHANGED) == set(KEYS)
    found = write(cluster, parameters={f"rebalancer.{key}": text for key, text in CHANGED.items()})
    assert read_settings(found.commands) == CHANGED
    assert "--auto" not in found.commands[0], "no move may begin before `hours` is set"


@pytest.mark.parametrize("cluster", [DOCKER_SWARM, KUBERNETES, OWN_CLUSTER])
def test_a_live_host_loads_from_the_command(cluster):
    Path("it's mine.py").write_text(MOVER)
    arm = {"rebalance": "rebalance", "plugins": ("./it's mine.py",), "parameters": {"slack": "0.5"}}
    [command] = write(cluster, "spread", has_usage=True, **arm).commands
    options = parse(command)
    assert options.plugin == ["./it's mine.py", *["usage_prometheus"] * (cluster != OWN_CLUSTER)]
    assert (getattr(options, "kube", None) is not None) == (cluster == KUBERNETES)
    assert cluster == OWN_CLUSTER or options.auto
    host = Host.load(options.strategy, options.plugin, labels("--set", options.set), mover=options.rebalance)
    assert (host.strategy.name, host.registry.proposer_names) == ("spread", ("rebalance", "it's mine"))
    assert labels("--set", options.set) == {"slack": "0.5", "usage": "on"}


@pytest.mark.parametrize(
    ("strategy", "has_usage", "parameters", "flags"),
    [
        ("rebalance", False, {}, "--auto --strategy rebalance"),
        ("rebalance", True, {}, "--auto --strategy rebalance --set usage=on --plugin usage_prometheus"),
        ("rebalance", True, {"usage": "off"}, "--auto --strategy rebalance --set usage=off"),
        ("rebalance", False, {"rebalancer.mode": "plan"}, "--strategy rebalance"),
        ("usage-aware", True, {}, "--strategy usage-aware --plugin usage_prometheus"),
        ("binpack", True, {}, "--strategy binpack"),
    ],
)
def test_samples_and_moves_are_switched_on_where_the_simulation_had_them(strategy, has_usage, parameters, flags):
    found = write(KUBERNETES, strategy, has_usage=has_usage, parameters=parameters)
    assert found.commands == (f"swarmlab attach --kube {flags}",)
    assert any("Prometheus" in text for text in found.needs) == ("usage_prometheus" in flags)


@pytest.mark.parametrize(
    ("cluster", "strategy", "fields", "why"),
    [
        (DOCKER_SWARM, "binpack", {}, "places new tasks itself, so it cannot run new"),
        (DOCKER_SWARM, "spread", {"plugins": ("zone",)}, "places new tasks itself"),
        (DOCKER_SWARM, "spread", {}, "already places tasks as new does"),
        (KUBERNETES, "kube", {}, "kube-scheduler already places pods"),
        (OWN_CLUSTER, "spread", {"plugins": ("sleep",)}, "No cluster can run new: .*simulated machines"),
        (OWN_CLUSTER, "spread", {"ref": "v1"}, "the code of v1"),
    ],
)
def test_no_command_is_given_where_none_would_act(cluster, strategy, fields, why):
    found = write(cluster, strategy, **fields)
    assert not found.commands
    assert re.search(why, " ".join(found.needs))


def test_a_docker_swarm_loses_only_the_gain_of_another_placement():
    assert "only the gain from the moves" in write(DOCKER_SWARM, "least-allocated", rebalance="rebalance").needs[0]
    assert not write(DOCKER_SWARM, "least-allocated", rebalance="rebalance", has_moved=False).commands
    assert "only the gain from the moves" not in " ".join(write(DOCKER_SWARM, has_moved=False).needs)


def test_a_docker_swarm_gets_its_pulls_first_and_a_warning_of_downtime():
    origin = WorkloadOrigin((DOCKER_SWARM,), False, False, (), unread_images=("example.org/app:1",))
    arm = Arm(name="new", strategy="rebalance", parameters={"rebalancer.allow": "one-replica"})
    [found] = write_commands(arm, SETTING, origin, has_moved=True)
    assert found.commands[0] == "docker pull example.org/app:1"
    assert "brief downtime" in " ".join(found.needs)


def test_the_own_cluster_waits_for_data_that_is_not_shared():
    assert "waits for a failed node" in write(OWN_CLUSTER).needs[0]
    assert "waits" not in " ".join(write(OWN_CLUSTER, parameters={"rebalancer.shared": "/srv"}).needs)


def test_the_origin_of_a_workload():
    Path("db.yml").write_text("services: {db: {image: db, volumes: ['/srv/db:/data']}}")
    write_inventory("pods.json", to_node("a"), to_pod("web-1", "a"))
    failing = "db.yml | machines:2x1cpu/1GiB | failures:mtbf=1h"
    texts = "db.yml", failing, "pods.json", "pods.json?default-spread=false", "services:count=2"
    assert [find_origin(open_trace(text))[:4] for text in texts] == [
        ((DOCKER_SWARM, OWN_CLUSTER), False, False, ()),
        ((DOCKER_SWARM, OWN_CLUSTER), False, False, ("/srv/db",)),
        ((KUBERNETES,), False, False, ()),
        ((KUBERNETES,), False, True, ()),
        ((), False, False, ()),
    ]


#: Options of `attach` that change no decision, or whose default is that of a simulation.
AS_SIMULATED = """trial only_labelled return_wait allow shared docker kube read_only lease_namespace state_dir
socket set plugin rebalance shadow regret_sample queue metrics metrics_cert metrics_key metrics_client_ca
log_format log_level words line"""


def test_the_manual_lists_each_default_that_differs():
    section = PAGE.read_text().partition("## How simulations differ from clusters")[2].partition("\n## ")[0]
    rows = {row[0]: row[1:] for line in section.splitlines() if (row := line.strip("| ").split(" | "))}
    for option in vars(parse("swarmlab attach")).keys() - set(AS_SIMULATED.split()):
        assert f"`--{option.replace('_', '-')}`" in section
    simulated, own = parse("swarmlab sim run").strategy or "spread", parse("swarmlab").strategy or "spread"
    attached = Host.load(parse("swarmlab attach").strategy or None).strategy.name
    assert rows["`--strategy`"] == [f"`{name}`" for name in (simulated, own, attached, attached)]
    swarm, kubernetes = SwarmConfig(socket=Path()), KubernetesConfig(socket=Path())
    assert (swarm.auto, kubernetes.auto, kubernetes.default_spread) == (False, False, True)
    assert rows["moves after an update"][2].endswith(api.format_duration(swarm.rollback_time))
    assert rows["plugin call timeout"][0] == api.format_duration(OWN_FILES.decision)
    assert rows["plugin call timeout"][3].endswith(api.format_duration(kubernetes.deadline))


def run_ab(*words):
    return run_command(["ab", "--candidate", "rebalance", "--jobs", "1", "-q", *words])


def test_each_report_ends_with_the_command():
    pods = (to_pod(f"web-{number}", "a") for number in range(4))
    write_inventory("c.json", to_node("a"), to_node("b"), deployment("web", 4), *pods)
    folder = "/mnt/<b>```&"
    files = [word for form in ("markdown", "html", "json") for word in (f"--{form}", f"report.{form}")]
    done = run_ab("--workload", "c.json", "--seeds", "6", "--set", f"rebalancer.shared={folder}", *files)
    command = f"swarmlab attach --kube --auto --strategy rebalance --shared '{folder}'"
    lines = [line.removeprefix("    ") for line in done.lines[done.lines.index(f"    {command}") : -1]]
    assert lines[:2] == [command, "( set -e"]
    assert "swarmlab_undo() ( set -e" in lines
    block = "\n".join(lines)
    assert parse(command).shared == [folder]
    assert f"````sh\n{block}\n````" in Path("report.markdown").read_text()
    assert f"<code>{html.escape(block)}</code>" in Path("report.html").read_text()
    [found] = json.loads(Path("report.json").read_text())["comparisons"][0]["winner_commands"]
    assert (found["cluster"], found["commands"], found["needs"]) == ("kubernetes", lines, done.lines[-1:])


def test_the_baseline_wins_if_the_candidate_is_worse():
    Path("app.yml").write_text("services: {web: {image: web, deploy: {replicas: 4}}}")
    result = compare("app.yml", "2x1cpu/1GiB", candidate="binpack", metrics="imbalance_tasks", seeds=6)
    assert result.verdict == "worse"
    assert result.winner[0] == "A Docker Swarm already places tasks as spread does."
    assert result.winner[-1].strip() == "swarmlab --strategy spread"


@pytest.mark.parametrize(
    ("service", "flag"),
    [
        ({}, "--candidate-set rebalancer.allow=one-replica"),
        (
            {"deploy": {"replicas": 2, "labels": ["swarmlab.rebalance=auto"]}, "volumes": ["/mnt/nfs:/data"]},
            "--candidate-set rebalancer.shared=/mnt/nfs",
        ),
    ],
)
def test_the_flag_of_a_standstill_ends_it(service, flag):
    count = service.get("deploy", {}).get("replicas", 1)
    Path("app.yml").write_text("services: " + json.dumps({name: {"image": name, **service} for name in "abcd"}))
    tasks = {task: 0.1 for name in "abcd" for task in replicas(f"app_{name}", range(1, count + 1))}
    write_log("node-1.txt", tasks, range(8))
    write_log("node-2.txt", {}, range(8))
    words = ["--workload", "app.yml + node-1.txt + node-2.txt", "--cluster", "2x1cpu/1GiB", "--seeds", "1"]
    done = run_ab(*words)
    assert f"rebalance moved no task. At the end of seed 1, node-2 stays empty: {flag} would move" in done.out
    assert "it made none at any seed. A note says why." in done.out
    assert done.out.endswith("To test the moves, follow that note.\n")
    assert done.out.count("stays empty") == 1
    assert "rebalance moves " in run_ab(*words, *flag.split(), "-owide").out.replace(f" {flag.split()[1]}", "")


def test_notes_get_the_flags_of_ab():
    reason = api.Reason("volume", "it has {}; {} or a label names storage", ("--set {}", SHARED_FLAG))
    note = api.RebalanceNote.of("overload", "w1", *to_note_parts(reason), "; ", to_set_flags("a=b c", "usage=on"))
    assert str(note) == f"w1: {reason}; --set 'a=b c' --set usage=on"
    assert (
        note.format("-c")
        == "w1: it has --set {}; -c rebalancer.shared=PATH or a label names storage; -c 'a=b c' -c usage=on"
    )
    assert [str(each) for each in MoveObstacles(standstill=("earlier",)).list_standstill()] == ["earlier"]


@pytest.mark.parametrize(
    ("times", "why"),
    [
        ({"warmup": "1m"}, "moved no task after the warm-up. Earlier moves do not count."),
        ({"move_time": "9m", "horizon": "1m"}, "moved no task, since the run ended before its moves did"),
    ],
)
def test_moves_outside_of_the_measured_time_are_no_standstill(times, why):
    write_inventory("c.json", to_node("a"), to_node("b"), *(to_pod(f"web-{number}", "a") for number in range(4)))
    flags = [f"--{name.replace('_', '-')}={text}" for name, text in times.items()]
    assert why in run_ab("--workload", "c.json", "--seeds", "1", "--platform=swarmlab", *flags).out


def test_an_arm_that_has_moved_names_the_step_with_the_most_settings():
    def to_result(seed, *settings):
        note = api.RebalanceNote.of("short-node", "w1 stays empty", api.NotePart("", settings=settings), " helps")
        run = Run(workload="", strategy="rebalance", seed=seed)
        return SimpleNamespace(run=run, metrics={"moves": 1}, held_back=MoveObstacles(standstill_notes=(note,)))

    text = _describe_standstill(Arm(strategy="rebalance"), [to_result(1, "a=1"), to_result(2, "a=1", "b=2")])
    assert text.endswith("seed 2, w1 stays empty: --candidate-set a=1 --candidate-set b=2 helps.")


@pytest.mark.slow
def test_a_threshold_that_fails_without_a_move_says_so():
    Path("app.yml").write_text("services: {web: {image: web}}")
    done = run_ab("--workload=app.yml | usage:cpu=3,daily=0,span=30m", "--cluster=2x2cpu/4GiB", "--gate=moves>=+1")
    assert done.code == 1
    assert "rebalance made no move, so this compares only its placements; a note says why." in done.out


@pytest.mark.slow
def test_an_overloaded_node_is_named_although_none_has_failed():
    Path("app.yml").write_text("services: {web: {image: web}}")
    result = compare("app.yml | usage:cpu=3,daily=0,span=30m", "2x2cpu/4GiB", candidate="rebalance", seeds=2)
    text = result.summary
    assert "were not tested, because it made none at any seed. A note says why." in text
    assert "stays overloaded" in text
    assert "write a scenario" in "".join(result.notes)


def test_a_verdict_same_says_why():
    Path("app.yml").write_text("services: {web: {image: web, deploy: {replicas: 4}}}")
    idle = compare("app.yml", "2x1cpu/1GiB", candidate="rebalance", seeds=6)
    assert "the moves of rebalance were not tested, because no node fails" in idle.summary
    assert not idle.winner
    Path("sized.yml").write_text("services: {web: {image: web, deploy: {resources: {reservations: {cpus: '0.1'}}}}}")
    sized = compare("sized.yml", "3x1cpu/1GiB", candidate="rebalance", seeds=6)
    assert sized.verdict == "inconclusive", "although nodes stay empty"
    assert "compare(workload='sized.yml | failures:" in sized.notes[-1]
    near = compare("app.yml", "3x1cpu/1GiB", candidate="least-allocated", metrics="imbalance_cpu", seeds=6)
    assert near.verdict == "same"
    assert "Each judged metric has the same mean in both arms, and no other placement was seen." in near.summary


@pytest.mark.parametrize(
    ("verdicts", "winners"), [("worse better", {1: "second"}), ("worse worse", {0: "baseline"}), ("worse same", {})]
)
def test_the_baseline_wins_only_against_all_candidates(verdicts, winners):
    comparisons = [SimpleNamespace(verdict=each, gates=(), baseline="baseline") for each in verdicts.split()]
    arms = [Arm(name=name, strategy="") for name in ("baseline", "first", "second")]
    plan = SimpleNamespace(baselines=arms[:1], candidates=arms[1:])
    found = _find_winners(SimpleNamespace(plan=plan, comparisons=comparisons))
    assert {place: arm.name for place, arm in found.items()} == winners


@pytest.mark.quick
def test_a_standstill_is_explained_by_the_note_that_has_a_setting():
    flag = api.NotePart("a command", settings=("rebalancer.allow=jobs",))
    notes = (
        api.RebalanceNote.of("overload", "", "nothing helps"),
        api.RebalanceNote.of("short-node", "", flag, " helps"),
    )
    held_back = MoveObstacles(standstill_notes=notes)
    run = RunResult(run=Run(workload="", strategy=""), metrics={"moves": 0}, log_sha256="", held_back=held_back)
    assert _describe_standstill(Arm(strategy="a"), [run]).endswith("--candidate-set rebalancer.allow=jobs helps.")


@pytest.mark.parametrize(
    ("failing", "patches"),
    [("nothing", 2), ("apply", 2), ("get", 0), ("watchdog", 0), ("wait", 0), ("patch", 1)],
)
def test_no_gate_is_added_after_a_failed_step(failing, patches):
    fakes = f'swarmlab() {{ :; }}; mktemp() {{ :; }}; kubectl() {{ echo "$1"; case "$*" in *{failing}*) false; esac; }}'
    names = "shop/web", "shop/api"
    script = "\n".join([fakes, *write_opt_in(names, pauses=True), *write_opt_out(names), "echo shell-lives"])
    called = subprocess.check_output(["sh"], input=script, text=True).split()
    assert (called.count("patch"), called[-1]) == (patches, "shell-lives")


@pytest.mark.parametrize("found", ["", "swarmlab-watchdog"])
def test_only_a_missing_watchdog_is_installed_and_that_is_no_error(found):
    cases = f"get*--ignore-not-found) echo {found};; get*) echo NotFound; false;; apply*) echo applied"
    fakes = f'swarmlab() {{ :; }}; mktemp() {{ :; }}; kubectl() {{ case "$*" in {cases};; esac; }}'
    said = subprocess.check_output(["sh"], input="\n".join([fakes, *write_opt_in(["a/b"], pauses=False)]), text=True)
    assert said.split() == ([] if found else ["applied"])


@pytest.mark.parametrize(
    ("case", "deletes"),
    [
        ("*cronjobs*) echo Pod swarmlab swarmlab none default-scheduler", True),
        ("*cronjobs*) echo Job a b swarmlab.io/placement default-scheduler", False),
        ("*cronjobs*) echo Job a b none swarmlab", False),
        ("*secrets*) echo pod/swarmlab-watchdog-7c9d5f6b84-x2k4q; echo replicaset.apps/swarmlab-7c9d5f6b8", True),
        ("*secrets*) echo deployment.apps/swarmlab-watchdog; echo deployment.apps/swarmlab", True),
        ("*,cm*) echo configmap/kube-root-ca.crt; echo configmap/swarmlab-state", True),
        ("*,cm*) echo configmap/swarmlab-plugins", False),
        ("*secrets*) echo persistentvolumeclaim/swarmlab-recordings", False),
        ("*secrets*) echo secret/swarmlab-registry", False),
        ("*secrets*) echo deployment.apps/swarmlab-grafana", False),
        ("*secrets*) echo pod/swarmlab-debug", False),
        ("*secrets*) echo secret/mine", False),
        *(
            (f"*{step}*) false", False)
            for step in ("get*deployment/", "patch", "rollout", "wait", "cronjobs", "secrets")
        ),
    ],
)
def test_the_watchdog_is_deleted_only_if_nothing_needs_it(case, deletes):
    kubectl = f'kubectl() {{ case "$*" in delete*) echo deleted;; {case};; *) echo found; esac; }}'
    lines = ["swarmlab() { :; }; mktemp() { :; }", kubectl, *write_opt_out(["a/b"]), "swarmlab_undo && echo ok; :"]
    said = subprocess.check_output(["sh"], input="\n".join(lines), text=True).split()
    assert ("deleted" in said, "ok" in said) == (deletes, deletes)


@pytest.mark.parametrize("shell", ["sh", "bash"])
@pytest.mark.parametrize(("failing", "is_stuck"), [("rollout*/web", True), ("patch*/web", True), ("wait", False)])
def test_the_undo_says_which_deployments_keep_the_gate(shell, failing, is_stuck):
    kubectl = f'kubectl() {{ case "$*" in {failing}*) false;; *) echo found; esac; }}'
    script = "\n".join([kubectl, *write_opt_out(["a/api", "a/web", "a/mail"]), "swarmlab_undo"])
    done = subprocess.run([shell], input=script, text=True, capture_output=True, check=False)
    assert done.returncode == 1
    assert ("Stopped at a/web" in done.stdout, "may still be gated" in done.stdout) == (is_stuck, is_stuck)


def test_the_opt_in_ends_only_its_own_pause():
    lines = [line.removesuffix(" || exit") for line in write_opt_in(["a/b"], pauses=True) if "rebalance" in line]
    assert [parse(line.strip()).holder for line in lines] == ["opt-in", "opt-in"]
