"""Prepares a trace for its run: binds it to its machines, and finds what starts, what never can, and when it ends."""

from collections.abc import Mapping, Sequence
from functools import partial

import numpy as np
from msgspec.structs import replace
from numpy.typing import NDArray

from swarmlab import api
from swarmlab.control_plane.virtual.simulation import find_settings
from swarmlab.framework.component import derived_rng
from swarmlab.laboratory.experiment.named_strategies import describe_ignored_labels
from swarmlab.laboratory.experiment.platforms.profiles import PlatformProfile, choose_profile, places_as
from swarmlab.laboratory.experiment.players.admission import find_rejected
from swarmlab.laboratory.experiment.players.best_speeds import find_best_times
from swarmlab.laboratory.experiment.players.elastic_work import ElasticJobs
from swarmlab.laboratory.experiment.players.player import PreparedTrace
from swarmlab.laboratory.experiment.players.started_tasks import find_started
from swarmlab.laboratory.experiment.players.trace_objects import node_of, task_spec
from swarmlab.laboratory.experiment.players.trace_player import AFTER
from swarmlab.laboratory.experiment.run_checks import (
    check_times,
    check_trace,
    describe_idle_pulls,
    describe_idle_speeds,
)
from swarmlab.laboratory.experiment.run_notes import describe_unused_input
from swarmlab.laboratory.experiment.run_start import (
    SETTLING,
    describe_empty_start,
    describe_start,
    describe_unknown_start,
    is_static,
    keeps_nodes,
)
from swarmlab.laboratory.experiment.runs import Run
from swarmlab.laboratory.traces import ENDLESS, MachineEvent, Trace, TraceMachine
from swarmlab.laboratory.traces.cluster_fit import fit_to_machines
from swarmlab.laboratory.traces.job_logs.elastic_jobs import find_elastic_jobs
from swarmlab.laboratory.traces.job_shapes import shape_for_machines
from swarmlab.laboratory.traces.nodes.machines import SLURM_SITE
from swarmlab.laboratory.traces.nodes.start_nodes import redeploy
from swarmlab.laboratory.traces.notes import Note, NoteCode, to_notes
from swarmlab.laboratory.traces.sources import apply_transform
from swarmlab.laboratory.traces.steps.task_jobs import AS_JOBS, TO_JOBS, is_task_list
from swarmlab.laboratory.traces.trace import NO_JOB, SkippedRows, describe_late_start, report_notes
from swarmlab.plugin_host.host import Host
from swarmlab.scheduling.facts.node_availability import NOT_ADDED
from swarmlab.scheduling.rebalancer.settings import NEW_NODE_WAIT


def prepare_trace(run: Run, trace: Trace, host: Host, notes: Sequence[Note]) -> PreparedTrace:
    """Return the trace with all that follows from a resolved run. `notes` are about its files. Raises InvalidSpec."""
    if (run.queue or host.hooks.speeds) and is_task_list(trace):
        trace, notes = apply_transform(trace, TO_JOBS), [*notes, Note(NoteCode.INPUT, AS_JOBS)]
    unmodelled: Sequence[str] = ()
    if trace.jobs and trace.machines and SLURM_SITE in trace.machines[0].labels:
        from swarmlab.laboratory.traces.slurm_site import bind_to_site, list_unmodelled  # Most runs can save this.

        trace, notes = bind_to_site(trace, notes)
        unmodelled = list_unmodelled(trace.machines)
    else:
        trace = shape_for_machines(trace)
    if host.hooks.has_site_model:
        notes = [note for note in notes if note.code != NoteCode.WITHOUT_SITE_QUEUE]
    if host.hooks.speeds:
        notes = [note for note in notes if note.code != NoteCode.WITHOUT_SPEEDS]
    keeps_tasks, given_start, report = keeps_nodes(run, trace), trace.start, SkippedRows()
    trace = fit_to_machines(trace, report, keeps_tasks=keeps_tasks)
    if run.placer != "platform":  # Its scheduler reads no such label.
        for sentence in describe_ignored_labels(trace, host):
            report.note(sentence)
    if trace.start and not keeps_tasks:
        of_start = describe_empty_start(run, trace)
        trace = redeploy(trace)
    else:
        of_start = describe_unknown_start(run, trace, given_start)
    notes = [
        *to_notes(NoteCode.INPUT, of_start),
        *notes,
        *to_notes(NoteCode.INPUT, report_notes(report.about())),
        *to_notes(NoteCode.RUN, check_trace(run, trace, host)),
        *to_notes(NoteCode.PLUGIN, describe_idle_speeds(trace, host)),
        *to_notes(NoteCode.PLUGIN, describe_idle_pulls(trace, host)),
    ]
    prepared = _admit_tasks(run, trace, host, notes)
    doubts = (*trace.about.get("doubts", ()), *report.about().get("doubts", ()), *prepared.doubts)
    return prepared._replace(doubts=doubts, unmodelled=unmodelled, names_nodes=given_start is not None)


