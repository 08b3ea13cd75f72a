"""Reads the commands of the manual, and runs them as a reader would type them."""

import json
import os
import re
import shlex
import shutil
import signal
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path
from typing import NamedTuple, Self

import pytest
from support.command_line import SWARMLAB, run_command
from support.waiting import PATIENCE_SECONDS, wait_until, with_timeout_flag

ROOT = Path(__file__).resolve().parents[2]
#: The pages that describe this release. Those in `docs/changelogs` name commands and settings of earlier ones.
PAGES = [ROOT / "README.md", *sorted(page for page in ROOT.glob("docs/**/*.md") if page.parent.name != "changelogs")]
#: Second word of a `sh` block whose commands need hosts of their own. test_own_cluster.py types those of its pages.
ON_HOSTS = {"another-machine", "root"}
#: Second word of a `sh` block whose commands `Reader` cannot run.
NOT_RUN = {"minutes", "registry", *ON_HOSTS}
#: Second word of a block whose commands need a Kubernetes control plane.
KUBERNETES = "kubernetes"
#: {command: further arguments}. The samples of the manual are simple, so a few random clusters show their faults.
FEWER_CASES = {("plugin", "check"): ("--cases", "3")}
#: Marks a block that follows a `sh` block, and shows what its last command prints.
OUTPUT = "text output"
_HEADING_OR_BLOCK = re.compile(
    r"^#+ (?P<heading>[^\n]+)$|^```(?P<info>[^\n]*)\n(?P<body>.*?)^```$"
    rf"(?:\n+```{OUTPUT}\n(?P<output>.*?)^```$)?",
    re.MULTILINE | re.DOTALL,
)


class DocCommand(NamedTuple):
    """One command of a page."""

    text: str
    #: Why a test cannot run it, or `KUBERNETES`. Empty: it needs nothing.
    reason: str = ""
    exit_code: int = 0
    #: The nearest heading above it.
    heading: str = ""
    #: The output that the page shows, if any.
    output: str = ""

    def check_output(self, printed: str) -> None:
        """Compare the shown output with the real one. A page may wrap lines, and write `...` for omitted ones."""
        if not self.output:
            return
        # A busy machine adds lines of progress.
        printed = re.sub(r"(?m)^.*: \d+ % after \d+ min.*\n", "", printed)
        parts = [r"\s+".join(map(re.escape, part.split())) for part in re.split(r"(?m)^\.\.\.$", self.output)]
        pattern = ".*".join(rf"^\s*{part}\s*$" if part else "" for part in parts)
        assert re.fullmatch(pattern, printed, re.MULTILINE | re.DOTALL), (
            f"{self.text} printed:\n{printed}\nThe page shows:\n{self.output}"
        )


class DocFile(NamedTuple):
    """A file that the page shows, for the commands after it."""

    name: str
    text: str
    heading: str = ""


def read_page(path: Path) -> Iterator[DocCommand | DocFile]:
    """Return the commands and files of a page in their order."""
    heading = ""
    for block in _HEADING_OR_BLOCK.finditer(path.read_text()):
        if block["heading"]:
            heading = block["heading"]
            continue
        language, _, name = block["info"].partition(" ")
        has_output = block["output"] or block["info"] == OUTPUT
        is_run = language == "sh" and name not in NOT_RUN
        assert is_run or not has_output, f"{path.name}, '{heading}': '```{OUTPUT}' must follow commands that are run"
        if language != "sh":
            if name:
                yield DocFile(name, block["body"], heading)
            continue
        marks = sorted((KUBERNETES, *NOT_RUN))
        assert name in {"", *marks}, f"{path.name}: '```sh {name}', wanted one of {marks} after sh"
        commands = []
        for line in block["body"].replace("\\\n", "").splitlines():
            text, _, comment = line.partition("  #")
            code = re.search(r"exit code (\d+)", comment)
            if text.strip():
                commands.append(DocCommand(text.strip(), name, int(code[1]) if code else 0, heading))
        yield from commands[:-1]
        yield commands[-1]._replace(output=block["output"] or "")


#: Address of a cluster's page and metrics, if its port is free.
USUAL_PAGE = "http://127.0.0.1:9377"


