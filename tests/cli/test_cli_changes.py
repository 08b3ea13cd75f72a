"""Commands that change the cluster: their effect, output and exit code."""

import io
import json
import sys
from pathlib import Path

import pytest
from cli_harness import CliHarness, a_node, a_service, a_task
from msgspec.structs import replace

from swarmlab.api import (
    SECOND,
    Annotations,
    Availability,
    EngineDescription,
    GlobalService,
    JobStatus,
    NetworkAttachmentConfig,
    Node,
    NodeDescription,
    NodeState,
    PluginDescription,
    PullOptions,
    ReplicatedJob,
    ReplicatedService,
    Secret,
    SecretId,
    SecretSpec,
    TaskState,
    UpdateState,
    UpdateStatus,
    Version,
)
from swarmlab.api.networks import PROCESS_NETWORK
from swarmlab.cli.compose.docker_form import keep_equal_parts
from swarmlab.cli.exit_codes import Exit
from swarmlab.cli.service.fields import change_field
from swarmlab.docker_json import parse_service_spec


def test_service_create_prints_the_id_and_warns(ground: CliHarness) -> None:
    ground.put(a_node("w1", labels={"disk": "ssd"}))
    words = ("--name", "web", "--replicas", "2", "--constraint", "node.labels.dsk==ssd", "img")
    answer = ground.cli("service", "create", *words)
    (service,) = ground.view.services()
    assert answer == (0, f"{service.id}\n", answer.err)
    assert answer.err == (
        "Warning: constraint node.labels.dsk == ssd: no node has the label node.labels.dsk; "
        "did you mean node.labels.disk?\n"
    )
    assert service.spec.replicated == ReplicatedService(2)


def test_a_secret_is_referred_to_by_its_id(ground: CliHarness) -> None:
    ground.put(Secret(id=SecretId("s1"), spec=SecretSpec(annotations=Annotations("key"), data=b"x")))
    assert ground.cli("service", "create", "--name", "web", "--secret", "key", "img").code == 0
    (service,) = ground.view.services()
    assert service.spec.task.container.secrets[0].secret_id == "s1"
    answer = ground.cli("service", "create", "--name", "api", "--secret", "kye", "img")
    assert (answer.code, answer.err) == (Exit.NOT_FOUND, 'Error: secret not found: "kye"; did you mean "key"?\n')
    assert len(ground.view.services()) == 1


@pytest.mark.parametrize(
    ("words", "code", "message"),
    [
        (("service", "create", "--name", "web", "img"), Exit.CONFLICT, "web"),
        (("service", "create", "--name", "no good", "img"), Exit.INVALID, "no good"),
        (
            ("service", "create", "--name", "x", "--replicas", "-1", "img"),
            Exit.USAGE,
            "'-1', wanted: a whole number >= 0",
        ),
        (("service", "create", "--name", "x", "--constraint", "a=b", "img"), Exit.INVALID, "a=b"),
        (("service", "create", "--name", "x", "IMG WITH BLANKS"), Exit.INVALID, "IMG WITH BLANKS"),
        (("service", "create", "--name", "x"), Exit.USAGE, "the following arguments are required: IMAGE"),
        (("service", "update", "wbe"), Exit.NOT_FOUND, 'service not found: "wbe"; did you mean "web" or "web-x"?'),
        (("service", "rm", "web", "nothing"), Exit.NOT_FOUND, 'service not found: "nothing"'),
        (("service", "scale", "web"), Exit.USAGE, "'web', wanted: SERVICE=N"),
        (("service", "scale", "web=x"), Exit.USAGE, "web: 'x', wanted: a whole number >= 0"),
        (("service", "scale", "web=-3"), Exit.USAGE, "web: '-3', wanted: a whole number >= 0"),
        (("service", "rollback", "web"), Exit.REFUSED, "service web has no previous settings: it was never updated"),
        (
            ("service", "update", "--rollback", "--image", "x", "web"),
            Exit.USAGE,
            "--rollback cannot be combined with --image",
        ),
        (
            ("service", "inspect", "web-"),
            Exit.CONFLICT,
            '"web-" is ambiguous; use one of these ids: web-2-id, web-',
        ),
        (("node", "inspect", "w9"), Exit.NOT_FOUND, 'node not found: "w9"; did you mean "w1"?'),
        (
            ("node", "update", "w1"),
            Exit.USAGE,
            "nothing to change; add --availability, --role",
        ),
        (("node", "rm", "w1"), Exit.REFUSED, "w1"),
        (("node", "stop", "w9"), Exit.NOT_FOUND, "w9"),
        (("node", "start", "w1"), Exit.REFUSED, "runs already"),
        (("explain", "web.7"), Exit.NOT_FOUND, 'task not found: "web.7"'),
        (("stack", "ps", "none"), Exit.NOT_FOUND, 'stack not found: "none"'),
        (("secret", "inspect", "none"), Exit.NOT_FOUND, 'secret not found: "none"'),
        (("secret", "create", "x", "/no/file"), Exit.INVALID, "/no/file: No such file or directory"),
        (("service", "create", "--wait", "--detach", "img"), Exit.USAGE, "--wait and --detach cannot be combined"),
    ],
)
def test_how_commands_fail(ground: CliHarness, words: tuple[str, ...], code: Exit, message: str) -> None:
    other = replace(a_service("web-x"), id="web-2-id")
    ground.put(a_node("w1"), a_service("web", 2), other)
    answer = ground.cli(*words)
    assert message in answer.err
    assert answer.err.startswith("Error: ")
    assert (answer.code, answer.out) == (code, "")


