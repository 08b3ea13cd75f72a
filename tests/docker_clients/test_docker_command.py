"""The docker command: the same input and output with stock Engines and with swarmlab."""

from pathlib import Path

import pytest
from support.transcripts import play

from docker_clients.sites import DockerSite, normalized

pytestmark = [pytest.mark.docker, pytest.mark.xdist_group("docker_clients")]


def play_commands(site: DockerSite, name: str, command: str, rewrite: bool) -> None:
    """Type the commands of a file, and compare their output. `two: ` before a command selects the host."""

    def type_line(line: str) -> list[str]:
        host, colon, words = line.partition(": ")
        on, line = (host, words) if colon and host in site.sockets else ("one", line)
        return normalized(site.shell(line, on=on, command=command))

    play(Path(__file__).with_name(name), type_line, rewrite=rewrite)


@pytest.mark.long
def test_introduction(site: DockerSite, newest_docker: str, pytestconfig: pytest.Config) -> None:
    """The introduction of Docker 1.12, from the first command on."""
    site.leave()
    play_commands(site, "introduction.txt", newest_docker, pytestconfig.getoption("--rewrite"))


def test_commands(swarm: DockerSite, docker_command: str, pytestconfig: pytest.Config) -> None:
    play_commands(swarm, "commands.txt", docker_command, pytestconfig.getoption("--rewrite"))


def test_errors(swarm: DockerSite, newest_docker: str, pytestconfig: pytest.Config) -> None:
    play_commands(swarm, "errors.txt", newest_docker, pytestconfig.getoption("--rewrite"))


def test_published_port_answers_on_each_node(swarm: DockerSite) -> None:
    """Also where no task runs."""
    if swarm.name == "engine" and not Path("/proc/net/ip_vs").exists():
        pytest.skip("this kernel has no IPVS, which the ingress network of Docker Engines needs: its test skipped")
    script = "echo hello > /tmp/index.html; exec httpd -f -p 80 -h /tmp"
    swarm.shell(f"docker service create -q -d --no-resolve-image --name site -p 1234:80 busybox sh -c '{script}'")
    for host in swarm.hosts:
        assert swarm.shell(f"await hello curl -sS http://{host.address}:1234/") == ""


def test_followed_logs(swarm: DockerSite) -> None:
    """`docker service logs -f` prints lines of tasks that start later."""
    script = "while sleep 0.2; do echo tick; done"
    swarm.shell(f"docker service create -q -d --no-resolve-image --name clock busybox sh -c '{script}'")
    with swarm.following("docker service logs -f clock", "clock.log"):
        assert swarm.shell("await clock.1. cat $LOGS/clock.log") == ""
        swarm.shell("docker service scale -d clock=2")
        assert swarm.shell("await clock.2. cat $LOGS/clock.log") == ""
