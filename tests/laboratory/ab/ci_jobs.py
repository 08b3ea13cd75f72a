"""Plays the job of a CI template on a local repository, with the real steps of the action.

Only what GitHub and GitLab supply is fake: the checkout, the variables, Python, and the API for comments.
"""

import json
import os
import re
import shlex
import shutil
import site
import subprocess
import sys
import threading
import venv
from collections.abc import Iterator
from contextlib import contextmanager
from http.server import BaseHTTPRequestHandler, HTTPServer
from pathlib import Path
from typing import Any, NamedTuple

import yaml

ROOT = Path(__file__).resolve().parents[3]
ACTION = ROOT / ".github/actions/swarmlab-ab"
BOT = {"login": "github-actions[bot]", "type": "Bot"}
_CALL = re.compile(r"(contains|format)\((.+), (.+)\)")
#: Installs nothing. Its virtual environments link to its own directory.
_FAKE_PYTHON = f"""case "$1 $2" in
    "-m pip") ;;
    "-m venv") ln -s "${{0%/python}}" "$3/bin" ;;
    *) exec {shlex.quote(sys.executable)} "$@" ;;
esac"""


class FakeGitHub(HTTPServer):
    """Stores the comments of one pull request."""

    def __init__(self) -> None:
        super().__init__(("127.0.0.1", 0), _Handler)
        self.comments: list[dict[str, Any]] = [{"id": 1, "user": {"login": "ann"}, "body": "looks good"}]
        #: The owner of the token.
        self.user = BOT
        self.read_only = False
        self.tokens: set[str | None] = set()


class _Handler(BaseHTTPRequestHandler):
    server: FakeGitHub

    def _handle(self) -> None:
        self.server.tokens.add(self.headers["Authorization"])
        comments = self.server.comments
        if self.path == "/user":
            self._send(403 if self.server.user == BOT else 200, self.server.user)
            return
        if self.command == "GET":
            assert self.path == "/repos/a/b/issues/7/comments?per_page=100&page=1"
            self._send(200, comments)
            return
        body = json.loads(self.rfile.read(int(self.headers["Content-Length"])))["body"]
        if self.server.read_only:
            self._send(403, {"message": "Resource not accessible by integration"})
        elif self.command == "POST":
            assert self.path == "/repos/a/b/issues/7/comments"
            comments.append({"id": len(comments) + 1, "user": self.server.user, "body": body})
            self._send(201, comments[-1])
        else:
            [comment] = [each for each in comments if self.path == f"/repos/a/b/issues/comments/{each['id']}"]
            comment["body"] = body
            self._send(200, comment)

    do_GET = do_POST = do_PATCH = _handle

    def _send(self, code: int, value: object) -> None:
        self.send_response(code)
        self.end_headers()
        self.wfile.write(json.dumps(value).encode())

    def log_message(self, *_: object) -> None:
        pass


@contextmanager
def serve_comments() -> Iterator[FakeGitHub]:
    with FakeGitHub() as server:
        thread = threading.Thread(target=server.serve_forever, args=(0.01,))
        thread.start()
        try:
            yield server
        finally:
            server.shutdown()
            thread.join()


def git(folder: Path, *words: str) -> str:
    identity = "-c", "user.name=a", "-c", "user.email=a@example.org"
    return subprocess.check_output(["git", "-C", folder, *identity, *words], text=True).strip()


def evaluate(expression: str, context: dict[str, Any]) -> Any:
    """Return the value of an expression of GitHub Actions. It knows only the syntax that the templates use."""
    expression = expression.strip()
    if " || " in expression:
        first, rest = expression.split(" || ", 1)
        return evaluate(first, context) or evaluate(rest, context)
    if " && " in expression:
        return all(evaluate(part, context) for part in expression.split(" && "))
    if comparison := re.fullmatch("(.+) ([=!])= (.+)", expression):
        return (evaluate(comparison[1], context) == evaluate(comparison[3], context)) == (comparison[2] == "=")
    if call := _CALL.fullmatch(expression):
        first, second = evaluate(call[2], context), evaluate(call[3], context)
        return second in first if call[1] == "contains" else first.format(second)
    if expression.startswith("'"):
        return expression.strip("'")
    if expression == "always()":
        return True
    path, is_list, member = expression.partition(".*.")
    assert re.fullmatch(r"(github|inputs|steps)\.[\w.-]+", path), expression
    value: Any = context
    for key in path.split("."):
        value = value.get(key, "") if value else ""
    return [each[member] for each in value] if is_list else value


def _fill(template: object, context: dict[str, Any]) -> str:
    def to_text(value: object) -> str:
        return json.dumps(value) if isinstance(value, bool) else str(value)

    return re.sub(r"\$\{\{(.+?)\}\}", lambda found: to_text(evaluate(found[1], context)), to_text(template))


class Pipeline(NamedTuple):
    """What a push to the branch `topic` fixes for its job, and for each re-run."""

    run_id: int
    base: str
    head: str
    #: The merge of both.
    merge: str
    labels: tuple[str, ...] = ()


