"""A directory or a glob of stack files as a workload."""

import shlex
from pathlib import Path

import pytest
from laboratory.measured_clusters import replicas, write_log

from swarmlab.api import InvalidSpec, NotFound
from swarmlab.laboratory.experiment.runs import Run
from swarmlab.laboratory.experiment.simulate import simulate
from swarmlab.laboratory.traces.formats.stack_directory import name_stacks
from swarmlab.laboratory.traces.sources import is_recorded, is_scenario, open_trace

WEB = "services: {web: {image: nginx}}"
PUBLISHED = "services: {web: {image: nginx, ports: ['80:80']}}"


@pytest.fixture(autouse=True)
def in_directory(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)


def write(files):
    for name, text in files.items():
        Path("lab", name).parent.mkdir(parents=True, exist_ok=True)
        Path("lab", name).write_text(text)


def list_services(workload):
    return sorted(kind.name for kind in open_trace(workload).kinds)


@pytest.mark.parametrize(
    ("files", "stacks"),
    [
        ("a.yml b.YAML", "a b"),
        ("a-stack.yml stack-b.yml c.compose.yaml", "a b c"),
        ("a/docker-stack.yml b/docker-stack.yml x/y/c/compose.yml", "a b c"),
        ("a/app.yml b/app.yml", "a-app b-app"),
        ("a/db/stack.yml b/db/stack.yml", "a-db b-db"),
        ("a-stack.yml", "a-stack"),
    ],
)
def test_each_file_is_a_stack_among_the_settings_of_programs(files, stacks):
    write(dict.fromkeys([*files.split(), ".git/old.yml", ".ci.yml", "old.yml.disabled"], WEB))
    write({"a/README.md": "# A", "grafana/sources.yml": "apiVersion: 1", "homer.yml": "services: [{name: a}]"})
    assert list_services("lab") == [f"{stack}_web" for stack in stacks.split()]
    assert not is_recorded("lab")


def test_a_directory_equals_its_joined_files():
    write({"a.yml": PUBLISHED, "b.yml": "services: {db: {image: db, scale: 3}}"})
    write({"off.yml": "services: {db: {image: db, scale: 0}}"})
    one, other = map(open_trace, ("lab", "lab/a.yml + lab/b.yml"))
    assert (one.kinds, list(one.kind), list(one.batch)) == (other.kinds, list(other.kind), list(other.batch))


def test_one_error_names_all_obstacles_and_a_workload_without_them():
    write({"a/compose.yml": WEB, "a/compose.dev.yml": WEB, "b.yml": PUBLISHED, "c/compose.yml": PUBLISHED})
    write({"compose.yml": "services: {db: {image: db, scale: many}}", "old/d.yml": WEB})
    with pytest.raises(InvalidSpec) as error:
        open_trace("lab?skip=old")
    for words in "3 of 5", "lab/compose.yml:1", "variant of lab/a/compose.yml", "lab/b.yml also publishes port 80":
        assert words in str(error.value)
    assert list_services(str(error.value).split("'")[-2]) == ["a_web", "b_web"]


@pytest.mark.parametrize(
    "workload",
    [
        "lab/[ab]/*.yml",
        "stack:lab/*/*.yml",
        "lab/**/*.yml?skip=c.yml",
        "lab/a/docker-stack.yml + lab/b/docker-stack.yml",
    ],
)
def test_some_stacks_can_be_selected(workload):
    write({"a/docker-stack.yml": WEB, "a/rules.yml": "groups: []", "b/docker-stack.yml": WEB, "c.yml": WEB})
    assert (list_services(workload), is_scenario(workload)) == (["a_web", "b_web"], False)


def test_a_glob_has_one_format():
    manifest = "kind: Deployment\nmetadata: {name: api}\nspec: {template: {spec: {containers: [{}]}}}"
    write({"a.yml": WEB, "b.yaml": manifest, "c.csv": "arrival,cpus\n0,1\n"})
    assert list_services("lab/*.yaml") == ["api"]
    for workload, message in ("lab/*", "stacks and manifests"), ("lab/*.csv", "of csv"), ("x/*", "no file matches"):
        with pytest.raises((InvalidSpec, NotFound), match=message):
            open_trace(workload)


def test_the_suffix_of_a_scenario_may_have_capitals():
    write({"DAY.YML": "nodes: {w1: {}}"})
    assert is_scenario("lab/DAY.YML")


