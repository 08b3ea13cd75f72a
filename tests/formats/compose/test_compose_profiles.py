"""Compose profiles. The selected services and the refusals are those of `docker compose config`."""

import pytest

from swarmlab import api
from swarmlab.formats.compose.stack_file import read_stack
from swarmlab.formats.notation.errors import InvalidInput
from swarmlab.laboratory.traces.formats.stack import read_workload
from swarmlab.laboratory.traces.trace import STACK_SERVICES

SERVICES = """
services:
  a: {image: x}
  b: {image: x, profiles: [p, q]}
  c: {image: x, profiles: [r]}
  d: {image: x, profiles: []}
"""


@pytest.fixture
def read(tmp_path):
    def read_files(*texts, **variables):
        files = [tmp_path / f"{number}.yml" for number in range(len(texts))]
        for file, text in zip(files, texts, strict=True):
            file.write_text(text)
        return read_stack(str(files[0]), "s", variables, [str(file) for file in files[1:]])

    return read_files


def list_keys(stack):
    return "".join(request.spec.annotations.name.removeprefix("s_") for request in stack.services)


@pytest.mark.parametrize(
    ("active", "wanted"),
    [("", "ad"), ("q", "abd"), ("r, q", "abcd"), ("*", "abcd"), ("x,*", "abcd"), ("p*", "ad"), ("P", "ad")],
)
def test_a_service_needs_one_active_profile(read, active, wanted):
    stack = read(SERVICES, COMPOSE_PROFILES=active)
    assert list_keys(stack) == wanted
    assert stack.skipped == tuple(f"s_{key}" for key in "abcd" if key not in wanted)
    assert len(stack.warnings) == len(stack.skipped)


def test_a_skipped_service_gets_a_note_with_its_profiles(read):
    wanted = "0.yml:4: services.b.profiles: the service is skipped; to enable it, add p or q to COMPOSE_PROFILES"
    assert read(SERVICES).warnings[0].endswith(wanted)


def test_a_profile_may_come_from_a_variable_and_an_anchor(read):
    text = "services: {x-tool: &t {profiles: ['${WHEN:-}']}, a: {image: x}, b: {<<: *t, image: x}}"
    assert [list_keys(read(text, **variables)) for variables in ({}, {"WHEN": "later"})] == ["ab", "a"]


@pytest.mark.parametrize(("active", "wanted"), [("", "c"), ("p", "bce"), ("q", "bcd")])
def test_the_profiles_of_several_files_are_joined(read, active, wanted):
    base = "services:\n" + "".join(f"  {key}: {{image: x, profiles: [p]}}\n" for key in "bcde")
    over = "services: {b: {profiles: [q]}, c: {profiles: !reset []}, d: {profiles: !override [q]}, e: {profiles: []}}"
    assert list_keys(read(base, over, COMPOSE_PROFILES=active)) == wanted


@pytest.mark.parametrize(
    "dependency",
    [
        "depends_on: [b]",
        "depends_on: {b: }",
        "depends_on: {b: {condition: service_started}}",
        "depends_on: {b: {required: true}}",
        "links: ['b:alias']",
        *(f"{key}: 'service:b'" for key in ("cgroup", "ipc", "network_mode", "pid", "uts")),
    ],
)
def test_an_enabled_service_cannot_depend_on_a_skipped_one(read, dependency):
    text = f"services: {{a: {{image: x, {dependency}}}, b: {{image: x, profiles: [p]}}}}"
    with pytest.raises(InvalidInput, match=r"services\.a\.\S+: the service b is skipped; to enable it, add p to"):
        read(text)
    assert list_keys(read(text, COMPOSE_PROFILES="p")) == "ab"


def test_other_dependencies_are_allowed(read):
    text = """
    services:
      a: {image: x, depends_on: {b: {required: false}, d: {}}, pid: "container:b"}
      b: {image: x, profiles: [p], depends_on: [c]}
      c: {image: x, profiles: [q]}
      d: {image: x}
    """
    assert list_keys(read(text)) == "ad"


def test_what_only_skipped_services_use_is_neither_read_nor_created(read):
    stack = read("""
    services:
      a: {image: x, networks: {shared: }, secrets: [{source: both}]}
      b: {build: ., profiles: [p], networks: [shared, own, foreign], secrets: [both, key], env_file: missing.env}
      c: {image: x, profiles: [p], configs: [{source: page}]}
    networks: {shared: , own: , foreign: {external: true}, default: , unused: }
    secrets: {both: {content: x}, key: {file: missing.txt}, unused: {content: x}}
    configs: {page: {environment: UNSET}}
    """)
    assert stack.networks == ("s_shared", "s_unused")
    assert [spec.annotations.name for spec in stack.network_specs] == ["s_shared", "s_unused"]
    assert ([secret.name for secret in stack.secrets], stack.configs) == (["s_both", "s_unused"], ())


def test_a_file_needs_an_enabled_service(read):
    with pytest.raises(InvalidInput, match=r"no service has an active profile\n.*add p to COMPOSE_PROFILES"):
        read("services: {b: {image: x, profiles: [p]}}")


def test_profiles_are_a_list(read):
    with pytest.raises(InvalidInput, match=r"services\.b\.profiles: 'p', wanted: a list"):
        read("services: {b: {image: x, profiles: p}}")


def test_profiles_in_dotenv_get_the_warning_about_that_file(read, tmp_path):
    (tmp_path / ".env").write_text("COMPOSE_PROFILES=p\n")
    assert ".env is not read, but sets COMPOSE_PROFILES" in read(SERVICES).warnings[-1]
    assert read("services: {a: {image: x}}").warnings == ()


def test_a_simulation_has_the_enabled_services(tmp_path, monkeypatch):
    (tmp_path / "shop.yml").write_text(SERVICES)
    (tmp_path / "tools.yml").write_text("services: {reset: {image: x, profiles: [tools]}}")
    monkeypatch.setenv("COMPOSE_PROFILES", "r")
    trace = read_workload(tmp_path, {})
    assert [kind.name for kind in trace.kinds] == list(trace.about[STACK_SERVICES]) == ["shop_a", "shop_c", "shop_d"]
    assert "services.reset.profiles: the service is skipped" in str(trace.about)
    with pytest.raises(api.InvalidSpec, match="no service has an active profile; name one in COMPOSE_PROFILES"):
        read_workload(tmp_path / "tools.yml", {})


def test_a_simulation_of_only_jobs_blames_the_profiles_only_if_a_stack_has_skipped_services(tmp_path):
    (tmp_path / "jobs.yml").write_text("services: {once: {image: x, deploy: {mode: replicated-job}}}")
    with pytest.raises(api.InvalidSpec, match="its services have 0 replicas"):
        read_workload(tmp_path / "jobs.yml", {})
    (tmp_path / "tools.yml").write_text("services: {reset: {image: x, profiles: [tools]}}")
    with pytest.raises(api.InvalidSpec, match="name one in COMPOSE_PROFILES"):
        read_workload(tmp_path, {})
