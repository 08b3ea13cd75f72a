"""Compares a panel with the facts of an oracle."""

import re
from collections import Counter
from collections.abc import Iterator, Sequence
from dataclasses import replace

from page_reader import ShownArm, ShownNode
from sentence_rules import NO_LEADER, UPDATE_WORDS, find_false_sentences
from true_facts import SECOND, Place, Resources, TrueFacts, TrueNode, TrueSlot, facts_between, pair_slots, service_of

#: `swarmlab doctor` reports a missing task after a minute. The page may take a moment longer.
DEGRADED_AFTER = 62 * SECOND
#: Two lines on a phone.
MAX_HEADLINE_LENGTH = 55


def find_faults(arm: ShownArm, candidates: Sequence[TrueFacts], timeline: Sequence[TrueFacts]) -> list[str]:
    """Return what is false in a panel, by the candidate that fits best. All of it must be true at one instant."""
    assert candidates, f"the clock shows {arm.clock}, before the run"
    results = []
    silent = {name for name, node in arm.nodes.items() if node.state == "silent"}
    for logged in candidates:
        facts = replace(logged, slots=tuple(_with_unknown_states(slot, silent) for slot in logged.slots))
        past = [earlier for earlier in timeline if earlier.at < facts.at] + [facts]
        faults = [*_task_faults(arm, facts), *_node_faults(arm, facts), *_service_faults(arm)]
        if arm.strategy != facts.strategy:
            faults.append(f"the strategy is {facts.strategy}")
        faults += [*_headline_faults(arm, past), *_hidden_troubles(arm, past), *find_false_sentences(arm, past)]
        if not faults:
            return []
        results.append([f"{arm.clock} {arm.strategy}, at best {facts.at / SECOND:.3f} s: {fault}" for fault in faults])
    return min(results, key=len)


def _with_unknown_states(slot: TrueSlot, silent: set[str]) -> TrueSlot:
    """A page must claim no state for a task on a node that it shows as silent. `_node_faults` checks the node."""
    places: dict[Place | None, Resources] = {}
    for place, reservation in slot.places.items():
        shown = Place(place.node, "unknown") if place and place.node in silent else place
        places[shown] = min(reservation, places.get(shown, reservation))
    return replace(slot, places=places)


def _task_faults(arm: ShownArm, facts: TrueFacts) -> Iterator[str]:
    pairs, others = pair_slots(facts.slots, arm.tasks)
    for slot, place in pairs:
        if place not in slot.places:
            true = " or ".join(map(str, slot.places))
            yield f"{slot.name or f'a task of {slot.service}'} is shown as {place or 'gone'}, but is {true}"
    for name, place in others.items():
        yield f"{name} is shown as {place}, but there is no such task"


def _headline_faults(arm: ShownArm, past: Sequence[TrueFacts]) -> Iterator[str]:
    """A headline is one short sentence. Only an outage goes before a service that is down."""
    for text in filter(None, arm.headlines):
        if len(text) > MAX_HEADLINE_LENGTH or not re.fullmatch(r"[^.;]+\.", text):
            yield f"{text!r} is not one short sentence"
    serving = {service_of(task) for task, place in arm.tasks.items() if place.state in ("running", "unknown")}
    down = _find_unplaced_services(past) & {name for name, one in arm.services.items() if one.is_degraded} - serving
    if down and not re.search(f" down|{NO_LEADER}|Its run ended", " ".join(arm.headlines)):
        yield f"{', '.join(sorted(down))} is down, but the headlines are {arm.headlines}"