def test_one_step_gives_pinned_services_their_machine():
    pinned = "services: {web: {deploy: {placement: {constraints: [node.hostname==nas, node.role==manager]}}}}"
    write({"a.yml": pinned, "b.yml": pinned})
    (doubt,) = simulate(Run(workload="lab", cluster="2x1cpu/1GiB", strategy="spread")).doubts
    assert "header name,cpus,memory,labels and rows such as nas,4,16GiB" in doubt
    assert doubt.endswith("the same applies to b_web")
    Path("nodes.csv").write_text("name,cpus,memory\ndesk,4,4GiB\nnas,4,16GiB\n")
    assert not simulate(Run(workload="lab", cluster="nodes.csv", strategy="spread")).doubts


def test_stacks_beside_an_inventory_are_named():
    write({"a.yml": WEB, "b.yml": WEB, "nodes.csv": "name,cpus,memory\nnas,4,16GiB\n"})
    with pytest.raises(InvalidSpec, match="write 'stack:lab'"):
        simulate(Run(workload="lab", strategy="spread"))
    assert list_services("stack:lab") == ["a_web", "b_web"]


def test_stacks_may_share_a_host_port():
    text = "services: {web: {image: a, ports: [{target: 80, published: 80, mode: host}]}}"
    write({"a.yml": text, "b.yml": text})
    assert list_services("lab") == ["a_web", "b_web"]


@pytest.mark.parametrize(
    ("workload", "message"),
    [
        ("lab?skip=c.yml", "skip=c.yml matches no file"),
        ("lab?skip=.", "matches no file"),
        ("stack:lab?skip=*", "no stack file is left"),
        ("lab?skip=a:b", "with . for each colon"),
        ("lab?name=x", "2 stacks, wanted: one for the setting name"),
        ("lab/a.yml?skip=x", "wanted: a directory or a glob"),
    ],
)
def test_a_setting_without_an_effect_is_refused(workload, message):
    write({"a.yml": WEB, "b.yml": WEB})
    with pytest.raises(InvalidSpec, match=message):
        open_trace(workload)


def test_usage_finds_a_stack_under_the_whole_name_of_its_file():
    write({"a-stack.yml": WEB, "b-stack.yml": WEB})
    write_log("node1.txt", replicas("a_web", [1]) | replicas("b-stack_web", [1]))
    assert sorted(open_trace("lab + node*.txt").curve) == [0, 1]


def test_a_name_without_further_directories_stays():
    here = Path.cwd().name.replace("_", "-")
    assert [*name_stacks([Path("stack.yml"), Path(f"a/{here}/stack.yml")]).values()] == [here, f"a-{here}"]


def test_a_stack_keeps_its_name_if_all_others_are_skipped():
    write({"a-stack.yml": WEB, "b-stack.yml": WEB})
    assert list_services("stack:lab?skip=b-stack.yml") == ["a_web"]


def test_an_override_that_only_adds_a_volume_is_not_dropped():
    write({"a.yml": WEB, "a.override.yml": "services: {web: {volumes: ['/srv:/data']}}"})
    [kind] = open_trace("lab").kinds
    assert (kind.name, [mount.target for mount in kind.rules.task.container.mounts]) == ("a_web", ["/data"])


def test_an_override_with_any_name_adds_no_service_but_a_second_one_is_refused():
    more = "services: {web: {deploy: {replicas: 3}}}"
    write({"001-shop.yml": WEB, "011-proxy.yml": more, "other/b.yml": more})
    assert (list_services("lab"), len(open_trace("lab"))) == (["001-shop_web", "b_web"], 6)
    write({"012-more.yml": more})
    with pytest.raises(InvalidSpec, match=r"several overrides of lab/001-shop.yml"):
        open_trace("lab")


@pytest.mark.parametrize("form", ["['{}=a${{DOMAIN?not set}}']", "{{{}: 'a${{DOMAIN:?not set}}'}}"])
def test_only_labels_of_swarmlab_need_their_required_variables(form, monkeypatch):
    def read(key):
        labels = f"labels: {form.format(key)}"
        write({"a.yml": f"services: {{web: {{image: nginx, {labels}, deploy: {{{labels}}}}}}}"})
        return open_trace("lab").kinds[0].labels[key]

    monkeypatch.delenv("DOMAIN", raising=False)
    assert read("traefik.rule") == "a"
    with pytest.raises(InvalidSpec, match="required variable DOMAIN"):
        read("swarmlab.rebalance")
    monkeypatch.setenv("DOMAIN", "b")
    assert read("traefik.rule") == "ab"


def test_an_override_for_development_is_not_merged():
    write({"compose.yml": WEB, "compose.dev.yml": "services: {web: {deploy: {replicas: 1}}}"})
    with pytest.raises(InvalidSpec, match="looks like a variant"):
        open_trace("lab")


def list_offers():
    with pytest.raises(InvalidSpec) as error:
        open_trace("lab")
    return [shlex.split(line)[0] for line in str(error.value).splitlines() if line.startswith("  '")]


