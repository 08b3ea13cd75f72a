"""The advice for untested code names only a workload that all arms can run."""

import json
from pathlib import Path

import pytest
from support.command_line import run_command

HOOK = "from swarmlab.plugin import hookimpl\n@hookimpl\ndef swarmlab_{}\n"


@pytest.mark.parametrize(
    ("hook", "advice"),
    [
        ("start_delay(start): return 1", "pass a trace or generator"),
        ("speed(job): return 1", "pass a trace or generator"),
        ("power(): return None", "pass a trace or generator"),
        ("measure(cluster): return {'one': 1}", "run its scenario"),
    ],
)
def test_a_shared_plugin_that_scenarios_refuse_rules_out_the_scenario(hook, advice, tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    Path("shared.py").write_text(HOOK.format(hook))
    Path("mine.py").write_text(HOOK.format("filter(node): return True"))
    Path("mine.yml").write_text("nodes: [{name: a}]\nuntil: 10s")
    inputs = "--workload poisson:tasks=3 --cluster 2x4cpu/8GiB@boot_time=1m"
    plugins = "--plugin ./shared.py --candidate-plugin ./mine.py"
    done = run_command(f"ab -q -o json --jobs 1 --seeds 1 --skip-estimates {inputs} {plugins}".split())
    assert done.out, done.err
    [comparison] = json.loads(done.out)["comparisons"]
    assert advice in comparison["next_step"]