def test_service_update_scale_rollback_rm(ground: CliHarness) -> None:
    ground.put(a_service("web", 2))
    assert ground.cli("service", "scale", "web=5").out == "web scaled to 5\n"
    assert ground.view.services()[0].spec.replicated == ReplicatedService(5)
    assert ground.cli("service", "update", "--image", "img:2", "--env-add", "A=1", "web").code == 0
    assert ground.view.services()[0].spec.task.container.image == "img:2"
    assert ground.cli("service", "rollback", "web").code == 0
    assert ground.view.services()[0].spec.task.container.image == "img:1"
    assert ground.cli("service", "update", "--rollback", "web").code == 0
    assert ground.view.services()[0].spec.task.container.env == ("A=1",)
    assert ground.cli("service", "rm", "web").out == "web\n"
    assert ground.view.services() == ()


def test_nothing_is_scaled_when_one_of_them_cannot_be(ground: CliHarness) -> None:
    ground.put(a_service("web", 2))
    assert ground.cli("service", "scale", "web=5", "api=2").code == Exit.NOT_FOUND
    assert ground.view.services()[0].spec.replicated == ReplicatedService(2)


def test_node_update(ground: CliHarness) -> None:
    ground.put(a_node("w1", labels={"a": "1", "b": "2"}))
    words = ("--availability", "drain", "--label-add", "c=3", "--label-rm", "a")
    assert ground.cli("node", "update", *words, "w1").out == f"{ground.view.nodes()[0].id}\n"
    spec = ground.view.nodes()[0].spec
    assert spec.availability is Availability.DRAIN
    assert spec.annotations.labels == {"b": "2", "c": "3"}
    assert ground.cli("node", "update", "--availability", "active", "w1").code == 0
    assert ground.view.nodes()[0].spec.availability is Availability.ACTIVE


def test_node_drain(ground: CliHarness) -> None:
    w1, w2, web = a_node("w1"), a_node("w2", NodeState.DOWN), a_service("web", 2)
    ground.put(w1, w2, web, a_task(web, 1, w1), a_task(web, 2, w2))
    assert ground.cli("node", "drain", "w1", "nothing").code == Exit.NOT_FOUND
    assert {node.spec.availability for node in ground.view.nodes()} == {Availability.ACTIVE}
    assert ground.cli("node", "drain", "w1").out == "w1\n"
    late = ground.cli("node", "drain", "--wait", "--timeout", "200ms", "w1")
    assert (late.code, late.out) == (Exit.TIMED_OUT, "w1\n")
    assert late.err.splitlines() == [
        "w1: 1 task left",
        "Error: not done after 200ms: w1: 1 task left",
        "  web.1 (web1-task-0123456789abc): running on w1",
    ]
    lost = ground.cli("node", "drain", "--wait", "w2")
    assert (lost.code, lost.err) == (0, "w2: down\n")
    assert {node.spec.availability for node in ground.view.nodes()} == {Availability.DRAIN}


def test_node_rm(ground: CliHarness) -> None:
    ground.put(a_node("w1"), a_node("w2", NodeState.DOWN))
    assert ground.cli("node", "rm", "w2").out == "w2\n"
    assert ground.cli("node", "rm", "--force", "w1").out == "w1\n"
    assert ground.view.nodes() == ()