def scaled(replicas, more=""):
    return f"services: {{web: {{{more}deploy: {{replicas: {replicas}}}}}}}"


@pytest.mark.parametrize("image", ["", "image: web, "])
@pytest.mark.parametrize("others", [{}, {"b.yml": WEB}])
def test_each_override_is_offered_and_production_is_first(image, others):
    write({"a/compose.yml": WEB, "a/compose.prod.yml": scaled(6, image), **others})
    write({"a/compose.override.yml": scaled(2), "a/compose.dev.yml": scaled(3)})
    assert [len(open_trace(each)) - len(others) for each in list_offers()] == [6, 2, 3]


def test_an_offer_keeps_the_names_and_the_production_files_of_all_stacks():
    for folder, count in ("a", 10), ("b", 20):
        write({f"{folder}/app.yml": WEB, f"{folder}/eu.yml": scaled(2), f"{folder}/prod.yml": scaled(count)})
    assert [len(open_trace(each)) for each in list_offers()] == [30, 22, 12]
    assert list_services(list_offers()[0]) == ["a-app_web", "b-app_web"]


@pytest.mark.parametrize(
    ("files", "skipped"),
    [
        ({"compose.dev.yml": WEB, "compose.prod.yml": WEB}, "compose.dev.yml'"),
        ({"dev/compose.yml": PUBLISHED, "prod/compose.yml": PUBLISHED}, "dev/compose.yml'"),
        ({"prod/compose.yml": WEB, "prod/compose.dev.yml": WEB, "x.yml": WEB}, "compose.dev.yml'"),
        ({"docker-stack.yml": WEB, "compose.yml": WEB}, "compose.yml'"),
        ({"a.yml": WEB, "b.prod.yml": scaled("many", "image: b, ")}, ""),
        ({"x/a.yml": WEB, "b.yml": WEB, "b.prod.yml": scaled("many")}, ""),
        ({"a.yml": WEB, "a.prod.yml": scaled(2), "a.dev.yml": scaled(3)}, "a.dev.yml'"),
    ],
)
def test_no_hint_skips_a_production_file(files, skipped):
    write(files)
    with pytest.raises(InvalidSpec) as error:
        open_trace("lab")
    assert str(error.value).partition("?skip=")[2] == skipped


@pytest.mark.parametrize(
    ("name", "text", "kind"),
    [
        ("b/docker-compose.yml", "service: {db: {image: db}}", "doubts"),
        ("b/compose.yaml", "# image: db", "notes"),
        ("b/compose.yaml", "", "notes"),
        ("b/stack.yml", "no stack", "notes"),
        ("billing.yml", "service: {db: {image: db}}", "notes"),
        ("ports.yml", "services: {web: {ports: [80]}}", "notes"),
    ],
)
def test_a_file_that_resembles_a_stack_is_named(name, text, kind):
    write({"a.yml": WEB, name: text, "rules.yml": "groups: []", "package.json": '{"build": 1}'})
    write({"x/y/pod.yml": "apiVersion: v1\nimage: a"})
    about = open_trace("lab").about
    assert ("doubts" in about) == (kind == "doubts")
    [remark] = about[kind]
    assert remark.startswith(f"lab/{name} is left out")
    assert kind not in open_trace(f"lab{remark.split()[-1]}").about


@pytest.mark.parametrize(("base", "override"), [("compose.yml", "compose-prod.yml"), ("shop.yml", "shop.prod.yml")])
def test_an_override_that_is_named_so_needs_no_image_or_deploy_key(base, override):
    write({base: WEB, override: "services: {web: {scale: 4}}"})
    write(dict.fromkeys(["homer.yml", "homer.eu.yml", "lone.eu.yml"], "services: [{name: a}]"))
    assert len(open_trace("lab")) == 4


def test_without_a_production_file_each_variant_and_the_base_are_offered():
    write({"compose.yml": WEB, "compose.live.yml": scaled(6, "image: a, "), "compose.dev.yml": scaled(2, "image: a, ")})
    assert [len(open_trace(each)) for each in list_offers()] == [6, 2, 1]


def test_a_production_file_with_a_typo_has_to_be_fixed():
    write({"compose.yml": WEB, "compose.prod.yml": scaled(3).replace("services", "servces")})
    [doubt] = open_trace("lab").about["doubts"]
    assert "skip" not in doubt


def test_services_are_found_after_a_long_preamble():
    preamble = f"# {'-' * 98}\n" * 700
    write({"a.yml": WEB, "b.yml": preamble + WEB, "c.yml": preamble + WEB.replace("services", "servces")})
    assert list_services("lab") == ["a_web", "b_web"]
    assert open_trace("lab").about["notes"][0].startswith("lab/c.yml is left out")
