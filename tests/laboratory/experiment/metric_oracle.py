"""Calculates the metrics of docs/reference/metrics.md from a workload, and from when and where each task ran.

It is plain and slow, and shares no code with the meters. Times are nanoseconds since the start, and sizes are
(nano-CPUs, bytes).
"""

import math
from collections import Counter, defaultdict
from dataclasses import dataclass
from itertools import pairwise
from statistics import fmean

from swarmlab import api

SECOND, HOUR, NEVER = 10**9, 3600 * 10**9, math.inf
RESOURCES = ("cpu", "memory")


@dataclass
class Attempt:
    """One task of the store. A task of the workload has another one after each failure, preemption and move."""

    id: str
    kind: str
    slot: int
    is_move: bool
    created: float
    node: str = ""
    placed: float = NEVER
    started: float = NEVER
    #: When its stop was requested, and when it ceased to wait or to hold its resources.
    unwanted: float = NEVER
    gone: float = NEVER
    has_failed: bool = False
    is_preempted: bool = False
    is_surplus: bool = False

    def waits(self, at):
        return self.created <= at < min(self.placed, self.unwanted, self.gone)


class History:
    """Writes down what the store of a run sees."""

    def follow(self, cluster, _):
        self.cluster, self.attempts = cluster, {}
        #: {node: [(time, "on", "off", "booting" or "down")]}
        self.states = {api.node_name(node): [(0, _to_state(node))] for node in cluster.view.nodes()}
        #: The times at which moves were completed.
        self.moves = []
        #: (time, service, the replicas that it wants from then on)
        self.scales = []
        cluster.subscribe(self._on_commit)
        log = cluster.on_record

        def on_record(at, component, event, fields):
            if event == "moved":
                self.moves.append(at)
            log(at, component, event, fields)

        cluster.on_record = on_record

    def _on_commit(self, event):
        now = self.cluster.elapsed
        for change in event.changes:
            task = change.object
            if isinstance(task, api.Node):
                self.states[api.node_name(task)].append((now, _to_state(task)))
            if isinstance(task, api.Service):
                replicas = 0 if change.kind is api.ChangeKind.REMOVED else task.spec.replicated.replicas
                self.scales.append((now, task.spec.annotations.name, replicas))
            if not isinstance(task, api.Task):
                continue
            if task.id not in self.attempts:
                is_move = "swarmlab.move.from" in task.annotations.labels
                self.attempts[task.id] = Attempt(task.id, task.service_annotations.name, task.slot, is_move, now)
            attempt, state = self.attempts[task.id], task.status.state
            if state is api.TaskState.ASSIGNED and not attempt.node:
                attempt.node, attempt.placed = api.node_name(event.view.node(task.node_id)), now
            if state is api.TaskState.RUNNING:
                attempt.started = min(attempt.started, now)
            if task.desired_state > api.TaskState.COMPLETE:
                attempt.unwanted = min(attempt.unwanted, now)
                attempt.is_surplus |= attempt.unwanted == now and task.desired_state is api.TaskState.REMOVE
            if state > api.TaskState.RUNNING or change.kind is api.ChangeKind.REMOVED:
                attempt.gone = min(attempt.gone, now)
            attempt.has_failed |= state is api.TaskState.FAILED
            attempt.is_preempted |= "preempted" in task.status.message


def _to_state(node):
    if node.status.state is api.NodeState.READY:
        return "on"
    return {"switched off": "off", "booting": "booting"}.get(node.status.message, "down")


@dataclass
class Task:
    """One task of the workload. `lifetime` is `NEVER` if it is endless, and `end` also if it does not run at last."""

    kind: str
    size: tuple
    is_replica: bool
    arrival: int
    lifetime: float
    batch: int
    job: object
    curve: int
    attempts: list
    is_rejected: bool = False
    start: float = NEVER
    end: float = NEVER
    #: The run time before its last attempt, and what preemptions have added to it.
    done: int = 0
    lost: int = 0

    @property
    def is_work(self):
        return self.lifetime != NEVER and not self.is_replica and not self.is_rejected


