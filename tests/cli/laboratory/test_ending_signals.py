"""A comparison keeps its finished seeds when a signal ends it, and refuses absurd numbers before any run."""

import json
import os
import pty
import select
import signal
import subprocess
import sys
from functools import partial

import pytest
from support.command_line import run_command

from swarmlab.laboratory.ab.trial_folder import load_runs


@pytest.mark.parametrize(("number", "jobs"), [(signal.SIGTERM, 1), (signal.SIGTERM, 2), (signal.SIGHUP, 2)])
def test_the_report_survives(tmp_path, number, jobs):
    flags = f"--candidate binpack --seeds 1100 --all-seeds --jobs {jobs} --output runs --json report.json"
    flags += " --cluster 2x4cpu/8GiB --workload poisson:tasks=5"
    terminal, output = pty.openpty()
    command = [sys.executable, "-m", "swarmlab", "ab", *flags.split()]
    target = output if number == signal.SIGHUP else subprocess.DEVNULL
    reset = partial(signal.signal, signal.SIGHUP, signal.SIG_DFL)  # Under nohup, the command would ignore it.
    with subprocess.Popen(
        command, cwd=tmp_path, stdout=target, stderr=target, start_new_session=True, preexec_fn=reset
    ) as process:
        os.close(output)
        while len(list(tmp_path.glob("runs/*/seed-*"))) < 5 and process.poll() is None:
            if select.select([terminal] * (target == output), [], [], 0.05)[0]:
                os.read(terminal, 1 << 16)
        process.send_signal(signal.SIGSTOP)  # The end of a terminal and its signal come at the same instant.
        os.close(terminal)
        os.killpg(process.pid, number)
        process.send_signal(signal.SIGCONT)
    assert process.returncode == 130
    assert json.loads((tmp_path / "report.json").read_text())["interrupted"]
    assert len(list(load_runs(tmp_path / "runs"))) >= 4


@pytest.mark.parametrize("flag", ["--seeds=5001", "--windows=99999999", "--jobs=9999999999", "--confidence=100"])
def test_absurd_numbers_are_refused(flag):
    code, _, error = run_command(["ab", "--candidate", "binpack", flag])
    assert (code, flag.partition("=")[0] in error) == (2, True)
