"""`evaluate`: scores a strategy or a queue against a baseline."""

import argparse
from functools import partial

from swarmlab import api
from swarmlab.cli.exit_codes import Exit
from swarmlab.cli.output.formats import print_line, progress_bar, show, show_data
from swarmlab.cli.output.table import Column
from swarmlab.formats.notation.key_values import labels
from swarmlab.framework.process.resources import count_processors
from swarmlab.laboratory.experiment.execution.run_reuse import ReuseSettings
from swarmlab.laboratory.experiment.meters.measures import parse_measures
from swarmlab.laboratory.experiment.runs import JOB_CLUSTER, JOB_WORKLOAD, NO_COST, Arm, CandidateLimits
from swarmlab.laboratory.reports.report_text import format_number
from swarmlab.studies.strategy_search.evaluation import ALL, Evaluation, EvaluationTask
from swarmlab.studies.strategy_search.evaluation import evaluate as evaluate_candidate
from swarmlab.studies.strategy_search.scoring import EQUAL, ScorePart

#: Queue that another queue is compared with.
BASELINE_QUEUE = "easy"
PARTS: tuple[Column[ScorePart], ...] = (
    Column("PART", lambda part: part.metric),
    Column("BASELINE", lambda part: format_number(part.baseline)),
    Column("CANDIDATE", lambda part: format_number(part.candidate)),
    Column("SCORE", lambda part: f"{part.score:.3f}", style=lambda text: style(float(text))),
)


def evaluate(options: argparse.Namespace) -> int:
    """Evaluate a strategy or a queue; the exit code says whether it is valid."""
    task = task_of(options, default_queue=options.queue if options.strategy else BASELINE_QUEUE)
    strategy = options.strategy or task.baseline.strategy
    candidate = Arm(strategy=strategy, parameters=labels("--set", options.set), queue=options.queue or "")
    with progress_bar("evaluating", quiet=bool(options.quiet), is_late=True) as progress:
        found = evaluate_candidate(
            task,
            candidate,
            last=int(options.stage or ALL),
            held_out=bool(options.held_out),
            jobs=options.jobs or count_processors(),
            progress=progress,
            reuse=ReuseSettings(partial(print_line, error=True), uses_cache=not options.no_cache),
        )
    name = found.status if found.score is None else f"{found.score.combined:.6f}"
    if not show_data([name], document_of(found), options.output):
        baseline = task.baseline.strategy if options.strategy else task.baseline.queue
        _print(found, baseline, options.output)
    return Exit.OK if found.status == "ok" else Exit.INVALID


def task_of(options: argparse.Namespace, default_queue: str | None) -> EvaluationTask:
    """Return the task that the flags of `add_task` describe. `default_queue`: for a baseline without its own."""
    usual = EvaluationTask()
    if options.queue or options.baseline_queue:
        usual = EvaluationTask(workload=JOB_WORKLOAD, cluster=JOB_CLUSTER)
    queue = options.baseline_queue or default_queue or ""
    limits = CandidateLimits()
    return EvaluationTask(
        workload=options.workload or usual.workload,
        cluster=(options.cluster or "") if options.workload else usual.cluster,
        held_out_workload=options.held_out_workload or "",
        baseline=Arm(strategy=options.baseline or usual.baseline.strategy, queue=queue),
        preemption_cost=options.preemption_cost or NO_COST,
        checkpoint=api.Duration(options.checkpoint or 0),
        measures=parse_measures(options.metric),
        seeds=options.seeds or usual.seeds,
        limits=CandidateLimits(
            decision=api.Duration(options.decision_timeout or limits.decision),
            run=api.Duration(options.run_timeout or api.MINUTE),
            memory=options.memory_limit or limits.memory,
        ),
    )


def document_of(found: Evaluation) -> dict[str, object]:
    """Return the object of `-o json`. All fields are always present."""
    score = found.score
    parts = score.parts if score else ()
    return {
        "combined_score": score.combined if score else None,
        "interval": score.interval if score else None,
        "same_tasks": found.same_tasks,
        "parts": {part.metric: part.score for part in parts},
        "metrics": {part.metric: {"baseline": part.baseline, "candidate": part.candidate} for part in parts},
        "feedback": "\n".join(found.feedback),
        "status": found.status,
        "stage": found.stage,
    }


def _print(found: Evaluation, baseline: str, output: str) -> None:
    if found.score is not None:
        ends = None if found.same_tasks else found.score.interval
        interval = "" if ends is None else " ({:.3f}..{:.3f})".format(*ends)
        print(f"score: {found.score.combined:.3f}{interval}; {EQUAL} is as good as {baseline}, and higher is better")
        if found.same_tasks:
            print("There is no interval: all seeds drew on the same recording, which says nothing about others.")
        print()
        show(found.score.parts, PARTS, output=output)
        print()
    elif found.status != "ok":
        print(f"{found.status}: no score")
    for sentence in found.feedback:
        print_line(sentence)


def style(score: float) -> str:
    """Return the colour of a part's score."""
    return "dim" if abs(score - EQUAL) < 0.005 else "green" if score > EQUAL else "red"
