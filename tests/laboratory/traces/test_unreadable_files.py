"""A file of a directory that could be part of the workload is read, skipped by the user, or named in an error."""

import gzip
import os
import pickle
import subprocess
import sys
from collections.abc import Mapping
from pathlib import Path

import pytest

from swarmlab import api
from swarmlab.laboratory.traces.sources import as_pool, open_trace
from swarmlab.laboratory.traces.trace import report_notes

STACK = "services:\n  web:\n    image: nginx\n"
POD = "apiVersion: v1\nkind: Pod\nmetadata: {name: web}\nspec: {containers: [{name: web, image: nginx}]}\n"
DEPLOYMENT = """\
apiVersion: apps/v1
kind: Deployment
metadata: {name: web}
spec:
  selector: {matchLabels: {app: web}}
  template:
    metadata: {labels: {app: web}}
    spec: {containers: [{name: web, image: nginx}]}
"""
TASKS = "service,arrival,lifetime,cpus\nweb,0,10,1\n"
USAGE = "time,service,cpus\n0,web,1\n10,web,2\n"
SACCT = "JobID|Submit|Start|End|AllocCPUS\n1|1|1|2|1\n"
PBS = "03/31/2025 10:59:35;E;7.pbs;user=ann ctime=1 start=2 exec_host=a/0 end=9\n"
EVENTS = "0,,1,0,,0,u,0,0,0.1,0.1,0,0\n"


@pytest.fixture(autouse=True)
def _in_folder(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)


def write(files: Mapping[str, str]) -> None:
    for name, text in files.items():
        Path("lab", name).parent.mkdir(parents=True, exist_ok=True)
        Path("lab", name).write_text(text)


def damage(name: str, how: str) -> Path:
    file = Path("lab", f"{name}.gz" if how == "truncated" else name)
    file.parent.mkdir(parents=True, exist_ok=True)
    if how == "does not exist":
        file.symlink_to("nothing")
    elif how == "symbolic links":
        file.symlink_to(file.name)  # Unlike a mode, a loop also keeps root out.
    else:
        contents = {
            "UTF-16": STACK.encode("utf-16-le"),
            "Git LFS": b"version https://git-lfs.github.com/spec/v1\n",
            "truncated": gzip.compress(STACK.encode())[:-12],
        }
        file.write_bytes(contents[how])
    return file


def describe(workload: str) -> tuple[list[str], int, list[str]]:
    trace = open_trace(workload)
    return [kind.name for kind in trace.kinds], len(trace), report_notes(trace.about)


FLAWS = "does not exist", "symbolic links", "UTF-16", "Git LFS", "truncated"


@pytest.mark.parametrize("how", FLAWS)
@pytest.mark.parametrize(
    ("workload", "files", "name"),
    [
        ("lab", {"a.yml": STACK}, "b.yml"),
        ("lab", {"a.yml": STACK}, "a.override.yml"),
        ("stack:lab", {"a/stack.yml": STACK}, "b/stack.yml"),
        ("lab/**/*.y*", {"a.yml": STACK}, "b/b.yaml"),
        ("lab", {"a.yml": DEPLOYMENT}, "b.json"),
        ("lab", {"a.yml": DEPLOYMENT}, "db/b.yml"),
        ("lab", {"a.yml": POD}, "db/b.json"),
        ("kubernetes:lab/*", {"a.yml": DEPLOYMENT}, "b.yml"),
        ("lab", {"tasks.csv": TASKS}, "machines.csv"),
        ("lab", {"tasks.csv": TASKS}, "events.csv"),
        ("lab", {"tasks.csv": TASKS}, "usage.csv"),
        ("lab", {"march.txt": SACCT}, "april.txt"),
        ("lab", {"a.csv": USAGE}, "stack.yml"),
        ("usage:lab", {"a.csv": USAGE}, "b/a.csv"),
        ("usage:lab/*", {"a.csv": USAGE}, "b.csv"),
        ("pbs:lab", {"20250331": PBS}, "20250401"),
        ("planetlab:lab", {"20110303/a": "5\n"}, "20110303/b"),
        ("google2011:lab", {"task_events/part-0.csv": EVENTS}, "task_events/part-1.csv"),
    ],
)
def test_the_error_names_the_file_and_a_skip_that_works(
    workload: str, files: Mapping[str, str], name: str, how: str
) -> None:
    write(files)
    before = describe(workload)
    file = damage(name, how)
    with pytest.raises((api.InvalidSpec, api.NotFound), match=rf"^{file}: .*{how}.*add \?skip=\S+$") as caught:
        open_trace(workload)
    assert str(pickle.loads(pickle.dumps(caught.value))) == str(caught.value)
    skipping = workload + str(caught.value).split()[-1]
    assert describe(skipping)[1:] == before[1:]
    assert as_pool(skipping) == skipping


