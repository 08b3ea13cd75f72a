"""Each file that a user gets is written by `swarmlab.framework.output_files`."""

import ast
import re
from pathlib import Path

import pytest

ROOT = Path(__file__).resolve().parent.parent
#: Code that writes in another way, and the reason.
EXCEPTIONS = {
    "swarmlab/framework/output_files.py": "the writer",
    "swarmlab/framework/compressed_files.py": "wraps open files",
    "swarmlab/framework/process/": "settings and logs of child processes",
    "swarmlab/edges/": "state, logs, and recordings, which grow in place",
    "swarmlab/own_cluster/": "state, and files of tasks",
    "swarmlab/cli/completion/names.py": "state",
    "swarmlab/cli/swarm/background.py": "a daemon's log",
    "swarmlab/cli/laboratory/demo/idle.py": "an archive in memory",
    "swarmlab/laboratory/experiment/execution/candidate_process.py": "a file in memory",
    "swarmlab/laboratory/experiment/execution/output_paths.py": "opens a file, and writes nothing",
    "swarmlab/laboratory/experiment/execution/run_store.py": "a cache with checksums",
    "swarmlab/laboratory/experiment/execution/versions.py": "a cache",
    "swarmlab/laboratory/experiment/period_tables.py": "temporary files",
    "swarmlab/studies/bench/": "temporary files",
    "swarmlab/studies/reproduce/roadef_runs.py": "a lock file",
    "swarmlab/studies/strategy_search/held_out.py": "a key whose size is checked",
    "swarmlab/studies/strategy_search/templates/": "the user's own scripts",
    "plugins/decisions.py": "grows in place",
}
WRITES = re.compile(
    r".*\.(write_text|write_bytes|to_csv|to_parquet|tofile|copy_into|move_into)\(.*"
    r"|shutil\.(copy|copy2|copyfile|copytree|move)\(.*"
    r"|(np|numpy)\.save\w*\(.*"
    r"|.*\.savefig\((?!picture\b).*"
    r"|os\.open\(.*O_CREAT.*"
    r"|(.*\.)?(open|fdopen|FileIO|ZipFile|GzipFile)\((.*[ =])?'([wax][bt+]*|rb?\+b?|w:\w*)'.*"
    r"|replace_atomically\(.*"
)
#: Parsing each module would take too long for a quick test.
CANDIDATES = re.compile(r"write_(text|bytes)|to_csv|to_parquet|tofile|_into\(|shutil|\.save|open\(|File|replace_atom")


def list_writes(source):
    if not CANDIDATES.search(source):
        return []
    calls = (node for node in ast.walk(ast.parse(source)) if isinstance(node, ast.Call))
    named = (call for call in calls if CANDIDATES.search(source.splitlines()[call.func.end_lineno - 1]))
    return [text for text in map(ast.unparse, named) if WRITES.fullmatch(text)]


def test_no_module_writes_an_output_by_itself():
    found, used = [], set()
    for folder in ("swarmlab", "strategies", "plugins"):
        for path in (ROOT / folder).rglob("*.py"):
            name = path.relative_to(ROOT).as_posix()
            exception = next(filter(name.startswith, EXCEPTIONS), None)
            if exception not in used and (writes := list_writes(path.read_text())):
                if exception:
                    used.add(exception)
                else:
                    found.append((name, writes))
    assert not found, "use open_output, write_output or write_together"
    assert used == EXCEPTIONS.keys()


@pytest.mark.parametrize(
    "code",
    [
        "Path(name).write_text(text)",
        'open(name, "w")',
        'path.open("wb")',
        'gzip.open(path, mode="at")',
        "figure.savefig(path)",
        "shutil.move(log, path)",
        "os.open(path, os.O_WRONLY | os.O_CREAT)",
    ],
)
def test_the_search_finds_a_new_writer(code):
    assert list_writes(code)
