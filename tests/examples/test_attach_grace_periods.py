"""Each documented way to run `attach` lets it finish its work before it is killed."""

import re

import yaml
from support.suite.durations import ROOT

from swarmlab import api
from swarmlab.serving.attached_cluster import FINISH_SECONDS

#: After its wait, `attach` still saves its state and reports unsafe rollbacks.
NEEDED_SECONDS = FINISH_SECONDS + 20


def test_the_stack_waits_for_attach() -> None:
    service = yaml.safe_load((ROOT / "examples/attach.yml").read_text())["services"]["attach"]
    assert api.parse_duration(service["stop_grace_period"]) >= api.seconds(NEEDED_SECONDS)


def test_the_deployment_waits_for_attach() -> None:
    pod = yaml.safe_load((ROOT / "examples/kubernetes/attach.yml").read_text())["spec"]["template"]["spec"]
    assert pod["terminationGracePeriodSeconds"] >= NEEDED_SECONDS


def test_the_systemd_unit_waits_for_attach() -> None:
    guide = (ROOT / "docs/guides/docker-swarm.md").read_text()
    [seconds] = re.findall(r"^TimeoutStopSec=(\d+)$", guide, re.MULTILINE)
    assert int(seconds) >= NEEDED_SECONDS
