"""Step of the action: runs `swarmlab ab`, and puts its report into the job summary and into a comment.

A marker in its first line finds the job's own old comment, which is replaced. So a pull request has one comment,
however often it is updated. With the argument `withdraw`, it only replaces the verdict of an earlier run by a notice.
Uses only the standard library.
"""

import json
import os
import re
import shlex
import shutil
import ssl
import subprocess
import sys
import tempfile
from collections.abc import Mapping
from pathlib import Path
from typing import Any
from urllib.error import HTTPError, URLError
from urllib.request import Request, urlopen

#: The first line of every report; `swarmlab.laboratory.reports.markdown` writes it.
MARKER = "<!-- swarmlab-ab -->"
#: The last line of a comment has the id of its workflow run. Ids grow, and a re-run keeps its id.
_RUN = re.compile(r"<!-- run (\d+) -->\s*\Z")
#: Digits of a commit's hash that are shown.
_DIGITS = 12
#: Maximum size of a job summary, in bytes. Source: GitHub, "Adding a job summary".
SUMMARY_LIMIT = 1 << 20
#: Exit codes of verdicts that `report-only` ignores. Any other means that the comparison itself failed.
IGNORED_CODES = (1, 3)
INCONCLUSIVE_CODE = 3
#: The `basis` of a comparison whose results have changed, while the baseline has nothing by which to judge that.
UNJUDGED = "unjudged change"


def command(env: Mapping[str, str], folder: Path) -> list[str]:
    """Return the command for the inputs of the action."""
    words = ["swarmlab", "ab"]
    if candidate := env.get("AB_CANDIDATE", ""):
        words += ["--candidate", candidate]
    arguments = shlex.split(env.get("AB_ARGUMENTS", ""))
    # `ab` refuses a flag with two values, so one of the further arguments replaces its input.
    given = {argument.partition("=")[0] for argument in arguments}
    baseline = env.get("AB_BASELINE") or (candidate if env.get("AB_BASELINE_REF") else "")
    for flag, value in (
        ("--seeds", env.get("AB_SEEDS") or "30"),
        ("--baseline", baseline),
        ("--baseline-ref", env.get("AB_BASELINE_REF")),
        ("--cluster", env.get("AB_CLUSTER")),
        ("--workload", env.get("AB_WORKLOAD")),
    ):
        words += [flag, value] if value and flag not in given else []
    for gate in _list_lines(env.get("AB_GATES", "")):
        words += ["--gate", gate]
    has_ref = "--baseline-ref" in {*words, *given}
    for plugin in _list_lines(env.get("AB_PLUGIN", "")):
        words += ["--plugin" if has_ref else "--candidate-plugin", plugin]
    if has_ref and "--allow-new" not in given:
        words.append("--allow-new")
    if has_ref and env.get("AB_ACCEPT_METRICS") == "true" and "--accept-metrics" not in given:
        words.append("--accept-metrics")
    # `--json` would add two slow estimates to each run. Files that the user asks for keep them.
    if given.isdisjoint(("--skip-estimates", "--csv", "--output")):
        words.append("--skip-estimates")
    words += arguments
    for flag, name in (("markdown", "md"), ("html", "html"), ("junit", "xml"), ("json", "json")):
        words += [f"--{flag}", str(folder / f"report.{name}")]
    return words


def with_merge_base(words: list[str], env: Mapping[str, str]) -> tuple[list[str], str]:
    """Return the command with the merge base in place of the target branch, and a sentence that names both commits.

    The checkout has today's branches, while the event's commit stays the same, also in a re-run.
    """
    words = [part for word in words for part in (word.split("=", 1) if word.startswith("--baseline-ref=") else [word])]
    tested, event = _find_commit("HEAD"), _read_event(env)
    subject, tip = f"Tested {tested}" if tested else "", ""
    head = _find_commit("HEAD^2")
    if head and event.get("pull_request", {}).get("head", {}).get("sha", "").startswith(head):
        # GitHub's merge commit. Its first parent is the base, even if the branch has since been merged or rewritten.
        subject, tip = f"{subject} (the merge of {head})", "HEAD^1"
    if "--baseline-ref" not in words[:-1]:
        return words, subject and f"{subject}."
    place = words.index("--baseline-ref") + 1
    ref, target = words[place], env.get("GITHUB_BASE_REF") or event.get("repository", {}).get("default_branch")
    if ref.removeprefix("refs/").removeprefix("remotes/") != f"origin/{target}":
        return words, f"{subject} against {_find_commit(ref)}."
    if not (base := _git("merge-base", "HEAD", tip or ref)[:_DIGITS]):
        raise LookupError(f"The checkout has no merge base with {ref}, wanted: actions/checkout with fetch-depth: 0.")
    words[place] = base
    return words, f"{subject} against its merge base {base}."


