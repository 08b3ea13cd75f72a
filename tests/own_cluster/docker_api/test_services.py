"""Services of Docker's API: a spec is returned as it was sent, and errors have the status of an Engine."""

import re
from typing import Any

import pytest
from cli.cli_harness import a_node, a_service, a_task
from msgspec.structs import replace
from own_cluster.docker_api.docker_api_harness import DockerApi

from swarmlab import api

#: As the docker command sends `docker service create --name web nginx`.
BARE: dict[str, Any] = {
    "Name": "web",
    "Labels": {},
    "TaskTemplate": {
        "ContainerSpec": {"Image": "nginx:latest", "Init": False, "DNSConfig": {}},
        "Resources": {"Limits": {}, "Reservations": {}},
        "Placement": {},
        "ForceUpdate": 0,
    },
    "Mode": {"Replicated": {}},
    "EndpointSpec": {"Mode": "vip"},
}
#: Every field of a service that Docker has, in the form in which an Engine returns it.
FULL = {
    "Name": "full",
    "Labels": {"a": "1"},
    "TaskTemplate": {
        "ContainerSpec": {
            "Image": "nginx:1",
            "Labels": {"b": "2"},
            "Command": ["run"],
            "Args": ["x"],
            "Hostname": "{{.Node.Hostname}}",
            "Env": ["A=1"],
            "Dir": "/srv",
            "User": "www",
            "Groups": ["adm"],
            "Privileges": {
                "CredentialSpec": {"Config": "", "File": "f", "Registry": ""},
                "SELinuxContext": {"Disable": True, "User": "", "Role": "", "Type": "", "Level": ""},
                "Seccomp": {"Mode": "custom", "Profile": "e30="},
                "AppArmor": {"Mode": "disabled"},
                "NoNewPrivileges": True,
            },
            "Init": True,
            "StopSignal": "SIGINT",
            "TTY": True,
            "OpenStdin": True,
            "ReadOnly": True,
            "Mounts": [
                {
                    "Type": "volume",
                    "Source": "data",
                    "Target": "/data",
                    "ReadOnly": True,
                    "VolumeOptions": {
                        "NoCopy": True,
                        "Labels": {"c": "3"},
                        "Subpath": "x",
                        "DriverConfig": {"Name": "local", "Options": {"o": "1"}},
                    },
                },
                {
                    "Type": "bind",
                    "Source": "/etc",
                    "Target": "/host",
                    "BindOptions": {"Propagation": "rslave", "NonRecursive": True},
                },
                {
                    "Type": "tmpfs",
                    "Target": "/tmp",
                    "TmpfsOptions": {"SizeBytes": 4096, "Mode": 1023, "Options": [["noexec"], ["uid", "5"]]},
                },
            ],
            "StopGracePeriod": 0,
            "Healthcheck": {
                "Test": ["CMD", "true"],
                "Interval": 1000000000,
                "Timeout": 2000000000,
                "StartPeriod": 3000000000,
                "StartInterval": 4000000000,
                "Retries": 3,
            },
            "Hosts": ["10.0.0.1 db"],
            "DNSConfig": {"Nameservers": ["1.1.1.1"], "Search": ["example.org"], "Options": ["ndots:1"]},
            "Isolation": "default",
            "Sysctls": {"net.core.somaxconn": "100"},
            "CapabilityAdd": ["CAP_NET_ADMIN"],
            "CapabilityDrop": ["CAP_CHOWN"],
            "Ulimits": [{"Name": "nofile", "Hard": 20, "Soft": 10}],
            "OomScoreAdj": 5,
        },
        "Resources": {
            "Limits": {"NanoCPUs": 500000000, "MemoryBytes": 33554432, "Pids": 100},
            "Reservations": {
                "NanoCPUs": 100000000,
                "MemoryBytes": 16777216,
                "GenericResources": [{"DiscreteResourceSpec": {"Kind": "gpu", "Value": 1}}],
            },
        },
        "RestartPolicy": {"Condition": "on-failure", "Delay": 0, "MaxAttempts": 3, "Window": 5000000000},
        "Placement": {
            "Constraints": ["node.role==manager"],
            "Preferences": [{"Spread": {"SpreadDescriptor": "node.labels.zone"}}],
            "MaxReplicas": 2,
            "Platforms": [{"Architecture": "amd64", "OS": "linux"}],
        },
        "LogDriver": {"Name": "json-file", "Options": {"max-size": "1m"}},
        "ForceUpdate": 7,
        "Runtime": "container",
    },
    "Mode": {"Replicated": {"Replicas": 0}},
    "UpdateConfig": {
        "Parallelism": 0,
        "Delay": 1000000000,
        "FailureAction": "rollback",
        "Monitor": 2000000000,
        "MaxFailureRatio": 0.25,
        "Order": "start-first",
    },
    "RollbackConfig": {"Parallelism": 1, "FailureAction": "pause", "MaxFailureRatio": 0, "Order": "stop-first"},
    "EndpointSpec": {
        "Mode": "vip",
        "Ports": [
            {"Name": "http", "Protocol": "tcp", "TargetPort": 80, "PublishedPort": 8080, "PublishMode": "ingress"},
            {"Protocol": "udp", "TargetPort": 53, "PublishedPort": 53, "PublishMode": "host"},
        ],
    },
}


