"""Marks the node that a task is to leave, for a moment.

SwarmKit replaces a task if its node does not fit the constraints of its service. If it may stop all tasks of the
service there at once, the temporary spec of a move excludes the id of the node, and the node is not written. Otherwise
it excludes a label that the source gets, unless that write would disturb a task (`guards/bystanders.py`).

The label goes as soon as the new task has a node: SwarmKit's update goes on, and the other tasks of the source fit
again. Until then, any change of the node would make SwarmKit stop all tasks of the service there, unless the node is
paused. So it is paused with the label.
"""

from collections.abc import Collection, Iterator, Mapping
from typing import Any

from swarmlab import api
from swarmlab.framework.component import Effect, Event

#: Label of the source of a move. Its value ends with `_PAUSES` if the node was paused with it.
SOURCE = "swarmlab.move.source"
_PAUSES = ".paused"
#: Label of a node that an earlier release has paused for a whole move, and the beginning of such a mark.
PAUSED = "swarmlab.move.paused"
_EARLIER = "earlier:"

#: A node stays marked for at most this long after the write of the temporary spec.
MARK_TIME = api.Duration(2 * api.SECOND)
#: Time between two marks of a node. SwarmKit's scheduler places a waiting task within a second.
MARK_GAP = api.Duration(3 * api.SECOND // 2)
#: So long after the removal of a mark, SwarmKit has checked the node, and its tasks are read.
CHECK_DELAY = api.SECOND
#: If the mark of another instance stays for so long, that instance was killed. Earlier releases keep theirs for up to
#: 10 s between two moves, and the others know a new move after at most 8 s.
STALE_AFTER, EARLIER_STALE_AFTER = api.Duration(5 * api.SECOND), api.Duration(20 * api.SECOND)


class MarkNode(Effect, frozen=True):
    """Mark a node, unless it has a mark. `NodeMarked` follows."""

    node: api.NodeId
    token: str


class UnmarkNode(Effect, frozen=True):
    """Remove a node's mark if it begins with `token`. `NodeUnmarked` follows."""

    node: api.NodeId
    token: str


class NodeMarked(Event, frozen=True):
    """The result of `MarkNode`. Without a `mark`, the node had one already. After an error, it may have ours."""

    node: api.NodeId
    mark: str = ""
    error: str = ""


class NodeUnmarked(Event, frozen=True):
    """The result of `UnmarkNode`."""

    node: api.NodeId
    error: str = ""


def find_mark(spec: dict[str, Any]) -> str:
    """Return the mark in the spec of a node; empty if it has none."""
    labels = spec.get("Labels") or {}
    return f"{_EARLIER}{labels[PAUSED]}" if labels.get(PAUSED) else str(labels.get(SOURCE, ""))


def to_marked_node(spec: dict[str, Any], token: str) -> dict[str, Any] | None:
    """Return the spec with a mark; None if it has one. A node that its owner has paused or drained stays so."""
    if find_mark(spec):
        return None
    if spec["Availability"] == "active":
        spec, token = {**spec, "Availability": "pause"}, f"{token}{_PAUSES}"
    return {**spec, "Labels": {**(spec.get("Labels") or {}), SOURCE: token}}


def to_owner_node(spec: dict[str, Any], token: str = "") -> dict[str, Any] | None:
    """Return the spec without its mark; None unless it has one that begins with `token`.

    A node that was paused with the mark takes new tasks again, unless its owner has drained it.
    """
    mark = find_mark(spec)
    if not mark or not mark.startswith(token):
        return None
    key = PAUSED if mark.startswith(_EARLIER) else SOURCE
    spec = {**spec, "Labels": {name: value for name, value in spec["Labels"].items() if name != key}}
    is_ours = spec["Availability"] == "pause" and (key == PAUSED or mark.endswith(_PAUSES))
    return {**spec, "Availability": "active"} if is_ours else spec


class NodeMarks:
    """The one mark of this instance, and those of others. Moves begin in turns, so none finds its target paused."""

    def __init__(self) -> None:
        #: The service whose turn it is, until its new task has a node; the node and token of its mark, if it has one.
        self.holder = api.ServiceId("")
        self._node, self._token = api.NodeId(""), ""
        #: {node: (its mark as it was last read, since when)}
        self._seen: dict[api.NodeId, tuple[str, api.Instant]] = {}
        #: {node: (token of the mark to remove, when to request that; None while the request is under way)}
        self._removals: dict[api.NodeId, tuple[str, api.Instant | None]] = {}
        #: {node: when its last mark was removed}
        self._unmarked_at: dict[api.NodeId, api.Instant] = {}
        #: {node whose mark was removed: when to read its tasks; None while that is under way}
        self._checks: dict[api.NodeId, api.Instant | None] = {}

    @property
    def is_idle(self) -> bool:
        """Whether no node has a mark, and the effects of all writes were read."""
        return not (self.holder or self._seen or self._removals or self._checks)

    @property
    def written(self) -> set[api.NodeId]:
        """The nodes that this instance writes, until their tasks have been read afterwards."""
        return {*self._removals, *self._checks, *([self._node] if self.holder and self._node else ())}

    def free_at(self, source: api.NodeId, target: api.NodeId, now: api.Instant) -> api.Instant | None:
        """Return when a move between these nodes may mark its source; None while another mark is in its way."""
        if self.holder or self.is_marked(source) or self.is_marked(target):
            return None
        return max(now, api.after(self._unmarked_at.get(source, api.Instant(0)), MARK_GAP))

    def is_marked(self, node: api.NodeId) -> bool:
        """Return whether the node has a mark that has yet to be removed, as far as it was read."""
        return node in self._seen or node in self._removals

    def take_turn(self, service: api.ServiceId) -> None:
        """Let no other move begin until `release`."""
        self.holder, self._node = service, api.NodeId("")

    def mark(self, node: api.NodeId, token: str) -> MarkNode:
        """Return the request for the mark of the move whose turn it is."""
        self._node, self._token = node, token
        return MarkNode(node, token)

    def release(self, service: api.ServiceId, now: api.Instant) -> None:
        """End the turn of the service, if it is its turn, and remove its mark."""
        if self.holder == service:
            self.holder = api.ServiceId("")
            if self._node:
                self._removals[self._node] = self._token, now

    def on_taken(self, now: api.Instant) -> None:
        """Give up the mark: the node has that of another instance."""
        self.holder, self._unmarked_at[self._node] = api.ServiceId(""), now

    def on_unmarked(self, event: NodeUnmarked, now: api.Instant) -> None:
        """Forget the mark. After an error, try again."""
        token, _ = self._removals.pop(event.node)
        if event.error:
            self._removals[event.node] = token, api.after(now, MARK_GAP)
            return
        self._unmarked_at = {node: at for node, at in self._unmarked_at.items() if api.after(at, MARK_GAP) > now}
        self._unmarked_at[event.node], self._checks[event.node] = now, api.after(now, CHECK_DELAY)
        if event.node in self._seen and self._seen[event.node][0].startswith(token):
            del self._seen[event.node]

    def check_later(self, nodes: Collection[api.NodeId], now: api.Instant) -> None:
        """Read the tasks of these nodes once SwarmKit has acted on a write of them."""
        self._checks |= dict.fromkeys(nodes, api.after(now, CHECK_DELAY))

    def on_checked(self, node: api.NodeId, now: api.Instant, *, has_failed: bool) -> None:
        """End the check of the node, unless it was written again meanwhile. After a failure, try again."""
        if has_failed:
            self._checks[node] = api.after(now, MARK_GAP)
        elif node in self._checks and self._checks[node] is None:
            del self._checks[node]

    def pop_checks(self, now: api.Instant) -> list[api.NodeId]:
        """Return the nodes whose tasks are to be read now."""
        due = [node for node, at in self._checks.items() if at is not None and at <= now]
        self._checks |= dict.fromkeys(due)
        return due

    def on_read(self, marks: Mapping[api.NodeId, str], now: api.Instant) -> None:
        """Store the marks that the nodes have."""
        known = self._seen
        self._seen = {
            node: known[node] if node in known and known[node][0] == mark else (mark, now)
            for node, mark in marks.items()
        }

    def pop_requests(self, needed: Collection[api.NodeId], now: api.Instant) -> Iterator[UnmarkNode]:
        """Yield the removals that are due. `needed`: nodes that a temporary spec excludes, so they must not change."""
        for node, at in self._stale_times(needed).items():
            if at <= now:
                self._removals[node] = self._seen[node][0], now
        for node, (token, due) in list(self._removals.items()):
            if due is not None and due <= now and node not in needed:
                self._removals[node] = token, None
                yield UnmarkNode(node, token)

    def next_request_at(self, needed: Collection[api.NodeId]) -> api.Instant | None:
        """Return when `pop_requests` or `pop_checks` has something next."""
        retries = (due for node, (_, due) in self._removals.items() if due is not None and node not in needed)
        checks = (at for at in self._checks.values() if at is not None)
        return min((*retries, *checks, *self._stale_times(needed).values()), default=None)

    def _stale_times(self, needed: Collection[api.NodeId]) -> dict[api.NodeId, api.Instant]:
        return {
            node: api.after(since, EARLIER_STALE_AFTER if mark.startswith(_EARLIER) else STALE_AFTER)
            for node, (mark, since) in self._seen.items()
            if node not in needed and node not in self._removals and not (self.holder and node == self._node)
        }
