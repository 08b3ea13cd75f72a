"""Interoperability with Docker: its Engines join swarmlab, swarmlab's worker joins it, and swarmlab moves its tasks.

`make interop` runs all chapters and prints each step; the tests run the same chapters. Needs root, to create hosts.
Arguments select chapters by a part of their name.
"""

import signal
import sys
import time

from interop import (
    container_ports,
    engines_join,
    leader_change,
    stock_home_lab,
    stock_leaders,
    stock_moves,
    swarmlab_joins,
)
from interop.host_logs import with_host_logs
from interop.hosts import missing
from interop.steps import Steps

DIRECTIONS = (engines_join, leader_change, swarmlab_joins, container_ports, stock_moves, stock_leaders, stock_home_lab)


def main(words: list[str]) -> int:
    """Run the chapters. Return 0 on success, 3 if this machine cannot run them."""
    lacking = missing()
    if lacking:
        print(f"interop: this machine lacks {lacking}; run '.ci/engine install' as root", file=sys.stderr)
        return 3
    for number in (signal.SIGTERM, signal.SIGHUP):
        signal.signal(number, lambda *_: sys.exit(143))
    start = time.monotonic()
    finished = 0
    steps = Steps(lambda text: print(text, flush=True))
    for direction in DIRECTIONS:
        chapters = [
            each
            for each in direction.CHAPTERS
            if not words or any(word in f"{each.__module__}.{each.__name__}" for word in words)
        ]
        if not chapters:
            continue
        try:
            with direction.stage(steps) as stage, with_host_logs(stage):
                for chapter in chapters:
                    chapter(stage)
                    finished += 1
        except (AssertionError, RuntimeError, TimeoutError) as error:
            print(f"\nFAILED: {error}", *getattr(error, "__notes__", ()), sep="\n", file=sys.stderr)
            return 1
        except KeyboardInterrupt:
            print("\nstopped; everything was deleted", file=sys.stderr)
            return 130
    if not finished:
        print(f"interop: no chapter has a name with {' or '.join(words)}", file=sys.stderr)
        return 2
    what = f"the selected chapters ({finished})" if words else "all chapters"
    print(f"\n{what} work ({time.monotonic() - start:.0f} s)")
    return 0


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
