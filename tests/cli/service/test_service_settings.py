"""What holds for every row of the table of settings. A new row of a known type needs no new test."""

import random
from functools import partial
from pathlib import Path
from textwrap import indent

import pytest
import yaml

from swarmlab import api
from swarmlab.cli.parser import Parser
from swarmlab.cli.service.arguments import create_arguments, update_arguments
from swarmlab.cli.service.update import service_request, updated_request
from swarmlab.formats.compose.stack_file import Stack, merge_files, parse_stack
from swarmlab.formats.compose.yaml_document import YamlDocument
from swarmlab.formats.notation.errors import UsageError
from swarmlab.formats.notation.references import ServiceRequest
from swarmlab.own_cluster.executors.docker.container import container_config
from swarmlab.own_cluster.executors.node_facts import NodeFacts
from swarmlab.own_cluster.executors.template import context
from swarmlab.settings import IGNORED_KEYS, REFUSED_KEYS, SERVICE_SETTINGS, ServiceSetting, SettingType

#: {type: value of its flag}
FLAGS = {
    SettingType.TEXT: "x",
    SettingType.COMMAND: "run 'a b'",
    SettingType.COUNT: "7",
    SettingType.INTEGER: "-7",
    SettingType.RATIO: "0.5",
    SettingType.DURATION: "7s",
    SettingType.MEMORY: "64m",
    SettingType.CPUS: "0.5",
    SettingType.PROBE: "true",
    SettingType.CREDENTIALS: "file://x",
    SettingType.LABELS: "a=1",
    SettingType.TEXTS: "x",
    SettingType.VARIABLES: "A=1",
    SettingType.AFFINITY: "service!=db",
    SettingType.PREFERENCES: "spread=node.labels.a",
    SettingType.PORTS: "8080:80",
    SettingType.MOUNTS: "source=data,target=/x",
    SettingType.SECRETS: "key",
    SettingType.CONFIGS: "site",
    SettingType.NETWORKS: "back",
    SettingType.GENERIC_RESOURCES: "gpu=1",
    SettingType.HOSTS: "db:10.0.0.1",
    SettingType.ULIMITS: "nofile=1",
    SettingType.CAPABILITIES: "NET_ADMIN",
    SettingType.OPTIONS: "a=1",
}
#: {type: two texts of the same thing in stack files: the second one replaces the first}
KEYS = {
    SettingType.TEXT: ("x", "y"),
    SettingType.COMMAND: ("run a", "[run, b]"),
    SettingType.SWITCH: ("false", "true"),
    SettingType.COUNT: ("7", "8"),
    SettingType.INTEGER: ("7", "-7"),
    SettingType.RATIO: ("0.1", "0.5"),
    SettingType.DURATION: ("7s", "8s"),
    SettingType.MEMORY: ("64m", "65m"),
    SettingType.CPUS: ("0.5", "1"),
    SettingType.PROBE: ("run a", "[CMD, run]"),
    SettingType.CREDENTIALS: ("{file: x}", "{file: y}"),
    SettingType.SECURITY_OPTIONS: ("['no-new-privileges:false']", "['no-new-privileges:true']"),
    SettingType.PLATFORM: ("linux/arm64", "linux/amd64"),
    SettingType.SWAP: ("2g", "3g"),
    SettingType.LABELS: ("{a: 1}", "[a=2]"),
    SettingType.TEXTS: ("[x]", "x"),
    SettingType.VARIABLES: ("[A=1]", "{A: 2}"),
    SettingType.AFFINITY: ("['service!=db']", "['service != db']"),
    SettingType.PREFERENCES: ("[{spread: node.labels.a}]", "[{spread: 'node.labels.a'}]"),
    SettingType.PORTS: ("['8080-8081:80-81']", "[{target: 80, published: 8080, mode: host}, '8081:81/tcp']"),
    SettingType.MOUNTS: ("['data:/x/']", "[{type: tmpfs, target: /x}]"),
    SettingType.SECRETS: ("[key]", "[{source: key, target: other}]"),
    SettingType.CONFIGS: ("[site]", "[{source: other, target: /site}]"),
    SettingType.NETWORKS: ("[back]", "{back: {aliases: [db]}}"),
    SettingType.GENERIC_RESOURCES: (
        "[{discrete_resource_spec: {kind: gpu, value: 1}}]",
        "[{discrete_resource_spec: {kind: gpu, value: 2}}]",
    ),
    SettingType.HOSTS: ("['db:10.0.0.1']", "{db: 10.0.0.2}"),
    SettingType.ULIMITS: ("{nofile: 1}", "{nofile: {soft: 2, hard: 3}}"),
    SettingType.CAPABILITIES: ("[net_admin]", "[CAP_NET_ADMIN]"),
    SettingType.OPTIONS: ("{a: 1}", "[a=2]"),
}
#: Settings without which another one is an error.
NEEDED_FLAGS = {"--log-opt": ("--log-driver=x",), "--max-concurrent": ("--mode=replicated-job",)}
NEEDED_KEYS = {"memswap_limit": "mem_limit: 1g", "deploy.max_concurrent": "deploy: {mode: replicated-job}"}
OTHERS = """
networks: {back: }
volumes: {data: }
secrets: {key: {content: x}}
configs: {site: {content: x}, other: {content: x}}
"""
#: The Engine gets their data as files.
FILES = (SettingType.SECRETS, SettingType.CONFIGS)

