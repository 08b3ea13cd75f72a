"""The checks of queues find the faults that they are for."""

import json

import pytest
from support.command_line import run_command
from swarmlab_strategies.queues import QUEUES

from swarmlab.cli.commands import COMMANDS
from swarmlab.cli.exit_codes import Exit
from swarmlab.cli.hints import suggest_usage
from swarmlab.cli.parser import Parser
from swarmlab.testing.job_conformance import job_conformance

QUEUE = """
from pathlib import Path
from swarmlab.plugin import hookimpl

with Path(__file__).with_suffix(".loads").open("a") as file:
    LOADS = file.tell() + file.write(".")

@hookimpl
def swarmlab_schedule(turn):
    for job in {jobs}:
        turn.start(job)
"""


@pytest.fixture
def queue(tmp_path):
    """Return a function that writes a queue which starts the jobs of an expression."""

    def write(jobs):
        (tmp_path / "mine.py").write_text(QUEUE.format(jobs=jobs))
        return str(tmp_path / "mine.py")

    return write


@pytest.mark.long
@pytest.mark.parametrize("name", QUEUES)
def test_the_shipped_queues_end_each_job(name):
    assert job_conformance(name, cases=1, checks=["jobs-end"]).passed


@pytest.mark.parametrize(
    ("jobs", "check", "words", "left"),
    [
        ("sorted(turn.waiting, key=lambda job: job.requested)", "jobs-contract", "TypeError", 2),
        ("[job for job in turn.waiting if job.tasks < 8]", "jobs-end", "job 1 does not end", 1),
        ("turn.waiting[:: (-1) ** LOADS]", "jobs-deterministic", "a file or a random number", None),
        ("sorted(turn.waiting, key=lambda job: hash(job.name))", "jobs-hash-seed", "PYTHONHASHSEED", None),
    ],
)
def test_a_fault_is_found_with_the_fewest_jobs(queue, jobs, check, words, left):
    [result] = job_conformance(queue(jobs), cases=0, checks=[check]).results
    assert words in result.broken
    assert left is None or result.case.count("job ") == left


def test_the_command_takes_a_queue_as_argument_or_flag(queue):
    file = queue("[1 / 0]")
    for words in ([file], ["--queue", file], ["binpack", "--queue", file]):
        done = run_command(["plugin", "check", *words, "--cases", "0", "-o", "json"])
        report = json.loads(done.out)
        assert (done.code, report["queue"]) == (Exit.ERROR, file)
        assert "ZeroDivisionError" in report["results"][0]["broken"]
    assert report["strategy"] == "binpack"
    assert "is a queue, and this command has no jobs" in run_command(["plugin", "trace", file]).err
    assert "nothing to check" in run_command(["plugin", "check"]).err


def test_each_command_for_experiments_takes_a_queue_or_says_why_not():
    for command in COMMANDS:
        parser = Parser(command.words, "")
        command.declare(parser)
        takes_strategy = {"--strategy", "--strategies", "--baseline"} & set(parser.flags())
        if parser.refuses_repetitions and takes_strategy and command.words not in ("record", "replay"):
            assert "--queue" in parser.flags() or "has no jobs" in suggest_usage(command.words, "--queue", ())
    assert "has no jobs for a queue" in run_command(["bench", "scheduler", "--queue", "easy"]).err