@pytest.mark.parametrize("name", ["shop.yml", "jobs.csv"])
def test_the_only_file_is_named(name: str) -> None:
    damage(name, "Git LFS")
    with pytest.raises(api.InvalidSpec, match=f"lab/{name}: a pointer of Git LFS"):
        open_trace("lab")
    with pytest.raises(api.InvalidSpec, match=r"downloads it$"):
        open_trace(f"lab/{name}")


def test_the_advice_keeps_earlier_patterns_and_other_settings_apply() -> None:
    write({"tasks.csv": f"{TASKS}db,0,10,1\n"})
    damage("machines.csv", "Git LFS")
    damage("events.csv", "Git LFS")
    with pytest.raises(api.InvalidSpec, match=r"add \?skip=machines.csv,events.csv$"):
        open_trace("lab?skip=machines.csv")
    assert describe("lab?skip=service:db,x*&skip=machines.csv,events.csv")[0] == ["web"]
    with pytest.raises(api.InvalidSpec, match=r"skip=event\.csv matches no file"):
        open_trace("lab?skip=machines.csv,event.csv")


def test_a_kind_in_skip_is_no_directory() -> None:
    write(
        {"a.yml": DEPLOYMENT, "Job/b.yml": DEPLOYMENT.replace("web", "db"), "old/c.yml": DEPLOYMENT.replace("web", "c")}
    )
    assert len(open_trace("lab?skip=Job,old,lab,postgresql")) == 2


@pytest.mark.parametrize("how", FLAWS)
@pytest.mark.parametrize(
    ("files", "names"),
    [
        ({"a.yml": STACK}, ["acme.json", "keys.json", ".#a.yml", ".git/b.yml", "lost+found/b.yml", "notes.txt"]),
        ({"a.yml": DEPLOYMENT}, ["acme.json", "traefik/acme.json", ".#a.yml", "notes.txt"]),
        ({"a.csv": USAGE, "b.csv": USAGE.replace("web", "db")}, ["acme.json", ".#a.csv", ".old/a.csv"]),
        ({"tasks.csv": TASKS}, ["compose.yml", "salaries.csv"]),
        ({"jobs.txt": SACCT}, ["compose.yml", "old/jobs.txt"]),
    ],
)
def test_unrelated_files_change_nothing(files: Mapping[str, str], names: list[str], how: str) -> None:
    write(files)
    before = describe("lab")
    for name in names:
        damage(name, how)
    assert describe("lab") == before


def test_an_empty_file_is_no_stack() -> None:
    write({"a.yml": STACK, "b.yml": "\n\n"})
    assert describe("lab")[0] == ["a_web"]


def test_each_linked_directory_is_read_once() -> None:
    write({"v2/a.yml": STACK, "../shared/b.yml": STACK, "../beside.yml": STACK})
    for name, target in ("current", "v2"), ("shop", "../shared"), ("store", "../shared"), ("up", ".."), ("here", "."):
        Path("lab", name).symlink_to(target)
    assert sorted(describe("lab")[0]) == ["a_web", "b_web"]
    assert describe("lab?skip=v2,shop,store")[0] == ["a_web"]
    assert describe("lab?skip=current,shop,store")[0] == ["a_web"]


@pytest.mark.parametrize("text", [STACK, DEPLOYMENT])
def test_a_broken_link_may_have_been_a_directory(text: str) -> None:
    write({"a.yml": text, "LICENSE": "Free"})
    damage("shop", "does not exist")
    damage(".lock", "does not exist")
    [note] = [note for note in describe("lab")[2] if "not searched" in note]
    assert note.startswith("lab/shop is not searched")
    assert note not in describe("lab?skip=shop")[2]


@pytest.mark.parametrize("text", [STACK, DEPLOYMENT])
def test_a_missing_directory_is_an_error_among_those_of_the_workload(text: str) -> None:
    write({"blog/a.yml": text})
    damage("blog/pgdata", "does not exist")
    assert len(open_trace("lab")) == 1
    damage("team/shop", "does not exist")
    with pytest.raises(api.NotFound, match=r"^lab/team/shop: .*add \?skip=shop$"):
        open_trace("lab")
    assert len(open_trace("lab?skip=shop")) == 1