async def _create(docker: DockerApi, spec: dict[str, Any]) -> dict[str, Any]:
    created = await docker("POST /services/create", spec)
    assert created.status == 201, created
    service: dict[str, Any] = await docker.get(f"/services/{created.value['ID']}")
    return service


async def test_a_service_is_returned_as_it_was_sent(docker: DockerApi) -> None:
    """Ansible and `stack deploy` compare both, and update the service if they differ."""
    service = await _create(docker, FULL)
    assert service["Spec"] == FULL
    assert service["Endpoint"] == {"Spec": {}}
    assert service["Version"]["Index"] > 0
    assert service["CreatedAt"] == "2023-11-14T22:13:20Z"


async def test_missing_fields_stay_missing_except_for_the_replicas(docker: DockerApi) -> None:
    """The server adds only what every Engine adds. `insertDefaults` adds the rest."""
    service = await _create(docker, BARE)
    template = BARE["TaskTemplate"] | {"Runtime": "container"}
    template["ContainerSpec"] = template["ContainerSpec"] | {"Isolation": "default"}
    assert service["Spec"] == BARE | {"Mode": {"Replicated": {"Replicas": 1}}, "TaskTemplate": template}
    complete = (await docker.get("/services/web?insertDefaults=true"))["Spec"]
    assert complete["TaskTemplate"]["ContainerSpec"]["StopGracePeriod"] == 10_000_000_000
    assert complete["TaskTemplate"]["RestartPolicy"] == {"Condition": "any", "Delay": 5_000_000_000, "MaxAttempts": 0}
    assert complete["UpdateConfig"] == {
        "Parallelism": 1,
        "FailureAction": "pause",
        "Monitor": 5_000_000_000,
        "MaxFailureRatio": 0,
        "Order": "stop-first",
    }


async def test_keys_match_in_any_case_and_null_is_nothing(docker: DockerApi) -> None:
    """docker-py writes `replicated`; `stack deploy` writes nulls and empty words."""
    spec = {
        "name": "db",
        "taskTemplate": {
            "containerspec": {
                "image": "db:1",
                "privileges": {"CredentialSpec": None, "SELinuxContext": None, "NoNewPrivileges": False},
            }
        },
        "Mode": {"replicated": {"Replicas": 3}},
        "UpdateConfig": {"Parallelism": 2, "Order": ""},
        "EndpointSpec": {},
        "Networks": None,
    }
    service = (await _create(docker, spec))["Spec"]
    assert service["Mode"] == {"Replicated": {"Replicas": 3}}
    assert service["UpdateConfig"] == {
        "Parallelism": 2,
        "FailureAction": "pause",
        "MaxFailureRatio": 0,
        "Order": "stop-first",
    }
    assert service["EndpointSpec"] == {"Mode": "vip"}
    assert service["TaskTemplate"]["ContainerSpec"]["Privileges"]["CredentialSpec"] is None


@pytest.mark.parametrize(
    ("sent", "returned"),
    [
        ({}, {"Replicated": {"Replicas": 1}}),
        ({"Global": {}}, {"Global": {}}),
        ({"ReplicatedJob": {}}, {"ReplicatedJob": {"MaxConcurrent": 1, "TotalCompletions": 1}}),
        ({"ReplicatedJob": {"MaxConcurrent": 4}}, {"ReplicatedJob": {"MaxConcurrent": 4, "TotalCompletions": 4}}),
        ({"GlobalJob": {}}, {"GlobalJob": {}}),
    ],
)
async def test_modes(docker: DockerApi, sent: dict[str, Any], returned: dict[str, Any]) -> None:
    """The iteration of a new job is 0, which Docker's JSON omits. Without JobStatus, the docker command fails."""
    service = await _create(docker, BARE | {"Mode": sent})
    assert service["Spec"]["Mode"] == returned
    if "Job" in next(iter(returned)):
        assert service["JobStatus"] == {"JobIteration": {}, "LastExecution": "2023-11-14T22:13:20Z"}
    else:
        assert "JobStatus" not in service


