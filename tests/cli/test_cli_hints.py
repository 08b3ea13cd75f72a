"""Habits from other tools work, or their error names the right command."""

import re
import shlex
from functools import cache
from pathlib import Path

import pytest
from support.command_line import run_command

from swarmlab.cli.commands import BY_WORDS, GROUPS, Command
from swarmlab.cli.hints import HINTS, _to_text, find_misspelled
from swarmlab.cli.main import build_call
from swarmlab.cli.parser import Parser

EXAMPLES = Path(__file__).parents[2] / "examples"
GUESSES = {
    "get nodes": "'swarmlab node ls'",
    "kubectl get pods -A": "'swarmlab service ps SERVICE'",
    "describe node/w1": "'swarmlab node inspect NAME'",
    "service delete web": "'swarmlab service rm NAME'",
    "apply -f stack.yml": "'swarmlab stack deploy -c FILE NAME'",
    "apply -f stack.yml --dry-run=client": "'swarmlab plan deploy FILE'",
    "docker service ls": "'swarmlab service ls'",
    "describe optimal": "use 'swarmlab strategy show NAME'",
    "describe kube": "or 'swarmlab strategy show NAME'",
    "hooks": "'swarmlab help plugin-api'",
    "run --nodes 5 --tasks 50": "'swarmlab sim run --cluster ",
    "compose down": "'swarmlab stack rm NAME'",
    "rollout undo deployment/web": "'swarmlab service rollback SERVICE'",
    "sbatch job.sh": "--mode replicated-job",
    "delete deployment worker": "'swarmlab service rm NAME'",
    "delete secret app": "'swarmlab secret rm NAME'",
    "rm worker": "'swarmlab service rm SERVICE'",
    "logs worker": "'swarmlab service logs SERVICE'",
    "docker run nginx": "'swarmlab service create ",
    "delete node w1 --dry-run": "'swarmlab plan fail-node NODE'",
    "docker service rm web --dry-run": "'swarmlab help plan'",
    "rebalance run --dry-run": "use 'swarmlab rebalance plan'",
    "sim sweep": "'swarmlab ab --candidate NAME --sweep ",
    "compose -f x.yml down": "'swarmlab stack rm NAME'",
    "get -o wide nodes": "'swarmlab node ls'",
    "rebalnce --dry-run": '"rebalance"',
    "docker service scale web=3 --dry-run": "'swarmlab plan scale SERVICE=N'",
    "sim run --sc x": '"--scenario"',
    "sim run --plugin-directory x": '"--plugin"',
    "viol": '"violations"',
    "xyzzy": "the commands are: ab, ",
    "node --fly": "the subcommands are: ls, ",
    "service ps": "'swarmlab service ls'",
    "service ps -ojson": "are required",
    "--plain status": "unknown flag --plain",
    "--stack status --fly": "See 'swarmlab --help'",
    "stats": "'swarmlab top'",
    "node top": "'swarmlab top'",
    "top nodes": "'swarmlab top'",
    "service ls --watch": "'swarmlab top'",
    "events --watch": "use --follow",
    "rebalance --dry-run": "'swarmlab rebalance plan'",
    "rebalance apply --dry-run": "'swarmlab rebalance plan'",
    "node drain --dry-run": "'swarmlab plan drain NODE'",
    "ab spread binpack": "--baseline NAME --candidate NAME",
    "ab --candidate binpack --junitxml=x": "use --junit",
    "ab --candidate binpack --json": "-o json",
    "service create --memory 1g nginx": '"--reserve-memory"',
    "sim run -o out": "--output saves",
    "sim run --workload a.yml b.yml": "quoted glob",
    "-o json node ls": "'swarmlab node ls -o json'",
    "--strategy rebalance --wrokers 2": '"--workers"',
    "node fly": "the subcommands are: ls, ",
    "status --fly": "flags: --socket, ",
    "replay a b": "swarmlab replay today.rec",
}


@pytest.fixture(autouse=True)
def _nothing_runs(monkeypatch):
    monkeypatch.setattr(Command, "function", lambda command: pytest.fail(f"{command.words} was run"))


@cache
def flags_of(words):
    parser = Parser(words, "")
    BY_WORDS[words].declare(parser)
    return parser.flags()


@pytest.mark.parametrize("line", GUESSES)
def test_a_guess_names_the_right_command(line):
    result = run_command(line.split())
    assert result.code == 2
    assert GUESSES[line] in result.err


def test_each_hinted_command_parses_and_each_hinted_flag_exists():
    for hint in HINTS:
        commands = [words for words in (*BY_WORDS, *GROUPS) if re.fullmatch(hint.after, words)]
        assert commands or not hint.after, hint
        if all(word.startswith("-") for word in hint.advice.split()):
            known = {flag for words in commands if words in BY_WORDS for flag in flags_of(words)}
            assert {word.partition("=")[0] for word in hint.advice.split()} <= known, hint
            continue
        for line in re.findall("'swarmlab (.*?)'", _to_text(hint.advice)):
            words = shlex.split(re.sub(r"\bN\b", "1", line))
            if words[0] in ("help", "--version"):
                assert run_command(words).code == 0, line
            else:
                build_call(words)


def test_no_command_runs_with_dry_run():
    for words in BY_WORDS.keys() - {"completion", "swarm join-token"}:  # These two reject the argument first.
        assert "unknown flag --dry-run; " in run_command([*words.split(), "--dry-run", "x"]).err, words


def test_dry_run_after_an_image_belongs_to_the_container(capsys):
    assert build_call(["service", "create", "certbot", "renew", "--dry-run"]).options.arguments[-1] == "--dry-run"
    assert "is passed to the container" in capsys.readouterr().err


def test_help_runs_nothing():
    assert run_command(["help", "service", "create", "nginx"]).out.startswith("usage: swarmlab service create")


@pytest.mark.parametrize("word", ["top", "run", "get", "stats", "state", "lock", "reset", "undrain", "remove"])
def test_spelling_leads_to_no_unrelated_change(word):
    assert not find_misspelled(word, ["stop", "rm", "set", "start", "unlock", "resume", "drain", "demote"])


def test_json_is_short_for_the_format():
    assert build_call(["service", "ls", "--json"]).options.output == "json"
    assert build_call(["service", "ls"]).options.output == "table"


@pytest.mark.parametrize(
    ("source", "flag"),
    [(EXAMPLES / "scenarios/rejoin.yml", "scenario"), (EXAMPLES / "web.yml", "workload"), ("poisson", "workload")],
)
def test_sim_run_takes_a_positional_workload(source, flag):
    assert getattr(build_call(["sim", "run", str(source)]).options, flag) == str(source)


@pytest.mark.parametrize("words", ["sim run", "reproduce queues", "reproduce roadef", "bench roadef"])
def test_an_output_path_that_looks_like_a_format_has_a_note(words, capsys):
    build_call([*words.split(), "--output", "./json"])
    assert not capsys.readouterr().err
    build_call([*words.split(), "--output", "json"])
    assert capsys.readouterr().err.count("use -o json") == 1
