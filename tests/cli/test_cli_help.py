"""Help screens: examples, groups of flags, and the pages of the manual."""

import ast
import re
import shlex
from pathlib import Path

import pytest
from support.command_line import run_command

from swarmlab.cli import help_screen, help_topics
from swarmlab.cli.commands import COMMANDS, FIRST_WORDS, GROUPS
from swarmlab.cli.help_examples import EXAMPLES
from swarmlab.cli.help_screen import MAX_UNGROUPED, group_rows
from swarmlab.cli.help_topics import list_topics, read_topic
from swarmlab.cli.main import build_call
from swarmlab.cli.output import table
from swarmlab.cli.parser import Parser

ROOT = Path(__file__).parents[2]
PAGE_PATH = re.compile(r"docs/[\w/-]+\.md")


def test_examples_parse_and_their_files_exist():
    for words, examples in EXAMPLES.items():
        screen = run_command(["help", *words.split()]).out
        for line in (f"{words} {rest}".strip() for rest in examples.values()):
            assert f"  swarmlab {line}\n" in screen
            assert build_call(shlex.split(line)).command.words == words
            for path in re.findall(r"examples/\S+", line):
                assert (ROOT / path).exists()
                assert "'swarmlab demo examples'" in screen


def test_each_flag_is_in_a_short_group_and_in_the_reference():
    page = (ROOT / "docs/reference/commands.md").read_text()
    for command in COMMANDS:
        parser = Parser(f"swarmlab {command.words}", "")
        command.declare(parser)
        assert max(map(len, group_rows(command.words, parser._actions).values())) <= MAX_UNGROUPED, command.words
        section = page.partition(f"### {parser.prog}\n")[2].partition("\n#")[0]
        flags = {flag for flag in parser.flags() if flag.startswith("--")} - {"--help"}
        assert flags <= set(re.findall(r"--[\w-]+", section)), command.words
        assert not PAGE_PATH.search(parser.format_help())
        assert "-h, --help" not in parser.format_help()
        assert not re.search(r"(?m)^\S+  +\S", parser.description), "an unindented list is wrapped as one paragraph"


def test_usage_shows_optional_and_repeated_arguments():
    assert run_command(["help", "sim", "run"]).lines[0].endswith(" [WORKLOAD]")
    assert run_command(["node", "help", "rm"]).lines[0].endswith(" NODE...")


def test_help_on_help_is_no_topic():
    assert run_command(["help", "--help"]).out.startswith("usage: swarmlab")
    assert "Start a local cluster" in run_command(["help", "--strategy"]).out


def test_each_page_is_a_topic():
    topics = list_topics()
    assert len(topics) == len([page for page in ROOT.glob("docs/**/*.md") if page.parent.name != "changelogs"])
    assert not topics.keys() & set(FIRST_WORDS)
    listed = run_command(["help", "topics"]).out
    assert re.search(r"contents: +manual\n +start: +concepts", listed)
    for topic, page in topics.items():
        assert topic in re.findall(r"[\w-]+", listed)
        assert run_command(["help", topic]).lines[0] == re.search("(?m)^# .*", page.read_text())[0]


def on_narrow_terminal(words):
    """Return the output of a command on a terminal with 80 columns."""
    with pytest.MonkeyPatch.context() as patch:
        patch.setenv("COLUMNS", "80")
        for module in help_screen, help_topics, table:
            patch.setattr(module, "on_terminal", lambda: True)
        return run_command(words).out


def test_each_help_screen_fits_a_narrow_terminal_and_keeps_its_words():
    for command in "", *GROUPS, *(each.words for each in COMMANDS):
        words = [*command.split(), "--help"]
        screen = on_narrow_terminal(words)
        assert max(map(len, screen.splitlines())) <= 80, screen
        assert screen.replace(" \\\n", " ").split() == run_command(words).out.split()


def test_wrapped_entries_stay_in_their_column_and_examples_can_be_pasted():
    screen = on_narrow_terminal(["ab", "--help"])
    assert "  swarmlab ab --candidate-plugin ./mine.py \\\n    --workload examples/scenarios/rejoin.yml\n" in screen
    assert re.search(r"\n  3    inconclusive: .*\n {7}\w", screen)


def test_in_a_pipe_entries_and_pages_are_not_wrapped(monkeypatch):
    monkeypatch.setenv("COLUMNS", "80")
    assert "./mine.py --workload examples/scenarios/rejoin.yml\n" in run_command(["ab", "--help"]).out
    assert run_command(["help", "quickstart"]).out == read_topic("quickstart") + "\n"


def test_each_page_fits_a_narrow_terminal_and_keeps_its_words_and_code():
    for topic in list_topics():
        page, screen = read_topic(topic), on_narrow_terminal(["help", topic])
        code = re.compile(r"(?ms)^ *```.*?^ *```$")
        assert code.findall(screen) == code.findall(page), topic
        without_targets = re.sub(r"]\(\S+\)", "", page)
        assert set(re.findall(r"\w+", screen)) >= set(re.findall(r"\w+", without_targets)), topic
        too_wide = [line for line in code.sub("", screen).splitlines() if len(line) > 80]
        assert [line for line in too_wide if len(line.split()) > 2] == [], topic  # A link is not broken.


def test_a_page_keeps_its_lists_and_aligns_its_tables(monkeypatch, capsys):
    monkeypatch.setenv("COLUMNS", "60")
    for module in help_topics, table:
        monkeypatch.setattr(module, "on_terminal", lambda: True)
    words = "word " * 10
    help_topics.print_page(f"# Title\n\nOne\ntwo:\n* {words}\n  {words}\n1. x")
    help_topics.print_page("| a | [b](#b) |\n|---|---|\n| c\\|d | [e](../guides/plugins.md#hooks) |")
    assert capsys.readouterr().out.splitlines() == [
        "# Title",
        "",
        "One two:",
        "*" + " word" * 11,
        " " + " word" * 9,
        "1. x",
        "a    b",
        "─" * 16,
        "c|d  e (plugins)",
    ]


def test_a_link_or_a_heading_leads_to_its_topic():
    assert run_command(["help", "../reference/command-line.md#syntax"]).lines[0] == "# Command line"
    result = run_command(["help", "exit", "codes"])
    assert result.code == 2
    assert "command-line" in result.err


def test_messages_point_to_topics_and_not_to_files_of_the_repository():
    known = {"topics", *list_topics(), *FIRST_WORDS}
    for path in (path for name in ("swarmlab", "strategies", "plugins") for path in (ROOT / name).rglob("*.py")):
        source = path.read_text()
        assert set(re.findall(r"swarmlab help ([a-z-]+)", source)) <= known, path
        if PAGE_PATH.search(source):
            nodes = list(ast.walk(ast.parse(source)))
            docstrings = {node.value for node in nodes if isinstance(node, ast.Expr)}
            strings = [str(node.value) for node in nodes if isinstance(node, ast.Constant) and node not in docstrings]
            assert not list(filter(PAGE_PATH.search, strings)), path