@pytest.mark.parametrize(
    ("change", "status", "text"),
    [
        ({"Name": "a b"}, 400, "name must be valid as a DNS name component (name: 'a b', wanted: "),
        ({"Name": "a" * 64}, 400, "name must be 63 characters or fewer"),
        ({"TaskTemplate": {"ContainerSpec": {"Image": ""}}}, 400, "ContainerSpec: image reference must be provided"),
        ({"TaskTemplate": {"ContainerSpec": {"Image": "A!"}}}, 400, '"A!" is not a valid repository/tag'),
        (
            {"TaskTemplate": {"ContainerSpec": {"Image": "a"}, "Resources": {"Limits": {"MemoryBytes": 1024}}}},
            400,
            "invalid memory value 1024: Must be at least 4MiB",
        ),
        (
            {"TaskTemplate": {"ContainerSpec": {"Image": "a"}, "Resources": {"Reservations": {"NanoCPUs": 100000}}}},
            400,
            "invalid cpu value 0.0001: Must be at least 0.001",
        ),
        (
            {
                "TaskTemplate": {
                    "ContainerSpec": {
                        "Image": "a",
                        "Mounts": [{"Type": "tmpfs", "Target": "/a"}, {"Type": "tmpfs", "Target": "/a"}],
                    }
                }
            },
            400,
            "duplicate mount point: /a",
        ),
        ({"TaskTemplate": {"ContainerSpec": {"Image": "a", "Mounts": [{"Target": "/a"}]}}}, 400, "invalid MountType"),
        (
            {"TaskTemplate": {"ContainerSpec": {"Image": "a", "Secrets": [{"SecretName": "x"}]}}},
            400,
            "malformed secret reference",
        ),
        (
            {"UpdateConfig": {"MaxFailureRatio": 2}},
            400,
            "update-maxfailureratio cannot be less than 0 or bigger than 1",
        ),
        ({"UpdateConfig": {"Delay": -1}}, 400, "update-delay cannot be negative"),
        ({"Mode": {"GlobalJob": {}}, "UpdateConfig": {}}, 400, "Jobs may not have an update config"),
        (
            {"EndpointSpec": {"Mode": "dnsrr", "Ports": [{"TargetPort": 80, "PublishedPort": 80}]}},
            400,
            "port published with ingress mode can't be used with dnsrr mode",
        ),
        (
            {
                "EndpointSpec": {
                    "Ports": [{"TargetPort": 80, "PublishedPort": 80}, {"TargetPort": 81, "PublishedPort": 80}]
                }
            },
            400,
            "duplicate published ports provided",
        ),
        ({"Name": 5}, 400, "json: cannot unmarshal number into field Name of type string"),
        ({"TaskTemplate": {}}, 400, "mismatched Runtime and *Spec fields"),
        ({"TaskTemplate": {"ContainerSpec": {"Image": "a", "Env": "A=1"}}}, 400, "TaskTemplate.ContainerSpec.Env"),
        ({"TaskTemplate": {"ContainerSpec": {"Image": "a"}, "Runtime": "plugin"}}, 400, "unsupported runtime"),
        ({"Mode": {"Global": {}, "Replicated": {}}}, 400, "must specify only one service mode"),
        ({"EndpointSpec": {"Mode": "bogus"}}, 400, 'invalid resolution mode: "bogus"'),
        ({"UpdateConfig": {"FailureAction": "x"}}, 400, "unrecognized update failure action x"),
        (
            {"TaskTemplate": {"ContainerSpec": {"Image": "a"}, "RestartPolicy": {"Condition": "always"}}},
            400,
            'invalid RestartCondition: "always"',
        ),
        (
            {"TaskTemplate": {"ContainerSpec": {"Image": "a"}, "Networks": [{"Target": "nowhere"}]}},
            500,
            "network nowhere not found",
        ),
        (
            {"TaskTemplate": {"ContainerSpec": {"Image": "a"}, "Placement": {"Constraints": ["node.role"]}}},
            500,
            "constraint expected one operator from ==, !=",
        ),
    ],
)
async def test_invalid_services(docker: DockerApi, change: dict[str, Any], status: int, text: str) -> None:
    """The message names the field. Two errors have status 500, as on an Engine."""
    answer = await docker("POST /services/create", BARE | change)
    assert answer.status == status, answer
    assert text in answer.value["message"]