class JobResult(NamedTuple):
    #: "passed", "failed", or "warned" for a failure that GitLab allows.
    status: str
    log: str
    #: The directory with the kept reports; None if there are none.
    artifacts: Path | None
    summary: str = ""

    @property
    def verdict(self) -> str:
        return json.loads((self.artifacts / "report.json").read_text())["verdict"] if self.artifacts else ""


class Forge:
    """A repository with the branches `main` and `topic`, and a runner for its jobs."""

    def __init__(self, folder: Path, github: FakeGitHub) -> None:
        self.origin, self.github = folder / "origin", github
        self._folder, self._runs, self._jobs = folder, 0, 0
        self._product = ROOT
        pip = {"PIP_NO_INDEX": "1", "PIP_NO_BUILD_ISOLATION": "0", "PIP_FIND_LINKS": str(folder / "wheels")}
        self.variables = {**os.environ, **pip}
        git(folder, "init", "-qb", "main", "origin")
        # Most jobs use the installed swarmlab, since a build takes longer than their A/B test.
        self.tools = folder / "tools/bin"
        self.tools.mkdir(parents=True)
        self._write_tool("python", _FAKE_PYTHON)
        self._write_tool("pip", 'exec python -m pip "$@"')
        (self.tools / "swarmlab").symlink_to(Path(sys.executable).with_name("swarmlab"))

    def _write_tool(self, name: str, line: str) -> None:
        (self.tools / name).write_text(f"#!/bin/sh\n{line}\n")
        (self.tools / name).chmod(0o700)

    def copy_product(self) -> None:
        """Let jobs install a copy of swarmlab, since a build writes into its directory."""
        self._product = self._folder / "product"
        ignored = shutil.ignore_patterns(".git", ".venv", ".*_cache", "__pycache__", "build", "*.egg-info", "tests")
        shutil.copytree(ROOT, self._product, ignore=ignored)

    def use_real_pip(self) -> Path:
        """Give jobs a new environment with the libraries of this one. Return the only source of other packages."""
        self.tools = self._folder / "venv/bin"
        venv.create(self.tools.parent, symlinks=True)
        [packages] = self.tools.parent.glob("lib/*/site-packages")
        (packages / "libraries.pth").write_text(site.getsitepackages()[0])
        self._write_tool("pip", 'exec python -m pip "$@"')
        (self._folder / "wheels").mkdir()
        return self._folder / "wheels"

    def commit(self, branch: str, files: dict[str, str | None]) -> str:
        """Write files, or delete those with None. Return the commit. `topic` begins at the present `main`."""
        if branch == "topic":
            git(self.origin, "switch", "-q" if git(self.origin, "branch", "--list", branch) else "-qc", branch)
        for name, text in files.items():
            (self.origin / name).parent.mkdir(exist_ok=True)
            (self.origin / name).unlink() if text is None else (self.origin / name).write_text(text)
        git(self.origin, "add", "--all")
        git(self.origin, "commit", "-qm", "A change", "--allow-empty")
        commit = git(self.origin, "rev-parse", "HEAD")
        git(self.origin, "checkout", "-q", "main")
        return commit

    def push(self, files: dict[str, str | None], *labels: str) -> Pipeline:
        """Commit to `topic`, and merge it into the present `main` without changing that branch."""
        head, base = self.commit("topic", files), git(self.origin, "rev-parse", "main")
        git(self.origin, "checkout", "-q", "--detach")
        git(self.origin, "merge", "-q", "--no-ff", "--no-edit", "topic")
        self._runs += 1
        git(self.origin, "update-ref", f"refs/runs/{self._runs}", "HEAD")
        merge = git(self.origin, "rev-parse", "HEAD")
        git(self.origin, "checkout", "-q", "main")
        return Pipeline(self._runs, base, head, merge, labels)

    def _begin_job(self) -> tuple[Path, dict[str, str]]:
        """Return the empty directory for the checkout, and the variables of the runner."""
        self._jobs += 1
        space = self._folder / f"job-{self._jobs}/space"
        space.mkdir(parents=True)
        return space, self.variables | {"XDG_CACHE_HOME": str(space.parent / "cache")}

    def _check_out(self, space: Path, commit: str, depth: str) -> None:
        """Fetch the commit; with a depth of 0, also the branches as they are now."""
        git(space, "init", "-q")
        extent = "+refs/heads/*:refs/remotes/origin/*" if depth == "0" else f"--depth={depth}"
        git(space, "fetch", "-q", self.origin.as_uri(), extent, commit)
        git(space, "checkout", "-q", "--detach", commit)

    def run_on_github(self, template: str, pipeline: Pipeline, event_name: str = "pull_request") -> JobResult:
        """Play the job of a workflow for a pull request, a merge queue, or a push to `topic`."""
        workflow = yaml.safe_load(template)
        assert event_name in workflow[True], "the workflow does not start"  # YAML reads `on` as true.
        [job] = workflow["jobs"].values()
        assert job.keys() == {"runs-on", "steps"}
        space, env = self._begin_job()
        labels = [{"name": name} for name in pipeline.labels]
        payloads = {
            "pull_request": {"number": 7, "head": {"sha": pipeline.head}, "labels": labels},
            "merge_group": {"base_sha": pipeline.base, "base_ref": "refs/heads/main"},
            "push": {},
        }
        event = {event_name: payloads[event_name], "repository": {"default_branch": "main"}}
        (space.parent / "event.json").write_text(json.dumps(event))
        (summary := space.parent / "summary.md").touch()
        base_ref = "main" if event_name == "pull_request" else ""
        env |= {
            "GITHUB_ACTION_PATH": str(self._product / ACTION.relative_to(ROOT)),
            "GITHUB_API_URL": f"http://127.0.0.1:{self.github.server_port}",
            "GITHUB_BASE_REF": base_ref,
            "GITHUB_EVENT_PATH": str(space.parent / "event.json"),
            "GITHUB_REPOSITORY": "a/b",
            "GITHUB_RUN_ID": str(pipeline.run_id),
            "GITHUB_SERVER_URL": "https://example.org",
            "GITHUB_STEP_SUMMARY": str(summary),
            "RUNNER_TEMP": str(space.parent),
        }
        context = {"github": {"base_ref": base_ref, "event": event, "event_name": event_name, "token": "secret"}}
        checkout, action = job["steps"]
        assert checkout["uses"].startswith("actions/checkout@")
        assert action["uses"].startswith(f"OWNER/swarmlab/{ACTION.relative_to(ROOT)}@")
        given = {key: _fill(value, context) for key, value in checkout["with"].items()}
        commit = pipeline.head if event_name == "push" else pipeline.merge
        self._check_out(space, given.get("ref", commit), given.get("fetch-depth", "1"))
        return self._run_action(action["with"], context, space, env)._replace(summary=summary.read_text())

    def _run_action(
        self, given: dict[str, Any], context: dict[str, Any], space: Path, env: dict[str, str]
    ) -> JobResult:
        action = yaml.safe_load((ACTION / "action.yml").read_text())
        assert given.keys() <= action["inputs"].keys()
        inputs = {name: _fill(given.get(name, one["default"]), context) for name, one in action["inputs"].items()}
        context = {**context, "inputs": inputs, "steps": {}}
        result = JobResult("passed", "", None)
        for number, step in enumerate(action["runs"]["steps"]):
            if not (evaluate(step["if"], context) if "if" in step else result.status == "passed"):
                continue
            outputs = {}
            if "run" in step:
                (output := space.parent / f"output-{number}").touch()
                own = {name: _fill(value, context) for name, value in step["env"].items()}
                code, log = _run_script(_fill(step["run"], context), space, env | own | {"GITHUB_OUTPUT": str(output)})
                result = result._replace(status="failed" if code else result.status, log=result.log + log)
                outputs = dict(line.split("=", 1) for line in output.read_text().splitlines())
            elif step["uses"].startswith("actions/setup-python@"):
                outputs = {"python-path": str(self.tools / "python")}
            else:
                assert step["uses"].startswith("actions/upload-artifact@")
                result = result._replace(artifacts=Path(_fill(step["with"]["path"], context)))
            context["steps"][step.get("id")] = {"outputs": outputs}
        return result

    def run_on_gitlab(self, template: str, pipeline: Pipeline, *, is_merged: bool = False) -> JobResult:
        """Play the job of a merge request pipeline, or of a merged results pipeline."""
        [job] = [value for key, value in yaml.safe_load(template).items() if key != "workflow"]
        space, env = self._begin_job()
        commit = pipeline.merge if is_merged else pipeline.head
        self._check_out(space, commit, str(job["variables"].get("GIT_DEPTH", 20)))
        env |= {
            "CI_COMMIT_SHA": commit,
            "CI_MERGE_REQUEST_DIFF_BASE_SHA": git(self.origin, "merge-base", pipeline.base, pipeline.head),
            "CI_MERGE_REQUEST_LABELS": ",".join(pipeline.labels),
            "CI_MERGE_REQUEST_TARGET_BRANCH_SHA": pipeline.base if is_merged else "",
            "PATH": f"{self.tools}{os.pathsep}{env['PATH']}",
            "SWARMLAB": self._product.as_uri(),
        }
        code, log = _run_script("\n".join(job["script"]), space, env)
        status = {0: "passed", job["allow_failure"]["exit_codes"]: "warned"}.get(code, "failed")
        kept = [*job["artifacts"]["paths"], job["artifacts"]["reports"]["junit"]]
        return JobResult(status, log, space if all((space / name).is_file() for name in kept) else None)


def _run_script(script: str, folder: Path, env: dict[str, str]) -> tuple[int, str]:
    words = ["bash", "-eo", "pipefail", "-c", script]
    done = subprocess.run(words, cwd=folder, env=env, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True)
    print(done.stdout)
    return done.returncode, done.stdout
