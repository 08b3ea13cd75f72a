"""Check that decisions do not depend on the order of sets, that is on PYTHONHASHSEED."""

import hashlib
import os
import pickle
import subprocess
import sys
from collections.abc import Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from typing import Any

import msgspec

from swarmlab import api
from swarmlab.plugin_host.host import Host
from swarmlab.testing.move_trials import trace_decisions
from swarmlab.testing.sampled_case import AnyCase

#: Two values of PYTHONHASHSEED that give small sets of strings different orders.
SEEDS = ("1", "4242")
DIFFERENCE = (
    f"PYTHONHASHSEED={SEEDS[0]} and {SEEDS[1]} give different decisions: does a set, hash(), a clock, or "
    "a random generator other than view.rng decide?"
)
#: The working directory comes last, so that a random.py there does not replace Python's. Garbage is collected as in a
#: command: seldom, and not at the end.
_PROGRAM = """
import gc, sys
sys.path.append("")
gc.set_threshold(100_000, 10, 10)
from {module} import main
main()
gc.freeze()
"""


class HashSeedJob(api.Value, frozen=True, kw_only=True):
    """Job for the other process."""

    #: Each runs alone with the plugins.
    strategies: tuple[str, ...]
    plugins: tuple[str, ...] = ()
    parameters: Mapping[str, Any] = {}
    #: A pickled list: a sampled case has arrays, which its variations share.
    cases: bytes


def find_hash_differences(
    strategies: Sequence[str], plugins: Sequence[str], parameters: Mapping[str, Any], cases: Sequence[AnyCase]
) -> dict[str, tuple[str, AnyCase | None]]:
    """Return {strategy: (the difference between two processes, in a sentence; the smallest case that shows it)}.

    A strategy without a difference is not in it. If the other processes cannot run the strategies, for example because
    a class is in no file, this is a difference too.
    """
    job = HashSeedJob(
        strategies=tuple(strategies), plugins=tuple(plugins), parameters=parameters, cases=pickle.dumps(list(cases))
    )
    digests = run_with_hash_seeds(__name__, job)
    if isinstance(digests, str):
        return dict.fromkeys(strategies, (digests, None))
    found: dict[str, tuple[str, AnyCase | None]] = {}
    for strategy, one, other in zip(strategies, *digests, strict=True):
        differ = [case for case, first, second in zip(cases, one, other, strict=True) if first != second]
        if differ:
            found[strategy] = DIFFERENCE, min(differ, key=lambda case: len(str(case)))
    return found


def run_with_hash_seeds(module: str, request: object) -> list[list[list[str]]] | str:
    """Return the output of the module's `main` for each of `SEEDS`, or the error of one. Input and output are JSON."""

    def run(seed: str) -> subprocess.CompletedProcess[bytes]:
        return subprocess.run(  # noqa: S603 - a module of this package
            [sys.executable, "-P", "-c", _PROGRAM.format(module=module)],
            input=msgspec.json.encode(request),
            env={**os.environ, "PYTHONHASHSEED": seed},
            capture_output=True,
            check=False,
        )

    with ThreadPoolExecutor(len(SEEDS)) as threads:
        results = list(threads.map(run, SEEDS))
    for done in results:
        if done.returncode:
            lines = done.stderr.decode(errors="replace").strip().splitlines() or [f"exit code {done.returncode}"]
            return f"another process could not run it: {lines[-1]}"
    return [msgspec.json.decode(done.stdout, type=list[list[str]]) for done in results]


def main() -> None:
    """Read a job from standard input, and print a list for each strategy, with the digest of each case."""
    job = msgspec.json.decode(sys.stdin.buffer.read(), type=HashSeedJob)
    cases = pickle.loads(job.cases)  # noqa: S301 - from the process that has started this one
    output, sys.stdout = sys.stdout.buffer, sys.stderr  # A plugin may print.
    digests = []
    for strategy in job.strategies:
        host = Host.load(strategy, job.plugins, job.parameters, strict=True)
        texts = ("\n".join(trace_decisions(case, host)) for case in cases)
        digests.append([hashlib.sha256(text.encode()).hexdigest() for text in texts])
    output.write(msgspec.json.encode(digests))