async def test_a_service_without_a_name_gets_one(docker: DockerApi) -> None:
    """`docker service create IMAGE` sends none."""
    assert re.fullmatch(r"[a-z]+_[a-z]+_\d+", (await _create(docker, BARE | {"Name": ""}))["Spec"]["Name"])


async def test_unknown_fields_are_reported_as_warnings(docker: DockerApi) -> None:
    """An Engine ignores them without a word."""
    template = {"ContainerSpec": {"Image": "a", "Colour": "red", "Shape": ""}}
    answer = await docker("POST /services/create", BARE | {"TaskTemplate": template})
    assert answer.value["Warnings"] == ["TaskTemplate.ContainerSpec.Colour: unknown field, it has no effect"]


async def test_an_unknown_key_in_a_constraint_is_accepted(docker: DockerApi) -> None:
    """No node matches, as on an Engine. The warning says so."""
    template = {"ContainerSpec": {"Image": "a"}, "Placement": {"Constraints": ["foo==bar"]}}
    answer = await docker("POST /services/create", BARE | {"TaskTemplate": template})
    assert answer.status == 201
    assert answer.value["Warnings"][0].startswith("constraint foo == bar: no node can meet it, there is no key foo")


async def test_update_and_rollback_need_the_current_version(docker: DockerApi) -> None:
    """A rollback swaps the spec and the previous spec."""
    service = await _create(docker, BARE)
    version = service["Version"]["Index"]
    scaled = BARE | {"Mode": {"Replicated": {"Replicas": 4}}}
    assert (await docker("POST /services/web/update", scaled)).status == 400
    assert (await docker(f"POST /services/web/update?version={version}", scaled)).value == {"Warnings": None}
    stale = await docker(f"POST /services/web/update?version={version}", scaled)
    assert (stale.status, "update out of sequence" in stale.value["message"]) == (500, True)

    service = await docker.get("/services/web")
    assert service["Spec"]["Mode"] == {"Replicated": {"Replicas": 4}}
    assert service["PreviousSpec"]["Mode"] == {"Replicated": {"Replicas": 1}}
    assert "UpdateStatus" not in service
    version = service["Version"]["Index"]
    assert (await docker(f"POST /services/web/update?version={version}&rollback=previous", scaled)).status == 200
    service = await docker.get("/services/web")
    assert service["Spec"]["Mode"] == {"Replicated": {"Replicas": 1}}
    assert service["PreviousSpec"]["Mode"] == {"Replicated": {"Replicas": 4}}
    assert service["UpdateStatus"] == {
        "State": "rollback_started",
        "StartedAt": "2023-11-14T22:13:20Z",
        "Message": "manually requested rollback",
    }


async def test_names_of_networks_become_ids_and_the_same_spec_changes_nothing(docker: DockerApi) -> None:
    """`stack deploy` sends names each time. The task spec must stay equal, or a second deploy restarts all tasks."""
    docker.put(api.Network(id=api.NetworkId("net1"), spec=api.NetworkSpec(annotations=api.Annotations("s_default"))))
    template = {"ContainerSpec": {"Image": "a"}, "Networks": [{"Target": "s_default", "Aliases": ["web"]}]}
    service = await _create(docker, BARE | {"TaskTemplate": template})
    assert service["Spec"]["TaskTemplate"]["Networks"] == [{"Target": "net1", "Aliases": ["web"]}]
    version = service["Version"]["Index"]
    await docker(f"POST /services/web/update?version={version}", BARE | {"TaskTemplate": template})
    after = await docker.get("/services/web")
    assert after["Spec"] == after["PreviousSpec"] == service["Spec"]


async def test_a_network_that_was_stored_by_name_keeps_its_name(docker: DockerApi) -> None:
    """Otherwise the first update through Docker's API would restart the tasks of a service of `swarmlab`."""
    docker.put(api.Network(id=api.NetworkId("net1"), spec=api.NetworkSpec(annotations=api.Annotations("back"))))
    stored = a_service("web")
    networks = (api.NetworkAttachmentConfig(target="back"),)
    docker.put(replace(stored, spec=replace(stored.spec, task=replace(stored.spec.task, networks=networks))))
    service = await docker.get("/services/web")
    assert (
        await docker(f"POST /services/web/update?version={service['Version']['Index']}", service["Spec"])
    ).status == 200
    after = await docker.get("/services/web")
    assert after["Spec"] == after["PreviousSpec"]