def _find_commit(ref: str) -> str:
    return _git("rev-parse", "--verify", "--quiet", f"{ref}^{{commit}}")[:_DIGITS]


def _git(*words: str) -> str:
    """Return the output of git; empty if it finds nothing. A job without `baseline-ref` may lack git."""
    if not shutil.which("git"):
        return ""
    return subprocess.run(["git", *words], capture_output=True, text=True, check=False).stdout.strip()  # noqa: S603, S607


def _read_event(env: Mapping[str, str]) -> dict[str, Any]:
    path = env.get("GITHUB_EVENT_PATH")
    return dict(json.loads(Path(path).read_bytes())) if path else {}


def _list_lines(text: str) -> list[str]:
    return list(filter(None, map(str.strip, text.splitlines())))


def withdraw(env: Mapping[str, str]) -> int:
    """Replace the comment of an earlier run, so that its verdict does not outlive a job that is stopped."""
    if env.get("AB_COMMENT", "true") == "true":
        text = f"{MARKER}\n### ⏳ No verdict\n\nThe job is running, or has stopped early. {_link_log(env)}\n"
        print(comment(with_marker(text, env.get("AB_NAME", "")), env, may_create=False))
    return 0


def _link_log(env: Mapping[str, str]) -> str:
    url = f"{env.get('GITHUB_SERVER_URL')}/{env.get('GITHUB_REPOSITORY')}/actions/runs/{env.get('GITHUB_RUN_ID')}"
    return f"See [its log]({url})."


def _fail(reason: str, env: Mapping[str, str], commits: str = "") -> None:
    """Publish why there is no report."""
    annotate("error", reason)
    _publish(f"{MARKER}\n### ❌ No verdict\n\n{reason} {_link_log(env)}\n\n{commits}\n", env)


def _publish(report: str, env: Mapping[str, str]) -> None:
    """Put a report into the job summary and the comment."""
    text = with_marker(report, env.get("AB_NAME", ""))
    _append(env.get("GITHUB_STEP_SUMMARY"), text.encode()[:SUMMARY_LIMIT].decode(errors="ignore") + "\n")
    if env.get("AB_COMMENT", "true") == "true":
        print(comment(text, env))


def main(env: Mapping[str, str]) -> int:
    """Return the exit code of the step."""
    if (inconclusive := env.get("AB_INCONCLUSIVE") or "fail") not in ("fail", "warn"):
        _fail(f"The input inconclusive is {inconclusive!r}, wanted: fail or warn.", env)
        return 2
    folder = Path(tempfile.mkdtemp(prefix="swarmlab-ab-", dir=env.get("RUNNER_TEMP")))
    try:
        words, commits = with_merge_base(command(env, folder), env)
    except LookupError as error:
        _fail(str(error), env)
        return 2
    print(commits, flush=True)
    code = subprocess.run(words, check=False).returncode  # noqa: S603
    report = folder / "report.md"
    if not report.is_file():
        _fail(f"There is no report; swarmlab ab ended with {code}.", env, commits)
        return code or 1
    result = json.loads((folder / "report.json").read_text(encoding="utf-8"))
    verdict = result["verdict"]
    if missing := result.get("reports", [result])[0].get("plan", {}).get("missing"):
        print(f"::notice title=swarmlab ab::The baseline runs without the new code, and any verdict passes: {missing}.")
    artifact = artifact_name(env.get("AB_NAME", ""), folder)
    _append(env.get("GITHUB_OUTPUT"), f"verdict={verdict}\nfolder={folder}\nartifact={artifact}\n")
    _publish(f"{report.read_text(encoding='utf-8')}\n{commits}\n", env)
    comparisons = [each for one in result.get("reports", [result]) for each in one.get("comparisons", ())]
    for warning in dict.fromkeys(text for each in comparisons for text in each.get("warnings", ())):
        annotate("warning", warning)
    if (
        code == INCONCLUSIVE_CODE
        and inconclusive == "warn"
        and all(each.get("basis") != UNJUDGED for each in comparisons)
    ):
        losses = dict.fromkeys(
            each.get("possible_loss") or each["summary"] for each in comparisons if each["verdict"] == verdict
        )
        annotate("warning", " ".join(["The verdict is inconclusive.", *losses]))
        return 0
    if env.get("AB_REPORT_ONLY") == "true" and code in IGNORED_CODES:
        print(f"::notice title=swarmlab ab::The verdict is {verdict}; it is only reported.")
        return 0
    return code


