"""Stack files as people write them: forms that docker takes, several files, encodings; and what is refused by name."""

from pathlib import Path

import pytest

from swarmlab.api import (
    AppArmorMode,
    ContainerSpec,
    CredentialSpec,
    Driver,
    FailureAction,
    Mount,
    MountType,
    Platform,
    PortConfig,
    ReplicatedService,
    ServiceSpec,
    TmpfsOptions,
)
from swarmlab.formats.compose.stack_file import Stack, parse_stack, read_stack, stack_name
from swarmlab.formats.compose.yaml_document import YamlDocument
from swarmlab.formats.notation.errors import InvalidInput
from swarmlab.formats.notation.key_values import split_words


def stack(text: str, base: Path = Path("/base"), **variables: str) -> Stack:
    return parse_stack(YamlDocument("stack.yml", text, base, variables), "s")


def service(lines: str, base: Path = Path("/base"), **variables: str) -> tuple[ServiceSpec, tuple[str, ...]]:
    """Return the spec of a service with image `img` and `lines`, and the warnings."""
    indented = "\n".join(f"    {line}" for line in lines.splitlines())
    found = stack(f"services:\n  web:\n    image: img\n{indented}\n", base, **variables)
    return found.services[0].spec, found.warnings


def container(lines: str, base: Path = Path("/base"), **variables: str) -> ContainerSpec:
    found = service(lines, base, **variables)[0].task.container
    assert found is not None
    return found


@pytest.mark.parametrize(
    "lines",
    [
        "devices: [/dev/ttyUSB0]",
        "gpus: all",
        "runtime: nvidia",
        "deploy: {resources: {reservations: {devices: [{capabilities: [gpu]}]}}}",
    ],
)
def test_devices_are_refused_with_the_way_to_reserve_them(lines: str) -> None:
    with pytest.raises(InvalidInput, match="generic_resources"):
        service(lines)


@pytest.mark.parametrize(
    "lines",
    [
        "cpu_quota: 50000",
        "cpuset: '0,1'",
        "volumes_from: [db]",
        "storage_opt: {size: 1G}",
        "post_start: [{command: x}]",
        "security_opt: ['seccomp:./profile.json']",
        "credential_spec: {config: c}",
        "memswap_limit: 1g",
    ],
)
def test_requirements_that_a_swarm_cannot_keep_are_errors(lines: str) -> None:
    key = lines.partition(":")[0]
    with pytest.raises(InvalidInput, match=rf"stack.yml:4: services.web.{key}.*: ") as caught:
        service(lines)
    assert "unknown key" not in str(caught.value)


def test_limits_of_older_compose_files_count() -> None:
    spec, _ = service("mem_limit: 1g\nmemswap_limit: 3g\nmem_reservation: 64Mi\ncpus: 0.5\nshm_size: 256m\nscale: 4")
    resources = spec.task.resources
    assert resources is not None
    assert resources.limits is not None
    assert resources.reservations is not None
    assert (resources.limits.memory_bytes, resources.limits.nano_cpus) == (1 << 30, 500_000_000)
    assert (resources.reservations.memory_bytes, resources.swap_bytes) == (64 << 20, 2 << 30)
    assert spec.replicated == ReplicatedService(4)
    assert spec.task.container is not None
    assert spec.task.container.mounts == (
        Mount(type=MountType.TMPFS, target="/dev/shm", tmpfs_options=TmpfsOptions(256 << 20)),
    )


def test_the_deploy_section_overrides_older_limits() -> None:
    spec, _ = service("mem_limit: 1g\nscale: 4\ndeploy: {replicas: 2, resources: {limits: {memory: 2g}}}")
    assert spec.replicated == ReplicatedService(2)
    assert spec.task.resources is not None
    assert spec.task.resources.limits is not None
    assert spec.task.resources.limits.memory_bytes == 2 << 30


def test_security_options_platform_and_pull_policy_are_kept() -> None:
    spec, warnings = service(
        "security_opt: ['no-new-privileges:true', apparmor=unconfined]\nplatform: linux/arm64/v8\n"
        "pull_policy: if_not_present\ncredential_spec: {file: c.json}"
    )
    assert spec.task.container is not None
    privileges = spec.task.container.privileges
    assert privileges is not None
    assert privileges.no_new_privileges
    assert privileges.apparmor is not None
    assert privileges.apparmor.mode is AppArmorMode.DISABLED
    assert privileges.credential_spec == CredentialSpec(file="c.json")
    assert spec.task.placement is not None
    assert spec.task.placement.platforms == (Platform("arm64", "linux"),)
    assert spec.annotations.labels["swarmlab.pull"] == "missing"
    assert warnings == ()


