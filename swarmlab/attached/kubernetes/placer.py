"""Placer component: brings the scheduler's decisions to the pods that ask for swarmlab.

**The way of a pod.** It waits for admission, and is then offered: the mirror makes its task pending, and the scheduler
assigns it as in any cluster. The placer writes that node, as a binding, or as a hint after which it opens the gate.

**Why no gated pod waits long.** Each has a deadline from the moment it is seen, at which its gate opens without a hint.
That needs neither a strategy, nor a current watch, nor the Lease. If no node has room, the gate opens at once:
kube-scheduler may preempt then. The only exceptions are *held* pods: those that a gang, a queue or a quota applies to,
and those of the next paragraph.

**Why no gate opens past a plugin.** kube-scheduler does not know its filters and hard terms. So each path that opens a
gate without a hint first calls `_update_mark`. If a plugin refuses any present node, the pod stays, and gets a mark for
the watchdog. Only the request that opens the gate removes that mark, or the check of all held pods: a rule may begin or
cease to apply while the pending reason stays the same, since a round calls no filter for a pod that fits nowhere.
A pod that is created while no instance runs has no mark. So each check of a pod, also of one that gets a hint, is
reported for `RestrictedWorkloads`.

**Why no binding overfills a node.** Nothing checks a binding, so the store has to. An assigned task holds its room
until the watch shows the pod, also while the result of its request is unknown. A decision that is not sent yet is taken
back if its node changes, if another scheduler puts a pod there, or if this instance stops acting.
"""

import re
from collections import Counter
from collections.abc import Callable, Iterable, Sequence

import numpy as np

from swarmlab import api
from swarmlab.attached.kubernetes.admission import PodAdmission, find_label_fault, gang_of
from swarmlab.attached.kubernetes.asking_pod import (
    AskingPod,
    PlacingStep,
    needs_hint,
    was_left_waiting,
    was_rejected,
    way_of,
)
from swarmlab.attached.kubernetes.messages import (
    ActingChanged,
    KubernetesAnswer,
    KubernetesRequest,
    PodsSeen,
    WorkloadChecked,
)
from swarmlab.attached.kubernetes.mirror import PodRole, age_key, pod_name
from swarmlab.attached.kubernetes.placing_writes import (
    PendingNote,
    RefusingRule,
    to_decision_request,
    to_hold_request,
    to_note_request,
)
from swarmlab.attached.kubernetes.write_queue import PodWrite, WriteQueue, is_refusal
from swarmlab.formats.kubernetes.objects import Pod
from swarmlab.formats.kubernetes.resources import find_unlisted
from swarmlab.formats.kubernetes.store_labels import BY_BINDING, BY_HINT, PLACED_BY
from swarmlab.formats.kubernetes.watchdog import AFTER_WATCHDOG, HELD, to_workload_path
from swarmlab.formats.kubernetes.workloads import find_unmodelled, is_about_pods, workload_key
from swarmlab.framework.component import Effect, Event, Record, SetTimer, TimerFired
from swarmlab.framework.store import EMPTY, BecameLeader, Committed
from swarmlab.plugin_host.host import Host
from swarmlab.scheduling.facts.pending_causes import NEVER_FITS, TURN, read_cause
from swarmlab.scheduling.scheduler import Scheduler
from swarmlab.scheduling.scheduler.columns.demand import to_group
from swarmlab.scheduling.scheduler.rounds.gangs import GANG
from swarmlab.scheduling.scheduler.scheduler import fault_records
from swarmlab.scheduling.scheduler.views.view import SchedulerView

WAITING, OFFERED, DECIDED, OPENING, WRITTEN, CLAIMED, REFUSED, PAUSED = PlacingStep
_TIMER = "due"
#: Pause between two checks of the rules of all held pods.
CHECK_INTERVAL = api.Duration(5 * api.SECOND)
_NUMBERS = re.compile(r"[0-9]+")


class RefreshPods(Effect, frozen=True):
    """The roles of these pods have changed: the mirror has to commit their tasks again."""

    uids: tuple[str, ...]


