"""Converts errors to the statuses and texts of a Docker Engine."""

import re

from msgspec.structs import replace

from swarmlab import api
from swarmlab.formats.docker_json import InvalidDockerJson
from swarmlab.own_cluster.docker_api.answers import DockerAnswer, DockerError

#: {class: (status, word for the code of gRPC)}. A class that is not listed has those of its nearest ancestor.
STATUSES: dict[type[api.SwarmlabError], tuple[int, str]] = {
    api.SwarmlabError: (500, "Unknown"),
    api.InvalidSpec: (400, "InvalidArgument"),
    api.Precondition: (400, "FailedPrecondition"),
    api.Forbidden: (403, "PermissionDenied"),
    api.NotFound: (404, "NotFound"),
    api.AlreadyExists: (409, "AlreadyExists"),
    api.TooLarge: (413, "ResourceExhausted"),
    api.OutOfSequence: (500, "Unknown"),
    api.Unsupported: (501, "Unimplemented"),
    api.NotLeader: (503, "Unavailable"),
    api.ProposalDropped: (503, "Unavailable"),
    api.StateError: (503, "Unavailable"),
}
#: Beginnings of the errors of a node that runs no manager now.
_NO_MANAGER = ("this node is not a swarm manager", "swarm is encrypted")
#: {error: text of an Engine}. Scripts search for these texts, which come first.
#: Source: SwarmKit `manager/controlapi/service.go`, `network.go` and `template/expand.go`.
SPEC_ERRORS = {
    re.compile(pattern): text
    for pattern, text in {
        r"name: '', ": "name must be provided",
        r"name: .*\(\d+ characters\), wanted: 1 to 63 ": "name must be 63 characters or fewer",
        r"name: .*, wanted: 1 to 63 ": "name must be valid as a DNS name component",
        r"name: .*, wanted: 1 to 64 ": (
            "invalid name, only 64 [a-zA-Z0-9-_.] characters allowed, "
            "and the start and end character must be [a-zA-Z0-9]"
        ),
        r"data: \d+ bytes, wanted: 1 to 511999 ": "secret data must be larger than 0 and less than 512000 bytes",
        r"data: \d+ bytes, wanted: 1 to 1023999 ": "config data must be larger than 0 and less than 1024000 bytes",
        r"constraint \d+ .* found neither": "constraint expected one operator from ==, !=",
        r"task\.container\.image: '', ": "ContainerSpec: image reference must be provided",
        r"task\.container\.image: '(.*)', ": r'ContainerSpec: "\1" is not a valid repository/tag',
        r"task\.container\.mounts.*\.target: '(.*)', .* has it": r"ContainerSpec: duplicate mount point: \1",
        r"task\.container\.(secret|config)s\[\d+\]: id ": r"malformed \1 reference",
        r"task\.container\.(secret|config)s\[\d+\]: no target": r"malformed \1 reference, no target provided",
        r"task\.container\.(secret|config)s\[\d+\]\.file\.name: '', ": (
            r"malformed file \1 reference, invalid target file name provided"
        ),
        r"task\.container\.(secret|config)s\[\d+\]\.file\.name: '(.*)', .*; (.*) has it": (
            r"\1 references '\3' and another one have a conflicting target: '\2'"
        ),
        r"task\.container\.(hostname|env|mounts)\b.*: template ": r"expanding \1 failed",
        r"task\.container\.healthcheck\.interval: ": "ContainerSpec: Interval in HealthConfig cannot be less than 1ms",
        r"task\.container\.healthcheck\.timeout: ": "ContainerSpec: Timeout in HealthConfig cannot be less than 1ms",
        r"task\.container\.healthcheck\.start_period: ": (
            "ContainerSpec: StartPeriod in HealthConfig cannot be less than 1ms"
        ),
        r"task\.container\.healthcheck\.retries: ": "ContainerSpec: Retries in HealthConfig cannot be negative",
        r"task\.restart\.(delay|window): -": r"TaskSpec: restart-\1 cannot be negative",
        r"network .* \((\w+)\) is in use by the following services?: ([^ ,]+)": r"network \1 is in use by service \2",
        r"task\.resources\.\w+\.memory_bytes: (\S+) ": r"invalid memory value \1: Must be at least 4MiB",
        r"task\.resources\.\w+\.nano_cpus: (\S+) ": r"invalid cpu value \1: Must be at least 0.001",
        r"(update|rollback)\.max_failure_ratio: ": r"\1-maxfailureratio cannot be less than 0 or bigger than 1",
        r"(update|rollback)\.(delay|monitor): ": r"\1-\2 cannot be negative",
        r"(update|rollback): set, ": r"Jobs may not have an \1 config",
        r"endpoint\.ports.*\.publish_mode: ingress, ": (
            "EndpointSpec: port published with ingress mode can't be used with dnsrr mode"
        ),
        r"endpoint\.ports.*\.published_port: .* has it": "EndpointSpec: duplicate published ports provided",
    }.items()
}


def to_answer(error: api.SwarmlabError | DockerError) -> DockerAnswer:
    """Return the answer for an error: its status and `{"message": TEXT}`.

    An Engine gets errors of the managers over gRPC, and shows the code. Some clients compare the whole text.
    """
    text = str(error)
    if text.startswith(_NO_MANAGER):
        return DockerAnswer(503, {"message": with_docker_commands(text)})
    if isinstance(error, DockerError | InvalidDockerJson):
        return DockerAnswer(error.status if isinstance(error, DockerError) else 400, {"message": text})
    kind = next(cls for cls in type(error).__mro__ if cls in STATUSES)
    status, code = STATUSES[api.SwarmlabError if text.startswith("constraint") else kind]
    for pattern, docker_text in SPEC_ERRORS.items():
        if match := pattern.match(text):
            text = f"{match.expand(docker_text)} ({text})"
            break
    return DockerAnswer(status, {"message": f"rpc error: code = {code} desc = {text}"})


def with_task_error(task: api.Task) -> api.Task:
    """Return the task with the text of an Engine if it has failed its health check, and then our own."""
    status = task.status
    if not status.err.startswith("unhealthy: "):
        return task
    code = status.container.exit_code if status.container is not None else 0
    text = f"task: non-zero exit ({code}): dockerexec: unhealthy container ({status.err})"
    return replace(task, status=replace(status, err=text))


def with_docker_commands(text: str) -> str:
    """Return an error of the node process with the commands of Docker, as an Engine writes it."""
    text = re.sub(r"'swarmlab (swarm|node) ([^']*)'", r'"docker \1 \2"', text)
    text = re.sub(r"'(--[a-z-]+)'", r"`\1`", text)
    return text[:1].upper() + text[1:] + ("." if ". " in text and not text.endswith(".") else "")