@pytest.mark.parametrize(
    ("written", "mode", "warned"),
    [
        ("0640", 0o640, False),
        ("0o640", 0o640, False),
        ("416", 0o640, False),
        ("'640'", 0o640, False),
        ("'0640'", 0o640, False),
        ("$MODE", 0o640, False),
        ("640", 640, True),
        ("01777", 0o1777, False),
        ("1023", 0o1777, False),
        ("1777", 1777, True),
    ],
)
def test_file_modes_are_read_as_yaml_numbers(written: str, mode: int, warned: bool) -> None:
    text = f"""
services:
  web:
    image: i
    secrets: [{{source: a, mode: {written}}}]
    configs: [{{source: b, mode: {written}}}]
    volumes: [{{type: tmpfs, target: /t, tmpfs: {{mode: {written}}}}}]
secrets: {{a: {{content: x}}}}
configs: {{b: {{content: x}}}}
"""
    found = stack(text, MODE="0640")
    request = found.services[0]
    assert request.spec.task.container is not None
    options = request.spec.task.container.mounts[0].tmpfs_options
    assert options is not None
    assert [request.secrets[0].file.mode, request.configs[0].file.mode, options.mode] == [mode] * 3
    assert len(found.warnings) == (3 if warned else 0)
    assert all(f"for octal digits write 0{written}" in text for text in found.warnings)


def test_names_that_begin_with_x_are_names_where_users_choose_the_keys() -> None:
    text = """
x-shared: {any: thing}
services:
  x-files: {image: i, x-note: n, environment: {x-a: 1}, networks: [x-net], volumes: ["x-vol:/v"], secrets: [x-key]}
networks: {x-net: }
volumes: {x-vol: {driver_opts: {x-o: 1}}}
secrets: {x-key: {content: k}}
"""
    found = stack(text)
    spec = found.services[0].spec
    assert spec.annotations.name == "s_x-files"
    assert spec.task.container is not None
    assert spec.task.container.env == ("x-a=1",)
    options = spec.task.container.mounts[0].volume_options
    assert options is not None
    assert options.driver_config == Driver("", {"x-o": "1"})
    assert (found.networks, found.secrets[0].name) == (("s_x-net",), "s_x-key")


def test_templates_are_stored_with_secrets_and_configs_and_drivers_are_refused() -> None:
    found = stack("configs: {a: {content: x, template_driver: golang}}\nsecrets: {b: {content: x}}\n")
    assert (found.configs[0].templating, found.secrets[0].templating) == (Driver("golang"), None)
    with pytest.raises(InvalidInput, match=r"secrets.b.driver: no plugin provides data"):
        stack("secrets: {b: {driver: vault}}\n")
    with pytest.raises(InvalidInput, match=r"secrets.b.file: cannot be combined with external"):
        stack("secrets: {b: {external: true, file: x}}\n")


