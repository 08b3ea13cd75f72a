"""Published ports of containers after a restart of their Docker Engine."""

import pytest
from interop.hosts import Hosts, missing, until

from fleet.inspected_node import InspectedNode

pytestmark = [
    pytest.mark.docker,
    pytest.mark.skipif(bool(missing()), reason=f"hosts of their own need {missing()}"),
]

PORT = 1234
PROGRAM = "echo $SLOT > /tmp/index.html; exec httpd -f -p 80 -h /tmp"


@pytest.mark.long
def test_a_published_port_answers_again_after_a_restart_of_the_engine() -> None:
    """The containers end with their Engine. The port stays open, and waits for their successors."""
    with Hosts("one") as hosts:
        host = hosts["one"]
        hosts.start_engines("one")
        node = InspectedNode(host, "docker")
        node.start(wait=True)
        node.cli("swarm", "init", "--advertise-addr", host.address)
        create = ["service", "create", "--wait", "--name", "web", "--publish", f"{PORT}:80", "--replicas", "2"]
        # The program ignores SIGTERM, and the Engine waits for its end.
        create += ["--restart-delay", "0s", "--stop-grace-period", "1s"]
        node.cli(*create, "--env", "SLOT={{.Task.Slot}}", "busybox", "sh", "-c", PROGRAM)

        def answers() -> set[str]:
            curl = ("curl", "-s", "-m", "20", f"http://localhost:{PORT}/")
            return {host.run(*curl, check=False).strip() for _ in range(4)}

        until(lambda: answers() == {"1", "2"}, what="answers of both tasks")
        before = node.containers("web")
        host.stop_engine()
        host.start_engine()
        until(lambda: answers() == {"1", "2"}, what="answers of both tasks after the restart")
        assert len(node.containers("web") - before) == 2
