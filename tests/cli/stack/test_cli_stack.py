"""The commands of `stack`: what a deployment changes, keeps and refuses."""

import json
from pathlib import Path

import pytest
from cli_harness import CliHarness, a_node, a_service, a_task
from msgspec.structs import replace

from swarmlab.api import (
    SECOND,
    EngineDescription,
    NetworkAttachmentConfig,
    Node,
    NodeDescription,
    PluginDescription,
    PullOptions,
    ReplicatedService,
)
from swarmlab.api.networks import PROCESS_NETWORK
from swarmlab.cli.exit_codes import Exit
from swarmlab.formats.compose.docker_form import keep_equal_parts
from swarmlab.formats.docker_json import parse_service_spec
from swarmlab.formats.notation.spec_fields import change_field

STACK = """\
services:
  web:
    image: img
    secrets: [key]
    deploy: {replicas: REPLICAS}
  api:
    image: img
secrets:
  key: {file: key.txt}
configs:
  page: {content: hello}
"""


@pytest.fixture
def stack_file(tmp_path: Path) -> Path:
    (tmp_path / "key.txt").write_text("secret")
    file = tmp_path / "stack.yml"
    file.write_text(STACK.replace("REPLICAS", "2"))
    return file


def deploy(ground: CliHarness, file: Path, *words: str) -> list[str]:
    answer = ground.cli("stack", "deploy", "-c", str(file), *words, "s")
    assert answer.code == 0, answer.err
    return answer.lines


def test_stack_deploy_changes_only_what_changed(ground: CliHarness, stack_file: Path) -> None:
    assert deploy(ground, stack_file) == [
        "Created secret s_key",
        "Created config s_page",
        "Created service s_api",
        "Created service s_web",
    ]
    versions = {service.id: service.meta.version for service in ground.view.services()}
    assert deploy(ground, stack_file) == ["Unchanged service s_api", "Unchanged service s_web"]
    assert {service.id: service.meta.version for service in ground.view.services()} == versions
    stack_file.write_text(STACK.replace("REPLICAS", "3"))
    assert deploy(ground, stack_file) == ["Unchanged service s_api", "Updated service s_web"]


def test_a_forced_update_does_not_come_back_at_the_next_deploy(ground: CliHarness, stack_file: Path) -> None:
    deploy(ground, stack_file)
    assert ground.cli("service", "update", "--force", "s_web").code == 0
    assert deploy(ground, stack_file) == ["Unchanged service s_api", "Unchanged service s_web"]


def test_a_deploy_says_that_it_undoes_a_scale(ground: CliHarness, stack_file: Path) -> None:
    deploy(ground, stack_file)
    assert ground.cli("service", "scale", "s_web=9").code == 0
    answer = ground.cli("stack", "deploy", "-c", str(stack_file), "s")
    assert "Warning: service s_web: 9 replicas become 2, as in the stack file\n" in answer.err


def test_a_deploy_says_how_to_roll_out_a_new_image_of_the_same_tag(ground: CliHarness, stack_file: Path) -> None:
    assert "--force" not in ground.cli("stack", "deploy", "-c", str(stack_file), "s").err
    assert (
        "update --force --label-add swarmlab.pull=always s_api\n"
        in ground.cli("stack", "deploy", "-c", str(stack_file), "s").err
    )
    engine = EngineDescription(plugins=(PluginDescription("Network", PROCESS_NETWORK),))
    ground.put(replace(a_node("w1"), description=NodeDescription(engine=engine)))
    assert "--force" not in ground.cli("stack", "deploy", "-c", str(stack_file), "s").err
    stack_file.write_text(f"services: {{api: {{image: 'img@sha256:{'a' * 64}'}}}}\n")
    deploy(ground, stack_file)
    assert "--force" not in ground.cli("stack", "deploy", "-c", str(stack_file), "s").err


def test_an_external_network_that_does_not_exist_is_named(ground: CliHarness, tmp_path: Path) -> None:
    file = tmp_path / "stack.yml"
    file.write_text("services: {a: {image: i}}\nnetworks: {one: {external: true}, two: {external: true}}\n")
    assert ground.cli("network", "create", "two").code == 0
    answer = ground.cli("stack", "deploy", "-c", str(file), "s")
    assert [line for line in answer.err.splitlines() if "there is no network" in line] == [
        "Warning: there is no network one; docker stack deploy refuses this file"
    ]