def ratio(part, whole, otherwise=0.0):
    return part / whole if whole else otherwise


def variation(values):
    if not any(values):
        return 0.0
    mean = fmean(values)
    return math.sqrt(fmean((value - mean) ** 2 for value in values)) / mean


def percentile(values, percent):
    return sorted(values)[math.ceil(percent / 100 * len(values)) - 1] if values else 0.0


def group(items, key):
    groups = defaultdict(list)
    for item in items:
        groups[key(item)].append(item)
    return groups


def _to_size(thing):
    return thing.resources.nano_cpus, thing.resources.memory_bytes


def _count_fitting(size, room):
    return min((free // wanted for wanted, free in zip(size, room, strict=True) if wanted), default=NEVER)


class Oracle:
    """The right results of one finished run."""

    def __init__(self, run, trace, history):
        self.run, self.trace, self.history = run, trace, history
        self.attempts = list(history.attempts.values())
        self.nodes = {machine.name: _to_size(machine) for machine in trace.machines}
        self.capacity = [sum(amounts) for amounts in zip(*self.nodes.values(), strict=True)]
        self.sizes = {kind.name: _to_size(kind) for kind in trace.kinds}
        self.stops = [(one.at, trace.machines[one.machine].name) for one in trace.events if one.event == "stop"]
        tasks = self._list_tasks()
        self.tasks = [task for task in tasks if task.arrival <= (run.horizon or NEVER)]
        self.planned = self._find_planned_end(tasks)
        self.end = self._find_end_of_averages()
        last = max((task.end for task in self.tasks if task.end != NEVER), default=0)
        self.end_of_totals = self.end if run.horizon else max(self.end, last)
        changes = [] if trace.usage else [event.at for event in trace.events]
        last_event = max(last, tasks[-1].arrival, *changes)
        if all(task.lifetime != NEVER for task in tasks) and not run.horizon and last_event > run.warmup:
            self.end_of_totals = last_event
        #: When work that has no end counts as started. A queue or a plugin that switches nodes has its own timers.
        self.given_up = self.end
        if run.queue or "sleep" in run.plugins:
            self.given_up = history.cluster.elapsed
        elif self._list_unstarted() and not run.horizon:
            self.given_up = max(self.end, max(last, trace.span) + 30 * SECOND)

    # --- what happened

    def _list_tasks(self):
        trace, tasks = self.trace, []
        own = group(self.attempts, lambda one: one.id.partition(".")[0])
        for number in range(len(trace)):
            kind, lifetime, job = trace.kinds[trace.kind[number]], int(trace.lifetime[number]), trace.job[number]
            times = int(trace.at[number]), NEVER if lifetime < 0 else lifetime
            owners = int(trace.batch[number]), trace.jobs[job] if job >= 0 else None, int(trace.curve[number])
            tasks.append(Task(kind.name, _to_size(kind), kind.service, *times, *owners, own[f"t{number:09}"]))
        for batch in group(tasks, lambda task: task.batch).values():
            for task in batch:
                room = sum(_count_fitting(task.size, node) for node in self.nodes.values())
                task.is_rejected = room < (len(batch) if task.job else 1)
                self._follow(task, batch if task.job else [task])
        for kind, replicas in group(tasks, lambda task: task.is_replica and task.kind).items():
            for start in sorted(one.started for one in self.attempts if one.kind == kind):
                if replicas and replicas[0].arrival <= start:
                    replica = replicas.pop(0)
                    replica.start, replica.end = start, start + replica.lifetime
        return tasks

    def _follow(self, task, gang):
        """Set its times. A job runs while all its tasks do, and stops with the power of a node."""
        for turn, attempt in enumerate(task.attempts):
            members = [one.attempts[turn] for one in gang]
            start = max(one.started for one in members)
            task.start = min(task.start, start)
            if attempt is task.attempts[-1]:
                task.end = start + max(task.lifetime + task.lost - task.done, 0)
            elif start != NEVER:
                stop = min(map(self._find_stop, members)) if task.job else attempt.gone
                task.done += stop - start
            task.lost += attempt.is_preempted * self.run.preemption_cost[0]

    def _find_stop(self, attempt):
        failures = [at for at, node in self.stops if node == attempt.node and at >= attempt.started]
        return min([attempt.gone, *failures])

    def _find_state(self, node, at):
        return [state for since, state in self.history.states[node] if since <= at][-1]

    def _find_planned_end(self, tasks):
        """Return the end of the time averages if no task outside a job has to wait."""
        trace, jobs = self.trace, [task for task in tasks if task.job]
        last_job = max((task.arrival if task.is_rejected else task.end for task in jobs), default=0)
        last_job = min(last_job, self.history.cluster.elapsed)
        if len(jobs) == len(tasks):
            has_events = trace.events and not (trace.usage or self.run.horizon)
            return max(last_job, trace.events[-1].at if has_events else 0)
        last = max([tasks[-1].arrival, *(event.at for event in trace.events)])
        is_measured_longer = trace.usage and trace.usage.end > last
        return self.run.horizon or max(last_job, trace.usage.end if is_measured_longer else last + 5 * SECOND)

    def _find_end_of_averages(self):
        """Return the planned end, or five seconds after the last start of a task that waited at such an end."""
        end = self.planned
        attempts = [one for one in self.attempts if not one.is_move]
        starts = {one.placed for one in attempts} | {task.start for task in self.tasks}
        starts |= {one.started for task in self.tasks for one in task.attempts}
        for start in sorted(start for start in starts if self.planned < start < NEVER):
            if start > end and not self._is_waiting(end):
                break
            end = start + 5 * SECOND
        return end

    def _is_waiting(self, at):
        """Return whether a task has yet to start. So has a finite one on a node whose failure is not noticed yet."""
        work = [one for task in self.tasks if task.is_work for one in task.attempts]
        is_lost = any(self._find_stop(one) <= at < one.gone for one in work)
        return is_lost or any(one.created <= at < min(one.started, one.gone) for one in self.attempts)

    def _list_unstarted(self):
        """Return the attempts that wait at last, and fit on some node."""
        possible = {task.kind for task in self.tasks if not task.is_rejected}
        return [one for one in self.attempts if one.kind in possible and one.waits(self.history.cluster.elapsed)]

    def list_abandoned(self):
        """Return what the run has left behind, although it would start again or fit beside the endless tasks."""
        if self.run.horizon:
            return []
        lost = [task for task in self.tasks if task.is_work and task.attempts[-1].gone == NEVER]
        lost = [task for task in lost if self._find_stop(task.attempts[-1]) < task.end]
        of_jobs = {task.kind for task in self.tasks if task.job}
        waiting = [one for one in self._list_unstarted() if one.kind not in of_jobs]
        if any(self.history.cluster.elapsed < task.end < NEVER for task in self.tasks):
            return lost + waiting
        rooms = [room for name, room in self._find_free(2**62).items() if self._find_state(name, NEVER) != "down"]
        return lost + [one for one in waiting if any(_count_fitting(self.sizes[one.kind], room) for room in rooms)]

    def _find_free(self, at):
        free = dict(self.nodes)
        for one in self.attempts:
            if one.placed <= at < one.gone:
                free[one.node] = [left - size for left, size in zip(free[one.node], self.sizes[one.kind], strict=True)]
        return free

    # --- metrics

    def calculate(self, sample_times):
        """Return all metrics. Time averages are the means at these times."""
        first = min(one.placed for one in self.attempts)
        warm = [at for at in sample_times if at >= self.run.warmup]
        times = [at for at in warm if at >= first] or warm
        samples = [self._measure_load(at) for at in times]
        metrics = {name: fmean(sample[name] for sample in samples) for name in samples[0]}
        metrics |= self._measure_latency() | self._measure_undone_work() | self._measure_jobs()
        if any(at <= times[-1] for at, _, _ in self.history.scales):
            metrics |= self._measure_availability(times)
        if self.trace.usage:
            metrics |= self._measure_overload()
        if "idle_watts" in self.trace.machines[0].labels:
            metrics |= self._measure_totals()
        return metrics

    def _list_typical(self):
        """Return (size, weight) of the commonest kinds."""
        typical, covered = [], 0
        for kind, count in Counter(task.kind for task in self.tasks).most_common():
            if covered < 0.95 * len(self.tasks):
                typical.append((self.sizes[kind], count))
                covered += count
        return [(size, count / covered) for size, count in typical]

    def _measure_load(self, at):
        ready = {name: size for name, size in self.nodes.items() if self._find_state(name, at) == "on"}
        # A replica that is being moved counts on its new node.
        slots = {(one.kind, one.slot or one.id): one for one in self.attempts if one.created <= at < one.unwanted}
        counts = Counter(one.node for one in slots.values() if one.placed <= at < one.gone)
        free = self._find_free(at)
        used, typical = [name for name in ready if counts[name]], self._list_typical()
        found = {
            "tasks": counts.total(),
            "waiting": sum(one.waits(at) for one in self.attempts),
            "nodes_used": len(used),
            "imbalance_tasks": variation([counts[name] for name in ready]),
        }
        densities, packings = [], []
        for axis, resource in enumerate(RESOURCES):
            total = {name: size[axis] for name, size in ready.items()}
            left = {name: free[name][axis] for name in ready}
            loads = [1 - left[name] / total[name] for name in ready]
            found[f"allocation_{resource}"] = 1 - ratio(sum(left.values()), sum(total.values()), 1)
            found[f"imbalance_{resource}"] = variation(loads)
            found[f"peak_{resource}"] = ratio(max(loads, default=0) * len(loads), sum(loads), 1)
            found[f"fairness_{resource}"] = ratio(sum(loads) ** 2, len(loads) * sum(one**2 for one in loads), 1)
            useless = stranded = 0
            for name in ready if any(size[axis] for size, _ in typical) else ():
                fitting = [(size, weight) for size, weight in typical if _count_fitting(size, free[name])]
                useless += left[name] * (1 - sum(weight for size, weight in fitting if size[axis]))
                stranded += 0 if fitting else left[name]
            found[f"fragmentation_{resource}"] = ratio(useless, sum(total.values()))
            found[f"stranded_{resource}"] = ratio(stranded, sum(left.values()))
            packings.append(1 - ratio(sum(left[name] for name in used), sum(total[name] for name in used)))
            if len(set(total.values())) > 1:
                densities.append(variation([counts[name] / total[name] for name in ready]))
            if self.trace.usage:
                demand = self._find_demand(at, axis)
                shares = [demand[name] / total[name] for name in ready]
                found[f"imbalance_measured_{resource}"] = variation(shares)
                found[f"headroom_measured_{resource}"] = 1 - max(shares, default=0)
        found["packing"] = max(packings)
        if len(set(self.nodes.values())) > 1:
            found["imbalance_density"] = min(densities, default=found["imbalance_tasks"])
        return found

    def _has_failed(self, node, at):
        events = [one for one in self.trace.events if self.trace.machines[one.machine].name == node and one.at <= at]
        return bool(events) and events[-1].event == "stop"

    def _list_replicated(self, at):
        wanted = {service: replicas for since, service, replicas in self.history.scales if since <= at}
        return [service for service, replicas in wanted.items() if replicas > 1]

    def _measure_availability(self, times):
        """Let each node and each zone fail in turn, and see which services it stops."""
        spans = []
        for one in self.attempts:
            if one.slot and one.node:
                downs = [at for at, state in self.history.states[one.node] if state == "down" and at >= one.placed]
                spans.append((one, min(one.unwanted, one.gone, *downs)))

        def find_nodes(service, at):
            return {one.node for one, end in spans if one.kind == service and one.placed <= at < end}

        def find_share(failures, at):
            homes = [find_nodes(service, at) for service in self._list_replicated(at)]
            return ratio(sum(any(nodes <= failed for failed in failures) for nodes in homes if nodes), len(homes))

        found = {"exposed_node": fmean(find_share([{node} for node in self.nodes], at) for at in times)}
        zones = group(self.trace.machines, lambda machine: machine.labels.get("zone"))
        if len(zones.keys() - {None}) > 1:
            failures = [{machine.name for machine in zone} for zone in zones.values()]
            found["exposed_zone"] = fmean(find_share(failures, at) for at in times)
        found["outages"] = 0
        for at in sorted({end for _, end in spans} - {NEVER}):
            for service in {one.kind for one, end in spans if one.started <= end == at and not one.is_surplus}:
                others = [one for one, end in spans if one.kind == service and one.started <= at < end]
                # Within an instant, a replacement starts after the loss, and the new task of a move before it.
                others = [one for one in others if one.started < at or one.is_move]
                dead = [one for one in others if self._has_failed(one.node, at)]
                spans = [span for span in spans if span[0] not in dead]
                if self.run.warmup <= at <= self.end and service in self._list_replicated(at):
                    found["outages"] += others == dead
        return found

    def _measure_latency(self):
        warmup, end = self.run.warmup, self.end
        attempts = [one for one in self.attempts if one.created >= warmup]
        # A replacement stops waiting with the lifetime of its replica.
        dropped = [one.gone for one in self.attempts if one.waits(end) and one.gone != NEVER and not one.is_move]
        last_chance = max(end, max([self.given_up if self._list_unstarted() else 0, *dropped]) - 30 * SECOND)
        unplaced = [last_chance - one.created for one in attempts if one.waits(end) and not one.is_move]
        waits = [one.placed - one.created for one in attempts if one.placed <= end and not one.is_move] + unplaced
        never_placed = [one for one in attempts if one.slot and one.placed == NEVER and not one.is_move]
        waits += [
            min(one.unwanted, one.gone) - one.created
            for one in never_placed
            if not one.waits(end) and one.created <= end
        ]
        found = {f"pending_seconds_p{share}": percentile(waits, share) / SECOND for share in (50, 90, 99)}
        found["unplaced"] = ratio(len(unplaced), len(waits))
        found["rejected"] = fmean(task.is_rejected for task in self.tasks)
        found["placed"] = sum(warmup <= one.placed <= end for one in self.attempts)
        found["moves"] = sum(warmup <= at <= end for at in self.history.moves)
        found["restarts"] = sum(warmup <= at <= end for at in self._list_losses())
        found["disruption"] = (found["moves"] + found["restarts"]) / max(found["placed"], 1)
        return found

    def _list_losses(self):
        """Return when running tasks were found to need another start."""
        repeated = [one for task in self.tasks for one in task.attempts[:-1]]
        losses = [one.gone for one in repeated if one.started != NEVER and not one.is_preempted]
        for one in self.attempts:
            if one.slot and one.started != NEVER:
                states = self.history.states[one.node]
                times = [at for at, state in states if state == "down" and at >= one.started]
                times += [one.gone] if one.has_failed else []
                losses += sorted(at for at in times if at <= min(one.unwanted, one.gone))[:1]
        return losses

    def _find_left(self, task):
        """Return the run time that a task has left at last."""
        if not task.is_work:
            return task.lifetime if task.start == NEVER else 0
        if task.end == NEVER:
            return task.lifetime - max(task.done - task.lost, 0)
        return min(max(task.end - self.end, 0), task.lifetime) if self.run.horizon else 0

    def _measure_undone_work(self):
        batches = group(self.tasks, lambda task: task.batch).values()
        found = {"unfinished": fmean(any(map(self._find_left, batch)) for batch in batches)}
        left = whole = 0
        for task in self.tasks:
            if task.lifetime != NEVER and not task.is_replica:
                share = max(1e-9, *(size / total for size, total in zip(task.size, self.capacity, strict=True)))
                left += share * self._find_left(task)
                whole += share * task.lifetime
        return found | ({"unfinished_work": left / whole} if whole else {})

    def _find_end(self, batch):
        return max(self.given_up + task.lifetime if task.end == NEVER else task.end for task in batch)

    def _find_slowdown(self, batch):
        run_time = max(10 * SECOND, *(task.lifetime for task in batch))
        return max(1, (self._find_end(batch) - batch[0].arrival) / run_time)

    def _measure_jobs(self):
        work = [task for task in self.tasks if task.is_work and task.arrival >= self.run.warmup]
        if not work:
            return {}
        batches = list(group(work, lambda task: task.batch).values())
        times = [(self._find_end(batch) - batch[0].arrival) / SECOND for batch in batches]
        makespan = max(map(self._find_end, batches)) - work[0].arrival
        found = {
            "completion_seconds_mean": fmean(times),
            "completion_seconds_p99": percentile(times, 99),
            "slowdown_mean": fmean(map(self._find_slowdown, batches)),
            "makespan_seconds": makespan / SECOND,
        }
        for axis, resource in enumerate(RESOURCES):
            if whole := sum(task.size[axis] * task.lifetime for task in work):
                pending = sum(task.size[axis] * self._find_left(task) for task in work if task.end == NEVER)
                found[f"use_{resource}"] = (whole - pending) / self.capacity[axis] / makespan
                if self.trace.jobs:
                    found[f"lost_work_{resource}"] = sum(task.size[axis] * task.lost for task in work) / whole
        return found | (self._measure_queue(batches) if self.trace.jobs else {})

    def _find_last_start(self, task):
        return self.given_up if task.end == NEVER else task.end - (task.lifetime + task.lost - task.done)

    def _measure_queue(self, batches):
        waits, queued = [], []
        for batch in batches:
            waits.append(max(min(task.start, self.given_up) - task.arrival for task in batch) / SECOND)
            queued.append(max(self._find_last_start(task) - task.arrival - task.done for task in batch) / SECOND)
        found = {"wait_seconds_mean": fmean(waits), "wait_seconds_max": max(waits)}
        found |= {"queued_seconds_mean": fmean(queued), "queued_seconds_max": max(queued)}
        found["preemptions"] = sum(one.is_preempted for batch in batches for one in batch[0].attempts)
        users = group([batch for batch in batches if batch[0].job], lambda batch: batch[0].job.user).values()
        if users:
            found["slowdown_user_max"] = max(fmean(map(self._find_slowdown, jobs)) for jobs in users)
            found["share_user_min"] = min(map(self._find_share, users))
        return found

    def _find_share(self, jobs):
        active, reach, held = 0, 0, [0, 0]
        for batch in jobs:
            end = min(self._find_end(batch), self.given_up)
            active += max(end - max(batch[0].arrival, reach), 0)
            reach = max(reach, end)
            for task in batch:
                ran = task.done + min(task.end, self.given_up) - self._find_last_start(task)
                held = [before + ran * size for before, size in zip(held, task.size, strict=True)]
        return max(amount / total for amount, total in zip(held, self.capacity, strict=True)) / active

    def _list_spans(self, end):
        """Return (start, duration) of the periods after the warm-up in which nothing changes."""
        times = {self.run.warmup, end, 6 * HOUR, *(at for at, _ in self.stops), *(task.end for task in self.tasks)}
        times.update(at for one in self.attempts for at in (one.created, one.placed, one.started, one.gone))
        times.update(at for states in self.history.states.values() for at, _ in states)
        times.update(self.trace.usage.at.tolist() if self.trace.usage else ())
        return [(at, later - at) for at, later in pairwise(sorted(times)) if self.run.warmup <= at < end]

    def _find_demand(self, at, axis):
        """Return {node, or "" for the tasks that do not run: demand}. The tasks of a kind share their curve."""
        usage, demand, each = self.trace.usage, Counter(), {}
        rows = zip(usage.at.tolist(), usage.curve.tolist(), usage.amounts[axis].tolist(), strict=True)
        values = {curve: amount for since, curve, amount in rows if since <= at}
        for task in self.tasks:
            each[task.kind] = values.get(task.curve, task.size[axis])
            if task.arrival <= at < (task.end if task.is_replica else task.attempts[-1].gone if task.attempts else 0):
                demand[""] += each[task.kind]
        for one in self.attempts:
            if one.started <= at < one.gone and at < self._find_stop(one):
                demand[one.node] += each[one.kind]
                demand[""] -= each[one.kind]
        return demand

    def _measure_overload(self):
        overloaded, sums = 0, Counter()
        for at, duration in self._list_spans(self.end):
            nodes = set()
            for axis, resource in enumerate(RESOURCES):
                demand = self._find_demand(at, axis)
                excess = {name: max(demand[name] - size[axis], 0) for name, size in self.nodes.items()}
                nodes.update(filter(excess.get, excess))
                sums["all", resource] += duration * demand.total()
                sums["waiting", resource] += duration * demand[""]
                sums["excess", resource] += duration * sum(excess.values())
            overloaded += duration * len(nodes)
        found = {"overloaded_time": overloaded / len(self.nodes) / (self.end - self.run.warmup)}
        found["unserved_waiting"] = ratio(sums["waiting", "cpu"], sums["all", "cpu"])
        for resource in RESOURCES:
            excess, waiting, whole = (sums[part, resource] for part in ("excess", "waiting", "all"))
            found[f"unserved_{resource}"] = ratio(excess + waiting, whole)
            found[f"unserved_excess_{resource}"] = ratio(excess, whole)
        return found

    def _measure_totals(self):
        """Return the sums of a run of less than a day, with the default options of the plugin `power`."""
        found = dict.fromkeys(("node_hours", "node_cost", "off_share", "energy_kwh", "power_cost", "boots"), 0.0)
        warmup, end = self.run.warmup, self.end_of_totals
        for at, duration in self._list_spans(end):
            cpus = self._find_demand(at, 0) if self.trace.usage else Counter()
            for one in () if self.trace.usage else self.attempts:
                if one.placed <= at < one.gone:
                    cpus[one.node] += self.sizes[one.kind][0]
            for machine in self.trace.machines:
                state, watts = self._find_state(machine.name, at), 0.0
                if state == "off":
                    found["off_share"] += duration / (end - warmup) / len(self.nodes)
                    watts = float(machine.labels["off_watts"])
                elif state != "down":
                    found["node_hours"] += duration / HOUR
                    found["node_cost"] += duration / HOUR * float(machine.labels["price"])
                    watts = float(machine.labels["idle_watts"])
                    watts += 10 * min(cpus[machine.name], machine.resources.nano_cpus) / 1e9 * (state == "on")
                found["energy_kwh"] += watts / 1000 * duration / HOUR
                found["power_cost"] += watts / 1000 * duration / HOUR * (0.1 if at < 6 * HOUR else 0.3)
        for states in self.history.states.values():
            found["boots"] += sum(state == "booting" and warmup <= at <= end for at, state in states)
        return found | self._measure_late_starts()

    def _measure_late_starts(self):
        if all(task.job for task in self.tasks):
            return {}
        grace = (60 + max(int(one.labels["boot_time"].removesuffix("s")) for one in self.trace.machines)) * SECOND
        lost = whole = 0
        for task in self.tasks:
            wanted = 0 if task.job else min(max(self.end - task.arrival - grace, 0), task.lifetime)
            if not (task.job or self.run.horizon or task.lifetime == NEVER):
                wanted = task.lifetime
            whole += wanted
            if self.run.horizon or task.lifetime == NEVER:
                lost += max(wanted - max(self.end - task.start, 0), 0)
        return {"unserved_time": ratio(lost, whole)}