def _admit_tasks(run: Run, trace: Trace, host: Host, notes: Sequence[Note]) -> PreparedTrace:
    """Find the tasks that run at the start, that arrive, and that can never start."""
    profile = choose_profile(run.platform, trace)
    rollouts: Mapping[str, Sequence[str]] = {}
    if profile.has_pods:  # Most runs can save these imports.
        from swarmlab.laboratory.experiment.platforms.pods import with_pod_rules

        staying_out = {}
        if trace.start and run.placer == "opt-in":
            from swarmlab.laboratory.experiment.platforms.rollout_plan import plan_rollouts

            plan = plan_rollouts(trace, find_settings(run.parameters, host))
            rollouts, staying_out = plan.rollouts, plan.staying_out
            notes = [*notes, *to_notes(NoteCode.ROLLOUT, plan.describe_kept_singles())]
        trace = with_pod_rules(trace, staying_out)
    specs = [task_spec(kind) for kind in trace.kinds]
    is_real = run.placer and trace.start is not None and trace.start.has_machines
    nodes = _to_nodes(trace.machines, trace.events, None if is_real else run.decision_seed)
    if profile.has_pods and (later := {node.id for node in nodes if node.status.state == NOT_ADDED.state}):
        nodes = [replace(node, status=NOT_ADDED) if node.id in later else node for node in nodes]
        profile = profile._replace(settling=api.Duration(profile.settling + NEW_NODE_WAIT))
    elastic = ElasticJobs(trace, tasks, nodes, host) if (tasks := find_elastic_jobs(trace)) else None
    if elastic:
        shrunk, shrink_notes = elastic.shrink_oversized()
        if shrunk is not trace:
            return _admit_tasks(run, shrunk, host, [*notes, *to_notes(NoteCode.RUN, shrink_notes)])
    arrives = trace.at <= (run.horizon if run.horizon > 0 else trace.span)
    if not arrives.any():
        raise api.InvalidSpec(
            f"no task of {trace.name} arrives within the run of {run.horizon / 1e9:g} s, wanted: a longer one"
        )
    started, displaced = find_started(trace, specs, nodes)
    needs_node = arrives.copy()
    needs_node[list(started)] = False
    rejected = find_rejected(trace, specs, needs_node, nodes, host)
    best_times, texts = find_best_times(trace, nodes, host) if host.hooks.speeds else (trace.lifetime, [])
    lifetimes = elastic.shortest_lifetimes(best_times, rejected.mask) if elastic else best_times
    end = _plan_duration(run, replace(trace, lifetime=lifetimes), rejected.mask)
    # With speeds, that is only an estimate: a job may be faster on several machines than on one.
    instant = replace(trace, lifetime=np.minimum(lifetimes, 1))
    earliest_end = _plan_duration(run, instant, rejected.mask) if host.hooks.speeds else end
    settled = partial(_with_settling, run=run, trace=trace, profile=profile, has_start=bool(started))
    last_event = settled(api.Duration(trace.at.item(-1)))
    if not run.horizon:
        end, earliest_end = settled(end), settled(earliest_end)
    check_times(run, end)
    start_notes = to_notes(NoteCode.DISPLACED, displaced)
    if started:
        start_notes.insert(0, Note(NoteCode.START, describe_start(trace, started)))
    if elastic and elastic.is_size_ignored(rejected.mask | ~arrives):
        texts.append("No elastic job gets faster with a further task: does swarmlab_speed read job.size?")
    if run.placer == "platform" and not run.reasons and not places_as(profile, run, host):
        texts.append(f"{profile.title} places new tasks itself, so only the moves of {run.strategy} are simulated")
    if late := describe_late_start(trace, run.warmup):
        texts.append(f"{late}, which dilutes the means over time")
    unused = describe_unused_input(trace, arrives, host)
    notes = [*notes, *to_notes(NoteCode.RUN, texts), *rejected.notes, *to_notes(NoteCode.RUN, unused)]
    return PreparedTrace(
        trace, specs, nodes, arrives, rejected.mask, best_times, end, earliest_end, notes, elastic, rejected.doubts
    )._replace(started=started, start_notes=start_notes, profile=profile, rollouts=rollouts, last_event=last_event)


def _with_settling(
    end: api.Duration, run: Run, trace: Trace, profile: PlatformProfile, *, has_start: bool
) -> api.Duration:
    """Return the duration with time for the moves after the start, or after the last failure or return."""
    if has_start and trace.span < 2 * api.SECOND and is_static(run, trace):
        return SETTLING
    if not trace.usage and trace.events and trace.events[-1].at:
        return max(end, api.Duration(trace.events[-1].at + profile.settling))
    return end


def _plan_duration(run: Run, trace: Trace, rejected: NDArray[np.bool_]) -> api.Duration:
    """Return the duration of the run. One with jobs lasts longer if the last of them ends later because of waits."""
    is_job = (trace.job != NO_JOB) & (trace.lifetime != ENDLESS)
    last = int((trace.at + np.where(rejected, 0, trace.lifetime))[is_job].max(initial=0))
    if is_job.all() and last:
        return api.Duration(min(last, run.horizon or last))
    ends_with_usage = trace.usage is not None and trace.usage.end == trace.span > trace.at[-1]
    return run.horizon or api.Duration(max(last, trace.span + (0 if ends_with_usage else AFTER)))


def _to_nodes(machines: Sequence[TraceMachine], events: Sequence[MachineEvent], seed: int | None) -> list[api.Node]:
    """Convert the machines to nodes. Ties go to the lowest id, so the seed determines the ids.

    Without a seed, the ids have the order of those in the real cluster.
    """
    ids = [api.NodeId(f"n{number:06}") for number in range(len(machines))]
    if seed is None:
        ranks = np.argsort(np.argsort([(*machine.aliases, machine.name)[0] for machine in machines], kind="stable"))
        ids = [ids[rank] for rank in ranks]
    else:
        derived_rng(seed, "machines").shuffle(ids)
    states: dict[int, api.NodeState] = {}
    for event in events:
        # A machine that stops at once is down from the beginning: nobody has to notice it first.
        at_first = api.NodeState.DOWN if event.event == "stop" and not event.at else api.NodeState.READY
        states.setdefault(event.machine, api.NodeState.UNKNOWN if event.event == "start" else at_first)
    return [
        node_of(machine, node_id, states.get(place, api.NodeState.READY))
        for place, (machine, node_id) in enumerate(zip(machines, ids, strict=True))
    ]
