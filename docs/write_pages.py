"""Updates the generated parts of the manual: `python docs/write_pages.py`. With --check it only names stale pages.

A page marks such a part with the lines `<!-- generated: MODULE.FUNCTION ARGUMENT ... -->` and `<!-- end -->`.
The function is in docs/tables, and returns the Markdown between them.
"""

import importlib
import re
import sys
from pathlib import Path

DOCS = Path(__file__).resolve().parent
GENERATED = re.compile(r"^(<!-- generated: (.+) -->)\n(?:(?!<!-- ).*\n)*(<!-- end -->)?", re.MULTILINE)


def generate_part(part: re.Match[str]) -> str:
    """Return a marked part with its current contents."""
    start, call, end = part.groups()
    if not end:
        raise ValueError(f"{start} is not closed; wanted the line <!-- end --> after it")
    name, *arguments = call.split()
    module, _, function = name.partition(".")
    text = getattr(importlib.import_module(f"tables.{module}"), function)(*arguments)
    return f"{start}\n\n{text}\n\n{end}"


def main(arguments: list[str]) -> int:
    """Return the exit code, which is 1 if --check finds a stale page."""
    only_checks = "--check" in arguments
    stale = []
    for path in sorted(DOCS.rglob("*.md")):
        stored = path.read_text(encoding="utf-8")
        if (current := GENERATED.sub(generate_part, stored)) != stored:
            stale.append(path.relative_to(DOCS).as_posix())
            if not only_checks:
                path.write_text(current, encoding="utf-8")
    if stale:
        print(("stale: " if only_checks else "written: ") + ", ".join(stale))
    return int(bool(stale) and only_checks)


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