class Reader:
    """Types the commands of one page, in a folder that has the examples of the project.

    A command that runs a cluster in the foreground stays in the background until the next one, or the end.
    """

    def __init__(self, folder: Path, patch: pytest.MonkeyPatch) -> None:
        self._folder = folder
        self._cluster: subprocess.Popen[bytes] | None = None
        patch.chdir(folder)
        assert run_command(["demo", "examples"]).code == 0
        shutil.copytree(ROOT / "strategies/rebalance", folder / "strategies/rebalance", dirs_exist_ok=True)
        patch.setenv("HOME", str(folder))
        patch.setenv("PATH", f"{Path(sys.executable).parent}{os.pathsep}{os.environ['PATH']}")
        patch.setenv("SWARMLAB_SOCKET", str(folder / "s"))
        (folder / ".gitconfig").write_text("[user]\nname = Reader\nemail = reader@example.org\n")
        # Without an Engine, so that no image is needed.
        patch.setenv("DOCKER_HOST", f"unix://{folder}/no-engine")
        # Simulations run in this process, which has the imports that others would need.
        patch.setattr("os.cpu_count", lambda: 1)

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.stop_cluster()

    def do(self, step: DocCommand | DocFile) -> None:
        """Write the file, or run the command and compare its exit code and its output."""
        if isinstance(step, DocFile):
            (self._folder / step.name).write_text(step.text)
        else:
            step.check_output(self._run(step))

    def _run(self, step: DocCommand) -> str:
        """Return the output of a command; that of one which stays in the background is empty."""
        if step.text == "make run":
            recipe = subprocess.run(["make", "-sn", "run"], cwd=ROOT, capture_output=True, text=True, check=True).stdout
            program, *flags = shlex.split(recipe.splitlines()[-1])
            assert program == ".venv/bin/swarmlab"
            self.start_cluster(flags)
        elif step.text == "swarmlab" or step.text.startswith("swarmlab --"):
            self.start_cluster(shlex.split(step.text)[1:])
        elif step.text.startswith("swarmlab attach --kube"):
            self.attach(shlex.split(step.text)[1:])
        elif step.text.startswith("swarmlab "):
            words = with_timeout_flag(shlex.split(step.text)[1:])
            result = run_command([*words, *FEWER_CASES.get(tuple(words[:2]), ())])
            assert result.code == step.exit_code, f"{step.text}: exit code {result.code}\n{result.out}{result.err}"
            return result.out + result.err
        else:
            text = step.text
            if text.startswith("curl ") and shutil.which("curl") is None:
                pytest.skip("no curl: the rest of this page was not typed")
            if USUAL_PAGE in text:  # The cluster of another test may have that port.
                [own] = re.findall(r"page: +(http://[^/]+)", run_command(["status"]).out)
                text = text.replace(USUAL_PAGE, own)
            result = subprocess.run(text, shell=True, capture_output=True, text=True, timeout=PATIENCE_SECONDS)
            assert result.returncode == step.exit_code, (
                f"{step.text}: {result.returncode}\n{result.stdout}{result.stderr}"
            )
            return result.stdout + result.stderr
        return ""

    def start_cluster(self, flags: list[str]) -> None:
        """Run a cluster in the background, and wait until all its workers are ready."""
        cluster, log = self._start(flags)
        workers = int(flags[flags.index("--workers") + 1]) if "--workers" in flags else 4

        def is_ready() -> bool:
            assert cluster.poll() is None, f"the cluster ended:\n{log.read_text()}"
            found = run_command(["node", "ls", "--filter", "role=worker", "-o", "json"])
            states = [node["status"]["state"] for node in json.loads(found.out)] if found.code == 0 else []
            return states == ["ready"] * workers

        wait_until(is_ready, log.read_text, 0.1)

    def attach(self, words: list[str]) -> None:
        """Run `attach` in the background, and wait until it has read the cluster."""
        process, log = self._start(words)
        wait_until(lambda: "attached to" in log.read_text() or process.poll() is not None, log.read_text, 0.1)
        assert process.poll() is None, log.read_text()

    def _start(self, words: list[str]) -> tuple[subprocess.Popen[bytes], Path]:
        self.stop_cluster()
        log = self._folder / "cluster.log"
        with log.open("wb") as file:
            self._cluster = subprocess.Popen([*SWARMLAB, *words], stdout=file, stderr=file)
        return self._cluster, log

    def stop_cluster(self) -> None:
        """Stop the cluster as Ctrl-C does."""
        if self._cluster is not None and self._cluster.poll() is None:
            self._cluster.send_signal(signal.SIGINT)
            assert self._cluster.wait(PATIENCE_SECONDS) in (0, 130)