def _hidden_troubles(arm: ShownArm, past: Sequence[TrueFacts]) -> Iterator[str]:
    """The page must show a lost quorum, pending tasks, an update, a crash loop, and what cannot be placed."""
    facts, text = past[-1], " ".join(arm.sentences)
    if not facts.has_leader and NO_LEADER not in text:
        yield "the page does not say that no manager leads"
    if arm.count_tasks("pending") and not re.search(r" pending(; \d+ of (service )?\S+)?: ", text):
        yield "the page does not say why tasks are pending"
    for service, state in facts.updates.items():
        if state in UPDATE_WORDS and f"Service {service} {UPDATE_WORDS[state]}" not in text:
            yield f"the page does not say that {service} {UPDATE_WORDS[state]}"
    crashes = Counter(name for name, some in facts.failures.items() for _, error in some if "non-zero exit" in error)
    degraded = _find_unplaced_services(past) | {name for name, count in crashes.items() if count > 2}
    for name, service in arm.services.items():
        if name in degraded and service.running < service.tasks and not service.is_degraded:
            yield f"service {name} is not marked as degraded"
        if service.is_degraded and service.running == service.tasks and facts.updates.get(name) == "rollback-completed":
            yield f"service {name} is marked as degraded after its rollback"


def _find_unplaced_services(past: Sequence[TrueFacts]) -> set[str]:
    """Return the services with a replica that has had no node for `DEGRADED_AFTER`."""
    slots = [
        {(slot.service, slot.name) for slot in facts.slots if slot.name and slot.needs_node}
        for facts in facts_between(past, past[-1].at - DEGRADED_AFTER, past[-1].at)
    ]
    return {service for service, _ in set.intersection(*slots)}


def _service_faults(arm: ShownArm) -> Iterator[str]:
    """The list of services must count the squares, which are compared with the facts."""
    for name, service in arm.services.items():
        states = [place.state for task, place in arm.tasks.items() if service_of(task) == name]
        if (service.running, service.tasks) != (states.count("running"), len(states)):
            yield f"service {name} is shown as {service}, but its tasks are {states}"


def _node_faults(arm: ShownArm, facts: TrueFacts) -> Iterator[str]:
    for name, node in facts.nodes.items():
        if name not in arm.nodes and node.status not in ("absent", "gone"):
            yield f"node {name} is missing"
    for name, shown in arm.nodes.items():
        node = facts.nodes.get(name)
        if node is None or node.status == "absent":
            yield f"node {name} has not joined yet"
            continue
        if not _is_true_state(shown.state, node):
            yield f"node {name} is shown as {shown.state}, but is {' or '.join(sorted(node.states))}"
        if shown.tasks != sum(place.node == name for place in arm.tasks.values()):
            yield f"node {name} counts {shown.tasks} tasks, but has other squares"
        if shown.labels not in (None, node.labels):
            yield f"node {name} is shown with the labels {shown.labels}, but has {node.labels}"
        yield from _reservation_faults(arm, facts, name, shown)


def _is_true_state(state: str, node: TrueNode) -> bool:
    if state in ("back", "flapping"):
        return "ready" in node.states and node.returns >= (1 if state == "back" else 2)
    return ("ready" if state == "full" else state) in node.states


def _reservation_faults(arm: ShownArm, facts: TrueFacts, name: str, shown: ShownNode) -> Iterator[str]:
    """A node reserves for each of its squares and leftovers, and perhaps for the second task of a slot."""
    capacity = facts.nodes[name].capacity
    most = facts.reserved.get(name, [])
    least = [
        slot.places[place]
        for slot, place in pair_slots(facts.slots, arm.tasks)[0]
        if place and place in slot.places and place.node == name
    ]
    least += facts.leftovers.get(name, [])
    for index, resource in enumerate(Resources._fields):
        low, high = (100 * sum(one[index] for one in some) / (capacity[index] or 1) for some in (least, most))
        if not low - 0.501 <= shown.percents[index] <= high + 0.501:
            yield f"node {name} is shown with {shown.percents[index]} % {resource}, but has {low:.0f} to {high:.0f} %"
    if shown.state == "full":
        free = Resources(*(capacity[index] - sum(one[index] for one in most) for index in range(2)))
        wanted = [one for slot in facts.slots for one in slot.places.values() if any(one)]
        if any(one.cpus <= free.cpus and one.memory <= free.memory for one in wanted):
            yield f"node {name} is shown as full, but a task fits into {free}"