def test_symbolic_links_stay(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """The folder of the link counts, for a file and for the working directory."""
    (tmp_path / "real").mkdir()
    (tmp_path / "real" / "stack.yml").write_text("services: {a: {image: i, volumes: ['./now:/x', '/a/b/:/y']}}\n")
    (tmp_path / "site").symlink_to("real")
    monkeypatch.chdir(tmp_path / "site")
    monkeypatch.setenv("PWD", str(tmp_path / "site"))
    for file in ("stack.yml", str(tmp_path / "site" / "stack.yml")):
        mounted = read_stack(file, "s").services[0].spec.task.container
        assert mounted is not None
        assert [mount.source for mount in mounted.mounts] == [f"{tmp_path}/site/now", "/a/b/"]
    assert stack_name("stack.yml") == "site"


@pytest.mark.parametrize(
    ("written", "kind", "source", "target"),
    [
        (r"'C:\shop:C:\app:ro'", "bind", "C:\\shop", "C:\\app"),
        ("C:/shop:/app", "bind", "C:/shop", "/app"),
        ("d:/data", "volume", "s_d", "/data"),
        (r"'d:D:\data'", "volume", "s_d", "D:\\data"),
        (
            r"'\\.\pipe\docker_engine:\\.\pipe\docker_engine'",
            "bind",
            r"\\.\pipe\docker_engine",
            r"\\.\pipe\docker_engine",
        ),
        (r"{type: bind, source: 'C:\shop', target: /x}", "bind", "C:\\shop", "/x"),
        ("{type: bind, source: ../up/, target: /x}", "bind", "/up", "/x"),
    ],
)
def test_paths_of_mounts(written: str, kind: str, source: str, target: str) -> None:
    found = stack(f"services:\n  web:\n    image: i\n    volumes:\n    - {written}\nvolumes: {{d: }}\n")
    assert found.services[0].spec.task.container is not None
    mount = found.services[0].spec.task.container.mounts[0]
    assert (mount.type.name.lower(), mount.source, mount.target) == (kind, source, target)


@pytest.mark.parametrize("written", ["./data", "/data:ro", "{type: volume, target: data}"])
def test_a_mount_needs_an_absolute_path_in_the_container(written: str) -> None:
    with pytest.raises(
        InvalidInput, match=r"stack.yml:5: services.web.volumes\[0\]: target .*, wanted: an absolute path"
    ):
        service(f"volumes:\n- {written}")


def test_shared_keys_among_the_services_are_no_service() -> None:
    found = stack("services:\n  x-base: &base {user: app}\n  web: {<<: *base, image: i}\n")
    assert [request.spec.annotations.name for request in found.services] == ["s_web"]
    assert found.warnings == ("stack.yml:2: services.x-base: not deployed: it has no image",)


@pytest.mark.parametrize("lines", ["volumes: ['~nobody-here/a:/b']", "env_file: ~nobody-here/a"])
def test_an_unknown_home_directory_is_an_error_with_its_place(lines: str) -> None:
    with pytest.raises(InvalidInput, match=r"^stack.yml:4: .*the home directory of '~nobody-here' is unknown"):
        service(lines)


def test_short_tmpfs_mounts_have_options() -> None:
    assert container("tmpfs: ['/run:size=64m,mode=1777,noexec', '/tmp:ro']").mounts == (
        Mount(type=MountType.TMPFS, target="/run", tmpfs_options=TmpfsOptions(64 << 20, 0o1777, '[["noexec"]]')),
        Mount(type=MountType.TMPFS, target="/tmp", readonly=True),
    )
    with pytest.raises(InvalidInput, match=r"tmpfs: 'uid=5', wanted: size=64m"):
        service("tmpfs: /run:uid=5")


def test_a_variable_without_a_value_takes_that_of_the_file_and_of_the_image_away(tmp_path: Path) -> None:
    (tmp_path / "a.env").write_text("A=file\nB=file\nNOT_SET\n")
    lines = "env_file: [{path: a.env}, {path: none.env, required: false}]\nenvironment:\n  A:\n  C:\n  D: ''\n  SET:"
    assert container(lines, tmp_path, SET="1").env == ("A", "B=file", "C", "D=", "SET=1")


@pytest.mark.parametrize(
    ("text", "words"),
    [
        ("run --a\n# --b don't\n--c", ("run", "--a", "--c")),
        ("run \\\n  --a\\\nb", ("run", "--ab")),
        ("a#b '#c' \"#d\" \\#e #f", ("a#b", "#c", "#d", "#e")),
        ("echo 'a\\\nb' \"c\\\nd\" ''", ("echo", "a\\\nb", "cd", "")),
        (r"printf 'a\n' a\ b", ("printf", r"a\n", "a b")),
        (r'''sh -c "echo \$HOME \"\x\" \\ \'\'"''', ("sh", "-c", r"""echo $HOME "x" \ ''""")),
        ("""x"y z"'w #v'\\ u "" #'""", ("xy zw #v u", "")),
    ],
)
def test_a_command_line_is_split_as_docker_does(text: str, words: tuple[str, ...]) -> None:
    assert split_words(text) == words


@pytest.mark.parametrize("key", ["command", "entrypoint"])
def test_a_backslash_between_double_quotes_disappears(key: str) -> None:
    """Docker leaves it to the shell in the container alone. A health check is one text for that shell."""
    found = container(f"""{key}: 'sh -c "date \\`x\\`"'\nhealthcheck: {{test: 'a "\\`b\\`"'}}""")
    assert (found.args if key == "command" else found.command) == ("sh", "-c", "date `x`")
    assert found.healthcheck is not None
    assert found.healthcheck.test == ("CMD-SHELL", 'a "\\`b\\`"')


@pytest.mark.parametrize(
    ("written", "ports", "warned"),
    [
        ("0.0.0.0:8080:80", [(8080, 80)], False),
        ("127.0.0.1:8080-8081:80-81/tcp", [(8080, 80), (8081, 81)], True),
        ("'[::1]:8080:80'", [(8080, 80)], True),
        ("10.0.0.1::80", [(0, 80)], True),
        ("8080-8082:80", [(8080, 80), (8081, 80), (8082, 80)], False),
        ("{target: 80, published: 8080-8081, host_ip: 127.0.0.1}", [(8080, 80), (8081, 80)], True),
    ],
)
def test_published_ports(written: str, ports: list[tuple[int, int]], warned: bool) -> None:
    spec, warnings = service(f"ports:\n- {written}")
    assert spec.endpoint is not None
    assert spec.endpoint.ports == tuple(
        PortConfig(published_port=outside, target_port=inside) for outside, inside in ports
    )
    assert [("published on all addresses" in text) for text in warnings] == [True] * warned


def test_extra_hosts_have_both_signs_and_both_families() -> None:
    listed = "extra_hosts: ['a=::1', 'b:[fe80::1]', 'c=1.2.3.4', 'd:::1', 'e:host-gateway']"
    assert container(listed).hosts == ("::1 a", "fe80::1 b", "1.2.3.4 c", "::1 d", "host-gateway e")
    assert container("extra_hosts: {a: ['::1', 1.2.3.4]}").hosts == ("::1 a", "1.2.3.4 a")
    with pytest.raises(InvalidInput, match="wanted: NAME:IP"):
        service("extra_hosts: ['a:elsewhere']")


def test_tabs_are_blanks_except_as_indentation() -> None:
    text = "services:\t# all\n\t\n  web:\n    image:\ti\t\n    command: [\n\ta,\tb ]\n"
    text += "    labels:\n    - \tx=a\tb\t# c\n\t# d\n"
    found = stack(text).services[0].spec.task.container
    assert found is not None
    assert (found.image, found.args, found.labels["x"]) == ("i", ("a", "b"), "a\tb")
    with pytest.raises(InvalidInput, match=r"^stack.yml:2: .*indented with a tab"):
        stack("services:\n\tweb: {image: i}\n")


@pytest.mark.parametrize("encoding", ["utf-16", "utf-8-sig", "utf-32"])
def test_files_of_windows(tmp_path: Path, encoding: str) -> None:
    (tmp_path / "a.env").write_text("A=ä\r\n", encoding=encoding, newline="")
    text = "services:\r\n  web:\r\n    image: i\r\n    hostname: ö\r\n    env_file: a.env\r\n---\r\n"
    (tmp_path / "stack.yml").write_text(text, encoding=encoding, newline="")
    found = read_stack(str(tmp_path / "stack.yml"), "s").services[0].spec.task.container
    assert found is not None
    assert (found.hostname, found.env) == ("ö", ("A=ä",))


def test_a_file_may_be_without_services() -> None:
    assert stack("networks: {shared: }\n").services == ()


def test_only_the_first_document_of_a_file_is_read() -> None:
    found = stack("services: {a: {image: i}}\n---\nservices: {b: {image: i}}\n")
    assert [one.spec.annotations.name for one in found.services] == ["s_a"]
    assert found.warnings == ("stack.yml:3: ignored from here on: only the first document of a file is read",)
    assert stack("---\nservices: {a: {image: i}}\n---\n").warnings == ()


@pytest.mark.parametrize(
    "line",
    [
        "attachable: true",
        "driver: bridge",
        "driver_opts: {encrypted: 1}",
        "enable_ipv4: true",
        "enable_ipv6: true",
        "internal: true",
        "ipam: {config: [{subnet: 10.9.0.0/24}]}",
        "labels: [a=b]",
    ],
)
def test_the_description_of_an_external_network_is_ignored(line: str) -> None:
    found = stack(f"services: {{a: {{image: i, networks: [n]}}}}\nnetworks: {{n: {{external: true, {line}}}}}\n")
    assert (found.external_networks, found.network_specs) == (("n",), ())
    key = line.partition(":")[0]
    assert found.warnings == (
        f"stack.yml:2: networks.n.{key}: ignored: the network is external, so the stack does not create it",
    )


def test_a_health_check_that_the_engine_ignores_is_warned_of() -> None:
    spec, warnings = service("healthcheck: {test: [curl, -f, /]}")
    assert spec.task.container is not None
    assert spec.task.container.healthcheck is not None
    assert spec.task.container.healthcheck.test == ("curl", "-f", "/")
    assert "wanted: a list such as [CMD, curl, -f, /]" in warnings[0]


def test_networks_of_a_service_with_aliases() -> None:
    text = """
services:
  a: {image: i}
  b: {image: i, networks: {back: {aliases: [db, database]}, default: }}
networks:
  default: {name: site}
  back: {external: true}
"""
    found = stack(text)
    labels = [
        {key: value for key, value in one.spec.annotations.labels.items() if key.startswith("swarmlab.")}
        for one in found.services
    ]
    assert labels == [
        {"swarmlab.networks": "site"},
        {"swarmlab.networks": "back,site", "swarmlab.aliases.back": "db,database"},
    ]
    assert found.external_networks == ("back",)


def test_variables_that_only_dotenv_sets_are_named(tmp_path: Path) -> None:
    """Also those with a default: it would be used silently."""
    (tmp_path / ".env").write_text("export TAG=7\nSIZE=1\nUSED=1\nOTHER=1\n")
    _, warnings = service("command: ['${TAG:-1}', $SIZE, $USED, $$OTHER]", tmp_path, USED="2")
    assert warnings[-1].startswith(f"{tmp_path}/.env is not read, but sets TAG, SIZE; load it first: ")


BASE = """
version: "3.8"
services:
  web:
    image: img:1
    command: [serve, --fast]
    environment: {A: 1, B: 1, C: 1}
    ports: ["8080:80"]
    volumes: ["./a:/a", "data:/data"]
    networks: [front]
    dns: 1.1.1.1
    logging: {driver: json-file, options: {max-size: 1m}}
    deploy: {replicas: 2, placement: {constraints: [node.role == worker]}}
  db: {image: db}
networks: {front: , back: }
volumes: {data: }
"""
OVER = """
services:
  web:
    command: [debug]
    environment: [B=2, D=2, C]
    ports: ["9090:90", "8080:80"]
    volumes: [{type: tmpfs, target: /data}]
    networks: {back: {aliases: [w]}}
    dns: [2.2.2.2]
    logging: {driver: gelf}
    deploy: {replicas: 3, placement: {constraints: [node.labels.a == b]}}
  db: !reset null
  cache: {image: cache}
"""


def test_a_second_file_is_laid_over_the_first(tmp_path: Path) -> None:
    """Relative paths of both files start at the folder of the first."""
    (tmp_path / "over").mkdir()
    (tmp_path / "base.yml").write_text(BASE)
    (tmp_path / "over" / "over.yml").write_text(OVER)
    found = read_stack(str(tmp_path / "base.yml"), "s", {}, [str(tmp_path / "over" / "over.yml")])
    assert [request.spec.annotations.name for request in found.services] == ["s_cache", "s_web"]
    spec = found.services[1].spec
    web = spec.task.container
    assert web is not None
    assert (web.image, web.args, web.env) == ("img:1", ("debug",), ("A=1", "B=2", "C", "D=2"))
    assert [(mount.type, mount.source, mount.target) for mount in web.mounts] == [
        (MountType.BIND, f"{tmp_path}/a", "/a"),
        (MountType.TMPFS, "", "/data"),
    ]
    assert web.dns_config is not None
    assert web.dns_config.nameservers == ("1.1.1.1", "2.2.2.2")
    assert spec.endpoint is not None
    assert sorted(port.published_port for port in spec.endpoint.ports) == [8080, 9090]
    assert spec.annotations.labels["swarmlab.networks"] == "s_front,s_back"
    assert spec.task.log_driver == Driver("gelf")
    assert spec.task.placement is not None
    assert spec.task.placement.constraints == ("node.role == worker", "node.labels.a == b")
    assert spec.replicated == ReplicatedService(3)


@pytest.mark.parametrize(
    ("earlier", "later"), [("volumes: [/a, /x]", "tmpfs: /x"), ("tmpfs: [/a, /x]", "volumes: ['data:/x']")]
)
def test_a_later_mount_replaces_one_under_another_key(earlier: str, later: str, tmp_path: Path) -> None:
    files = []
    for name, keys in (("1.yml", earlier), ("2.yml", later)):
        (tmp_path / name).write_text(f"services: {{web: {{image: i, {keys}}}}}\nvolumes: {{data: }}\n")
        files.append(str(tmp_path / name))
    merged, alone = read_stack(files[0], "s", {}, files[1:]), read_stack(files[1], "s", {})
    mounts = [one.services[0].spec.task.container.mounts for one in (merged, alone)]
    assert [mount for mount in mounts[0] if mount.target == "/x"] == list(mounts[1])
    assert len(mounts[0]) == 2


def test_a_value_that_a_later_file_replaces_has_no_warning(tmp_path: Path) -> None:
    for name, port in (("1.yml", "127.0.0.1:8080:80"), ("2.yml", "8080:80")):
        (tmp_path / name).write_text(f"services: {{web: {{image: i, ports: ['{port}']}}}}\n")
    files = [str(tmp_path / "1.yml"), str(tmp_path / "2.yml")]
    assert len(read_stack(files[0], "s", {}).warnings) == 1
    assert read_stack(files[0], "s", {}, files[1:]).warnings == ()


def test_errors_name_the_file_of_the_value(tmp_path: Path) -> None:
    base, over = tmp_path / "base.yml", tmp_path / "over.yml"
    base.write_text(BASE)
    over.write_text("services:\n  web:\n    deploy: {replicas: many}\n")
    with pytest.raises(InvalidInput, match=r"over.yml:3: services.web.deploy.replicas: 'many'"):
        read_stack(str(base), "s", {}, [str(over)])
    over.write_text("version: '3.2'\n")
    with pytest.raises(InvalidInput, match=r"over.yml:1: version '3.2', wanted: '3.8' as in .*base.yml"):
        read_stack(str(base), "s", {}, [str(over)])


#: {lines that docker takes: (plain lines with the same meaning, warning)}
TAKEN = {
    "deploy: {resources: {limits: {cpus: '25e-2', memory: 1.5E2m}}}": (
        "deploy: {resources: {limits: {cpus: '0.25', memory: 150m}}}",
        "",
    ),
    "deploy: {resources: {reservations: {cpus: 3/2}}}": ("deploy: {resources: {reservations: {cpus: '1.5'}}}", ""),
    "deploy: {rollback_config: {failure_action: rollback, delay: 1s}}": (None, "it pauses if it fails"),
    "deploy: {mode: '${MODE}', endpoint_mode: '', restart_policy: {condition: ''}}": (
        "deploy: {endpoint_mode: vip, restart_policy: {}}",
        "variable MODE is not set",
    ),
    "deploy: {update_config: {failure_action: '', order: ''}}": ("deploy: {update_config: {}}", ""),
    "deploy: {restart_policy: {condition: On_Failure}}": ("deploy: {restart_policy: {condition: on-failure}}", ""),
    "restart: ''\nisolation: ''": ("init:", ""),
    "restart: unless-stopped:3": ("restart: always", ""),
    "volumes: ['/a:/a:ro,loud']": ("volumes: ['/a:/a:ro']", "unknown option 'loud' has no effect, as with docker"),
}


@pytest.mark.parametrize(("lines", "plain", "warning"), [(lines, *wanted) for lines, wanted in TAKEN.items()])
def test_forms_that_docker_takes(lines: str, plain: str | None, warning: str) -> None:
    """A check that docker does not have keeps people from deploying a file that works there."""
    spec, warnings = service(lines)
    assert plain is None or spec == service(plain)[0]
    assert len(warnings) == bool(warning)
    assert warning in "".join(warnings)


def test_a_rollback_keeps_the_action_that_docker_stores() -> None:
    spec, _ = service("deploy: {rollback_config: {failure_action: rollback}}")
    assert spec.rollback is not None
    assert spec.rollback.failure_action is FailureAction.ROLLBACK
