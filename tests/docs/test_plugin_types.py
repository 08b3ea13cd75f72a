"""The plugins of the manual pass `mypy --strict` once their arguments are annotated, and its unit tests pass."""

import ast
import re
import subprocess
import sys
from pathlib import Path

import pytest

ROOT = Path(__file__).parents[2]
TYPES = {
    "task": "p.TaskView",
    "node": "p.NodeView",
    "service": "p.ServiceView",
    "cluster": "p.PlainCluster",
    "group": "p.Group",
    "groups": "t.Sequence[p.Group]",
    "nodes": "p.NodeTable",
    "view": "p.ClusterView",
    "trigger": "p.Trigger",
    "turn": "p.Turn",
    "contents": "p.NodeContents",
    "power": "p.NodePower",
}
WORDS = """
def check(task, node):
    return node.role == "manager", node.availability in ("drain", "pause"), task.state == "running", node == "w1"
def read_service(task, view):
    return task.service.replicas, task.service.full_name, view.services[task.service]
"""


def annotate(source):
    tree = ast.parse(f"import typing as t\nimport swarmlab.plugin as p\n{source}")
    for function in (each for each in ast.walk(tree) if isinstance(each, ast.FunctionDef)):
        arguments = {each.arg: each for each in function.args.args if each.arg != "self"}
        types = TYPES | ({"nodes": "list[p.NodeView]"} if "task" in arguments else {})
        function.returns = function.returns or ast.Name("None" if function.name == "__init__" else "t.Any")
        for name, argument in arguments.items():
            argument.annotation = argument.annotation or ast.Name(types.get(name, "t.Any"))
    return ast.unparse(tree)


@pytest.mark.slow
def test_annotated_plugins_pass_mypy_and_pytest(tmp_path):
    (tmp_path / "words.py").write_text(annotate(WORDS))
    for page in (*sorted(ROOT.glob("docs/**/*.md")), ROOT / "README.md"):
        for name, source in re.findall(r"(?ms)^```python (\w+\.py)\n(.*?)^```", page.read_text()):
            if "swarmlab.plugin" in source or "swarmlab.testing" in source:
                unique = f"{page.stem.replace('-', '_')}_{name}" if (tmp_path / name).exists() else name
                (tmp_path / unique).write_text(annotate(source))
    for command, directory in (
        (["mypy", "--strict", str(tmp_path)], ROOT),
        (["pytest", "test_night_shift.py", "test_cool_down.py"], tmp_path),
    ):
        done = subprocess.run([sys.executable, "-m", *command], cwd=directory, capture_output=True, text=True)
        assert done.returncode == 0, done.stdout + done.stderr
