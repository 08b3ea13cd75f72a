"""The images that a workload names reach the specs of its tasks."""

import json

import pytest

from swarmlab.laboratory.experiment.players.trace_objects import task_spec
from swarmlab.laboratory.traces.formats.csv_format import write_csv
from swarmlab.laboratory.traces.formats.json_format import write_json
from swarmlab.laboratory.traces.sources import open_trace


def manifest(kind, image="redis:7"):
    containers = [{"name": "main", "image": image}, {"name": "proxy", "image": "envoy"}]
    spec = {"template": {"spec": {"containers": containers}}}
    return json.dumps({"apiVersion": "apps/v1", "kind": kind, "metadata": {"name": "cache"}, "spec": spec})


def inspected(mode):
    spec = {"Name": "cache", "TaskTemplate": {"ContainerSpec": {"Image": "redis:7"}}, "Mode": mode}
    return json.dumps([{"ID": "s1", "Spec": spec}])


def read(folder, text):
    (folder / "input").write_text(text)
    return open_trace(str(folder / "input"))


def list_images(trace):
    return [task_spec(trace.kinds[kind]).container.image for kind in trace.kind]


SOURCES = {
    "stack": "services: {cache: {image: 'redis:${UNSET_TAG:-7}'}}",
    "global": "services: {cache: {image: 'docker.io/library/redis:7', deploy: {mode: global}}}",
    **{kind: manifest(kind) for kind in ("Deployment", "StatefulSet", "DaemonSet")},
    "docker": inspected({"Replicated": {"Replicas": 1}}),
    "docker job": inspected({"ReplicatedJob": {"TotalCompletions": 1}}),
    "task": "arrival,cpus,Image\n0,1,redis:7\n",
    "job": "arrival,lifetime,cpus,job,image\n0,5,1,a,redis:7\n",
}


@pytest.mark.parametrize("source", SOURCES)
def test_an_image_survives_reading_and_storing(tmp_path, source):
    trace = read(tmp_path, SOURCES[source])
    write_json(trace, tmp_path / "stored.json")
    write_csv(trace, tmp_path / "tables")
    for each in (trace, open_trace(str(tmp_path / "stored.json")), open_trace(str(tmp_path / "tables"))):
        assert list_images(each) == ["redis:7"]


@pytest.mark.parametrize("keys", ["build: .", "image: 'a:${UNSET_TAG}'", "image: '${UNSET_TAG:?}'", "image: [a]"])
def test_a_stack_needs_no_image(tmp_path, keys):
    trace = read(tmp_path, f"services: {{cache: {{{keys}}}}}")
    assert (list_images(trace), trace.kinds[0].image, trace.about.get("notes")) == (["workload"], "", None)


def test_a_placeholder_in_a_manifest_is_left_out(tmp_path):
    trace = read(tmp_path, manifest("Deployment", "<your image>"))
    assert list_images(trace) == ["workload"]
    assert "invalid images are left out: '<your image>'" in trace.about["notes"][-1]


def test_images_do_not_split_a_service(tmp_path):
    trace = read(tmp_path, "arrival,cpus,service,image\n0,1,web,\n1,1,web,a:1\n2,1,web,a:2\n3,1,,b\n4,1,,c\n")
    assert list_images(trace) == ["a:1", "a:1", "a:1", "b", "c"]
    assert [kind.name for kind in trace.kinds if kind.service] == ["web"]
    assert trace.about["notes"][-1].endswith("instead of their own: 1")