class PodPlacer:
    """Component that offers pods to the scheduler, and writes its decisions.

    Args:
        scheduler, host: They have the reasons of pending tasks.
        is_claimed: Returns whether the mover places the pod with this uid.
        deadline: Longest wait of a pod at the gate.
        keeps_holds: Leave the pods alone that an earlier instance has kept waiting.
    """

    name = "placer"

    def __init__(
        self,
        scheduler: Scheduler,
        host: Host,
        is_claimed: Callable[[str], bool],
        deadline: api.Duration,
        *,
        keeps_holds: bool = False,
    ) -> None:
        self._keeps_holds = keeps_holds
        self._scheduler, self._host, self._is_claimed, self._deadline = scheduler, host, is_claimed, deadline
        self._view = EMPTY
        #: That of the mirror.
        self.allocatable: set[str] = set()
        self._acting = ActingChanged(is_acting=False)
        self.pods: dict[str, AskingPod] = {}
        #: Ordered sets: waiting pods that the admission does not have yet, and bindings that are not answered.
        self._arrived: dict[str, None] = {}
        self._binding: dict[str, None] = {}
        #: {gated pod: its deadline}, the earliest first.
        self._deadlines: dict[str, api.Instant] = {}
        self._admission = PodAdmission()
        self._writes = WriteQueue()
        self._timer: api.Instant | None = None
        self._next_check = api.Instant(0)
        #: Results of the present step. Pods with the same service and version share their rule.
        self._rules: dict[tuple[api.ServiceId, api.Version | None], RefusingRule | None] = {}
        self._new_roles: list[str] = []
        self._records: list[Effect] = []
        #: Since the start: "followed" and "not-followed" hints, "bound" pods, and gates opened without a hint because
        #: of "no-room", the "deadline" or an "error".
        self.counts = Counter[str]()
        #: {kind of write: its error}, until one of that kind succeeds.
        self.errors: dict[str, str] = {}

    def role_of(self, uid: str) -> PodRole | None:
        """Return what the mirror makes of a pod without a node; None if it is not this instance's to place."""
        asking = self.pods.get(uid)
        if asking is None or asking.step is CLAIMED:
            return None
        if asking.step is OFFERED or asking.node:
            return PodRole(asking.way)
        if not self._acting.is_acting or asking.step in (OPENING, WRITTEN):
            return None
        return PodRole("", asking.note.text if asking.note else "waits for its turn")

    def step(self, event: Event, now: api.Instant) -> Sequence[Effect]:
        """Handle pods, a commit, an answer, a timer, or a change of the right to act."""
        match event:
            case KubernetesAnswer():
                self._on_answer(event, now)
            case PodsSeen(changed, gone, unknown_fields):
                for uid in gone:
                    self._forget(uid)
                for pod in changed:
                    self._on_pod(pod, unknown_fields.get(pod.metadata.uid, ()), now)
                return ()  # The commit follows, or `ActingChanged`.
            case Committed(view, changes):
                self._view = view
                if self.pods:
                    self._on_changes(changes, now)
            case BecameLeader(view):
                self._view = view
            case ActingChanged():
                self._on_acting(event, now)
            case TimerFired():
                self._timer = None
                self._check_holds(now)
                self._open_late_gates(now)
            case _:
                return ()
        return self._proceed(now)

    def _proceed(self, now: api.Instant) -> Sequence[Effect]:
        """Admit pods, and send the writes that are due."""
        if self._acting.is_acting:
            self._admit(now)
        self._rules.clear()
        effects, self._records = self._records, []
        # A rule that has failed stays blocked until its fault is reported, and a held pod may get no round that does.
        effects += fault_records(self._host)
        effects += self._writes.pop_requests(now, lambda write: self._to_request(write, now))
        if self._new_roles:
            effects.append(RefreshPods(tuple(self._new_roles)))
            self._new_roles = []
        deadline = next(iter(self._deadlines.values()), None) if self._acting.opens_gates else None
        check = max(self._next_check, now) if self._deadlines and self._acting.is_acting else None
        due = min((at for at in (deadline, check, self._writes.next_retry) if at is not None), default=None)
        if due is not None and (self._timer is None or due < self._timer):
            self._timer = due
            effects.append(SetTimer(_TIMER, due))
        return effects

    # --- what Kubernetes reports

    def _on_pod(self, pod: Pod, unknown_fields: tuple[str, ...], now: api.Instant) -> None:
        uid, way = pod.metadata.uid, way_of(pod)
        asking = self.pods.get(uid)
        if asking is not None and asking.way == way:
            old, asking.pod = asking.pod, pod
            # A binding that is under way names the old version, and fails.
            if asking.step not in (OPENING, WRITTEN) and workload_key(old) != workload_key(pod):
                self._take_back(asking)
            return
        if asking is not None and asking.is_hinted and not pod.metadata.deletion_timestamp:
            if pod.spec.node_name or was_rejected(pod):
                self.counts["followed" if pod.spec.node_name == asking.node else "not-followed"] += 1
            elif pod.status.nominated_node_name:  # Otherwise the hint was taken back.
                asking.pod = pod
                self._on_written(asking)
                return
        elif asking is not None and asking.way == BY_BINDING and asking.node and pod.spec.node_name == asking.node:
            self.counts["bound"] += 1
        self._forget(uid)
        if self._keeps_holds and was_left_waiting(pod):
            return
        if way:
            self.pods[uid] = AskingPod(pod, way, unknown_fields, is_held=HELD in pod.metadata.annotations)
            self._arrived[uid] = None
        if way == BY_HINT:
            self._deadlines[uid] = api.after(now, self._deadline)

    def _forget(self, uid: str) -> None:
        if self.pods.pop(uid, None) is not None:
            for table in (self._arrived, self._binding, self._deadlines):
                table.pop(uid, None)
            self._writes.forget(uid)
            self._admission.remove(uid)

    def _on_acting(self, acting: ActingChanged, now: api.Instant) -> None:
        was, self._acting = self._acting, acting
        if acting.is_acting and not was.is_acting:
            # Pods that are late after a failure get a moment for a hint.
            soonest = api.after(now, min(api.SECOND, self._deadline))
            self._deadlines = {uid: max(at, soonest) for uid, at in self._deadlines.items()}
        if acting.is_acting != was.is_acting:
            for uid, asking in self.pods.items():
                if asking.step not in (OPENING, WRITTEN) and not self._is_sent(uid):
                    self._take_back(asking)

    def _is_sent(self, uid: str) -> bool:
        return PodWrite("bind", uid).tag in self._writes.sent or PodWrite("hint", uid).tag in self._writes.sent

    def _take_back(self, asking: AskingPod) -> None:
        """Let the pod wait again, without its decision."""
        uid = self._set_aside(asking, WAITING)
        self._arrived[uid] = None
        self._writes.forget(uid)

    def _set_aside(self, asking: AskingPod, step: PlacingStep) -> str:
        """End the offer of a pod, and return its uid."""
        uid = asking.pod.metadata.uid
        asking.step, asking.node, asking.is_hinted = step, "", False
        self._arrived.pop(uid, None)
        self._binding.pop(uid, None)
        self._admission.remove(uid)
        self._new_roles.append(uid)
        return uid

    # --- admission

    def _admit(self, now: api.Instant) -> None:
        for uid in list(self._arrived):
            task = self._view.task(api.TaskId(uid))
            # The mirror first has to remove an earlier decision.
            if task is not None and PLACED_BY not in task.annotations.labels:
                del self._arrived[uid]
                service = self._view.service(task.service_id)
                assert service is not None, "the mirror commits a task with its service"
                self._sort_in(self.pods[uid], service, now)
        admitted, incomplete = self._admission.pop_admitted(self._view)
        for uid in admitted:
            self.pods[uid].step = OFFERED
        for uid in incomplete:
            self._update_mark(self.pods[uid], now)
            self._hold(self.pods[uid], PendingNote("Waiting", self._admission.incomplete[uid]))
        self._new_roles += (*admitted, *incomplete)

    def _sort_in(self, asking: AskingPod, service: api.Service, now: api.Instant) -> None:
        pod, is_hinted = asking.pod, asking.way == BY_HINT
        if asking.mark:  # It may be that of an earlier instance, with other plugins.
            self._update_mark(asking, now)
        if is_hinted and self._is_claimed(pod.metadata.uid):
            self._set_aside(asking, CLAIMED)
        elif is_hinted and not needs_hint(pod):
            self._open_without_hint(asking, "")
        elif is_hinted and not pod.spec.containers:  # Only its gate could be read.
            if self._update_mark(asking, now):
                self._set_aside(asking, REFUSED)
            else:
                self._open_without_hint(asking, "error")
        elif why := find_label_fault(service.spec.annotations.labels) or ("" if is_hinted else _why_unbindable(asking)):
            self._set_aside(asking, REFUSED)
            note = PendingNote("Unsupported", why)
            if note != asking.note:
                self._records.append(Record("pod-refused", {"pod": pod_name(pod), "why": why}))
            if gang_of(service):
                self._hold(asking, note)
            else:
                self._release(asking)
                self._set_note(asking, note)
        else:
            self._admission.add(pod.metadata.uid, service, pod.spec.priority, age_key(pod), is_hinted=is_hinted)

    # --- decisions

    def _on_changes(self, changes: Iterable[api.Change], now: api.Instant) -> None:
        #: Nodes that have changed, or have a task that no strategy has put there; and the services of these tasks.
        nodes, services = set[str](), set[api.ServiceId]()
        for change in changes:
            new, old = change.object, change.old
            if isinstance(new, api.Node):
                nodes.add(new.id)
            elif isinstance(new, api.Task) and change.kind is not api.ChangeKind.REMOVED:
                asking = self.pods.get(new.id)
                if PLACED_BY not in new.annotations.labels:
                    if new.node_id and not (isinstance(old, api.Task) and old.node_id):
                        nodes.add(new.node_id)
                        services.add(new.service_id)
                elif asking is not None and asking.step is OFFERED:
                    self._on_decision(asking, new, now)
        if nodes and self._binding:
            self._take_back_bindings(nodes, services)

    def _on_decision(self, asking: AskingPod, task: api.Task, now: api.Instant) -> None:
        if task.node_id:
            asking.step, asking.node, asking.is_held = DECIDED, task.node_id, False
            self._writes.add(PodWrite("hint" if asking.way == BY_HINT else "bind", task.id))
            if asking.way == BY_BINDING:
                self._binding[task.id] = None
            else:
                self._check_rules(asking.pod, now)
            return
        why = task.status.err
        if not why:
            return
        why = "; swarmlab does not model ".join((why, *find_unlisted(asking.pod, self.allocatable).values()))
        self._admission.remove(task.id)
        service, code = self._view.service(task.service_id), self._scheduler.pending_code(task.id)
        assert service is not None, "the mirror commits a task with its service"
        limits = {hook.plugin for hook in self._host.hooks.limits}
        cause, has_rule = read_cause(task).code, self._update_mark(asking, now)
        if cause == TURN or any(shortage.filter in limits for shortage in self._scheduler.shortages(task.id)):
            self._hold(asking, PendingNote("Waiting", why))
        elif cause == NEVER_FITS or code == GANG or gang_of(service) or self._scheduler.has_limits(service.id, now):
            # It only lacks room. Once there is some, kube-scheduler would start it without its gang, queue or quota.
            self._hold(asking, PendingNote("Unschedulable", why))
        elif asking.way == BY_BINDING or has_rule:
            self._hold(asking, PendingNote("Waiting" if code == "strategy" else "Unschedulable", why))
        elif code in ("strategy", "plugin"):
            self._release(asking)  # Its deadline holds.
        else:
            self._open_without_hint(asking, "no-room")

    def _take_back_bindings(self, nodes: set[str], services: set[api.ServiceId]) -> None:
        """Take back the bindings that these changes may have made wrong, unless they are sent.

        A rule about pods reaches beyond one node, and one decision may rest on another. Then all are taken back.
        """
        unsent = [self.pods[uid] for uid in self._binding if not self._is_sent(uid)]
        tasks = filter(None, (self._view.task(api.TaskId(asking.pod.metadata.uid)) for asking in unsent))
        involved = filter(None, map(self._view.service, services | {task.service_id for task in tasks}))
        has_rules = any(is_about_pods(service.spec) for service in involved)
        for asking in unsent:
            if has_rules or asking.node in nodes:
                self._take_back(asking)

    # --- pods without a node

    def _hold(self, asking: AskingPod, note: PendingNote) -> None:
        """Keep the pod from every node until a later round finds one."""
        is_new = self._set_note(asking, note)
        if asking.way == BY_HINT and (is_new or not asking.is_held):
            asking.is_held = True
            self._writes.add(PodWrite("hold", asking.pod.metadata.uid))

    def _release(self, asking: AskingPod) -> None:
        """End a hold. The deadline applies again."""
        if asking.is_held:
            asking.is_held = False
            self._writes.add(PodWrite("hold", asking.pod.metadata.uid))

    def _set_note(self, asking: AskingPod, note: PendingNote) -> bool:
        """Store why the pod has no node. Write it, and return True, if more than its numbers have changed."""
        old, asking.note = asking.note, note
        if old is not None and _NUMBERS.sub("", old.text) == _NUMBERS.sub("", note.text):
            return False
        uid = asking.pod.metadata.uid
        if asking.way == BY_BINDING:
            self._writes.add(PodWrite("condition", uid))
        if old is None or old.reason != note.reason:
            self._writes.add(PodWrite("event", uid))
        return True

    def _update_mark(self, asking: AskingPod, now: api.Instant) -> bool:
        """Return whether a plugin refuses a present node for a pod at the gate, and write or remove its mark."""
        uid = asking.pod.metadata.uid
        if not needs_hint(asking.pod):
            return False
        old, rule = asking.rule, self._check_rules(asking.pod, now)
        asking.rule = rule
        has_other_reason = _NUMBERS.sub("", str(old)) != _NUMBERS.sub("", str(rule))
        if has_other_reason or asking.mark != (rule.plugin if rule else ""):
            self._writes.add(PodWrite("hold", uid))
        return rule is not None

    def _check_rules(self, pod: Pod, now: api.Instant) -> RefusingRule | None:
        """Return the rule that refuses a present node for the pod, and report the result for its workload."""
        rule = self._find_rule(api.TaskId(pod.metadata.uid), now)
        self._records.append(WorkloadChecked(to_workload_path(pod), rule.plugin if rule else ""))
        return rule

    def _find_rule(self, uid: api.TaskId, now: api.Instant) -> RefusingRule | None:
        task = self._view.task(uid)
        assert task is not None, "the mirror commits each pod"
        key = task.service_id, task.spec_version
        if key not in self._rules:
            # The pods of a service may differ in what a filter reads, such as their images.
            group = to_group(f"gate:{uid}", task, self._view.service(task.service_id), 1)
            refusals = self._to_ready_view(now).plugin_refusals(group)
            # A used-up limit only delays a pod, as a queue does. The watchdog ends that wait.
            rules = (RefusingRule(each.plugin, each.reason) for each in refusals if each.kind != "count")
            self._rules[key] = next(rules, None)
        return self._rules[key]

    def _to_ready_view(self, now: api.Instant) -> SchedulerView:
        """Return the cluster as if all nodes were ready. A filter skips the others, but they may return."""
        view = self._scheduler.current_view(self._view, now)
        if view.nodes.ready.all():
            return view
        # Affinity plugins may have read the first view, while it brought their terms up to date.
        view = self._scheduler.current_view(self._view, now)
        view.table.base.assume_ready(np.ones(len(view.nodes), np.bool_))
        return view

    def _check_holds(self, now: api.Instant) -> None:
        """Update the marks of the held pods. Offer those again whose rule has gone, or whose write has failed."""
        if now < self._next_check:
            return
        self._next_check = api.after(now, CHECK_INTERVAL)
        for uid in self._deadlines:
            asking = self.pods[uid]
            if asking.is_held or asking.mark:
                had_rule = asking.rule is not None
                has_rule = self._update_mark(asking, now)
                if asking.step is PAUSED or (asking.step is OFFERED and had_rule and not has_rule):
                    self._take_back(asking)

    def _open_late_gates(self, now: api.Instant) -> None:
        late = []
        while self._acting.opens_gates and self._deadlines:
            uid, deadline = next(iter(self._deadlines.items()))
            if deadline > now:
                break
            del self._deadlines[uid]
            self._deadlines[uid] = api.after(now, self._deadline)
            asking = self.pods[uid]
            if asking.is_held or asking.mark or asking.step is OPENING:
                continue
            if not self._update_mark(asking, now):
                late.append(pod_name(asking.pod))
                self._open_without_hint(asking, "deadline")
        if late:
            why = (
                f"no hint within {api.format_duration(self._deadline)}, so kube-scheduler places them; "
                "'swarmlab doctor' names the cause, and --deadline sets the time"
            )
            self._records.append(Record("gates-late", {"pods": len(late), "first": late[0], "why": why}))

    def _open_without_hint(self, asking: AskingPod, reason: str) -> None:
        asking.is_held = False
        self._writes.add(PodWrite("open", self._set_aside(asking, OPENING)))
        self.counts[reason] += 1

    # --- writes

    def _to_request(self, write: PodWrite, now: api.Instant) -> KubernetesRequest | None:
        asking = self.pods.get(write.uid)
        if asking is None:
            return None
        if write.kind == "bind" and asking.step is PAUSED:
            self._take_back(asking)
        elif write.kind in ("bind", "hint", "open"):
            if asking.step is (OPENING if write.kind == "open" else DECIDED):
                return to_decision_request(write, asking.pod, asking.node)
        elif self._acting.is_acting:
            if write.kind == "hold":
                return to_hold_request(write, asking.pod, asking.note if asking.is_held else None, asking.rule)
            if asking.note is not None and not asking.node:
                return to_note_request(write, asking.pod, asking.note, asking.rule, now)
        return None

    def _on_answer(self, answer: KubernetesAnswer, now: api.Instant) -> None:
        write, _ = self._writes.on_answer(answer, now)
        asking, status = self.pods.get(write.uid), answer.status
        # The pod is gone, is bound, or has changed. The watch shows how.
        is_overtaken = status in (404, 409)
        if not answer.error:
            self.errors.pop(write.kind, None)
        elif not is_overtaken:
            if write.kind not in self.errors:
                self._records.append(Record("write-failed", {"write": write.kind, "error": answer.error}))
            self.errors[write.kind] = answer.error
        is_decision = write.kind in ("bind", "hint")
        if asking is None or (is_decision and asking.step is not DECIDED):
            return
        is_refused = is_refusal(answer)
        if not answer.error:
            self._on_success(write, asking)
        elif is_decision and not self._acting.is_acting:
            self._take_back(asking)
        elif write.kind in ("hint", "open") and self._update_mark(asking, now):
            # By the time a repeated request succeeds, the node may be refused, or the hint may have been removed.
            self._set_aside(asking, PAUSED)
            self._set_note(asking, PendingNote("Waiting", answer.error))
        elif write.kind == "hint" and is_refused:
            self._open_without_hint(asking, "error")
        elif write.kind == "bind" and is_refused:
            self._set_aside(asking, PAUSED)
            self._set_note(asking, PendingNote("Waiting", answer.error))
            self._writes.retry(write)
        elif write.kind != "event":
            self._writes.retry(write)

    def _on_success(self, write: PodWrite, asking: AskingPod) -> None:
        if write.kind == "hint":
            asking.step, asking.is_hinted = OPENING, True
            self._writes.add(PodWrite("open", write.uid))
        elif write.kind in ("bind", "open"):
            self._on_written(asking)

    def _on_written(self, asking: AskingPod) -> None:
        uid = asking.pod.metadata.uid
        asking.step, asking.rule = WRITTEN, None
        self._binding.pop(uid, None)
        self._deadlines.pop(uid, None)
        self._admission.leave_window(uid)


def _why_unbindable(asking: AskingPod) -> str:
    """Return what only kube-scheduler can judge about the pod, with the remedy; empty if there is nothing."""
    found = (*find_unmodelled(asking.pod), *(f"the unknown field spec.{name}" for name in asking.unknown_fields))
    if not found:
        return ""
    return (
        f"swarmlab does not model {', '.join(found)}; with the scheduling gate swarmlab.io/placement instead of the "
        f"schedulerName, kube-scheduler checks the node; add it {AFTER_WATCHDOG}"
    )
