"""Searches with GEPA: `python gepa_search.py EVALUATIONS`. Writes the best strategy to `results/gepa.py`."""

import sys
from pathlib import Path

from evaluate import evaluate_text
from gepa.optimize_anything import (
    EngineConfig,
    GEPAConfig,
    ReflectionConfig,
    optimize_anything,
)

FOLDER = Path(__file__).parent
RESULT = FOLDER / "results" / "gepa.py"

result = optimize_anything(
    (FOLDER / "initial.py").read_text(encoding="utf-8"),
    evaluator=evaluate_text,
    objective="Write a scheduling strategy with a higher score.",
    background=(FOLDER / "task.txt").read_text(encoding="utf-8"),
    config=GEPAConfig(
        engine=EngineConfig(max_metric_calls=int(sys.argv[1]), parallel=False),
        # The key is in OPENAI_API_KEY.
        reflection=ReflectionConfig(reflection_lm="@gepa_model@", reflection_lm_kwargs={"api_base": "@api_base@"}),
    ),
)
RESULT.parent.mkdir(exist_ok=True)
RESULT.write_text(result.best_candidate, encoding="utf-8")
