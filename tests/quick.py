"""Run the tests nearest to the changed files, in less than 30 seconds, and ruff on these files.

    make quick [SINCE=COMMIT]

Changed are the files that differ from COMMIT, and new files that git does not ignore. By default, COMMIT is where this
branch left its upstream branch, or else `main`; on `main`, it is the commit before the last.

Tests are near to a file if they are named after it, or if few imports lead from them to it. For strategies, plugins and
files that are not Python, the tests count that contain the name. Of equally near tests, those in the folder of the same
name come first, and then the fastest. What is left for `make test` is listed.
"""

import re
import subprocess
import sys
from collections import defaultdict, deque
from collections.abc import Iterable, Iterator
from pathlib import Path

import pytest
from durations import read_durations

ROOT = Path(__file__).resolve().parent.parent
#: Seconds from the start of the first test to that of the last one.
SECONDS = 15
#: Seconds of the chosen tests, by their known durations.
BUDGET = 20
#: Seconds for the import of a test file with its quick tests.
FILE_SECONDS = 0.4
RUFF = (["check", "--force-exclude"], ["format", "--check", "--force-exclude"])
#: {folder: package that it is installed as}
PACKAGES = {"swarmlab": "swarmlab", "strategies": "swarmlab_strategies", "plugins": "swarmlab_plugins"}
IMPORT = re.compile(r"^[ \t]*(?:from[ \t]+([\w.]+)[ \t]+import[ \t]+(\([^)]*\)|.+)|import[ \t]+(.+))", re.MULTILINE)
#: A name that a module defines for others.
DEFINITION = re.compile(r"^(?:(?:async )?def |class )?([A-Za-z]\w*)(?=[ :(=\[])", re.MULTILINE)
#: (name, name after `as`)
ALIAS = re.compile(r"([\w.]+)(?: as (\w+))?")
#: The name of a strategy or plugin.
NAME = re.compile(r'^    name(?:: \S+)? = "([\w-]+)"', re.MULTILINE)


def git(*words: str) -> str:
    """Return the output of a git command, or '' if it fails."""
    command = ["git", "-C", str(ROOT), *words]
    return subprocess.run(command, capture_output=True, text=True, check=False).stdout.strip()


def changed_files(since: str = "") -> list[str]:
    """Return the files that were changed or added since a commit."""
    if not since:
        bases = (git("merge-base", "HEAD", branch) for branch in ("@{upstream}", "origin/HEAD", "main"))
        since = next(filter(None, bases), "HEAD")
        if since == git("rev-parse", "HEAD") == git("rev-parse", "main"):
            since = "HEAD~1"
    known = git("diff", "--name-only", "--diff-filter=d", since)
    return sorted({*known.splitlines(), *git("ls-files", "--others", "--exclude-standard").splitlines()})


class ImportGraph:
    """Which file uses which. Names that a package exports lead to the module that defines them."""

    def __init__(self) -> None:
        self.texts = {
            path.relative_to(ROOT).as_posix(): path.read_text()
            for folder in (*PACKAGES, "tests")
            for path in (ROOT / folder).rglob("*.py")
            if not path.name.endswith("_pb2.py")
        }
        self._files = {module_name(file): file for file in self.texts}
        #: {package: {name: (file, name there)}}
        self._exports = {file: dict(self._imports(file)) for file in self.texts if file.endswith("/__init__.py")}
        #: {file: files that import it}
        self.importers: dict[str, set[str]] = defaultdict(set)
        for file in self.texts:
            for _, (imported, name) in self._imports(file):
                self.importers[self._definition(imported, name)].add(file)

    def _imports(self, file: str) -> Iterator[tuple[str, tuple[str, str]]]:
        """Return (name here, (file, name there)) of each import of our files. The name of a whole module is ''."""
        folder = file.rpartition("/")[0].replace("/", ".")
        for module, names, modules in IMPORT.findall(self.texts[file]):
            if names == "*":
                there = self._find(module, folder)
                yield from ((name, (there, name)) for name in DEFINITION.findall(self.texts[there]))
            for original, local in ALIAS.findall(names or modules):
                if whole := self._find(f"{module}.{original}" if module else original, folder):
                    yield local or original, (whole, "")
                elif module and (there := self._find(module, folder)):
                    yield local or original, (there, original)

    def _find(self, module: str, folder: str) -> str:
        """Return the file of a module, or ''. Tests also import modules of their own folder and of `tests`."""
        names = (f"{folder}.{module}", module, f"tests.{module}")
        return next((self._files[name] for name in names if name in self._files), "")

    def _definition(self, file: str, name: str) -> str:
        """Return the file that defines a name, following the exports of packages."""
        while name in self._exports.get(file, ()):
            file, name = self._exports[file][name]
        return file

    def distances(self, changed: list[str]) -> dict[str, int]:
        """Return {test file: number of steps between it and a changed file}. Its own tests are nearest."""
        found = dict.fromkeys(changed, 0)
        queue = deque(changed)
        while queue:
            file = queue.popleft()
            # All that use a package import its __init__.py, but few of them what it imports from this file.
            if found[file] and file.endswith("/__init__.py"):
                continue
            near = self.importers[file] | (self._mentions(file) if found[file] == 0 else set())
            for other in near - found.keys():
                found[other] = found[file] + 1
                queue.append(other)
        stems = {Path(file).stem.strip("_") for file in changed}
        return {
            file: 0 if any(stem in Path(file).stem for stem in stems) else distance
            for file, distance in found.items()
            if Path(file).name.startswith("test_")
        }

    def _mentions(self, file: str) -> set[str]:
        """Return the tests with the name of a file in them, for files that tests do not import."""
        path = Path(file)
        if path.parts[0] in ("strategies", "plugins"):
            names = [path.stem, *NAME.findall(self.texts.get(file, ""))]
        elif path.suffix == ".py":
            return set()
        else:
            names = [path.name]
        tests = {test: text for test, text in self.texts.items() if test.startswith("tests/")}
        for wanted in (names, [path.parent.name]):
            word = re.compile("|".join(rf"""["' /]{re.escape(name)}["']""" for name in wanted))
            if found := {test for test, text in tests.items() if word.search(text)}:
                return found
        return set()


