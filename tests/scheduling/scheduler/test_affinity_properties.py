"""Affinity terms on random clusters: the columns agree with a reference that checks one node and one task at a time."""

from collections.abc import Sequence

from hypothesis import given, settings
from hypothesis import strategies as st

from swarmlab.api import Node, Service, Task, TaskState
from swarmlab.framework.store import Snapshot
from swarmlab.plugin import Term, parse_term
from swarmlab.plugin_host.host import Host
from swarmlab.scheduling.facts.constraint import Constraints, node_attribute
from swarmlab.testing import SchedulerHarness, a_node, a_service, a_task

HOSTS = {name: Host.load(name, ["affinity"], strict=True) for name in ("spread", "binpack", "random")}
NAMES = ("a", "b", "c")
DOMAINS = ("node", "rack", "zone")

single_terms = st.one_of(
    st.builds(
        "{}!={} domain={}{}".format,
        st.sampled_from(["service", "service.labels.tier"]),
        st.sampled_from([*NAMES, "self", "nobody"]),
        st.sampled_from(DOMAINS),
        st.sampled_from(["", " max=1", " max=2"]),
    ),
    st.builds(
        "{}=={} domain={}".format,
        st.sampled_from(["service", "service.labels.tier"]),
        st.sampled_from([*NAMES, "self"]),
        st.sampled_from(DOMAINS),
    ),
    st.builds("node.labels.rack{}{}".format, st.sampled_from(["==", "!="]), st.sampled_from(["r0", "r1", "r9"])),
)
terms = st.one_of(
    single_terms,
    single_terms.map(lambda term: f"{term} else any"),
    st.builds("{} else {}".format, single_terms, single_terms),
    single_terms.map(lambda term: f"{term} weight=3"),
)


@st.composite
def clusters(draw: st.DrawFn) -> tuple[list[Node], list[Service]]:
    nodes = [
        a_node(f"n{number}", labels={"rack": draw(st.sampled_from(["r0", "r1", "r2"])), "zone": f"z{number % 2}"})
        for number in range(draw(st.integers(1, 5)))
    ]
    services = []
    for name in NAMES:
        labels = {"tier": draw(st.sampled_from(NAMES))}
        for number, term in enumerate(draw(st.lists(terms, max_size=2))):
            labels[f"swarmlab.affinity.{number}"] = term
        services.append(a_service(name, 9, labels=labels))
    return nodes, services


# The reference


class ReferenceChecker:
    """Reference implementation of the terms, on the objects of a store."""

    def __init__(self, view: Snapshot) -> None:
        self.services = view.services()
        self.nodes = view.nodes()
        self.on = [
            (task, node)
            for node in self.nodes
            for task in view.tasks_on(node.id)
            if TaskState.ASSIGNED <= task.status.state <= TaskState.RUNNING
        ]

    def terms(self, service: Service) -> list[Term]:
        labels = service.spec.annotations.labels
        return [parse_term(labels[key]) for key in sorted(labels) if key.startswith("swarmlab.affinity.")]

    def means(self, term: Term, owner: Service, service: Service) -> bool:
        if term.label[0]:
            return service.spec.annotations.labels[term.label[0]] == term.label[1]
        return service.id == (owner.id if term.service == "self" else term.service)

    def beside(self, term: Term, owner: Service, place: Node) -> list[Task]:
        """Return the tasks that the term refers to, in the domain of that node."""
        key = term.domain
        return [
            task
            for task, node in self.on
            if node_attribute(node, key) == node_attribute(place, key)
            and any(self.means(term, owner, service) for service in self.services if service.id == task.service_id)
        ]

    def allowed(self, term: Term, owner: Service) -> int:
        return term.most or int(self.means(term, owner, owner))

    def holds(self, term: Term, service: Service, node: Node) -> bool:
        """Return whether one more task of the service satisfies one choice of its own term on the node."""
        if not term.is_about_tasks:
            return not term.node or Constraints.parse((term.node,)).match(node)
        count = len(self.beside(term, service, node))
        itself = self.means(term, service, service)
        if term.avoid:
            return count + itself <= self.allowed(term, service)
        anywhere = any(self.beside(term, service, other) for other in self.nodes)
        return count > 0 or (itself and not anywhere)

    def refuses(self, service: Service, node: Node) -> bool:
        for term in self.terms(service):
            if term.hard and not any(self.holds(choice, service, node) for choice in (term, *term.otherwise)):
                return True
        for owner in self.services:
            for term in self.terms(owner):
                binds = term.hard and term.avoid and term.is_about_tasks and not term.otherwise
                if not binds or owner.id == service.id or not self.means(term, owner, service):
                    continue
                here = [
                    task
                    for task, place in self.on
                    if task.service_id == owner.id
                    and node_attribute(place, term.domain) == node_attribute(node, term.domain)
                ]
                if here and len(self.beside(term, owner, node)) + 1 > self.allowed(term, owner):
                    return True
        return False

    def broken(self) -> list[str]:
        """Return the tasks that are closer together than the terms allow."""
        found = []
        for owner in self.services:
            for term in self.terms(owner):
                if not (term.hard and term.avoid and term.is_about_tasks and not term.otherwise):
                    continue
                for task, node in self.on:
                    count = len(self.beside(term, owner, node))
                    if task.service_id == owner.id and count > self.allowed(term, owner):
                        found.append(f"{task.id} on {node.id}: {count} under {term}")
        return found


