"""Output in an encoding that lacks letters."""

import io
import json
import logging
import os
import subprocess
from pathlib import Path

import pytest
import yaml
from support.command_line import SWARMLAB

from swarmlab.cli.output.formats import show_data
from swarmlab.cli.output.template import print_documents
from swarmlab.edges.log_output import JsonFormatter


@pytest.mark.parametrize(("encoding", "shown"), [("ascii", b"z\\xfcrich"), ("utf-8", "zürich".encode())])
def test_a_missing_letter_is_replaced(tmp_path: Path, encoding: str, shown: bytes) -> None:
    file = tmp_path / "tasks.csv"
    file.write_text("name,arrival,lifetime,cpus\nzürich,0,5,2\n", encoding="utf-8")
    environment = {**os.environ, "PYTHONIOENCODING": encoding}
    done = subprocess.run([*SWARMLAB, "trace", "info", str(file)], env=environment, capture_output=True, check=True)
    assert shown in done.stdout


NAME = "zoë 東 🚀"
WITHOUT_UTF8 = {"LC_ALL": "C", "PYTHONUTF8": "0", "PYTHONCOERCECLOCALE": "0"}


@pytest.mark.parametrize("encoding", ["ascii", "latin-1", "utf-8"])
@pytest.mark.parametrize("output", ["json", "jsonl", "yaml", "template", "log"])
@pytest.mark.parametrize("name", [NAME, NAME.encode().decode("ascii", "surrogateescape")], ids=["text", "argument"])
def test_documents_are_valid_in_each_encoding(monkeypatch, encoding, output, name):
    stream = io.TextIOWrapper(io.BytesIO(), encoding, write_through=True)
    monkeypatch.setattr("sys.stderr" if output == "log" else "sys.stdout", stream)
    if output == "template":
        print_documents("json", [{"event": name}])
    elif output == "log":
        stream.write(JsonFormatter().format(logging.LogRecord("other", logging.INFO, "", 0, name, (), None)))
    else:
        show_data([], {"event": name}, output)
    text = stream.buffer.getvalue().decode()
    assert (yaml.safe_load if output == "yaml" else json.loads)(text)["event"] == NAME
    assert ("zoë" in text) == (encoding == "utf-8")


@pytest.mark.parametrize(
    ("words", "file"),
    [
        ("trace import zoë.csv out.json", "out.json"),
        ("sim run --workload zoë.csv --cluster 1x4cpu/8GiB --output out -o json", "out/manifest.json"),
        ("ab --workload zoë.csv --cluster 1x4cpu/8GiB --candidate binpack --report-only --json ab -o json", "ab"),
    ],
)
def test_commands_write_valid_json_without_a_locale(tmp_path, words, file):
    (tmp_path / "zoë.csv").write_text("name,arrival,lifetime,cpus\nzürich,0,5,2\n", encoding="utf-8")
    done = subprocess.run([*SWARMLAB, *words.split()], env=os.environ | WITHOUT_UTF8, cwd=tmp_path, capture_output=True)
    assert done.returncode == 0, done.stderr.decode()
    documents = [(tmp_path / file).read_bytes(), *([done.stdout] if "-o json" in words else [])]
    for document in documents:
        assert "zoë.csv" in str(json.loads(document))