async def test_registry_credentials_are_kept_and_never_shown(docker: DockerApi) -> None:
    """An update without credentials uses those of the present spec."""
    stored = a_service("web")
    assert stored.spec.task.container is not None
    container = replace(stored.spec.task.container, pull_options=api.PullOptions("c2VjcmV0"))
    docker.put(replace(stored, spec=replace(stored.spec, task=replace(stored.spec.task, container=container))))
    service = await docker.get("/services/web")
    assert "c2VjcmV0" not in str(service)
    await docker(f"POST /services/web/update?version={service['Version']['Index']}", service["Spec"])
    updated = docker.served.plane.view.service(stored.id)
    assert updated is not None
    assert updated.spec.task == replace(stored.spec.task, container=container)


async def test_lists_filter_and_count(docker: DockerApi) -> None:
    """Names are prefixes: clients look for the exact one themselves. Without `status`, nothing is counted."""
    web, worker, node = a_service("web", 2), a_service("worker", global_=api.GlobalService()), a_node("n1")
    docker.put(web, worker, node, a_task(web, 1, node), a_task(web, 2, node, api.TaskState.PENDING))

    async def names(**filters: Any) -> list[str]:
        return sorted(service["Spec"]["Name"] for service in await docker.get("/services", **filters))

    assert await names(name=["w"]) == ["web", "worker"]
    assert await names(name={"web": True}) == ["web"]
    assert await names(mode=["global"]) == ["worker"]
    assert await names(id=["nothing"]) == []
    (listed,) = await docker.get("/services?status=true", name=["web"])
    assert listed["ServiceStatus"] == {"RunningTasks": 1, "DesiredTasks": 2, "CompletedTasks": 0}
    assert "ServiceStatus" not in (await docker.get("/services"))[0]
    for query, text in (("/services?status=bogus", "invalid value for status"), ("/services?filters=x", "filters")):
        assert text in (await docker(f"GET {query}")).value["message"]
    assert "'bogus'" in (await docker("GET /services", bogus=["x"])).value["message"]


async def test_a_service_is_found_by_name_before_a_beginning_of_an_id(docker: DockerApi) -> None:
    """Two objects with the same beginning are an error."""
    docker.put(a_service("web"), a_service("web2"))
    assert (await docker.get("/services/web"))["Spec"]["Name"] == "web"
    assert (await docker.get("/services/web2-serv"))["Spec"]["Name"] == "web2"
    assert (await docker("GET /services/we")).value["message"] == "service we is ambiguous (2 matches found)"
    assert (await docker("GET /services/x")).status == 404
    assert await docker("DELETE /services/web") == (200, None)
    assert (await docker("GET /services/web-service")).status == 404


async def test_newer_clients_get_the_fields_of_their_version(docker: DockerApi) -> None:
    """Their types have no optional fields there."""
    docker.version = (1, 48)
    created = await docker("POST /services/create", BARE)
    assert created.value == {"ID": created.value["ID"], "Warnings": None}
    docker.put(a_task(a_service("web"), 1))
    (task,) = await docker.get("/tasks")
    assert task["Volumes"] is None
    await docker("POST /networks/create", {"Name": "back", "Driver": "overlay"})
    assert (await docker.get("/networks/back"))["EnableIPv4"] is True


async def test_a_blocked_update_has_its_reason_in_the_message(docker: DockerApi) -> None:
    status = api.UpdateStatus(state=api.UpdateState.UPDATING, message="update in progress")
    web, node = replace(a_service("web"), update_status=status), a_node("w1")
    docker.put(web, node, a_task(web, 1, node), a_task(web, 1, None, api.TaskState.PENDING, id="undecided"))
    assert (await docker.get("/services/web"))["UpdateStatus"]["Message"] == "update in progress"
    docker.put(a_task(web, 1, None, api.TaskState.PENDING, id="new", err="no suitable node"))
    for shown in (await docker.get("/services/web"), *await docker.get("/services")):
        assert shown["UpdateStatus"]["Message"] == "update in progress; blocked: web.1: no suitable node"