def test_secret_create_from_a_file_and_from_standard_input(
    ground: CliHarness, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    (tmp_path / "key").write_bytes(b"\x00\x01")
    answer = ground.cli("secret", "create", "-l", "a=1", "key", str(tmp_path / "key"))
    monkeypatch.setattr(sys, "stdin", io.TextIOWrapper(io.BytesIO(b"piped")))
    assert ground.cli("config", "create", "--template-driver", "golang", "conf").code == 0
    secret, config = ground.view.secrets()[0], ground.view.configs()[0]
    assert (answer.out, secret.spec.data, secret.spec.annotations.labels) == (f"{secret.id}\n", b"\x00\x01", {"a": "1"})
    assert (config.spec.data, config.spec.templating.name) == (b"piped", "golang")
    assert ground.cli("secret", "rm", "key").out == "key\n"
    assert ground.cli("config", "rm", "conf").out == "conf\n"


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
    words = ("stack", "deploy", "--resolve-image", "always", "-c", str(stack_file), "t")
    assert "--resolve-image always has no effect" in ground.cli(*words).err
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


def test_wait_ends_at_the_timeout_with_the_reason(ground: CliHarness) -> None:
    ground.put(a_service("web", 2), a_node("w1"))
    service = ground.view.services()[0]
    ground.put(a_task(service, 1, ground.view.nodes()[0]), a_task(service, 2, None, TaskState.PENDING))
    answer = ground.cli("service", "scale", "web=2", "--wait", "--timeout", "200ms")
    assert answer.code == Exit.TIMED_OUT
    assert answer.err == (
        "web: 1 of 2 tasks run\n"
        "Error: not done after 200ms: web: 1 of 2 tasks run\n"
        "  web.2 (web2-task-0123456789abc): no node fits\n"
    )


@pytest.mark.parametrize(
    ("state", "err", "end"),
    [
        (TaskState.FAILED, "task: non-zero exit (3)", "failed: task: non-zero exit (3)"),
        (TaskState.COMPLETE, "", "ended with exit code 0"),
    ],
)
def test_wait_shows_how_the_previous_task_of_a_delayed_slot_ended(
    ground: CliHarness, state: TaskState, err: str, end: str
) -> None:
    ground.put(a_service("web", 1), a_node("w1"))
    service, node = ground.view.services()[0], ground.view.nodes()[0]
    previous = a_task(service, 1, node, state, TaskState.SHUTDOWN, id="old", err=err)
    ground.put(previous, a_task(service, 1, node, TaskState.READY, TaskState.READY))
    answer = ground.cli("service", "scale", "web=1", "--wait", "-q", "--timeout", "200ms")
    assert answer.code == Exit.TIMED_OUT
    assert answer.err.splitlines()[1:] == [f"  web.1 (web1-task-0123456789abc): ready on w1; the previous task {end}"]


@pytest.mark.parametrize("state", [TaskState.READY, TaskState.RUNNING])
def test_wait_shows_no_failure_before_the_previous_task(
    ground: CliHarness, state: TaskState, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("swarmlab.cli.connection.convergence._age", lambda _: 0)
    ground.put(service := a_service("web", 1), node := a_node("w1"))
    ground.put(a_task(service, 1, node, TaskState.FAILED, TaskState.SHUTDOWN, id="oldest", err="no such container"))
    ground.put(a_task(service, 1, node, TaskState.SHUTDOWN, TaskState.SHUTDOWN, id="old"))
    ground.put(a_task(service, 1, node, state))
    answer = ground.cli("service", "scale", "web=1", "--wait", "--timeout", "200ms")
    assert (answer.code, "failed" in answer.err) == (Exit.TIMED_OUT, False)


def test_wait_shows_what_delays_a_task_on_its_node(ground: CliHarness) -> None:
    ground.put(a_service("web", 1), a_node("w1"))
    service, node = ground.view.services()[0], ground.view.nodes()[0]
    ground.put(a_task(service, 1, node, TaskState.PREPARING, err="engine not reachable"))
    answer = ground.cli("service", "scale", "web=1", "--wait", "-q", "--timeout", "200ms")
    assert answer.err.splitlines()[1:] == ["  web.1 (web1-task-0123456789abc): preparing on w1: engine not reachable"]


def test_wait_ends_when_a_program_has_ended_as_it_should(ground: CliHarness) -> None:
    """A stack may have a service that prepares something once, with the restart policy `on-failure`."""
    node = a_node("w1")
    ground.put(a_service("web", 2), node)
    service = ground.view.services()[0]
    ended = a_task(service, 1, node, TaskState.COMPLETE, TaskState.SHUTDOWN)
    ground.put(ended, a_task(service, 2, node))
    answer = ground.cli("service", "scale", "web=2", "--wait", "--timeout", "5s")
    assert (answer.code, answer.err) == (0, "web: 1 of 2 tasks run, 1 ended with exit code 0\n")


@pytest.mark.parametrize("mode", ["replicated", "global", "job"])
def test_wait_ends_when_nothing_replaces_what_ended(ground: CliHarness, mode: str) -> None:
    modes: dict[str, dict[str, object]] = {
        "global": {"global_": GlobalService()},
        "job": {"replicated_job": ReplicatedJob(total_completions=1)},
        "replicated": {},
    }
    node = a_node("w1")
    ground.put(replace(a_service("web", 1, **modes[mode]), job_status=JobStatus()), node)
    service = ground.view.services()[0]
    iteration = Version(1) if mode == "job" else None  # the version of the next update
    slot = 1 if mode == "replicated" else 0
    ended = a_task(service, slot, node, TaskState.FAILED, TaskState.SHUTDOWN, err="kaput", job_iteration=iteration)
    ground.put(ended)
    words = ("update", "web", "--label-add", "a=b") if mode == "global" else ("scale", "web=1")
    answer = ground.cli("service", *words, "--wait", "-q", "--timeout", "5s")
    assert answer.code == Exit.ERROR
    assert "the restart policy does not replace the others\n" in answer.err
    assert answer.err.endswith(f"({ended.id}) failed: kaput\n")


def test_wait_goes_on_while_a_slot_has_never_had_a_task(ground: CliHarness) -> None:
    ground.put(a_service("web", 2), a_node("w1"))
    service, node = ground.view.services()[0], ground.view.nodes()[0]
    ground.put(a_task(service, 1, node, TaskState.FAILED, TaskState.SHUTDOWN, err="kaput"))
    answer = ground.cli("service", "scale", "web=2", "--wait", "-q", "--timeout", "150ms")
    assert answer.code == Exit.TIMED_OUT


def test_wait_returns_at_once_when_everything_runs(ground: CliHarness) -> None:
    ground.put(a_service("web", 1), a_node("w1"))
    service = ground.view.services()[0]
    ground.put(a_task(service, 1, ground.view.nodes()[0]))
    assert ground.cli("service", "scale", "web=1", "--wait", "-q") == (0, "web scaled to 1\n", "")
    assert ground.cli("service", "scale", "web=1", "--detach=false").err == "web: 1 of 1 tasks run\n"


def test_wait_counts_tasks_that_serve_until_an_update_replaces_them(ground: CliHarness) -> None:
    """A start-first update: the old tasks serve until the new ones run."""
    ground.put(a_service("web", 2), a_node("w1"))
    service, node = ground.view.services()[0], ground.view.nodes()[0]
    ground.put(a_task(service, 1, node), a_task(service, 2, node))
    words = ("service", "update", "web", "--env-add", "A=b", "--wait", "--timeout", "200ms")
    assert ground.cli(*words).err.startswith("web: 2 of 2 tasks run, 0 of them updated\n")
    updated = ground.view.services()[0]
    ground.put(a_task(updated, 1, node, id="new", spec_version=updated.spec_version))
    answer = ground.cli("service", "scale", "web=2", "--wait", "--timeout", "200ms")
    assert answer.err.startswith("web: 2 of 2 tasks run, 1 of them updated\n")


def test_wait_ignores_services_that_had_not_converged_before(ground: CliHarness) -> None:
    paused = UpdateStatus(state=UpdateState.PAUSED, message="paused, why")
    ground.put(replace(a_service("web", 0), update_status=paused), a_service("big", 2), a_node("w1"))
    assert ground.cli("node", "update", "--label-add", "a=b", "--wait", "-q", "w1").code == Exit.OK


def test_wait_for_removal(ground: CliHarness) -> None:
    ground.put(a_service("web", 1), a_node("w1"), a_node("w2", NodeState.DOWN))
    service = ground.view.services()[0]
    w1, w2 = ground.view.nodes()
    ground.put(a_task(service, 1, w1), a_task(service, 2, w2))
    answer = ground.cli("service", "rm", "web", "--wait", "--timeout", "150ms")
    assert (answer.code, answer.out) == (Exit.TIMED_OUT, "web\n")
    assert "not done after 150ms: web: 1 task left" in answer.err


@pytest.mark.parametrize(("replicas", "code"), [(1, Exit.OK), (2, Exit.CONFLICT)])
def test_only_another_change_of_the_spec_is_a_conflict(
    ground: CliHarness, monkeypatch: pytest.MonkeyPatch, replicas: int, code: Exit
) -> None:
    """The service has changed after the command has read it."""
    ground.put(a_service("web", 1))
    (service,) = ground.view.services()
    read = replace(
        service,
        meta=replace(service.meta, version=Version(1)),
        spec=replace(service.spec, replicated=ReplicatedService(replicas)),
    )

    async def find_service(*_: object) -> object:
        return read

    monkeypatch.setattr("swarmlab.cli.service.commands.find_service", find_service)
    answer = ground.cli("service", "update", "--label-add", "a=b", "web")
    assert answer.code == code
    assert ("out of sequence" in answer.err) == (code is Exit.CONFLICT)
    assert ground.view.services()[0].spec.annotations.labels == ({"a": "b"} if code is Exit.OK else {})