def with_networks(name: str, driver: str) -> Node:
    """Return a node that carries networks by that driver."""
    node = a_node(name)
    plugins = (PluginDescription("Network", driver),)
    return replace(node, description=replace(node.description, engine=EngineDescription("28.2.2", plugins=plugins)))


def test_a_stack_has_a_network_like_with_docker(ground: CliHarness, tmp_path: Path) -> None:
    """Its services are there with their short names. A second deploy changes nothing."""
    file = tmp_path / "stack.yml"
    file.write_text(
        "services: {db: {image: i}, web: {image: i, networks: {default: {aliases: [www]}, host: }}}\n"
        "networks: {host: {external: true}}\n"
    )
    ground.put(with_networks("w1", "local@m1"))
    deploy = ("stack", "deploy", "-c", str(file), "s")
    assert ground.cli(*deploy).lines == ["Created network s_default", "Created service s_db", "Created service s_web"]
    [network] = ground.view.networks()
    assert {service.spec.annotations.name: service.spec.task.networks for service in ground.view.services()} == {
        "s_db": (NetworkAttachmentConfig(target=network.id, aliases=("db",)),),
        "s_web": (
            NetworkAttachmentConfig(target="host"),
            NetworkAttachmentConfig(target=network.id, aliases=("www", "web")),
        ),
    }
    assert ground.cli(*deploy).lines == ["Unchanged service s_db", "Unchanged service s_web"]
    assert ground.cli("stack", "rm", "s").lines[-1] == "Removed network s_default"
    assert ground.view.networks() == ()


def test_containers_never_lose_an_external_network(ground: CliHarness, tmp_path: Path) -> None:
    file = tmp_path / "stack.yml"
    file.write_text("services: {a: {image: i, networks: [one, own]}}\nnetworks: {one: {external: true}, own: }\n")
    ground.put(with_networks("w1", "local@m1"))
    answer = ground.cli("stack", "deploy", "-c", str(file), "s")
    assert answer.code != 0
    assert "network one is declared as external, but does not exist" in answer.err
    assert (ground.view.networks(), ground.view.services()) == ((), ())


def test_with_processes_the_networks_of_a_stack_are_recorded(ground: CliHarness, tmp_path: Path) -> None:
    file = tmp_path / "stack.yml"
    file.write_text("services: {web: {image: i}}\nnetworks: {back: }\n")
    ground.put(with_networks("w1", "local@processes"))
    answer = ground.cli("stack", "deploy", "-c", str(file), "s")
    assert "Warning: networks: only recorded: tasks use the network of their node\n" in answer.err
    assert ground.view.networks() == ()
    assert ground.view.services()[0].spec.task.networks == ()


@pytest.mark.parametrize(("connected", "stays"), [(("s_db", "s_web"), True), (("s_web",), False)])
def test_with_processes_a_stack_keeps_the_networks_that_docker_gave_it(ground, tmp_path, connected, stays) -> None:
    """A network that was added to only one service is removed, like any other change beside the file."""
    file = tmp_path / "stack.yml"
    file.write_text("services: {db: {image: i}, web: {image: i}}\n")
    ground.put(with_networks("w1", "local@processes"))
    deploy(ground, file)
    network_id = ground.cli("network", "create", "s_default").lines[0]
    for name in connected:
        network = f"name={network_id},alias={name.removeprefix('s_')}"
        assert ground.cli("service", "update", "--network-add", network, name).code == 0
    lines = ground.cli("stack", "deploy", "-c", str(file), "s").lines
    assert lines == ["Unchanged service s_db", f"{'Unchanged' if stays else 'Updated'} service s_web"]


