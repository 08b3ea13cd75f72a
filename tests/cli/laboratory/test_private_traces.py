"""What `trace import` and `trace generate` write, and who may read it."""

import gzip
import os
import stat
from pathlib import Path

import pytest
from msgspec.structs import replace

from swarmlab import api
from swarmlab.cli.main import main
from swarmlab.laboratory.traces.formats.json_format import write_json
from swarmlab.laboratory.traces.sources import open_trace
from swarmlab.scheduling.facts.mounts import find_mounted_data

STACK = """
services:
  web: {image: web, volumes: ["data:/data"], deploy: {labels: {auth: token}}}
volumes:
  data: %s
"""


@pytest.fixture(autouse=True)
def usual_umask(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    before = os.umask(0o022)
    yield
    os.umask(before)


def mode(path):
    return stat.S_IMODE(Path(path).stat().st_mode)


@pytest.mark.parametrize(
    ("volume", "is_local"),
    [
        ('{driver_opts: {type: cifs, device: //nas/a, o: "password=quince"}}', False),
        ('{driver_opts: {type: cifs, device: "//u:quince@nas/{{.Node.ID}}"}}', True),
        ('{driver_opts: {type: cifs, device: //localhost/a, o: "password=quince"}}', True),
        ('{driver_opts: {type: nfs, device: ":/a", o: "addr=127.0.0.1,x={{.Task.ID}},key=quince"}}', True),
        ('{driver_opts: {type: none, device: /srv/a, o: "bind,key=quince"}}', True),
        ("{driver: vieux/sshfs, driver_opts: {sshcmd: a@b, password: quince}}", False),
    ],
)
def test_a_trace_omits_the_options_of_mounts_but_not_where_the_data_is(volume, is_local):
    Path("shop.yml").write_text(STACK % volume)
    assert main(["trace", "import", "shop.yml", "a.json.gz"]) == 0
    assert b"quince" not in gzip.decompress(Path("a.json.gz").read_bytes())
    [before], [after] = (find_mounted_data(open_trace(file).kinds[0].rules.task) for file in ("shop.yml", "a.json.gz"))
    assert after == before
    assert after.is_local == is_local


@pytest.mark.parametrize("output", ["a.json", "a.json.gz", "a.csv", "a.csv.gz", "a"])
def test_only_the_owner_reads_a_trace_with_labels(output):
    Path("shop.yml").write_text(STACK % "{}")
    file = "a/tasks.csv" if output == "a" else output
    assert main(["trace", "generate", "poisson:tasks=3", output]) == 0
    assert mode(file) == 0o644
    assert main(["trace", "import", "shop.yml", output]) == 0
    assert mode(file) == 0o600


def test_labels_of_machines_count():
    assert main(["trace", "generate", "poisson:tasks=3 | machines:2x2cpu/4GiB@owner=finance", "a"]) == 0
    assert mode("a/machines.csv") == 0o600


@pytest.mark.parametrize(
    ("own", "of_volume", "wanted"), [({}, {}, 0o644), ({"a": "b"}, {}, 0o600), ({}, {"a": "b"}, 0o600)]
)
def test_labels_of_containers_and_volumes_count(own, of_volume, wanted):
    mounts = (
        api.Mount(target="/a", volume_options=api.VolumeOptions(labels=of_volume)),
        api.Mount(target="/b"),
        api.Mount(target="/c", volume_options=api.VolumeOptions()),
    )
    rules = api.ServiceSpec(task=api.TaskSpec(container=api.ContainerSpec(labels=own, mounts=mounts)))
    trace = open_trace("poisson:tasks=1")
    write_json(replace(trace, kinds=(replace(trace.kinds[0], rules=rules), *trace.kinds)), Path("a.json"))
    assert mode("a.json") == wanted