def steps() -> st.SearchStrategy[list[tuple[str, int]]]:
    return st.lists(st.tuples(st.sampled_from([*NAMES, "end"]), st.integers(1, 5)), max_size=8)


def play_history(harness: SchedulerHarness, services: Sequence[Service], history: Sequence[tuple[str, int]]) -> None:
    """Create tasks, and let some end."""
    by_name = {str(service.id): service for service in services}
    made = 0
    for word, count in history:
        if word == "end":
            there = [task for task in harness.view.tasks() if task.status.state == TaskState.ASSIGNED]
            for task in there[:count]:
                harness.report(task.id, TaskState.FAILED)
            continue
        harness.create(*(a_task(f"t{made + number:03}", by_name[word]) for number in range(count)))
        made += count


@settings(max_examples=6)
@given(clusters(), steps(), st.sampled_from(sorted(HOSTS)))
def test_no_placement_breaks_a_hard_term(
    cluster: tuple[list[Node], list[Service]], history: list[tuple[str, int]], strategy: str
) -> None:
    """Neither does a domain get more tasks than its maximum, in whatever numbers tasks come and go."""
    nodes, services = cluster
    harness = SchedulerHarness(nodes, services, host=HOSTS[strategy])
    play_history(harness, services, history)
    assert ReferenceChecker(harness.view).broken() == []
    too_near = [one for one in harness.scheduler.violations(harness.view, harness.now) if "at most" in one.reason]
    assert too_near == []


@settings(max_examples=6)
@given(clusters(), steps())
def test_the_columns_agree_with_the_reference(
    cluster: tuple[list[Node], list[Service]], history: list[tuple[str, int]]
) -> None:
    """One more task of each service, on each node: refused or not; and only nodes of the best choice have room."""
    nodes, services = cluster
    harness = SchedulerHarness(nodes, services, host=HOSTS["spread"])
    play_history(harness, services, history)
    reference, view = ReferenceChecker(harness.view), harness.seen()
    for service in services:
        refused = [reference.refuses(service, node) for node in reference.nodes]
        group = view.group_of(service.id)
        seen = [any(bool(one.mask[at]) for one in view.refusals(group)) for at in range(len(nodes))]
        assert seen == refused, service
        room = [not no for no in refused]
        for term in reference.terms(service):
            if term.hard and term.otherwise:
                chain = (term, *term.otherwise)
                ranks = [
                    next((rank for rank, one in enumerate(chain) if reference.holds(one, service, node)), len(chain))
                    for node in reference.nodes
                ]
                best = min((rank for rank, open_ in zip(ranks, room, strict=True) if open_), default=0)
                room = [open_ and rank == best for rank, open_ in zip(ranks, room, strict=True)]
        assert [bool(count) for count in view.capacity(group)] == room, service
