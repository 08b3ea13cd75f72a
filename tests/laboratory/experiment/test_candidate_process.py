"""Files that `ab` and `sim run` load keep their rights, but cannot touch the measuring process, and always end."""

import os
import subprocess
import sys
from pathlib import Path

import pytest
from msgspec.structs import replace
from support.command_line import run_command

from swarmlab.api import MILLISECOND, Duration, PluginError
from swarmlab.laboratory.experiment.runs import Run, RunResult
from swarmlab.laboratory.experiment.simulate import simulate
from swarmlab.plugin_host.calls.circuit_breaker import LimitExceeded
from swarmlab.studies.bench import polling

STRATEGY = """
import os, subprocess, time
from pathlib import Path
from swarmlab.plugin import Strategy


class Mine(Strategy):
    name = "mine"

    def place(self, groups, view):
        {act}
        return super().place(groups, view)
"""
SETTING = Run(workload="poisson:rate=1/s,tasks=4", cluster="3x4cpu/8GiB", strategy="")


def run(folder: Path, act: str, **limits: Duration) -> RunResult:
    """Run a strategy that does something before each decision."""
    file = folder / "mine.py"
    file.write_text(STRATEGY.format(act=act))
    setting = SETTING
    return simulate(replace(setting, strategy=str(file), limits=replace(setting.limits, **limits)))


def test_it_may_write_files_and_start_programs(tmp_path: Path) -> None:
    (tmp_path / "logs").mkdir()
    act = f'subprocess.run(["touch", "{tmp_path}/log"], check=True); os.rename("{tmp_path}/log", "{tmp_path}/logs/1")'
    assert run(tmp_path, act).metrics["unplaced"] == 0
    assert (tmp_path / "logs/1").exists()


def test_it_may_call_functions_in_another_process(tmp_path: Path) -> None:
    (tmp_path / "solver.py").write_text("def double(number): return 2 * number")
    call = f'FunctionProcess(Path("{tmp_path}/solver.py"), "double").call(4)'
    assert run(tmp_path, f"from swarmlab.plugin import FunctionProcess; assert {call} == 8").metrics["unplaced"] == 0


def test_what_it_started_ends_with_it(tmp_path: Path) -> None:
    """The program runs longer than the strategy may, and cannot leave the group of its processes."""
    act = (
        f'child = subprocess.Popen(["sleep", "600"]); Path("{tmp_path}/child").write_text(str(child.pid)); child.wait()'
    )
    with pytest.raises(
        LimitExceeded, match=r"mine: place: took longer than 0.5 s and was ended \(.*\); at .* 1 task waited"
    ):
        run(tmp_path, act, decision=Duration(500 * MILLISECOND))
    child = Path(f"/proc/{(tmp_path / 'child').read_text()}/stat")
    polling.wait_until(lambda: not child.exists() or child.read_text().split()[2] == "Z", "it has ended", 10)
    with pytest.raises(PluginError, match="PermissionError"):
        run(tmp_path, 'subprocess.run(["true"], start_new_session=True)')


def test_the_measuring_process_is_out_of_reach(tmp_path: Path) -> None:
    """This test is the measuring process: its memory cannot be read, and it gets no signal."""
    with pytest.raises(PluginError, match=r"PermissionError: .*/mem"):
        run(tmp_path, f'open("/proc/{os.getpid()}/mem", "rb")')
    with pytest.raises(PluginError, match="PermissionError"):
        run(tmp_path, f"os.kill({os.getpid()}, 0)")


def test_ab_reports_a_slow_strategy_once(tmp_path: Path) -> None:
    (tmp_path / "mine.py").write_text(STRATEGY.format(act="time.sleep(600)"))
    workload = [f"--workload={SETTING.workload}", f"--cluster={SETTING.cluster}"]
    done = run_command(
        ["ab", f"--candidate={tmp_path}/mine.py", *workload, "--decision-timeout=300ms", "--jobs=1", "-q"]
    )
    assert done.code == 7
    assert done.err.count("Failed: mine at seed 1: mine: place: took longer than 0.3 s and was ended") == 1
    assert "seed 2" not in done.err


def test_a_system_without_landlock_refuses_confined_runs_alone(tmp_path: Path) -> None:
    """Some containers forbid these system calls, as this program does to itself."""
    (tmp_path / "mine.py").write_text(STRATEGY.format(act="pass"))
    program = f"""
import errno
from msgspec.structs import replace
from swarmlab.plugin_host.processes.linux_sandbox import ALLOW, FAIL, PROCESSORS, CallRule, filter_calls
from swarmlab.laboratory.experiment.execution.backends import RunJob, run_job
from swarmlab.laboratory.experiment.runs import CandidateLimits, Run
for _, numbers in PROCESSORS.values():
    numbers["landlock_create_ruleset"] = 444
filter_calls([CallRule("landlock_create_ruleset", FAIL | errno.EPERM)], ALLOW)
run = Run(workload="{SETTING.workload}", cluster="{SETTING.cluster}", strategy="{tmp_path}/mine.py")
print(run_job(RunJob(arm="", run=run)).done)
print(run_job(RunJob(arm="", run=replace(run, limits=CandidateLimits(confined=True)))).error)
"""
    done = subprocess.run([sys.executable, "-c", program], capture_output=True, text=True, check=False)
    unconfined, confined = done.stdout.splitlines()
    assert unconfined == "1.0"
    assert confined.startswith(
        "a confined process needs Landlock (Linux 5.13 or later; a container may forbid it), which"
    )
