"""Each kind of input file gives the same result in each encoding, and an unreadable one is named."""

import io
import re
from pathlib import Path

import pytest
from swarmlab_plugins.images import ImageCaches
from swarmlab_strategies.queues.slurm.exports import read_export

from swarmlab import api
from swarmlab.cli.rebalance.commands import _read_plan
from swarmlab.edges.kubernetes.errors import KubernetesError
from swarmlab.edges.kubernetes.kubeconfig import _read_file
from swarmlab.formats.compose.stack_file import read_stack
from swarmlab.formats.notation.errors import InvalidInput
from swarmlab.formats.notation.key_values import environment_file
from swarmlab.laboratory.traces.formats.slurm_conf_text import read_records
from swarmlab.laboratory.traces.sources import open_machines, open_trace
from swarmlab.sim.scenarios.scenario_loader import load_scenario

WORD = "Zürich"
FORMS = {
    "bom": lambda text: text.encode("utf-8-sig"),
    "crlf": lambda text: text.replace("\n", "\r\n").encode(),
    "utf-16": lambda text: text.replace("\n", "\r\n").encode("utf-16"),
    "windows-1252": lambda text: text.replace("\n", "\r\n").encode("cp1252"),
}
STACK = """\
services:
  web:
    image: nginx
    deploy:
      replicas: 2
      labels:
        site: Zürich
"""
MANIFEST = """\
apiVersion: apps/v1
kind: Deployment
metadata: {name: web}
spec:
  replicas: 2
  selector: {matchLabels: {app: web}}
  template:
    metadata: {labels: {app: web}}
    spec:
      nodeSelector: {site: Zürich}
      containers: [{name: web, image: nginx, resources: {requests: {cpu: 500m}}}]
"""
SCENARIO = """\
description: Zürich
nodes: [{name: w1}]
services: {web: {replicas: 2}}
until: 1m
"""
PLAN = '{"check_index": 7,\n "moves": [{"task": "t1", "to": "n2", "reason": "Zürich"}]}\n'


def read_tasks(name):
    trace = open_trace(name)
    return trace.kinds, trace.at.tolist(), trace.lifetime.tolist()


def read_images(name):
    options = {"table": name, "megabytes": 1, "megabytes_per_second": 10, "cache_megabytes": 500}
    caches = ImageCaches({f"images.{key}": value for key, value in options.items()})
    return {WORD: caches.pull("w1", WORD), "db": caches.pull("w1", "db")}


def read_include(name):
    Path("slurm.conf").write_text(f"Include {name}\n")
    return read_records(Path("slurm.conf"))


#: {file name: (its text, function that reads it)}
INPUTS = {
    "tasks.csv": ("arrival,lifetime,cpus,name\n0,60,1,db\n5,30,2,Zürich\n", read_tasks),
    "nodes.csv": ("name,cpus,memory\nw1,2,4GiB\nZürich,4,8GiB\n", lambda name: open_machines(name)[0]),
    "images.csv": ("image,layer,megabytes\nZürich,base,100\ndb,base,100\ndb,own,20\n", read_images),
    "scenario.yml": (SCENARIO, lambda name: load_scenario(Path(name))),
    "stack.yml": (STACK, lambda name: read_stack(name, "shop").services),
    "workload-stack.yml": (STACK, read_tasks),
    "manifest.yaml": (MANIFEST, read_tasks),
    "plan.json": (PLAN, _read_plan),
    "web.env": ("SITE=Zürich\nPORT=80\n", lambda name: environment_file(Path(name))),
    "kubeconfig": ('{"current-context":\n "Zürich"}\n', lambda name: _read_file(Path(name))),
    "qos.txt": ("Name|Priority\nZürich|10\n", lambda name: read_export(name, "sacctmgr", "Name")),
    "nodes.conf": ("NodeName=c1 CPUs=4 Features=Zürich\n", read_include),
}
TABLES, SLURM = ("tasks.csv", "nodes.csv"), ("qos.txt", "nodes.conf")
DEPLOYED = ("stack.yml", "web.env")


@pytest.fixture(autouse=True)
def _in_an_empty_directory(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)