@pytest.mark.parametrize("name", ["data", "data/app.yml"])
@pytest.mark.parametrize(
    ("keys", "is_data"),
    [
        ("    volumes: ['./data:/data:ro']", True),
        ("    volumes: [{type: tmpfs, target: /tmp}, {type: bind, source: ../lab/data, target: /data}]", True),
        ("    build: data", True),
        ("    build: {context: ./data}", True),
        ("    env_file: [{path: NAME}]", True),
        ("secrets: {key: {file: NAME}}", True),
        ("configs: {key: {file: NAME}}", True),
        ("    volumes: ['data:/data']", False),
        ("    volumes: ['./other:/data']", False),
        ("    build: .", False),
    ],
)
def test_the_data_of_a_stack_stops_nothing(keys: str, *, is_data: bool, name: str) -> None:
    write({"compose.yml": f"{STACK}{keys.replace('NAME', name)}\n", "blog/a.yml": STACK})
    damage(name, "does not exist")
    if is_data:
        assert len(open_trace("lab")) == 2
    else:
        with pytest.raises(api.NotFound, match=f"^lab/{name}: "):
            open_trace("lab")


def test_the_subdirectories_of_a_compose_project_have_settings() -> None:
    write({"compose.yml": STACK, "a.yml": STACK.replace("web", "db")})
    write({"app/tsconfig.json": '{\n  "extends": "./base.json",\n  "include": ["src"]\n}'})
    write({"b.json": '{\n  "services": {"api": {"image": "nginx"}}\n}'})
    damage("config/secrets.yaml", "does not exist")
    _, tasks, notes = describe("lab")
    assert tasks == 3
    assert any(note.startswith("lab/config/secrets.yaml is not read") for note in notes)


@pytest.mark.parametrize(
    ("stack", "name"), [("compose.yml", "b.yml"), ("compose.yml", "b/compose.yml"), ("a.yml", "b/shop.yml")]
)
def test_other_files_may_be_stacks(stack: str, name: str) -> None:
    write({stack: STACK})
    damage(name, "does not exist")
    with pytest.raises(api.NotFound, match=f"^lab/{name}: "):
        open_trace("lab")


def test_a_missing_day_of_planetlab() -> None:
    write({"20110303/a": "5\n"})
    damage("20110304", "does not exist")
    with pytest.raises(api.NotFound, match="20110304: a link to nothing"):
        open_trace("planetlab:lab")


SCRIPT = """
import sys
from swarmlab import api
from swarmlab.laboratory.traces.sources import open_trace
for workload in sys.argv[1:]:
    try:
        print("read:", open_trace(workload).about.get("notes", []))
    except api.InvalidSpec as error:
        print("refused:", error)
"""


@pytest.mark.slow
def test_missing_permissions() -> None:
    nodes = '{"kind": "NodeList", "items": []}'
    write({"stacks/a.yml": STACK, "other/a.yml": STACK, "k8s/a.yml": DEPLOYMENT, "usage/a.csv": USAGE})
    write({"dump/nodes.json": nodes, "dump/default/pods.yaml": POD, "parts/blog/a.yml": STACK})
    for name in ("stacks/pgdata", "k8s/pgdata", "usage/node2", "usage/lost+found", "dump/shop", "parts/shop"):
        Path("lab", name).mkdir(0o000)
    for name in ("stacks/acme.json", "k8s/acme.json", "other/b.yml"):
        write({name: STACK})
        Path("lab", name).chmod(0o000)
    denied = "Permission denied. If it is no part of the workload, add ?skip="
    wanted = {
        "lab/stacks": "read: ['lab/stacks/pgdata is not searched",
        "lab/stacks/**/*.yml": "read: ['lab/stacks/pgdata is not searched",
        "lab/stacks?skip=pgdata": "read: []",
        "lab/k8s": "read: ['lab/k8s/pgdata is not searched",
        "lab/other": f"refused: lab/other/b.yml: {denied}b.yml",
        "lab/other?skip=b.yml": "read: []",
        "lab/usage": f"refused: lab/usage/node2: {denied}node2",
        "lab/usage/**/*.csv": f"refused: lab/usage/node2: {denied}node2",
        "lab/usage?skip=node2": "read:",
        "lab/parts": f"refused: lab/parts/shop: {denied}shop",
        "lab/parts/*/a.yml": f"refused: lab/parts/shop: {denied}shop",
        "lab/dump": f"refused: lab/dump/shop: {denied}shop",
    }
    # Without these capabilities, modes also bind root.
    bound = ["setpriv", "--bounding-set=-dac_override,-dac_read_search"] if os.geteuid() == 0 else []
    done = subprocess.run([*bound, sys.executable, "-c", SCRIPT, *wanted], capture_output=True, text=True, check=True)
    lines = zip(done.stdout.splitlines(), wanted.values(), strict=True)
    assert [line[: len(start)] for line, start in lines] == list(wanted.values())


def test_a_pipe_is_no_directory() -> None:
    reader, writer = os.pipe()
    with os.fdopen(reader):
        with os.fdopen(writer, "w") as pipe:
            pipe.write(STACK)
        assert len(open_trace(f"stack:/dev/fd/{reader}")) == 1
