"""What each sentence of a page claims, as a check against the facts. A number that no rule checks is a fault.

The squares of the panel are compared with the same facts, so the rules count the squares where that is simpler.
"""

import re
from collections import Counter
from collections.abc import Callable, Collection, Iterator, Sequence
from datetime import timedelta
from itertools import pairwise

from page_reader import ShownArm
from true_facts import PENDING, SECOND, TrueFacts, TrueSlot, pair_slots, service_of, to_reason

NO_LEADER = "No manager leads"
#: {state of an update that a page must not hide: what it says of the service}
UPDATE_WORDS = {
    "updating": "is being updated",
    "paused": "has a paused update",
    "rollback-started": "is being rolled back",
    "rollback-paused": "has a paused rollback",
    "rollback-completed": "was rolled back",
}
_MACHINE_STOPPED = "the machine stopped"
_END_OF_RUN = r"Its run ended at ([\d:]+)"
_AS_OF = r"(?:as of ([\d:]+(?: to [\d:]+)?), )?"
_RESTARTS = r"(?:restarts?|ha(?:s|ve) restarted) on (?:an)?other nodes?"
_NODES = r"(?:Nodes? (.+?)|(\d+) nodes)"
#: {what is said of nodes: their state, or "" for any in which they answer; how often they must have returned}
_PREDICATES = {
    "stops? answering": ("silent", 0),
    "(?:is|are) lost": ("lost", 0),
    "(?:was|were) stopped": ("stopped", 0),
    "(?:was|were) removed": ("gone", 0),
    "(?:is|are) drained": ("drained", 0),
    "(?:is|are) paused": ("paused", 0),
    "(?:has|have) joined": ("", 0),
    "takes? tasks again": ("ready", 0),
    "answers? again": ("", 1),
    "died and came back|(?:was|were) stopped, and (?:is|are) back": ("ready", 1),
    "comes? and go(?:es)? again and again|(?:is|are) stable again": ("ready", 2),
}
#: (form, method of `_Claims` that gets its groups)
_RULES: list[tuple[re.Pattern[str], Callable[..., bool]]] = []


def find_false_sentences(arm: ShownArm, past: Sequence[TrueFacts]) -> Iterator[str]:
    """Yield a fault for each sentence that is false of the last of these facts, or has a number without a rule."""
    claims = _Claims(arm, past)
    for sentence in arm.sentences:
        is_true = claims.check(sentence)
        if is_true is None and re.search(r"\d", sentence):
            yield f"no rule checks the numbers of {sentence!r}"
        elif is_true is False:
            yield f"{sentence!r} is false"


def find_end_of_run(arm: ShownArm) -> str:
    """Return the clock at which the panel says that its run has ended; "" if it goes on."""
    return next((match[1] for sentence in arm.sentences if (match := re.fullmatch(_END_OF_RUN, sentence))), "")


def _rule(form: str) -> Callable[[Callable[..., bool]], Callable[..., bool]]:
    def register(check: Callable[..., bool]) -> Callable[..., bool]:
        _RULES.append((re.compile(form), check))
        return check

    return register


def _key_of(slot: TrueSlot) -> str:
    return slot.name or slot.service


def _count_on(facts: TrueFacts, node: str, quantifier: Callable[..., bool]) -> Counter[str]:
    """Return the slots with any, or with all, of their true places on a node."""
    on_node = (slot for slot in facts.slots if quantifier(place and place.node == node for place in slot.places))
    return Counter(map(_key_of, on_node))