@pytest.mark.parametrize("form", FORMS)
@pytest.mark.parametrize("name", INPUTS)
def test_a_file_gives_the_same_result_in_each_form(name, form):
    text, read = INPUTS[name]
    Path(name).write_bytes(text.encode())
    wanted = read(name)
    assert WORD in repr(wanted)
    Path(name).write_bytes(FORMS[form](text))
    if form == "windows-1252" and name in DEPLOYED:
        with pytest.raises(InvalidInput, match="iconv"):
            read(name)
    else:
        assert read(name) == wanted


@pytest.mark.parametrize("form", FORMS)
def test_standard_input_is_decoded_like_a_file(form, monkeypatch):
    for name in ["plan.json"] if form == "windows-1252" else ["stack.yml", "plan.json"]:
        text, read = INPUTS[name]
        monkeypatch.setattr("sys.stdin", io.TextIOWrapper(io.BytesIO(FORMS[form](text))))
        assert WORD in repr(read("-"))


@pytest.mark.parametrize(
    ("name", "damage"),
    [*((name, b"\0") for name in INPUTS), *((name, b"\x81") for name in INPUTS if name not in SLURM)],
)
def test_a_file_that_cannot_be_read_is_named(name, damage):
    text, read = INPUTS[name]
    Path(name).write_bytes(text.encode() + damage)
    message = f"{re.escape(name)}: .*wanted: a file saved as UTF-8"
    with pytest.raises((api.InvalidSpec, InvalidInput, KubernetesError), match=message):
        read(name)


@pytest.mark.parametrize("form", FORMS)
def test_a_thinned_table_is_streamed_in_each_form(form):
    text = "arrival,lifetime,cpus,name\n" + "".join(f"{row},60,1,Zürich\n" for row in range(40))
    Path("tasks.csv").write_bytes(text.encode())
    wanted = read_tasks("tasks.csv?thin=0.5")
    Path("tasks.csv").write_bytes(FORMS[form](text))
    assert read_tasks("tasks.csv?thin=0.5") == wanted


@pytest.mark.parametrize("encoding", ["utf-8", "utf-8-sig"])
@pytest.mark.parametrize("name", [name for name in INPUTS if name not in (*TABLES, *SLURM)])
def test_a_stray_byte_does_not_garble_the_rest_of_a_file(name, encoding):
    text, read = INPUTS[name]
    Path(name).write_bytes(text.encode(encoding) + b"# caf\xe9\n")
    message = f"{re.escape(name)}: byte 0xe9 in line {len(text.splitlines()) + 1} is invalid"
    with pytest.raises((api.InvalidSpec, InvalidInput, KubernetesError), match=message):
        read(name)


@pytest.mark.parametrize(("name", "line"), [("qos.txt", b"caf\xe9\x81|1\n"), ("nodes.conf", b"# caf\xe9\x81\n")])
def test_a_file_of_slurm_may_have_stray_bytes(name, line):
    text, read = INPUTS[name]
    Path(name).write_bytes(text.encode() + line)
    assert WORD in repr(read(name))


def test_a_comment_in_slurm_conf_may_have_a_stray_byte():
    Path("slurm.conf").write_bytes("# Zürich\n".encode() + b"# caf\xe9\nNodeName=c1 CPUs=4\n")
    assert len(read_records(Path("slurm.conf"))) == 1


@pytest.mark.parametrize(("encoding", "warnings"), [("utf-8", 0), ("cp1251", 1)])
def test_a_simulated_stack_in_a_code_page_gets_a_warning(caplog, encoding, warnings):
    Path("app.yml").write_text("services:\n  web: {image: nginx}  # пароль\n", encoding=encoding)
    read_tasks("app.yml")
    assert caplog.text.count("app.yml is not UTF-8, and is read as Windows-1252") == warnings


def test_a_table_with_a_stray_byte_is_read_with_a_note_unless_it_is_streamed():
    Path("tasks.csv").write_bytes(INPUTS["tasks.csv"][0].encode() + b"9,30,2,caf\xe9\n")
    trace = open_trace("tasks.csv")
    assert trace.kinds[-1].name == "café"
    assert "read as Windows-1252" in str(trace.about["notes"])
    with pytest.raises(api.InvalidSpec, match="byte 0xe9 in line 4"):
        open_trace("tasks.csv?thin=0.5")
