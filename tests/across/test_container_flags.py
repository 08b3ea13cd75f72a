"""The flags of a container reach the Docker Engine of its node: through control API, manager and agent."""

import base64
import json

import pytest
from own_cluster.executors.docker.mock_engine import MockEngine

from swarmlab import api
from swarmlab.control_plane.agent.exec import Dependencies
from swarmlab.own_cluster.executors.docker import ContainerEngine, DockerExecutor
from swarmlab.own_cluster.executors.node_facts import NodeFacts

#: {flag that may be repeated: its value, and the name with which `service update` removes it}
LISTS = {
    "--env": ("A=1", "A"),
    "--container-label": ("tier=front", "tier"),
    "--publish": ("target=81,published=8081,mode=host", "81"),
    "--mount": ("type=volume,source=data,target=/data,readonly", "/data"),
    "--secret": ("source=key,target=token,uid=5,mode=0400", "key"),
    "--config": ("source=site,target=/etc/site", "site"),
    "--network": ("name=back,alias=db", "back"),
    "--group": ("video", "video"),
    "--host": ("db:10.0.0.9", "db"),
    "--dns": ("1.1.1.1", "1.1.1.1"),
    "--dns-option": ("ndots:2", "ndots:2"),
    "--dns-search": ("example.com", "example.com"),
    "--sysctl": ("net.core.somaxconn=99", "net.core.somaxconn"),
    "--ulimit": ("nofile=10:20", "nofile"),
}
#: `service create` and `service update` have these under one name.
SINGLE = (
    "--entrypoint '/bin/sh -c' --user 5:6 --workdir /srv --hostname 'web-{{.Task.Slot}}' --tty --init --read-only "
    "--stop-signal SIGQUIT --stop-grace-period 7s --oom-score-adj -5 --limit-cpu 1.5 --limit-memory 64m --limit-pids 9 "
    "--cap-add NET_ADMIN --cap-drop MKNOD --log-driver json-file --log-opt max-size=1m --isolation process "
    "--health-cmd true --health-interval 9s --health-timeout 8s --health-retries 7 --health-start-period 6s "
    "--health-start-interval 5s"
)
WITH_ALL = {
    "Image": "nginx",
    "Env": ["A=1"],
    "Labels": {"tier": "front"},
    "StopTimeout": 7,
    "Tty": True,
    "OpenStdin": False,
    "HostConfig": {
        "Mounts": [
            {"Type": "volume", "Source": "data", "Target": "/data", "ReadOnly": True},
            {"Type": "bind", "Source": "/x of 5:0, mode 400", "Target": "/run/secrets/token", "ReadOnly": True},
            {"Type": "bind", "Source": "/y of 0:0, mode 444", "Target": "/etc/site", "ReadOnly": True},
        ],
        "PortBindings": {"81/tcp": [{"HostPort": "8081"}]},
        "ReadonlyRootfs": True,
        "CpuPeriod": 100000,
        "CpuQuota": 150000,
        "Memory": 64 << 20,
        "Init": True,
        "CapAdd": ["CAP_NET_ADMIN"],
        "CapDrop": ["CAP_MKNOD"],
        "GroupAdd": ["video"],
        "ExtraHosts": ["db:10.0.0.9"],
        "Sysctls": {"net.core.somaxconn": "99"},
        "Ulimits": [{"Name": "nofile", "Soft": 10, "Hard": 20}],
        "PidsLimit": 9,
        "OomScoreAdj": -5,
        "Isolation": "process",
        "LogConfig": {"Type": "json-file", "Config": {"max-size": "1m"}},
        "Dns": ["1.1.1.1"],
        "DnsSearch": ["example.com"],
        "DnsOptions": ["ndots:2"],
        "NetworkMode": "back.ID",
    },
    "ExposedPorts": {"81/tcp": {}},
    "Hostname": "web-1",
    "User": "5:6",
    "WorkingDir": "/srv",
    "Entrypoint": ["/bin/sh", "-c"],
    "StopSignal": "SIGQUIT",
    "Healthcheck": {
        "Test": ["CMD-SHELL", "true"],
        "Interval": 9_000_000_000,
        "Timeout": 8_000_000_000,
        "StartPeriod": 6_000_000_000,
        "StartInterval": 5_000_000_000,
        "Retries": 7,
    },
    "NetworkingConfig": {"EndpointsConfig": {"back.ID": {"Aliases": ["db", "web", "tasks.db", "tasks.web"]}}},
}


