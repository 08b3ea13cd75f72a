"""Write the dashboards: `python grafana/generate.py`. With --check, only report the outdated ones."""

import json
import sys
from pathlib import Path

from boards import cluster, compare, kubernetes, plugins, queues, rebalancing, scheduler, shadow
from panels import to_json

FOLDER = Path(__file__).parent / "dashboards"
BOARDS = (cluster, scheduler, rebalancing, compare, queues, plugins, shadow, kubernetes)


def main(words: list[str]) -> int:
    """Return 1 if --check finds a difference."""
    different = []
    for board in BOARDS:
        dashboard = to_json(board.create_board())
        path = FOLDER / f"{board.__name__.rpartition('.')[2]}.json"
        text = json.dumps(dashboard, indent=1, sort_keys=True, ensure_ascii=False) + "\n"
        if path.is_file() and path.read_text(encoding="utf-8") == text:
            continue
        different.append(path.name)
        if "--check" not in words:
            path.write_text(text, encoding="utf-8")
    if different:
        print(("not as generated: " if "--check" in words else "written: ") + ", ".join(different))
    return int(bool(different) and "--check" in words)


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
