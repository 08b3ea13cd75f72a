"""Admission: which of the waiting pods are offered to the strategies next.

Other schedulers do not know of a decision until it is written, and writing takes longer than deciding. So only about
`WINDOW` pods are between offer and write; higher priorities come first, then older pods. Two kinds of pods wait longer:

* The pods of a gang are offered together, once `swarmlab.gang.size` of them exist.
* A workload with rules about pods gets one hint at a time. kube-scheduler takes pods in an order of its own, and would
  refuse a hint that is right only after another one.
"""

import heapq
from collections.abc import Iterator, Mapping
from typing import NamedTuple

from swarmlab import api
from swarmlab.formats.kubernetes.store_labels import INVALID_LABELS, PLACED_BY, WORKLOAD
from swarmlab.formats.kubernetes.workloads import is_about_pods
from swarmlab.framework.store import Snapshot
from swarmlab.plugin import parse_switch
from swarmlab.scheduling.facts.job_labels import GANG_LABEL
from swarmlab.scheduling.scheduler.columns.demand import is_active

#: Most pods that are offered and not written yet. More are offered when half of them are done.
WINDOW = 256
#: Label of the pods of a gang: how many there are.
GANG_SIZE = "swarmlab.gang.size"


class AdmissionTicket(NamedTuple):
    """A waiting pod. Tickets sort in the order of admission."""

    #: The negated priority.
    rank: int
    age: tuple[str, str, str]
    uid: str
    service: api.ServiceId
    #: No other pod of its service may be offered until it has a node.
    goes_alone: bool


class PodAdmission:
    """The pods that wait for their turn."""

    def __init__(self) -> None:
        self._tickets: dict[str, AdmissionTicket] = {}
        #: These heaps also have tickets that are no longer in `_tickets`.
        self._line: list[AdmissionTicket] = []
        self._behind: dict[api.ServiceId, list[AdmissionTicket]] = {}
        #: The offered pods that count against the window.
        self._window: set[str] = set()
        #: {pod that goes alone and is offered: its service}, and these services.
        self._turns: dict[str, api.ServiceId] = {}
        self._busy: set[api.ServiceId] = set()
        #: {gang: its waiting pods, as an ordered set}, and the gangs with new pods.
        self._gangs: dict[str, dict[str, None]] = {}
        self._grown: dict[str, api.Service] = {}
        #: {pod: why its gang is not offered}
        self.incomplete: dict[str, str] = {}

    def add(self, uid: str, service: api.Service, priority: int, age: tuple[str, str, str], *, is_hinted: bool) -> None:
        """Let a pod wait for its turn."""
        goes_alone = is_hinted and is_about_pods(service.spec)
        ticket = self._tickets[uid] = AdmissionTicket(-priority, age, uid, service.id, goes_alone)
        if gang := gang_of(service):
            self._gangs.setdefault(gang, {})[uid] = None
            self._grown[gang] = service
        else:
            heapq.heappush(self._line, ticket)

    def leave_window(self, uid: str) -> None:
        """The decision about an offered pod is written."""
        self._window.discard(uid)

    def remove(self, uid: str) -> None:
        """The pod neither waits nor holds up others."""
        self._tickets.pop(uid, None)
        self._window.discard(uid)
        self.incomplete.pop(uid, None)
        service = self._turns.pop(uid, None)
        if service is not None:
            self._busy.remove(service)
            self._advance(service)

    def pop_admitted(self, view: Snapshot) -> tuple[list[str], list[str]]:
        """Return the pods to offer now, and those whose entry in `incomplete` is new."""
        admitted, held = list[str](), list[str]()
        grown, self._grown = self._grown, {}
        for gang, service in grown.items():
            pods = [uid for uid in self._gangs.pop(gang) if uid in self._tickets]
            if why := _why_incomplete(gang, service, len(pods), view):
                self._gangs[gang] = dict.fromkeys(pods)
                held += (uid for uid in pods if self.incomplete.get(uid) != why)
                self.incomplete |= dict.fromkeys(pods, why)
            else:
                admitted += pods
        if len(self._window) <= WINDOW // 2:
            admitted += self._pop_line(WINDOW - len(self._window))
        for uid in admitted:
            del self._tickets[uid]
            self.incomplete.pop(uid, None)
        self._window.update(admitted)
        return admitted, held

    def _pop_line(self, most: int) -> Iterator[str]:
        while most and self._line:
            ticket = heapq.heappop(self._line)
            if self._tickets.get(ticket.uid) is not ticket:
                self._advance(ticket.service)
            elif ticket.goes_alone and ticket.service in self._busy:
                heapq.heappush(self._behind.setdefault(ticket.service, []), ticket)
            else:
                if ticket.goes_alone:
                    self._turns[ticket.uid] = ticket.service
                    self._busy.add(ticket.service)
                most -= 1
                yield ticket.uid

    def _advance(self, service: api.ServiceId) -> None:
        """Put the next pod of a service that goes alone back into the line."""
        if service in self._behind and service not in self._busy:
            heapq.heappush(self._line, heapq.heappop(self._behind[service]))
            if not self._behind[service]:
                del self._behind[service]


def gang_of(service: api.Service) -> str:
    """Return a name that the services of one gang share, also during a rollout; empty if it belongs to none."""
    labels = service.spec.annotations.labels
    name = parse_switch(labels.get(GANG_LABEL, ""))
    if isinstance(name, bool):
        return labels[WORKLOAD] if name else ""
    return name


def find_label_fault(labels: Mapping[str, str]) -> str:
    """Return why the labels of a service are invalid; empty if they are right."""
    size = labels.get(GANG_SIZE, "")
    if not parse_switch(labels.get(GANG_LABEL, "")) or (size.isascii() and size.isdigit() and len(size) < 10):
        return labels.get(INVALID_LABELS, "")
    return f"its label {GANG_SIZE} is {size!r}, wanted: the number of pods of its gang"


def _why_incomplete(gang: str, service: api.Service, waiting: int, view: Snapshot) -> str:
    """Return how many pods the gang lacks, beside those `waiting` for admission. Pods that are refused do not count.

    It lacks none while one has a node: a later pod then replaces another.
    """
    services = (other for other in view.services() if gang_of(other) == gang)
    tasks = [task for member in services for task in view.tasks_of(member.id) if is_active(task)]
    labels = service.spec.annotations.labels
    count, size = waiting + sum(PLACED_BY in task.annotations.labels for task in tasks), int(labels[GANG_SIZE])
    if count >= size or any(task.node_id for task in tasks):
        return ""
    name = service.spec.annotations.name if gang == labels[WORKLOAD] else gang
    others = "; the others are refused, or do not ask for swarmlab" if len(tasks) > count else ""
    return f"gang {name}: {count} of {size} tasks have come{others}"