class _Claims:
    def __init__(self, arm: ShownArm, past: Sequence[TrueFacts]) -> None:
        self._arm, self._past, self._facts = arm, past, past[-1]
        self._pairs, _ = pair_slots(self._facts.slots, arm.tasks)
        #: The nodes for which "it" and "they" stand.
        self._subjects: list[str] = []
        #: The service for which "its" stands.
        self._service = ""

    def check(self, sentence: str) -> bool | None:
        """Return whether a sentence is true; None if there is no rule for it."""
        for form, check in _RULES:
            if match := form.fullmatch(sentence):
                return check(self, *match.groups(""))
        return None

    # --- the cluster

    @_rule(r"(?:No tasks (running|known to run)|(\d+) tasks? running on (?:(\d+) of )?(\d+) nodes?)((?:, \d+ \w+)*)")
    def _counts(self, none: str, running: str, used: str, nodes: str, others: str) -> bool:
        """A headline may leave the tasks that do not run to another sentence."""
        longer = (
            match[1]
            for one in self._arm.sentences
            if (match := re.fullmatch(r"\w+ tasks? (?:running|known)[^,]*((?:, \d+ \w+)+)", one))
        )
        others = others or next(longer, "")
        said = Counter({state: int(count) for count, state in re.findall(r"(\d+) (\w+)", others)})
        said["running"] = int(running or 0)
        if none == "running" and said["unknown"]:
            return False
        busy = {place.node for place in self._arm.tasks.values() if place.state == "running"}
        has_true_nodes = not running or (int(used or nodes), int(nodes)) == (len(busy), self._count_nodes())
        return has_true_nodes and said == Counter(place.state for place in self._arm.tasks.values())

    @_rule(r"(\d+) nodes? waits? for the first service")
    def _first_service(self, nodes: str) -> bool:
        return int(nodes) == self._count_nodes() and not self._facts.slots

    def _count_nodes(self) -> int:
        return sum(node.status not in ("absent", "gone") for node in self._facts.nodes.values())

    @_rule("All is quiet")
    def _quiet(self) -> bool:
        """No page can know that: a partition of the managers leaves no trace in the store."""
        return False

    @_rule(f"{NO_LEADER}(?:: .*)?")
    def _no_leader(self) -> bool:
        return not self._facts.has_leader

    @_rule(_END_OF_RUN)
    def _end_of_run(self, clock: str) -> bool:
        """The panel is then compared with the facts of that time, and no placement may come later."""
        return (len(clock), clock) <= (len(self._arm.clock), self._arm.clock)

    # --- tasks

    @_rule(r"(\d+) tasks? (starts?|stops?|ha(?:s|ve) failed|waits?)")
    def _activity(self, count: str, verb: str) -> bool:
        state = {"sta": "starting", "sto": "stopping", "wai": "pending"}.get(verb[:3], "failing")
        return int(count) == self._arm.count_tasks(state)

    @_rule(r"(\d+) tasks? waits? for a node")
    def _without_node(self, count: str) -> bool:
        return int(count) == sum(slot.needs_node for slot in self._pending_slots())

    @_rule(rf"(\d+) tasks?(?: of service (\S+))? (?:is|are) pending(?:; (\d+) of (?:service )?(\S+))?: {_AS_OF}(.+)")
    def _pending(self, count: str, service: str, share: str, owner: str, period: str, reason: str) -> bool:
        slots = self._pending_slots()
        possible = [slot for slot in slots if _parse_reason(reason) in slot.reasons]
        is_stored = reason.startswith("no suitable node")
        times = [slot.found_at for slot in possible if is_stored and slot.found_at is not None]
        if period != _to_period(times) or owner not in ("", "them", *(slot.service for slot in possible)):
            return False
        certain = [slot for slot in possible if len(slot.reasons) == 1]
        has_true_count = int(count) == len(slots) == self._arm.count_tasks("pending", service)
        return has_true_count and len(certain) <= int(share or count) <= len(possible)

    def _pending_slots(self) -> list[TrueSlot]:
        return [slot for slot, place in self._pairs if place == PENDING]

    # --- services

    @_rule(rf"Service (\S+) ({'|'.join(UPDATE_WORDS.values())})")
    def _update(self, service: str, words: str) -> bool:
        return UPDATE_WORDS.get(self._facts.updates.get(service, "")) == words

    @_rule(r"Service (\S+) is (down|degraded)(?:: (.+))?")
    def _effect(self, service: str, effect: str, cause: str) -> bool:
        self._service = service
        return (effect == "down") == self._is_down(service) and (not cause or self._is_present_cause(service, cause))

    @_rule(r"(\d+) services are down(?:: (.+))?")
    def _several_down(self, count: str, cause: str) -> bool:
        named = {match[1] for one in self._arm.sentences if (match := re.match(r"Service (\S+): 0 of ", one))}
        down = [name for name in named if self._is_down(name) and (not cause or self._is_present_cause(name, cause))]
        # Tasks that exit with code 0 are only a warning.
        certain = [name for name in down if not self._facts.completions.get(name)]
        marked = [name for name, service in self._arm.services.items() if service.effect == "down"]
        return len(certain) <= int(count) <= len(down) and len(marked) <= int(count)

    def _is_down(self, service: str) -> bool:
        return not self._arm.count_tasks("running", service) + self._arm.count_tasks("unknown", service)

    def _is_present_cause(self, service: str, cause: str) -> bool:
        """A failure is no longer the cause once no task that is missing has a node that fits."""
        slots = [slot for slot in self._pending_slots() if slot.service == service]
        unplaceable = [slot for slot in slots if any(re.search(r"\d", reason) for reason in slot.reasons)]
        missing = [
            place for slot, place in self._pairs if slot.service == service and place and place.state != "running"
        ]
        has_no_room = bool(missing) and sum(len(slot.reasons) == 1 for slot in unplaceable) == len(missing)
        failures, update = len(self._list_crashes(service)), self._facts.updates.get(service, "")
        if update.endswith("paused"):
            return cause == {"paused": "update paused", "rollback-paused": "rollback paused"}[update]
        if cause == "no node fits":
            return bool(unplaceable)
        if cause == "no node available":
            return not any(node.state in ("ready", "back", "full", "flapping") for node in self._arm.nodes.values())
        is_true = {"crash loop": failures > 1, "tasks failed": failures > 0, "tasks missing": bool(missing)}
        is_true["node failed"] = self._has_lost_a_task(service)
        return not has_no_room and is_true.get(cause, False)

    def _list_crashes(self, service: str) -> list[tuple[str, str]]:
        """Return the slot and the error of each failure that the node has not caused."""
        return [(slot, error) for slot, error in self._facts.failures.get(service, ()) if error != _MACHINE_STOPPED]

    def _has_lost_a_task(self, service: str) -> bool:
        return any(error == _MACHINE_STOPPED for _, error in self._facts.failures.get(service, ()))

    @_rule(r"Service (\S+): (update|rollback) paused(?:: .+)?")
    def _paused(self, service: str, subject: str) -> bool:
        return self._facts.updates.get(service) == {"update": "paused", "rollback": "rollback-paused"}[subject]

    @_rule(r"Service (\S+): (\d+) of (\d+) tasks running; (.+)")
    def _trouble(self, service: str, running: str, wanted: str, cause: str) -> bool:
        slots = [slot for slot in self._facts.slots if slot.service == service]
        has_true_counts = (int(running), int(wanted)) == (self._arm.count_tasks("running", service), len(slots))
        return has_true_counts and self._is_true_cause(service, slots, cause)

    def _is_true_cause(self, service: str, slots: list[TrueSlot], cause: str) -> bool:
        if match := re.fullmatch(r"(its tasks fail repeatedly|tasks failed), last (\S+): (.+)", cause):
            failures = self._list_crashes(service)
            is_logged = any(slot in ("", match[2]) and error.endswith(match[3]) for slot, error in failures)
            return is_logged and len(failures) >= (2 if "repeatedly" in match[1] else 1)
        if match := re.fullmatch(rf"(\S+) is pending: {_AS_OF}(.+)", cause):
            name, period, reason = match.groups("")
            named = (slot for slot in slots if slot.name in ("", name) and _parse_reason(reason) in slot.reasons)
            return any(period == _to_period([] if slot.found_at is None else [slot.found_at]) for slot in named)
        if re.fullmatch(r"\S+ has stopped with its node", cause):
            return self._has_lost_a_task(service)
        if cause in ("the others have not started yet", "none has started yet"):
            return any(place and place.state != "running" for slot in slots for place in slot.places)
        if re.fullmatch(r"\S+ is pending", cause):
            return any(slot.found_at is not None and slot.needs_node for slot in slots)
        if re.fullmatch(r"\S+ is (assigned|ready)", cause):
            return any(place and place.state in ("starting", "unknown") for slot in slots for place in slot.places)
        return cause == "its tasks exit repeatedly with code 0" and self._facts.completions.get(service, 0) > 1

    @_rule(r"Its tasks have failed (?:once|(\d+) times)")
    def _failures(self, count: str) -> bool:
        return int(count or 1) == len(self._list_crashes(self._service))

    @_rule(r"(\d+) more services? (down|degraded)")
    def _more_troubles(self, count: str, effect: str) -> bool:
        """One more is named. A service with a task that does not run, or has ended, may be degraded."""
        idle = {service_of(task) for task, place in self._arm.tasks.items() if place.state != "running"}
        exited = {name for name, completions in self._facts.completions.items() if completions}
        marked = sum(service.effect == effect for service in self._arm.services.values())
        return marked - 1 <= int(count) < len(idle | exited | self._facts.failures.keys())

    # --- events of nodes

    @_rule(rf"{_NODES} ({'|'.join(_PREDICATES)})")
    def _node_event(self, names: str, count: str, predicate: str) -> bool:
        state, returns = next(claim for form, claim in _PREDICATES.items() if re.fullmatch(form, predicate))
        states = {state} if state else {"ready", "paused", "drained", "agentless"}
        true = [name for name, node in self._facts.nodes.items() if states & node.states and node.returns >= returns]
        if "joined" in predicate:
            true = [name for name in true if not self._facts.nodes[name].returns]
        latest = sorted(true, key=lambda name: len(self._since_event(name)))
        named = re.split(", | and ", names) if names else latest[: int(count)]
        self._subjects = [name for name in named if name in true]
        return len(self._subjects) == int(count or len(named))

    @_rule(r"(?:(\d+) nodes|(\S+(?:, \S+)*)) (silent|lost|stopped|drained|paused|flapping)")
    def _node_states(self, count: str, names: str, state: str) -> bool:
        shown = [name for name, node in self._arm.nodes.items() if node.state == state]
        return int(count) == len(shown) if count else sorted(names.split(", ")) == sorted(shown)

    def _since_event(self, node: str) -> Sequence[TrueFacts]:
        """Return the last facts before the last event of a node, and all later ones."""
        now = self._facts.nodes[node].condition
        others = (i for i, one in enumerate(self._past) if node not in one.nodes or one.nodes[node].condition != now)
        return self._past[max(others, default=0) :]

    def _count_squares(self) -> int:
        return sum(place.node in self._subjects for place in self._arm.tasks.values())

    def _count_former_tasks(self, quantifier: Callable[..., bool]) -> Counter[str]:
        return sum((_count_on(self._since_event(node)[0], node, quantifier) for node in self._subjects), Counter())

    @_rule("It is empty|They are empty|It stays empty|They stay empty")
    def _empty(self) -> bool:
        return not self._count_squares()

    @_rule("(?:It|They) had no tasks")
    def _had_no_tasks(self) -> bool:
        return not self._count_squares() and not self._count_former_tasks(all)

    @_rule(r"(?:Its|Their) (\d+) tasks? stays?|The state of (?:its|their) (\d+) tasks? is unknown")
    def _tasks_there(self, staying: str, unknown: str) -> bool:
        return int(staying or unknown) == self._count_squares()

    @_rule(r"(?:(\d+) of )?(?:[Ii]ts|[Tt]heir) (\d+) tasks? (?:is|are) still on (?:it|them)")
    def _still_there(self, share: str, total: str) -> bool:
        return self._is_former_total(int(total)) and int(share or total) == self._count_squares()

    @_rule(rf"(?:(\d+) of )?(?:[Ii]ts|[Tt]heir) (\d+) tasks? (waits?(?: for a node)?|{_RESTARTS})")
    def _displaced(self, share: str, total: str, verb: str) -> bool:
        """Replicas that the log does not tell apart leave a range."""
        if verb.startswith("wait"):
            slots = [slot for slot in self._pending_slots() if slot.needs_node or "node" not in verb]
        elif not self._has_true_tense(int(share or total), verb, self._arm.nodes):
            return False
        else:
            slots = [slot for slot, place in self._pairs if place and place.node]
        fitting = Counter(map(_key_of, slots))
        others = Counter(map(_key_of, self._facts.slots)) - self._count_former_tasks(all)
        # A task that has exited with code 0 since the event is done. The next one in its slot was never on the node.
        certain = Counter(_key_of(slot) for slot in slots if not self._has_exited_since_event(slot.service))
        least, most = (certain - others).total(), (fitting & self._count_former_tasks(any)).total()
        return self._is_former_total(int(total)) and least <= int(share or total) <= most

    def _has_exited_since_event(self, service: str) -> bool:
        earlier = (self._since_event(node)[0].completions.get(service, 0) for node in self._subjects)
        return any(count < self._facts.completions.get(service, 0) for count in earlier)

    def _has_true_tense(self, count: int, verb: str, nodes: Collection[str]) -> bool:
        """Tasks that have arrived on these nodes run. In the present tense, one of them still starts."""
        states = [place.state for place in self._arm.tasks.values() if place.node in nodes]
        return states.count("running") >= count if verb.startswith("ha") else "starting" in states

    def _is_former_total(self, total: int) -> bool:
        return self._count_former_tasks(all).total() <= total <= self._count_former_tasks(any).total()

    @_rule(r"(\d+) tasks? (moves?|ha(?:s|ve) moved) (back|there)")
    def _moved_there(self, count: str, verb: str, where: str) -> bool:
        """Those that have left again do not count."""
        least = most = 0
        for name in self._subjects:
            since = self._since_event(name)
            before, now = since[0].nodes.get(name), self._facts.nodes[name]
            counts = [_count_on(facts, name, any) for facts in since]
            left = sum((earlier - later).total() for earlier, later in pairwise(counts))
            least += now.moves_done - (before.moves_done if before else 0) - left
            # A move that began before the event may end after it.
            most += now.moves_begun - (before.moves_done if before else 0)
        has_true_count = least <= int(count) <= min(most, self._count_squares())
        is_true_place = where == "there" or int(count) <= sum(map(self._count_returned, self._subjects))
        return has_true_count and is_true_place and self._has_true_tense(int(count), verb, self._subjects)

    def _count_returned(self, node: str) -> int:
        """Return the tasks on a node whose slot has left it before. A slot without a name may be any of its service."""
        counts = [_count_on(facts, node, any) for facts in self._past]
        left = sum((earlier - later for earlier, later in pairwise(counts)), Counter[str]())
        return (counts[-1] & left).total()

    @_rule(r"(\d+) tasks? (starts?|ha(?:s|ve) started) there")
    def _started_there(self, count: str, verb: str) -> bool:
        squares = self._count_squares()
        has_true_count = squares - self._count_former_tasks(any).total() <= int(count) <= squares
        return has_true_count and self._has_true_tense(int(count), verb, self._subjects)


def _to_period(instants: Sequence[int]) -> str:
    """Return the clocks of the first and the last instant, as in "0:59 to 1:00:02"; "" without any."""
    seconds = sorted({int(round(instant / SECOND, 3)) for instant in instants})
    clocks = (str(timedelta(seconds=second)) for second in sorted({*seconds[:1], *seconds[-1:]}))
    return " to ".join(re.sub("^0:0?", "", clock) for clock in clocks)


def _parse_reason(text: str) -> str:
    match = re.fullmatch(r"no suitable node \((.+)\)", text)
    return to_reason(match[1].split("; ")) if match else text
