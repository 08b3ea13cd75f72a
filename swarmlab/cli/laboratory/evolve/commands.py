"""`evolve new`: a folder in which tools search for strategies with language models."""

import argparse
import json
import sys
from collections.abc import Mapping, Sequence
from pathlib import Path

from swarmlab import api
from swarmlab.api.logins import has_login
from swarmlab.cli.exit_codes import Exit
from swarmlab.cli.laboratory.evolve.arguments import API_BASE, MODEL
from swarmlab.cli.laboratory.evolve.evaluate import task_of
from swarmlab.cli.output.formats import progress_bar, show_names
from swarmlab.formats.notation.errors import CommandError
from swarmlab.framework.output_files import write_together
from swarmlab.framework.output_lock import lock_directories, make_output_directory
from swarmlab.framework.process.resources import count_processors
from swarmlab.laboratory.experiment.runs import Arm
from swarmlab.studies import strategy_search
from swarmlab.studies.strategy_search.evaluation import evaluate

#: Files with words such as `@task@`, which are replaced.
TEMPLATES = Path(strategy_search.__path__[0], "templates")
#: First program of a search.
SEED = TEMPLATES / "initial.py"
#: Program of AlphaEvolve's client, which takes all programs of a folder. A copy of `initial.py`.
ALPHAEVOLVE_PROGRAM = "alphaevolve/initial_program.py"


def new(options: argparse.Namespace) -> int:
    """Evaluate the first strategy, which also checks the task, and write the folder."""
    folder: Path = options.folder
    _require_empty(folder)
    task = task_of(options, default_queue=options.queue)
    with progress_bar("evaluating the first strategy", is_late=True) as progress:
        first = Arm(strategy=str(SEED), queue=options.queue or "")
        seed = evaluate(task, first, jobs=count_processors(), progress=progress)
    if seed.score is None:
        raise api.InvalidSpec(
            f"the first strategy has no score with this task: {seed.status}: {' '.join(seed.feedback)}"
        )
    model, api_base = options.model or MODEL, options.api_base or API_BASE
    words = {
        "swarmlab": (sys.executable, "-P", "-m", "swarmlab"),
        "task": options.task,
        # Relative paths in the task begin here.
        "start": str(Path.cwd()),
        "baseline": task.baseline.strategy,
        "parts": ", ".join(f"`{part.metric}`" for part in seed.score.parts),
        "score": f"{seed.score.combined:.3f}",
        "model": model,
        "api_base": api_base,
        # For "local/" models, ShinkaEvolve sends `max_tokens`, which OpenAI refuses for its reasoning models.
        "shinka_model": model if api_base == API_BASE else f"local/{model}@{api_base}?api_key_env=OPENAI_API_KEY",
        "gepa_model": f"openai/{model}",
    }
    written = {path.name: _fill(path.read_text("utf-8"), words) for path in TEMPLATES.iterdir() if path.is_file()}
    written[ALPHAEVOLVE_PROGRAM] = written[SEED.name]
    with lock_directories(folder), write_together() as files:
        _require_empty(folder)  # Another command may have ended during the evaluation.
        for name, text in sorted(written.items()):
            make_output_directory((folder / name).parent)
            files.write(folder / name, text.encode(), 0o600 if has_login(text) else None)
    show_names(str(folder / name) for name in sorted(written))
    return Exit.OK


def _require_empty(folder: Path) -> None:
    """Raise CommandError unless the folder is new, or has no more than a failed write leaves."""
    leftover = (folder / ALPHAEVOLVE_PROGRAM).parent
    if folder.exists() and (not folder.is_dir() or any(path != leftover for path in folder.rglob("*"))):
        raise CommandError(f"{folder} exists already, wanted: a new or empty directory", Exit.CONFLICT)


def _fill(text: str, words: Mapping[str, str | Sequence[str]]) -> str:
    """Replace `@word@`. In quotes it becomes a string, or the strings of a list, in the syntax of Python and YAML."""
    for word, value in words.items():
        values = [value] if isinstance(value, str) else value
        text = text.replace(f'"@{word}@"', ", ".join(json.dumps(one, ensure_ascii=False) for one in values))
        text = text.replace(f"@{word}@", " ".join(values))
    return text
