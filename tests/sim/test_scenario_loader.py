"""Scenario files: fields, defaults, and the place of each error."""

from pathlib import Path

import pytest

from swarmlab.api import InvalidSpec, RestartCondition, seconds
from swarmlab.framework.component.virtual_time import RandomDuration
from swarmlab.sim import TaskModel, load_scenario, run_scenario

GOOD = """
description: One node, one service.
nodes: [{name: w, count: 2}]
services:
  web: {replicas: 2}
events:
  - {at: 10s, stop: w1}
until: 20s
"""


def _write(folder: Path, text: str) -> Path:
    path = folder / "story.yml"
    path.write_text(text)
    return path


def _error(folder: Path, text: str) -> str:
    """Return the error of an invalid scenario without the file name, which must be in it."""
    path = _write(folder, text)
    with pytest.raises(InvalidSpec) as refusal:
        load_scenario(path)
    message = str(refusal.value)
    assert message.startswith(f"scenario {path}: ")
    return message.removeprefix(f"scenario {path}: ").partition("\nA minimal scenario")[0]


@pytest.mark.parametrize("head", ["", "version: '3'\n", "x-shared: {}\n"])
def test_a_stack_file_is_told_from_a_faulty_scenario(tmp_path: Path, head: str) -> None:
    assert "a stack file" in _error(tmp_path, head + "services: {web: {image: alpine, deploy: {replicas: 2}}}")
    assert "a stack file" not in _error(tmp_path, head + GOOD.replace("until: 20s", ""))


def test_missing_fields_have_defaults(tmp_path: Path) -> None:
    scenario = load_scenario(_write(tmp_path, GOOD))
    assert [name for node in scenario.nodes for name in node.names()] == ["w1", "w2"]
    assert scenario.events[0].actions() == ("stop",)
    spec = scenario.services["web"].spec("web")
    assert spec.replicated is not None
    assert spec.replicated.replicas == 2
    assert spec.task.restart is not None
    assert spec.task.restart.condition is RestartCondition.ANY
    assert (scenario.strategies, scenario.heartbeat, scenario.history) == (("spread",), "5s", 5)


def test_task_models_depend_on_service_and_image(tmp_path: Path) -> None:
    text = GOOD.replace("{replicas: 2}", "{image: 'web:1', tasks: {run: 3s~0.2, exit-code: 4}}").replace(
        "stop: w1", "update: {web: {image: 'web:2', tasks: {start-fails: 0.5}}}"
    )
    model = load_scenario(_write(tmp_path, text)).executor()
    assert sorted(model.versions) == [("web", "web:1"), ("web", "web:2")]
    assert model.versions["web", "web:1"].run == RandomDuration(median=seconds(3), sigma=0.2)
    assert model.versions["web", "web:1"].exit_code == 4
    assert model.versions["web", "web:2"].start_fails == 0.5
    assert model.default == TaskModel()


def test_on_is_a_text(tmp_path: Path) -> None:
    """YAML 1.1 reads the key `on` as true."""
    scenario = load_scenario(_write(tmp_path, GOOD.replace("stop: w1", "expect: {on: {web: {w1: 1}}}")))
    assert scenario.events[0].expect is not None
    assert scenario.events[0].expect.on == {"web": {"w1": 1}}


def test_missing_file_is_reported(tmp_path: Path) -> None:
    path = tmp_path / "nowhere.yml"
    with pytest.raises(InvalidSpec, match="No such file or directory") as refusal:
        load_scenario(path)
    assert str(path) in str(refusal.value)


def test_directory_is_reported(tmp_path: Path) -> None:
    with pytest.raises(InvalidSpec, match="Is a directory"):
        load_scenario(tmp_path)


@pytest.mark.parametrize(
    ("text", "message"),
    [
        ("events: [\n", "not YAML: while parsing a flow node"),
        ("a: 1\na: 2\n", "not YAML: duplicate key 'a'\n"),
        ("? [a]\n: 1\n", "not YAML: wanted a scalar as key\n"),
        ("", "the file is empty, wanted `nodes`"),
        ("- a\n", "Expected `object`, got `array`"),
        ("description: x\n", "Object missing required field `until`"),
    ],
)
def test_invalid_document_is_reported(tmp_path: Path, text: str, message: str) -> None:
    assert _error(tmp_path, text).startswith(message)


def test_yaml_errors_name_the_line(tmp_path: Path) -> None:
    assert "line 3, column 1" in _error(tmp_path, "a: 1\nb: 2\na: 3\n")