def module_name(file: str) -> str:
    """Return the name under which a file is imported."""
    folder, _, rest = file.removesuffix(".py").partition("/")
    return f"{PACKAGES.get(folder, folder)}.{rest.replace('/', '.')}".removesuffix(".__init__").removesuffix("__init__")


def folder_of_tests(file: str) -> str:
    """Return the folder with the tests of a file."""
    folder = file.rpartition("/")[0]
    return folder if folder.startswith("tests") else f"tests/{folder.removeprefix('swarmlab/')}"


def choose(distances: dict[str, int], changed: list[str]) -> tuple[list[str], list[str]]:
    """Return (test files, slow tests in them to leave out), the nearest and fastest first, as many as fit."""
    slow: dict[str, dict[str, float]] = defaultdict(dict)
    for test, seconds in read_durations().items():
        slow[test.partition("::")[0]][test] = seconds
    own = {folder_of_tests(file) for file in changed}

    def rank(file: str) -> tuple[object, ...]:
        return distances[file], file.rpartition("/")[0] not in own, sum(slow[file].values()), file

    left, files, without = BUDGET, [], []
    for file in sorted(distances, key=rank):
        if left < FILE_SECONDS:
            break
        files.append(file)
        left -= FILE_SECONDS
        for test, seconds in sorted(slow[file].items(), key=lambda pair: pair[1]):
            if seconds <= left / 4:
                left -= seconds
            else:
                without.append(test)
    return files, without


def print_files(title: str, files: Iterable[str]) -> None:
    """Print the names of test files, one line for each folder."""
    folders: dict[str, list[str]] = defaultdict(list)
    for file in sorted(files):
        folder, _, name = file.rpartition("/")
        folders[folder].append(name.removeprefix("test_").removesuffix(".py"))
    print(f"{title}:", *(f"  {folder}: {' '.join(names)}" for folder, names in folders.items()), sep="\n")


def main(words: list[str]) -> int:
    """Run ruff and the tests. Return the exit code."""
    changed = changed_files(*words)
    if not changed:
        print("quick: nothing has changed")
        return 0
    distances = ImportGraph().distances(changed)
    files, without = choose(distances, changed)
    python = [sys.executable, "-m"]
    sources = [file for file in changed if file.endswith(".py")]
    checks = [subprocess.Popen([*python, "ruff", *check, *sources]) for check in RUFF if sources]
    status = 0
    if files:
        options = ["-q", "-m", "not docker and not long", "--seconds", str(SECONDS), "--timeout", "20"]
        leave = [f"--deselect={test}" for test in without]
        status = subprocess.run([*python, "pytest", *options, *leave, *files], check=False).returncode
        if status == pytest.ExitCode.NO_TESTS_COLLECTED:
            status = 0
    print_files(f"{len(changed)} changed files. The nearest test files", files)
    print_files("Left to the other targets, with the slow tests of the others", distances.keys() - files)
    status = max([status, *(check.wait() for check in checks)])
    print(f"\nquick: {'FAILED; the output of pytest and ruff is above the lists' if status else 'passed'}")
    return status


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