@pytest.fixture
def cluster(swarm, tmp_path):
    """A swarm with a secret, a config and a network."""
    (tmp_path / "x").write_text("x")
    (tmp_path / "y").write_text("y")
    made = swarm()
    made.type(
        f"secret create key {tmp_path}/x", f"config create site {tmp_path}/y", "network create --driver bridge back"
    )
    return made


def container(cluster, service):
    """Return the request to the Engine without the labels and ids that differ between services."""
    found = cluster.container(service)
    ours = ("com.docker.swarm.", "swarmlab.")
    labels = {key: value for key, value in found["Labels"].items() if not key.startswith(ours)}
    text = json.dumps({**found, "Labels": labels})
    return json.loads(text.replace(cluster.view.by_name(api.Network, "back").id, "ID"))


def test_all_flags_of_a_new_service(cluster):
    flags = " ".join(f"{flag} {value}" for flag, (value, _) in LISTS.items())
    cluster.type(f"service create --name web {flags} {SINGLE} nginx")
    assert container(cluster, "web") == WITH_ALL


def test_all_flags_of_an_update(cluster):
    """They add what `service create` sets, and remove it again."""
    cluster.type("service create --name bare nginx", f"service create --name web {SINGLE} nginx")
    single, bare = container(cluster, "web"), container(cluster, "bare")
    added = " ".join(f"{flag}-add {value}" for flag, (value, _) in LISTS.items())
    cluster.type(f"service update {added} web")
    assert container(cluster, "web") == WITH_ALL
    removed = " ".join(f"{flag}-rm {key}" for flag, (_, key) in LISTS.items())
    cluster.type(f"service update {removed} web")
    assert container(cluster, "web") == single
    cluster.type(f"service update {SINGLE} bare", "service update --rollback bare")
    assert container(cluster, "bare") == bare


def test_other_flags_of_a_container(cluster, tmp_path):
    (tmp_path / "env").write_text("A=1\nB=2\n")
    cluster.type(f"service create --name web --env-file {tmp_path}/env --env A=3 --no-healthcheck nginx sleep 5")
    found = container(cluster, "web")
    assert (found["Env"], found["Cmd"]) == (["A=3", "B=2"], ["sleep", "5"])
    assert found["Healthcheck"] == {"Test": ["NONE"]}
    cluster.type("service update --image redis --args 'sleep 6' --force web")
    found = container(cluster, "web")
    assert (found["Image"], found["Cmd"]) == ("redis", ["sleep", "6"])
    cluster.type("service create --name windows --credential-spec file://x nginx")
    with pytest.raises(api.ExecutorError, match="credential specs need Windows"):
        container(cluster, "windows")


async def test_pulls(cluster, tmp_path, monkeypatch):
    """`swarmlab.pull` decides when an image is pulled, and `--with-registry-auth` with which credentials."""
    monkeypatch.setenv("DOCKER_CONFIG", str(tmp_path))
    login = {"auths": {"r.example": {"auth": base64.b64encode(b"me:password").decode()}}}
    (tmp_path / "config.json").write_text(json.dumps(login))
    mock = MockEngine()
    mock.images = {"r.example/app:1": ["old"]}
    async with mock.on_socket(tmp_path / "s") as url:
        engine = ContainerEngine(url)
        executor = DockerExecutor(engine, NodeFacts(node_id=api.NodeId("w1"), cluster="c1", hostname="w1"))
        for label in ("never", "missing", "always"):
            cluster.type(
                f"service create --name {label} --label swarmlab.pull={label} --with-registry-auth r.example/app:1"
            )
            await executor.controller(cluster.received(label).task, Dependencies()).prepare()
            pulls = mock.requested("/images/create")
            assert len(pulls) == (label == "always")
        assert b"password" in base64.urlsafe_b64decode(pulls[0].credentials)
        await executor.close()
        await engine.close()


def test_networks_of_a_stack(cluster, tmp_path):
    """Tasks have the short name of their service there. Labels record what the file says."""
    (tmp_path / "stack.yml").write_text(
        "services: {web: {image: nginx, networks: {front: {aliases: [www]}}}}\nnetworks: {front: {}}\n"
    )
    cluster.type(f"stack deploy -c {tmp_path}/stack.yml site")
    labels = cluster.service("site_web").spec.annotations.labels
    assert (labels["swarmlab.networks"], labels["swarmlab.aliases.site_front"]) == ("site_front", "www")
    [attachment] = cluster.tasks("site_web")[0].networks
    assert (attachment.network.spec.annotations.name, attachment.aliases) == ("site_front", ("www", "web"))