@pytest.mark.parametrize(
    ("old", "new", "message"),
    [
        ("until", "util", "Object contains unknown field `util`; did you mean until?"),
        (
            "replicas: 2",
            "replica: 2",
            "Object contains unknown field `replica` - at `$.services.web`; did you mean replicas?",
        ),
        ("replicas: 2", "replicas: two", "Expected `int`, got `str` - at `$.services.web.replicas`"),
        (
            "stop: w1",
            "deploy: {a: {}, b.c: {replicas: '3'}, d: {replicas: '3'}}",
            "Expected `int`, got `str` - at `$.events[0].deploy.b.c.replicas`",
        ),
        ("replicas: 2", "labels: {a: b, c: []}", "Expected `str`, got `array` - at `$.services.web.labels.c`"),
        ("count: 2", "count: 100000000", "nodes[0]: 100,000,000 nodes, wanted at most 100,000"),
        ("at: 10s, ", "", "Object missing required field `at` - at `$.events[0]`"),
        ("at: 10s", "at: 10", "Expected `str`, got `int` - at `$.events[0].at`; a time needs a unit, as in 30s"),
        ("until: 20s", "until: 20", "Expected `str`, got `int` - at `$.until`; a time needs a unit, as in 30s"),
        ("stop: w1", "stop: w1, start: w2", "events[0]: at 10s: wanted exactly one action, found stop, start"),
        (", stop: w1", "", "events[0]: at 10s: wanted exactly one action, found none"),
        ("at: 10s", "at: 10x", "events[0].at: '10x', wanted: a span such as 1h30m, 10s or 500ms"),
        ("at: 10s", "at: -1s", "events[0].at: '-1s', wanted 0 or more"),
        ("stop: w1", "rebalance-apply: it", "events[0].rebalance-apply: 'it', wanted planned or now"),
        (
            "stop: w1",
            "rebalance-set: {arrivals: '0'}",
            "events[0].rebalance-set: arrivals: '0', wanted: a whole number from 1 on",
        ),
        ("at: 10s", "at: 21s", "events[0].at: '21s' is after the end, which is at 20s"),
        ("until: 20s", "until: soon", "until: 'soon', wanted: a span such as 1h30m, 10s or 500ms"),
        ("until: 20s", "until: 20s\nheartbeat: x", "heartbeat: 'x', wanted: a span such as 1h30m, 10s or 500ms"),
        ("until: 20s", "until: 20s\nsettle: -1s", "settle: '-1s', wanted 0 or more"),
        ("until: 20s", "until: 20s\nhistory: -1", "history: -1, wanted 0 or more"),
        (
            "until: 20s",
            "until: 20s\ndelay: 1ms~x",
            "delay: span '1ms~x': wanted a duration, or one with its sigma such as 200ms~0.5",
        ),
        ("until: 20s", "until: 20s\nbreaks: 2", "breaks: 2.0, wanted a probability, 0 to 1"),
        ("until: 20s", "until: 20s\nstrategies: []", "strategies: wanted at least one"),
        (
            "until: 20s",
            "until: 20s\ntasks: {run: long}",
            "tasks: span 'long': wanted a duration, or one with its sigma such as 200ms~0.5",
        ),
        (
            "replicas: 2",
            "tasks: {start-fails: -1}",
            "services.web: start-fails -1.0: wanted a probability, 0 to 1",
        ),
        ("count: 2", "count: 0", "nodes[0]: count 0, wanted 1 or more"),
        ("[{name: w, count: 2}]", "[{name: a}, {name: a}]", "nodes[1]: two nodes named 'a'"),
        ("count: 2", "memory: much", "nodes[0]: 'much', wanted: a size such as 512M or 1GiB"),
        ("count: 2", "generic: gpu", "nodes[0]: 'gpu', wanted: KIND=NUMBER or KIND=NAME,KIND=NAME"),
        ("count: 2", "cpus: -1", "nodes[0]: '-1.0', wanted: a number of CPUs such as 2 or 0.5"),
        ("stop: w1", "join: {name: w1}", "events[0].join: two nodes named 'w1'"),
        ("stop: w1", "stop: w3", "events[0].stop: node 'w3' is not known; there are w1, w2"),
        ("stop: w1", "label: {x: {a: b}}", "events[0].label: node 'x' is not known; there are w1, w2"),
        ("stop: w1", "memory: {w1: big}", "events[0].memory.w1: 'big', wanted: a size such as 512M or 1GiB"),
        ("stop: w1", "flap: w1, times: 0", "events[0].times: 0, wanted 1 or more"),
        ("stop: w1", "flap: w1, every: 0s", "events[0].every: '0s', wanted more than 0"),
        ("stop: w1", "scale: {api: 3}", "events[0].scale: service 'api' is not known; there are web"),
        ("stop: w1", "remove: api", "events[0].remove: service 'api' is not known; there are web"),
        (
            "replicas: 2",
            "mode: daemon",
            "services.web: mode 'daemon' of service web: wanted one of replicated, global, replicated-job, global-job",
        ),
        (
            "replicas: 2",
            "restart: {condition: maybe}",
            "services.web: condition 'maybe': wanted one of none, on-failure, any",
        ),
        (
            "replicas: 2",
            "update: {order: both}",
            "services.web: order 'both': wanted one of stop-first, start-first",
        ),
        ("stop: w1", "expect: {}", "events[0].expect: wanted at least one expectation"),
        ("stop: w1", "expect: {strategies: [spread]}", "events[0].expect: wanted at least one expectation"),
        (
            "stop: w1",
            "expect: {strategies: [sprad], moves: 0}",
            "events[0].expect.strategies: strategy of this scenario 'sprad' is not known; there are spread",
        ),
        (
            "stop: w1",
            "expect: {running: {wep: 2}}",
            "events[0].expect.running: service 'wep' is not known; there are web",
        ),
        (
            "stop: w1",
            "expect: {tasks: {web: {v1: 2}}}",
            "events[0].expect.tasks.web: node 'v1' is not known; there are w1, w2",
        ),
    ],
)
def test_error_has_the_place_in_the_file(tmp_path: Path, old: str, new: str, message: str) -> None:
    assert old in GOOD
    assert _error(tmp_path, GOOD.replace(old, new)) == message


