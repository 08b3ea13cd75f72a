"""A service with too many placement preferences or replicas does not stop the others."""

import json
import random
from pathlib import Path

import pytest
from msgspec.structs import replace

from swarmlab import api
from swarmlab.api.service_labels import STACK_LABEL
from swarmlab.control_plane.manager.controlapi import create_service, service_warnings, update_service
from swarmlab.formats.compose.stack_file import read_stack
from swarmlab.framework.store import EMPTY
from swarmlab.plugin_host.host import Host
from swarmlab.testing import MIB, SchedulerHarness, a_node, a_service, tasks_of


def with_preferences(number: int) -> api.Service:
    keys = (api.PlacementPreference(api.SpreadOver(f"node.labels.k{each}")) for each in range(number))
    service = a_service("deep", 4)
    task = replace(service.spec.task, placement=api.Placement(preferences=tuple(keys)))
    return replace(service, spec=replace(service.spec, task=task))


def test_preferences_have_a_limit() -> None:
    create_service(EMPTY, with_preferences(32).spec, random.Random(1), api.Instant(0))
    with pytest.raises(api.InvalidSpec, match=r"33 preferences, wanted:? at most 32$"):
        create_service(EMPTY, with_preferences(33).spec, random.Random(1), api.Instant(0))


@pytest.mark.parametrize("strategy", ["spread", "binpack", "rebalance", "least-allocated"])
def test_a_stored_service_with_more_is_placed_and_can_be_corrected(strategy: str) -> None:
    deep, web = with_preferences(2000), a_service("web", 2)
    nodes = [a_node(f"n{number}", labels={"k31": "a" if number else "b", "k32": str(number)}) for number in range(4)]
    harness = SchedulerHarness(nodes, deep, web, host=Host.load(strategy, strict=True))
    harness.create(*tasks_of(deep, 4), *tasks_of(web, 2))
    assert all(task.node_id for task in harness.view.tasks())
    assert sum(task.node_id == "n0" for task in harness.view.tasks_of(deep.id)) == 2
    version = harness.view.service(deep.id).meta.version.index
    update_service(harness.view, deep.id, version, with_preferences(1).spec, api.Rollback.NONE, harness.now)


def test_a_stored_service_with_more_can_be_updated_but_gets_no_further_ones() -> None:
    deep = with_preferences(34)
    harness = SchedulerHarness([a_node("n1")], deep)
    version = harness.view.service(deep.id).meta.version.index

    def update(spec: api.ServiceSpec) -> list[str]:
        update_service(harness.view, deep.id, version, spec, api.Rollback.NONE, harness.now)
        return [text for text in service_warnings(harness.view, spec) if "after the first 32 are ignored" in text]

    assert update(replace(deep.spec, replicated=api.ReplicatedService(0)))
    assert update(with_preferences(33).spec)
    assert not update(with_preferences(32).spec)
    with pytest.raises(api.InvalidSpec, match=r"35 preferences, wanted: at most 32; .* --placement-pref-rm"):
        update(with_preferences(35).spec)


def test_a_stack_file_with_more_is_refused(tmp_path: Path) -> None:
    def read(number: int) -> None:
        placement = {"preferences": [{"spread": f"node.labels.k{each}"} for each in range(number)]}
        file = tmp_path / "deep.yml"
        file.write_text(json.dumps({"services": {"b": {"image": "nginx", "deploy": {"placement": placement}}}}))
        read_stack(str(file), "deep")

    read(32)
    with pytest.raises(Exception, match=r"deep\.yml.*services\.b\..*33 preferences, wanted: at most 32"):
        read(33)


def test_the_warning_for_a_stack_names_its_file() -> None:
    view = SchedulerHarness([a_node("n1")]).view
    spec = a_service("web", 20_000).spec
    assert service_warnings(view, spec)[0].endswith("'swarmlab service scale web=N' corrects that")
    stacked = replace(spec, annotations=api.Annotations("web", {STACK_LABEL: "shop"}))
    assert service_warnings(view, stacked)[0].endswith("correct deploy.replicas of web in the stack file")


def a_port(mode: api.PublishMode) -> api.EndpointSpec:
    return api.EndpointSpec(ports=(api.PortConfig(target_port=80, published_port=80, publish_mode=mode),))


@pytest.mark.parametrize(
    ("asks", "endpoint", "room", "most_without_warning"),
    [
        ({}, None, 500, 1000),
        ({}, a_port(api.PublishMode.INGRESS), 500, 1000),
        ({}, a_port(api.PublishMode.HOST), 2, 12),
        ({"cpus": 1}, None, 12, 24),
        ({"memory": 512 * MIB}, None, 4, 14),
        ({"generic": "gpu=2"}, None, 3, 13),
        ({"max_replicas": 3}, None, 6, 16),
        ({"constraints": ["node.id==n1"]}, None, 250, 500),
    ],
)
def test_far_too_many_replicas_get_a_warning(
    asks: dict, endpoint: api.EndpointSpec | None, room: int, most_without_warning: int
) -> None:
    drained = a_node("n3", cpus=64, availability=api.Availability.DRAIN)
    down = a_node("n4", cpus=64, state=api.NodeState.DOWN)
    large = a_node("n1", cpus=8, memory=1024 * MIB, generic="gpu=6")
    view = SchedulerHarness([large, a_node("n2", cpus=4, memory=1024 * MIB), drained, down]).view

    def warn(replicas: int) -> tuple[str, ...]:
        return service_warnings(view, replace(a_service("web", replicas, **asks).spec, endpoint=endpoint))

    assert warn(most_without_warning) == ()
    [text] = warn(most_without_warning + 1)
    assert text.startswith(f"{most_without_warning + 1} replicas: the cluster has room for about {room};")


def test_no_warning_without_nodes_or_replicas() -> None:
    assert service_warnings(EMPTY, a_service("web", 20_000).spec) == ()
    view = SchedulerHarness([api.Node(id=api.NodeId("never-seen"))]).view
    assert service_warnings(view, a_service("web", 20_000, cpus=1).spec) == ()
    assert service_warnings(view, a_service("job", 20_000, mode="replicated-job").spec) == ()
