"""The login of a URL reaches its plugin, and no output."""

import json
import logging
import shlex
from pathlib import Path

import pytest
from msgspec.structs import replace

from swarmlab import api
from swarmlab.api.logins import has_login, hide_logins
from swarmlab.cli.main import main
from swarmlab.control_plane.recording import PluginHostConfig, Redactor
from swarmlab.edges.log_output import ConsoleFormatter, JsonFormatter
from swarmlab.serving.event_log import EventLog
from swarmlab.testing import a_service, a_task

URL = "https://ann:plum@example.org/a"
PLUGIN = """
from swarmlab.plugin import Option, hookimpl
@hookimpl
def swarmlab_add_options():
    return [Option("url", ""), Option("team", "")]
@hookimpl
def swarmlab_filter(node, options):
    if options["mine.url"].endswith("/broken"):
        raise OSError(f"no answer from {options['mine.url']}")
    assert "*" not in options["mine.url"]
    return True
"""
RUN = ["--workload=poisson:tasks=5", "--cluster=2x4cpu/16GiB", "--plugin=./mine.py", "--set=mine.team=web"]
REPORTS = [f"--{kind}=report.{kind}" for kind in ("markdown", "html", "junit", "json", "csv", "openmetrics")]


@pytest.mark.parametrize(
    ("text", "shown"),
    [
        (URL, "https://***@example.org/a"),
        ("at http://token@h:1, twice redis://:pw@h", "at http://***@h:1, twice redis://***@h"),
        ("http://ann:a/b@c@h/d", "http://***@h/d"),
        (shlex.quote("url=http://ann:pl'um@h"), "'url=http://***@h'"),
        (json.dumps(shlex.quote("url=http://ann:pl'um@h")), "\"'url=http://***@h'\""),
        ("ssh://ann:plum@h", "ssh://***@h"),
        ("ssh://ann@h", None),
        ("http://h:80/@team", None),
        ("http://[::1]:9090/api?q=x@1", None),
        ("unix:///run/user@1000/docker.sock", None),
        ("docker://nginx@sha256:ab", None),
        ('{"url":"http://h:80","by":"ann@h"}', None),
        ("http://h:80 by ann@h", None),
    ],
)
def test_only_logins_are_hidden(text, shown):
    assert hide_logins(text) == (shown or text)
    assert has_login(text) == bool(shown)


@pytest.mark.parametrize(
    ("words", "code"),
    [
        (
            [
                "sim",
                "run",
                *RUN,
                f"--set=mine.url={URL}",
                "--output=out",
                "-o",
                "json",
                "--export",
                "openmetrics",
                "om",
            ],
            0,
        ),
        (["sim", "run", *RUN, f"--set=mine.url={URL}/broken"], 7),
        (["ab", *RUN, f"--candidate-set=mine.url={URL}", "--seeds=2", "--report-only", "--output=out", *REPORTS], 0),
        (["ab", *RUN, f"--set=mine.url={URL}/broken", "--candidate=binpack", "--seeds=2", *REPORTS], 7),
        (["strategy", "show", "spread", "--plugin=./mine.py", f"--set=mine.url={URL}"], 0),
        (["trace", "info", "swarm:tcp://ann:plum@127.0.0.1:1"], 1),
        (["trace", "info", "swarm:tcp://plum@127.0.0.1:1"], 4),
        (["sim", "run", *RUN, "--set", URL], 7),
    ],
)
def test_no_command_prints_or_writes_a_login(words, code, tmp_path, monkeypatch, capfd):
    monkeypatch.chdir(tmp_path)
    Path("mine.py").write_text(PLUGIN)
    assert main(words) == code
    printed = "".join(capfd.readouterr())
    assert "://***@" in printed
    assert "plum" not in printed
    assert [file for file in Path().rglob("*") if file.is_file() and b"plum" in file.read_bytes()] == []


@pytest.mark.parametrize("formatter", [JsonFormatter, ConsoleFormatter])
def test_the_log_hides_logins(formatter):
    record = logging.LogRecord("urllib3", logging.WARNING, "", 0, "retrying %s", (URL,), None)
    assert "https://***@example.org" in formatter().format(record)


def test_events_and_errors_of_plugins_hide_logins():
    events = EventLog(lambda: 0)
    events.record("plugins", "failed", {"traceback": URL})
    assert "plum" not in events.since()[0].fields
    assert "plum" not in str(api.PluginError("mine", "", URL))


def test_a_recording_hides_logins_but_a_shadow_gets_them():
    config = PluginHostConfig(parameters={"url": URL}, options={"mine.url": URL, "mine.every": 3})
    assert Redactor(b"salt").redact_config(config).options == {"mine.url": hide_logins(URL), "mine.every": 3}
    assert Redactor(b"salt").redact_config(config).parameters == {"url": hide_logins(URL)}
    assert Redactor(None).redact_config(config) == config


def test_a_recording_hides_the_login_of_a_chosen_strategy():
    labels = {"swarmlab.strategy": f"priced url={URL}"}
    web = a_service("web", labels=labels)
    cluster = api.Cluster(spec=api.ClusterSpec(annotations=api.Annotations("default", labels)))
    for stored in (cluster, replace(web, previous_spec=web.spec), a_task("t", web)):
        recorded = repr(Redactor(b"salt").redact_object(stored))
        assert ("plum" in recorded, "priced url=https://***@example.org/a" in recorded) == (False, True)
        assert "plum" in repr(Redactor(None).redact_object(stored))  # A shadow scheduler needs it.