def test_specs_have_the_form_of_docker_and_other_forms_restart_nothing(ground: CliHarness, tmp_path: Path) -> None:
    """Earlier deploys, and those by docker with a digest, stay as they are."""
    file = tmp_path / "stack.yml"
    file.write_text("""
services:
  web:
    image: docker.io/library/nginx
    environment: [Z=1, A=1]
    ports: ["90:90", "80:80"]
    configs: [page]
    deploy: {update_config: {monitor: 0s}}
configs: {page: {content: x}}
""")
    deploy(ground, file)
    (service,) = ground.view.services()
    container = service.spec.task.container
    assert (container.image, container.env, container.configs[0].file.name) == ("nginx:latest", ("A=1", "Z=1"), "page")
    assert [port.published_port for port in service.spec.endpoint.ports] == [80, 90]
    assert service.spec.update.monitor is None

    config = replace(container.configs[0], file=replace(container.configs[0].file, name="/page"))
    for image in ("nginx", f"nginx:latest@sha256:{'a' * 64}"):
        other = replace(container, image=image, env=("Z=1", "A=1"), configs=(config,))
        present = replace(service.spec, task=replace(service.spec.task, container=other))
        assert keep_equal_parts(service.spec, present) == present
        scaled = replace(service.spec, replicated=ReplicatedService(3))
        assert keep_equal_parts(scaled, present) == replace(present, replicated=ReplicatedService(3))


SHARED_FILE = """
services:
  web:
    image: i
    cap_add: [SYS_TIME, NET_ADMIN]
    cap_drop: [MKNOD, CHOWN]
    volumes: ["kept:/kept", /own]
    networks: {default: {aliases: [www]}, host: }
    deploy: {restart_policy: {condition: any}}
volumes: {kept: {external: true}}
networks: {host: {external: true}}
"""


def test_a_new_service_has_the_tasks_that_docker_would_request(ground: CliHarness, tmp_path: Path) -> None:
    """Otherwise a deploy by docker replaces them. The form is that of docker 20.10 and 28.2."""
    file = tmp_path / "stack.yml"
    file.write_text(SHARED_FILE)
    ground.put(with_networks("w1", "local@m1"))
    deploy(ground, file)
    [service], [network] = ground.view.services(), ground.view.networks()
    template = {
        "ContainerSpec": {
            "Image": "i:latest",
            "Labels": {"com.docker.stack.namespace": "s"},
            "Privileges": {"CredentialSpec": None, "SELinuxContext": None},
            "Mounts": [
                {"Type": "volume", "Source": "kept", "Target": "/kept", "VolumeOptions": {}},
                {"Type": "volume", "Target": "/own"},
            ],
            "CapabilityAdd": ["CAP_NET_ADMIN", "CAP_SYS_TIME"],
            "CapabilityDrop": ["CAP_CHOWN", "CAP_MKNOD"],
        },
        "Resources": {},
        "RestartPolicy": {"Condition": "any"},
        "Placement": {},
        "Networks": [{"Target": "host"}, {"Target": network.id, "Aliases": ["www", "web"]}],
    }
    sent, _ = parse_service_spec({"Name": "s_web", "TaskTemplate": template, "EndpointSpec": {}})
    assert (service.spec.task, service.spec.endpoint) == (sent.task, sent.endpoint)


def test_a_service_of_an_earlier_version_changes_only_where_its_file_does(ground: CliHarness, tmp_path: Path) -> None:
    """More replicas, a constraint or a new login must not replace all tasks."""
    file = tmp_path / "stack.yml"
    file.write_text(SHARED_FILE)
    ground.put(with_networks("w1", "local@m1"))
    deploy(ground, file)
    [service] = ground.view.services()
    host, default = service.spec.task.networks
    earlier = service.spec
    for path, change in {
        "endpoint": lambda _: None,
        "task.resources": lambda _: None,
        "task.placement": lambda _: None,
        "task.restart.delay": lambda _: 5 * SECOND,
        "task.networks": lambda _: (replace(host, aliases=("web",)), replace(default, aliases=("web", "www"))),
        "task.container.privileges": lambda _: None,
        "task.container.capability_add": lambda names: names[::-1],
        "task.container.mounts": lambda mounts: tuple(replace(one, volume_options=None) for one in mounts),
    }.items():
        earlier = change_field(earlier, path, change)
    assert keep_equal_parts(service.spec, earlier) == earlier
    for path, change in {
        "replicated": lambda _: ReplicatedService(3),
        "task.placement.constraints": lambda _: ("node.role==worker",),
        "task.restart.delay": lambda _: 0,
        "task.networks": lambda _: (host, replace(default, aliases=("web",))),
        "task.container.pull_options": lambda _: PullOptions("login"),
        "task.container.init": lambda _: False,
        "task.container.privileges.no_new_privileges": lambda _: True,
    }.items():
        updated = keep_equal_parts(change_field(service.spec, path, change), earlier)
        assert updated == change_field(earlier, path, change), path