@pytest.mark.parametrize(
    ("old", "new", "message"),
    [
        ("web: {", "web!: {", "services.web!: name: 'web!', wanted: 1 to 63 of"),
        ("replicas: 2", "replicas: -1", "services.web: replicated.replicas: -1, wanted"),
        ("replicas: 2", "constraints: [disk]", "services.web: "),
        ("stop: w1", "expect: {update: {web: done}}", "events[0].expect.update.web: state 'done': wanted one of"),
    ],
)
def test_invalid_specs_are_reported_before_the_run(tmp_path: Path, old: str, new: str, message: str) -> None:
    assert _error(tmp_path, GOOD.replace(old, new)).startswith(message)


@pytest.mark.parametrize(
    ("event", "message"),
    [
        ("start: w1", "event at 10s: worker w1 is already running"),
        ("deploy: {web: {}}", "event at 10s: name conflicts with an existing object: service web"),
        ("rollback: web", "event at 10s: service "),
        ("heal: w1", ""),
    ],
)
def test_error_has_the_impossible_event(tmp_path: Path, event: str, message: str) -> None:
    path = _write(tmp_path, GOOD.replace("stop: w1", event))
    if not message:
        assert run_scenario(path).failures == ()
        return
    with pytest.raises(InvalidSpec) as refusal:
        run_scenario(path)
    assert str(refusal.value).startswith(f"scenario {path}: {message}")


def test_the_description_is_optional(tmp_path: Path) -> None:
    assert load_scenario(_write(tmp_path, "until: 1s")).description == ""


@pytest.mark.parametrize(
    ("old", "new", "end"),
    [
        ("at:", "time:", "did you mean at?"),
        ("stop:", "recover:", "did you mean start?"),
        ("stop:", "undrain:", "did you mean activate?"),
        ("until", "duration", "did you mean until?"),
        ("stop: w1", "deploy: {a.b: {replica: 1}}", "did you mean replicas?"),
        ("stop: w1", "join: {name: x, replica: 1}", "the keys here are: name, count"),
        ("stop:", "duration:", "the keys here are: at, stop"),
    ],
)
def test_only_keys_of_the_same_object_are_suggested(tmp_path: Path, old: str, new: str, end: str) -> None:
    assert f"; {end}" in _error(tmp_path, GOOD.replace(old, new))


@pytest.mark.parametrize("text", ["", "[", "nodes: 3", "until: soon"])
def test_an_error_ends_with_a_valid_scenario(tmp_path: Path, text: str) -> None:
    with pytest.raises(InvalidSpec) as refusal:
        load_scenario(_write(tmp_path, text))
    assert len(load_scenario(_write(tmp_path, str(refusal.value).partition("all keys):")[2])).events) == 2