rows = partial(pytest.mark.parametrize, "setting", ids=lambda setting: setting.name or setting.key)


def create(*words: str) -> ServiceRequest:
    parser = Parser("swarmlab service create", "")
    create_arguments(parser)
    return service_request(parser.read([*words, "img"]), random.Random(7))


def update(spec: api.ServiceSpec, *words: str) -> ServiceRequest:
    parser = Parser("swarmlab service update", "")
    update_arguments(parser)
    return updated_request(parser.read([*words, "web"]), spec)


def flag_words(setting: ServiceSetting, ending: str = "") -> tuple[str, ...]:
    needed = NEEDED_FLAGS.get(setting.name, ())
    if setting.type is SettingType.SWITCH:
        return (*needed, setting.name)
    return (*needed, f"{setting.name}{ending}={setting.words[-1] if setting.words else FLAGS[setting.type]}")


def stack(*files: str) -> Stack:
    """Return the stack of several files, each with the keys of a service."""
    services = [file if file.startswith("image:") else f"image: img\n{file}" for file in files]
    texts = [f"services:\n  web:\n{indent(service, '    ')}\n" for service in services]
    document = YamlDocument("0.yml", texts[0] + OTHERS, Path("/base"), {})
    for number, text in enumerate(texts[1:], 1):
        document.merge(f"{number}.yml", text, merge_files)
    return parse_stack(document, "s")


def key_lines(key: str, text: str) -> str:
    """Return the lines `a: {b: TEXT}` for the key `a.b`, with what it needs."""
    *outer, last = key.split(".")
    value = f"{last}: {text}"
    for name in reversed(outer):
        value = f"{name}: {{{value}}}"
    needed = NEEDED_KEYS.get(key)
    if needed is None:
        return value
    merged = yaml.safe_load(value)
    for name, more in yaml.safe_load(needed).items():
        merged[name] = {**merged[name], **more} if name in merged else more
    return "\n".join(
        f"{name}: {yaml.safe_dump(one, default_flow_style=True).partition(chr(10))[0]}" for name, one in merged.items()
    )


@rows([setting for setting in SERVICE_SETTINGS if setting.flag and not setting.is_argument])
def test_a_flag_changes_the_service(setting: ServiceSetting) -> None:
    needed = NEEDED_FLAGS.get(setting.name, ())
    bare = create("--name=web", *needed)
    found = create("--name=web", *flag_words(setting))
    assert found != bare
    if not needed:
        assert update(bare.spec, *flag_words(setting, "-add" if setting.removed else "")) == found


@rows([setting for setting in SERVICE_SETTINGS if setting.removed])
def test_a_flag_that_finds_nothing_to_remove_says_so(
    setting: ServiceSetting, capsys: pytest.CaptureFixture[str]
) -> None:
    word = {SettingType.PORTS: "1", SettingType.AFFINITY: "service==x"}.get(setting.type, FLAGS[setting.type])
    spec = create("--name=web").spec
    if setting.type is SettingType.AFFINITY:
        with pytest.raises(UsageError, match=f"{setting.name}-rm: '{word}': the service has no such affinity term"):
            update(spec, f"{setting.name}-rm={word}")
        return
    assert update(spec, f"{setting.name}-rm={word}") == ServiceRequest(spec)
    assert f"Warning: {setting.name}-rm {word}: nothing to remove; the service has none" in capsys.readouterr().err


@rows([setting for setting in SERVICE_SETTINGS if setting.keys])
def test_a_later_stack_file_replaces_the_same_thing(setting: ServiceSetting) -> None:
    words = (setting.words[0], setting.words[-1]) if setting.words else KEYS[setting.type]
    for key in setting.keys[:1]:
        earlier, later = (key_lines(key, text) for text in words)
        assert stack(later).services != stack("tty: false").services
        assert stack(earlier, later).services == stack(later).services


@rows(
    [
        setting
        for setting in SERVICE_SETTINGS
        if setting.field.startswith("task.container.") and setting.type not in FILES
    ]
)
def test_a_setting_of_a_container_reaches_the_engine_or_is_refused(setting: ServiceSetting) -> None:
    def request(task: api.TaskSpec) -> object:
        facts = NodeFacts(node_id=api.NodeId("n"), cluster="c", hostname="h")
        run = api.Task(id=api.TaskId("t"), spec=task, service_annotations=api.Annotations("web"))
        try:
            return container_config(run, facts, context(run, "h", api.Platform()), [])
        except api.ExecutorError as error:
            return str(error)

    text = setting.words[-1] if setting.words else KEYS[setting.type][1]
    with_setting, without = (
        stack(lines).services[0].spec.task for lines in (key_lines(setting.keys[0], text), "tty: false")
    )
    assert request(with_setting) != request(without)


def test_every_row_has_a_help_text_and_a_name() -> None:
    assert [row for row in SERVICE_SETTINGS if not row.help or not (row.flag or row.key)] == []


def test_no_key_of_a_setting_is_ignored_or_refused() -> None:
    assert {key for row in SERVICE_SETTINGS for key in row.keys} & {*IGNORED_KEYS, *REFUSED_KEYS} == set()
