"""Errors of the control API and of the node process, as a Docker Engine reports them."""

import pytest

from swarmlab import api
from swarmlab.control_plane.node.node_lifecycle import LOCKED
from swarmlab.own_cluster.daemon import local_services
from swarmlab.own_cluster.docker_api.answers import DockerAnswer, DockerError
from swarmlab.own_cluster.docker_api.errors import to_answer


@pytest.mark.parametrize(
    ("error", "status", "code"),
    [
        (api.InvalidSpec("only updates to Labels are allowed"), 400, "InvalidArgument"),
        (api.NotFound("service web not found"), 404, "NotFound"),
        (api.NameConflict("service web already exists"), 409, "AlreadyExists"),
        (api.OutOfSequence("update out of sequence: version 7"), 500, "Unknown"),
        (api.Unsupported("renaming services is not supported"), 501, "Unimplemented"),
        (api.ProposalUnknown("CreateService: no response"), 500, "Unknown"),
        (api.NotLeader("10.0.0.1:2377"), 503, "Unavailable"),
    ],
)
def test_errors_of_the_managers_have_status_and_code_of_an_engine(
    error: api.SwarmlabError, status: int, code: str
) -> None:
    """Some clients compare the whole text."""
    assert to_answer(error) == DockerAnswer(status, {"message": f"rpc error: code = {code} desc = {error}"})


def test_errors_of_requests_have_no_code() -> None:
    """They do not reach the managers."""
    assert to_answer(DockerError(404, "page not found")) == DockerAnswer(404, {"message": "page not found"})


@pytest.mark.parametrize(
    ("error", "text"),
    [
        (local_services.WORKER, "This node is not a swarm manager. Worker nodes can't be used"),
        (local_services.INACTIVE, 'This node is not a swarm manager. Use "docker swarm init" or "docker swarm join"'),
        (LOCKED, "Swarm is encrypted and needs to be unlocked before it can be used."),
    ],
)
def test_errors_of_a_node_without_a_manager_have_the_texts_of_an_engine(error: api.SwarmlabError, text: str) -> None:
    """Clients recognize a node outside a swarm, a worker and a locked manager by them."""
    answer = to_answer(error)
    assert answer.status == 503
    assert answer.value["message"].startswith(text)


@pytest.mark.parametrize(
    ("text", "docker_text"),
    [
        ("name: 'a b', wanted: 1 to 63 of letters", "name must be valid as a DNS name component"),
        ("task.container.image: 'A!', wanted: an image", 'ContainerSpec: "A!" is not a valid repository/tag'),
        (
            "task.resources.limits.memory_bytes: 1024 bytes, wanted: 0",
            "invalid memory value 1024: Must be at least 4MiB",
        ),
        ("task.container.env[2]: template {{.X}}: no 'X' in .X", "expanding env failed"),
        ("task.container.mounts[0].source: template {{.X}}: no 'X'", "expanding mounts failed"),
        (
            "task.container.healthcheck.start_period: 1ns, wanted: 0, or at least 1ms",
            "ContainerSpec: StartPeriod in HealthConfig cannot be less than 1ms",
        ),
        ("task.restart.window: -1s, wanted: 0s or more", "TaskSpec: restart-window cannot be negative"),
        ("task.container.configs[1]: no target, wanted: a file", "malformed config reference, no target provided"),
        (
            "task.container.configs[1].file.name: '/a', wanted: a file of its own; c1 has it",
            "config references 'c1' and another one have a conflicting target: '/a'",
        ),
        ("network back (n1) is in use by the following services: a, b", "network n1 is in use by service a"),
    ],
)
def test_errors_of_specs_begin_with_the_text_of_an_engine(text: str, docker_text: str) -> None:
    """Scripts search for it. The rest names the field."""
    assert to_answer(api.InvalidSpec(text)).value["message"].endswith(f" desc = {docker_text} ({text})")
