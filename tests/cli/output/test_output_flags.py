"""No command accepts an output flag that it then ignores. The commands and their flags come from the parser."""

import ast
import json
from functools import cache
from importlib.util import find_spec
from pathlib import Path

import pytest
import yaml
from cli_harness import a_node, a_service, a_task
from support.command_line import run_command

from swarmlab.cli.commands import BY_WORDS, COMMANDS
from swarmlab.cli.exit_codes import Exit
from swarmlab.cli.main import build_call
from swarmlab.cli.parser import Parser
from swarmlab.formats.notation.errors import UsageError

#: {flag that chooses what is printed: its value}
PRINTING = {"--quiet": "", "--no-trunc": "", "--pretty": "", "--format": "{{.ID}}", "--placement": ""}
#: {flag that names something to write: its value}
WRITING = {
    **dict.fromkeys(("--html", "--log", "--markdown", "--junit", "--csv", "--json", "--into", "--output"), "written"),
    "--export": "openmetrics written",
    "--openmetrics": "written",
}
OUTPUT_FLAGS = {*PRINTING, *WRITING, "-o", "--page", "--paper", "--grafana", "--picture", "--plots", "--stories"}
TINY = "--workload poisson:tasks=3 --cluster 2x4cpu/8GiB --skip-estimates"
#: {command: arguments with which it is quick}
ARGUMENTS = {
    **dict.fromkeys(("node ls", "service ls", "stack ls", "network ls", "secret ls", "config ls", "strategy ls"), ""),
    **dict.fromkeys(("node ps", "node inspect"), "w1"),
    **dict.fromkeys(("service ps", "service inspect"), "web"),
    **dict.fromkeys(("stack ps", "stack services"), "shop"),
    "events": "--tail 1",
    "sim run": "two.yml",
    "sim show": "results --plots=false",
    "sim place": "two.yml",
    "trace info": "poisson:tasks=3",
    "ab": f"{TINY} --candidate binpack --seeds 1 --jobs 1 --report-only",
}


def declare(words):
    parser = Parser(f"swarmlab {words}", "")
    BY_WORDS[words].declare(parser)
    return parser


def list_other_flags(words):
    """Return the output flags of a command beside -o, each with a value."""
    flags = {flag for action in declare(words)._actions if action.dest != "output" for flag in action.option_strings}
    return [f"{flag} {value}" for flag, value in (PRINTING | WRITING).items() if flag in flags]


@cache
def parse_module(name):
    return ast.parse(Path(find_spec(name).origin).read_text())


@cache
def find_read_options(module, name):
    """Return the options that a function or class reads, also in the functions to which it passes them."""
    for node in parse_module(module).body:
        if isinstance(node, ast.FunctionDef | ast.AsyncFunctionDef | ast.ClassDef) and node.name == name:
            return list_reads(module, node)
    for node in ast.walk(parse_module(module)):
        if isinstance(node, ast.ImportFrom) and node.module.startswith("swarmlab.cli"):
            for alias in node.names:
                if name == (alias.asname or alias.name):
                    return find_read_options(node.module, alias.name)
    return set()


def list_reads(module, definition):
    found = set()
    for node in ast.walk(definition):
        if isinstance(node, ast.Attribute) and ast.unparse(node.value).endswith("options"):
            found.add(node.attr)
        elif isinstance(node, ast.Call) and "options" in map(ast.unparse, node.args):
            for callee in (node.func, node.args[0]):  # The second is the function of a `partial`.
                found |= find_read_options(module, ast.unparse(callee))
    return found


@pytest.mark.parametrize("words", [command.words for command in COMMANDS])
def test_each_output_flag_is_read(words):
    function = BY_WORDS[words].function()
    declared = {action.dest for action in declare(words)._actions if OUTPUT_FLAGS & set(action.option_strings)}
    # `ab` reads these in a loop. The test below finds their files.
    in_loop = {"markdown", "junit", "json", "csv"} if words == "ab" else set()
    assert declared - in_loop <= find_read_options(function.__module__, function.__name__)


@pytest.fixture
def cluster(ground, tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    Path("two.yml").write_text("nodes: [{name: w1}]\nservices: {web: {replicas: 2}}\nuntil: 10s\n")
    node, web = a_node("w1"), a_service("web", labels={"com.docker.stack.namespace": "shop"})
    ground.put(node, web, a_task(web, 1, node))
    return ground


@pytest.mark.slow
@pytest.mark.parametrize("words", ARGUMENTS)
def test_another_flag_is_refused_or_keeps_the_format(words, cluster):
    if words == "sim show":
        run_command(["sim", "run", "two.yml", "--output", "results", "--skip-estimates"])
    line = f"{words} {ARGUMENTS[words]}"
    as_yaml = cluster.cli(*f"{line} -o yaml".split()).out
    assert isinstance(yaml.safe_load(as_yaml), list | dict)
    assert not as_yaml.startswith("{")
    for number, flag in enumerate(list_other_flags(words)):
        result = cluster.cli(*f"{line} -o json {flag.replace('written', f'written{number}')}".split())
        if result.code == Exit.USAGE:
            assert "cannot be combined" in result.err
        else:
            assert isinstance(json.loads(result.out), list | dict), flag
            assert flag.strip() not in ("--pretty", "--format {{.ID}}")
            assert Path(f"written{number}").exists() == ("written" in flag), flag


@pytest.mark.parametrize("words", [command.words for command in COMMANDS])
def test_a_quiet_format_excludes_another(words):
    parser = declare(words)
    if any("--quiet" in action.option_strings and action.help.startswith("print only") for action in parser._actions):
        arguments = ["worker" for action in parser._actions if not action.option_strings and action.required]
        build_call([*words.split(), *arguments, "-q"])
        with pytest.raises(UsageError, match="-q cannot be combined with -o json"):
            build_call([*words.split(), *arguments, "-q", "--json"])


@pytest.mark.parametrize(
    ("line", "error"),
    [
        ("sim run two.yml -o yaml --json", "--format is given twice with different values"),
        ("sim show results --html page --into plots", "--into cannot be combined with --page or --html"),
        ("sim show results --plots=false --picture svg", "--picture cannot be combined with --plots=false"),
        ("sim show results --page -o json", "-o json cannot be combined with --page or --html"),
        ("replay two.yml --html page -o json", "-o json cannot be combined with --page or --html"),
    ],
)
def test_flags_that_exclude_each_other(line, error, cluster):
    result = cluster.cli(*line.split())
    assert result.code == Exit.USAGE
    assert error in result.err


def test_inspect_prints_json_unless_it_is_pretty(cluster):
    assert json.loads(cluster.cli("node", "inspect", "w1").out)[0]["description"]["hostname"] == "w1"
    assert cluster.cli("node", "inspect", "w1", "--pretty", "-o", "table").lines[0] == "w1:"


def test_inspect_accepts_a_template_alone(cluster):
    assert cluster.cli("node", "inspect", "w1", "--format", "{{.Description.Hostname}}").out == "w1\n"


def test_the_flags_of_plots_may_be_combined(cluster):
    assert cluster.cli("sim", "show", "missing", "--into", "plots", "--picture", "svg").code == Exit.NOT_FOUND