def annotate(level: str, text: str) -> None:
    """Print an annotation of the job. Its text cannot begin another workflow command."""
    print(f"::{level} title=swarmlab ab::{' '.join(text.replace('%', '%25').split())}")


def clean_name(name: str) -> str:
    """Return the name without characters that a comment's marker or an artifact may not have."""
    return "".join(sign for sign in name if sign.isalnum() or sign in " ._")[:100].strip()


def artifact_name(name: str, folder: Path) -> str:
    """Return a name that no other comparison of the workflow has: the end of the temporary folder's name is random."""
    return "-".join(filter(None, ("swarmlab-ab", clean_name(name), folder.name.removeprefix("swarmlab-ab-"))))


def with_marker(text: str, name: str) -> str:
    """Return the report with its own marker, since a pull request may have several comparisons."""
    safe = clean_name(name)
    return text.replace(MARKER, MARKER.replace(" -->", f" {safe} -->"), 1) if safe else text


def comment(text: str, env: Mapping[str, str], *, may_create: bool = True) -> str:
    """Create or replace the comment. Return the result for the log. A missing permission never fails the job."""
    number = _read_event(env).get("pull_request", {}).get("number")
    if number is None:
        return "This is not a pull request: the report is in the job summary."
    base = f"{_find_api(env)}/repos/{env['GITHUB_REPOSITORY']}/issues"
    marker, run = text.partition("\n")[0], int(env["GITHUB_RUN_ID"])
    body = {"body": f"{text}\n<!-- run {run} -->"}
    try:
        for page in range(1, 31):
            found = _request("GET", f"{base}/{number}/comments?per_page=100&page={page}", env)
            if old := next((each for each in found if each["body"].startswith(marker) and _is_own(each, env)), None):
                if (writer := _RUN.search(old["body"])) and int(writer[1]) > run:
                    return "The comment is from a later run, and stays."
                _request("PATCH", f"{base}/comments/{old['id']}", env, body)
                return "The comment was replaced."
            if len(found) < 100:
                break
        if not may_create:
            return "There is no comment yet."
        _request("POST", f"{base}/{number}/comments", env, body)
    except HTTPError as error:
        error.close()
        why = "the token may not write comments, as for forks" if error.code in (401, 403, 404) else str(error)
        return f"::notice title=swarmlab ab::The report is in the job summary alone: {why}."
    except (URLError, TimeoutError) as error:
        return f"::warning title=swarmlab ab::The report is in the job summary alone: {error}."
    return "The comment was written."


def _is_own(found: Mapping[str, Any], env: Mapping[str, str]) -> bool:
    """Return whether a bot or the token's user wrote the comment. Anybody can copy its marker."""
    author = found["user"] or {}  # A deleted account has none.
    if author.get("type") == "Bot":
        return True
    try:
        return bool(_request("GET", f"{_find_api(env)}/user", env)["login"] == author.get("login"))
    except HTTPError as error:
        error.close()
        if error.code != 403:
            raise
        return False  # The token of a workflow or an app has no user.


def _find_api(env: Mapping[str, str]) -> str:
    return env.get("GITHUB_API_URL", "https://api.github.com")


def _request(method: str, url: str, env: Mapping[str, str], body: object = None) -> Any:
    headers = {"Accept": "application/vnd.github+json", "Authorization": f"Bearer {env.get('AB_TOKEN', '')}"}
    data = None if body is None else json.dumps(body).encode()
    with urlopen(Request(url, data, headers, method=method), timeout=30, context=_create_tls_context()) as answer:  # noqa: S310
        return json.load(answer)


def _create_tls_context() -> ssl.SSLContext:
    """Return the context of `swarmlab.plugin.create_tls_context`, which accepts an authority without a key usage."""
    context = ssl.create_default_context()
    context.verify_flags &= ~ssl.VERIFY_X509_STRICT
    context.verify_flags |= ssl.VERIFY_X509_PARTIAL_CHAIN
    return context


def _append(path: str | None, text: str) -> None:
    if path:
        with Path(path).open("a", encoding="utf-8") as file:
            file.write(text)


if __name__ == "__main__":
    sys.exit(withdraw(os.environ) if sys.argv[1:] == ["withdraw"] else main(os.environ))
