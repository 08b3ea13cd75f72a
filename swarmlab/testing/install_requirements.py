"""Step of the CI templates: installs a requirements file, also a lock file or the output of `pip freeze`.

    python -P -m swarmlab.testing.install_requirements FILE

One hash makes pip demand hashes of everything in the same call, which a directory or a Git URL cannot have. So the
requirements with hashes get a call of their own.
"""

# ruff: noqa: T201 - the output is the log of a CI job

import codecs
import re
import subprocess
import sys
import tempfile
from pathlib import Path

#: A requirement for swarmlab itself: by name, as `pip freeze` writes an editable installation, or by its Git URL.
_SWARMLAB = re.compile(
    r"swarmlab(?![\w.-])"
    r"|(-e|--editable)\b.*(#egg=|/)swarmlab/?(&|$)"
    r"|((-e|--editable)[ =]*)?git\+\S*(/swarmlab(\.git)?(@[^#\s]+)?|#egg=swarmlab)$",
    re.IGNORECASE,
)
#: An option that applies to all requirements, such as --index-url.
_OPTION = re.compile(r"-(?!e|r|-editable|-requirement)")


def read_lines(file: Path) -> list[str]:
    """Return the logical lines without comments. PowerShell redirects the output of `pip freeze` as UTF-16."""
    data = file.read_bytes()
    text = data.decode("utf-16" if data.startswith(codecs.BOM_UTF16_LE) else "utf-8-sig")
    text = re.sub(r"(^|\s)#.*", "", "\n".join(text.splitlines()), flags=re.MULTILINE)
    return list(filter(None, map(str.strip, text.replace("\\\n", " ").splitlines())))


def main(file: Path) -> int:
    """Return the exit code of the step."""
    if not file.is_file():
        print(f"Error: the requirements are {str(file)!r}, wanted: a file in the repository", file=sys.stderr)
        return 2
    options, hashed, others = list[str](), list[str](), list[str]()
    for line in read_lines(file):
        if _SWARMLAB.match(line):
            print(f"The job runs its own version of swarmlab, not the one in {file}.")
        elif _OPTION.match(line):
            options.append(line)
        else:
            (hashed if "--hash" in line else others).append(line)
    # A lock file lists all dependencies. Among them may be swarmlab, which has no hash here.
    flags = ["--no-deps"] if hashed else []
    for lines in filter(None, (hashed, others)):
        # Beside the original, since it may name other files by relative paths.
        with tempfile.NamedTemporaryFile("w", encoding="utf-8", dir=file.parent, suffix=".txt") as part:
            print(*options, *lines, sep="\n", file=part, flush=True)
            words = [sys.executable, "-m", "pip", "install", "--quiet", *flags, "--requirement", part.name]
            if code := subprocess.run(words, check=False).returncode:  # noqa: S603
                return code
    return 0


if __name__ == "__main__":
    sys.exit(main(Path(sys.argv[1])))
