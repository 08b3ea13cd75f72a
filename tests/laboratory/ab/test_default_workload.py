"""Without any flag, the A/B test of an ordinary plugin has a verdict."""

import pytest
from support.command_line import run_command


@pytest.mark.slow
@pytest.mark.parametrize(
    ("hook", "verdict"),
    [
        ("score(task, node): return -node.count(task.service), -len(node.tasks)", "better"),
        pytest.param("filter(task, node): return node.free_cpus - task.cpus >= 0.5", "same", marks=pytest.mark.long),
        pytest.param("filter(task, node): return node.free_cpus - task.cpus >= 2", "worse", marks=pytest.mark.long),
    ],
    ids=["gain", "small reserve", "waste"],
)
def test_the_default_test_decides(hook, verdict, tmp_path):
    plugin = tmp_path / "mine.py"
    plugin.write_text(f"from swarmlab.plugin import hookimpl\n@hookimpl\ndef swarmlab_{hook}\n")
    assert f"\nverdict: {verdict} " in run_command(["ab", f"--candidate-plugin={plugin}", "--quiet"]).out