def test_stack_prune_removes_services_that_are_not_in_the_file(ground: CliHarness, stack_file: Path) -> None:
    deploy(ground, stack_file)
    ground.put(a_service("s_other"))
    stack_file.write_text("services: {api: {image: img}}\n")
    assert deploy(ground, stack_file) == ["Unchanged service s_api"]
    assert deploy(ground, stack_file, "--prune") == ["Unchanged service s_api", "Removed service s_web"]
    assert [service.spec.annotations.name for service in ground.view.services()] == ["s_api", "s_other"]


def test_prune_keeps_a_service_whose_profile_is_inactive(
    ground: CliHarness, stack_file: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    stack_file.write_text("services: {api: {image: img}, debug: {image: img, profiles: [debug]}}\n")
    assert deploy(ground, stack_file) == ["Created service s_api"]
    monkeypatch.setenv("COMPOSE_PROFILES", "debug")
    assert deploy(ground, stack_file) == ["Unchanged service s_api", "Created service s_debug"]
    monkeypatch.delenv("COMPOSE_PROFILES")
    assert deploy(ground, stack_file, "--prune")[1].startswith("Kept skipped service s_debug")
    assert {service.spec.annotations.name for service in ground.view.services()} == {"s_api", "s_debug"}


def test_data_of_secrets_and_configs_never_changes(ground: CliHarness, stack_file: Path) -> None:
    deploy(ground, stack_file)
    (stack_file.parent / "key.txt").write_text("other")
    answer = ground.cli("stack", "deploy", "-c", str(stack_file), "s")
    assert (answer.code, answer.err) == (
        Exit.CONFLICT,
        "Error: secret s_key already exists with other data; use a new name\n",
    )
    (stack_file.parent / "key.txt").write_text("secret")
    stack_file.write_text(stack_file.read_text().replace("hello", "bye"))
    answer = ground.cli("stack", "deploy", "-c", str(stack_file), "s")
    assert (answer.code, "config s_page already exists with other data" in answer.err) == (Exit.CONFLICT, True)


def test_stack_reading_and_rm(ground: CliHarness, stack_file: Path) -> None:
    deploy(ground, stack_file)
    ground.put(a_service("alone"))
    assert ground.cli("stack", "ls").lines == ["NAME   SERVICES", "s      2"]
    assert json.loads(ground.cli("stack", "ls", "-o", "json").out) == [{"name": "s", "services": 2}]
    assert ground.cli("stack", "services", "-o", "name", "s").lines == ["s_api", "s_web"]
    web = ground.view.by_name(type(a_service("x")), "s_web")
    ground.put(a_task(web, 1))
    assert ground.cli("stack", "ps", "-o", "name", "s").lines == ["s_web.1.s_web1-task-0123456789abc"]
    assert ground.cli("stack", "rm", "s").lines == [
        "Removed service s_api",
        "Removed service s_web",
        "Removed secret s_key",
        "Removed config s_page",
    ]
    assert [service.spec.annotations.name for service in ground.view.services()] == ["alone"]


def test_a_service_outside_the_stack_is_not_changed(ground: CliHarness, stack_file: Path) -> None:
    ground.put(a_service("s_web"))
    answer = ground.cli("stack", "deploy", "-c", str(stack_file), "s")
    assert (answer.code, answer.err) == (
        Exit.CONFLICT,
        "Error: service s_web already exists and does not belong to stack s\n",
    )


@pytest.mark.parametrize(
    ("words", "message"),
    [
        (("s",), "-c FILE is missing"),
        (("-c", "a", "no good"), "stack name 'no good', wanted"),
    ],
)
def test_bad_deploys(ground: CliHarness, words: tuple[str, ...], message: str) -> None:
    answer = ground.cli("stack", "deploy", *words)
    assert (answer.code, message in answer.err) == (Exit.USAGE, True)


def test_a_malformed_stack_file(ground: CliHarness, tmp_path: Path) -> None:
    file = tmp_path / "bad.yml"
    file.write_text("services:\n  web:\n    image: img\n    deploy: {replicas: x}\n")
    answer = ground.cli("stack", "deploy", "-c", str(file), "s")
    assert (answer.code, answer.err) == (
        Exit.INVALID,
        f"Error: {file}:4: services.web.deploy.replicas: 'x', wanted: a whole number >= 0\n",
    )
