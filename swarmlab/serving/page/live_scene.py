"""The scene of a live cluster: all of it for a new page, and the news for those that have it."""

from collections import deque
from collections.abc import AsyncGenerator, Awaitable, Callable, Iterator, Mapping, Sequence
from typing import NamedTuple, Protocol, TypeVar

from msgspec.structs import replace

from swarmlab import api
from swarmlab.control_plane.manager.meter import NetworkTroubleCache
from swarmlab.framework.store import Committed, Snapshot, diff_snapshots
from swarmlab.serving.page.network_notices import to_notices
from swarmlab.serving.page.scene import Beat, PageNode, PageService, Scene, SceneNews, StrategyPanel, forget_before
from swarmlab.serving.page.scene_recorder import SceneRecorder
from swarmlab.serving.page.waiting_moves import WaitingMoves

#: With more changes than this, a scene forgets the older half of them.
MOST_CHANGES = 4000
#: Changes that are recorded before other work has its turn.
CHANGES = 200
#: Shortest time between two searches for troubles of networks.
NETWORK_PERIOD = api.SECOND

#: Title, text or rows of two columns, and "code" for text in a fixed font.
Detail = tuple[str, str | Sequence[tuple[str, str]], str]
_K = TypeVar("_K")
_V = TypeVar("_V")


class CommitWatch(Protocol):
    """Delivers commits until it is cancelled."""

    def cancel(self) -> None: ...


class PageSource(NamedTuple):
    """What the page shows of a manager."""

    #: Another one is another manager.
    identity: object
    view: Callable[[], Snapshot]
    watch: Callable[[Callable[[Committed], None]], CommitWatch]
    #: Returns the name of the strategy in use, and what it does in one sentence.
    strategy: Callable[[], tuple[str, str]]
    #: Returns more about a "task", "node" or "service" with this name. The last argument says whether the caller may
    #: read log lines.
    details: Callable[[str, str, bool], Awaitable[Sequence[Detail]]]
    #: Predicts what a change would lead to, as `swarmlab plan` does. Raises SwarmlabError.
    forecast: Callable[[api.WhatIf], Awaitable[Sequence[api.Forecast]]] | None = None
    #: Returns the moves that wait for approval. Raises SwarmlabError.
    waiting_moves: Callable[[], Awaitable[WaitingMoves]] | None = None
    #: Shadow strategies, which have panels of their own.
    shadows: Sequence[str] = ()
    #: Returns the frames that `shadow_scene` reads.
    frames: Callable[[], AsyncGenerator[bytes, None]] | None = None
    #: A node that came is called empty for good once it got no task for this long.
    patience: api.Duration = api.seconds(10)


class LiveScene:
    """Records the commits of a live cluster, from the start of a manager on.

    A commit is only queued; `record` does the work, a few changes at a time.

    Args:
        source: What the page shows of the manager.
        view: The cluster at the start of the scene.
        now: The start of the scene.
    """

    def __init__(self, source: PageSource, view: Snapshot, now: api.Instant) -> None:
        self._source = source
        self._queue: deque[tuple[Committed, api.Instant]] = deque()
        self.version = 0
        #: The start of the scene.
        self.began = now
        #: {shadow strategy: its panel so far}, {shadow strategy: what is new in it}
        self._shadows: dict[str, StrategyPanel] = {}
        self._shadow_news: dict[str, StrategyPanel] = {}
        #: Whether pages have to read the whole scene again.
        self._is_other = False
        self._view = view
        self._name, rule = source.strategy()
        self._recorder = SceneRecorder(view, now, self._name, rule, patience=source.patience)
        #: Number of changes from which on the scene forgets.
        self._limit = MOST_CHANGES
        #: The moves that wait for approval now.
        self.waiting = WaitingMoves()
        self._network_cache = NetworkTroubleCache(view)
        #: The troubles of networks, and when to search for them again.
        self._networks = to_notices(self._network_cache.troubles())
        self._networks_due = now
        #: What pages know: these moves and troubles, the number of events, the last one, nodes and services.
        self._known_waiting = self.waiting
        self._known_networks = self._networks
        self._beats = 0
        self._last_beat: Beat | None = None
        self._known_nodes: dict[api.NodeId, PageNode] = {}
        self._known_services: dict[str, PageService] = {}
        self._know_all()

    @property
    def view(self) -> Snapshot:
        """The state after the last queued commit."""
        return self._view

    def is_of(self, source: PageSource) -> bool:
        """Return whether this is the scene of the source's cluster."""
        cluster, own = source.view().cluster(), self._view.cluster()
        return own is None or cluster is None or cluster.id == own.id

    def follow(self, source: PageSource, now: api.Instant) -> None:
        """Go on with another manager of the same cluster."""
        self._source = source
        view = source.view()
        self.add(Committed(view, diff_snapshots(self._view, view)), now)

    def add(self, committed: Committed, now: api.Instant) -> None:
        """Queue a commit."""
        self._view = committed.view
        self._queue.append((committed, now))

    def add_shadow(self, strategy: str, panel: StrategyPanel) -> None:
        """Add what is new in the panel of a shadow strategy. The first panel has its start."""
        before = self._shadows.get(strategy)
        self._is_other |= before is None
        self._shadows[strategy] = panel if before is None else _longer(before, panel)
        news = self._shadow_news.get(strategy)
        self._shadow_news[strategy] = panel if news is None else _longer(news, panel)

    def remove_shadows(self) -> None:
        """Remove the panels of the shadow strategies."""
        self._is_other |= bool(self._shadows)
        self._shadows, self._shadow_news = {}, {}

    def record(self) -> Iterator[None]:
        """Record the queued commits. Other work may run at each `yield`."""
        while self._queue:
            committed, now = self._queue.popleft()
            self._network_cache.apply_commit(committed.view, committed.changes)
            for first in range(0, len(committed.changes), CHANGES):
                part = committed.changes[first : first + CHANGES]
                self._recorder.apply(Committed(committed.view, part), now)
                yield

    def scene(self, now: api.Instant) -> Scene:
        """Return all that was recorded, as of the last news."""
        scene = self._recorder.scene("", now)
        panels = (*scene.panels, *self._shadows.values())
        scene = replace(scene, panels=panels, waiting=self.waiting, networks=self._networks)
        return replace(scene, began=self.began / api.SECOND, version=self.version)

    def news(self, now: api.Instant) -> SceneNews | None:
        """Return what was recorded since the last call; None if nothing was."""
        recorder = self._recorder
        recorder.advance(now)
        self._forget()
        if now >= self._networks_due:
            self._networks = to_notices(self._network_cache.troubles())
            self._networks_due = api.after(now, NETWORK_PERIOD)
        name, rule = self._source.strategy()
        if name != self._name:
            self._name, self._is_other = name, True
            recorder.rename(name, rule)
        shadow_news, self._shadow_news = self._shadow_news, {}
        if self._is_other:
            self._is_other = False
            self._know_all()
            self.version += 1
            return SceneNews(version=self.version, again=True)
        beats = self._new_beats()
        panel = recorder.news()
        nodes, services = _changed(self._known_nodes, recorder.nodes), _changed(self._known_services, recorder.services)
        waiting = self.waiting if self.waiting != self._known_waiting else None
        networks = self._networks if self._networks != self._known_networks else None
        if not (beats or panel or shadow_news or nodes or services or waiting or networks):
            return None
        self.version += 1
        self._know_objects()
        return SceneNews(
            version=self.version,
            nodes=nodes,
            services=services,
            beats=beats,
            waiting=waiting,
            networks=networks,
            panels=(
                panel or StrategyPanel(strategy=self._name),
                *(shadow_news.get(name, StrategyPanel(strategy=name)) for name in self._shadows),
            ),
        )

    def _know_all(self) -> None:
        """Take for granted that the pages have the whole scene."""
        recorder = self._recorder
        recorder.news()
        self._know_objects()
        self._beats, self._last_beat = len(recorder.beats), recorder.beats[-1]

    def _know_objects(self) -> None:
        self._known_nodes, self._known_services = dict(self._recorder.nodes), dict(self._recorder.services)
        self._known_waiting, self._known_networks = self.waiting, self._networks

    def _forget(self) -> None:
        """Let the scene begin later if it has become too long."""
        recorder = self._recorder
        if len(recorder.changes) + len(recorder.troubles) + len(recorder.beats) <= self._limit:
            return
        times = [change.at for change in recorder.changes] + [trouble.at for trouble in recorder.troubles]
        times = sorted([*times, *(beat.at for beat in recorder.beats)])
        first = times[len(times) // 2]
        recorder.forget(first)
        self._shadows = {name: forget_before(panel, first) for name, panel in self._shadows.items()}
        # What does not run at the start of the scene is a change, too.
        self._limit = max(MOST_CHANGES, 2 * len(recorder.changes))
        self._is_other = True

    def _new_beats(self) -> Sequence[Beat]:
        """Return the events of nodes since the last news. The last known one may have grown in the meantime."""
        beats = self._recorder.beats
        found = list(beats[self._beats :])
        if beats[self._beats - 1] is not self._last_beat:
            found.insert(0, replace(beats[self._beats - 1], replaces=True))
        self._beats, self._last_beat = len(beats), beats[-1]
        return tuple(found)


def _changed(known: Mapping[_K, _V], present: Mapping[_K, _V]) -> tuple[_V, ...]:
    return () if known == present else tuple(one for key, one in present.items() if known.get(key) != one)


def _longer(panel: StrategyPanel, news: StrategyPanel) -> StrategyPanel:
    return replace(
        panel,
        changes=(*panel.changes, *news.changes),
        says=(*panel.says, *news.says),
        troubles=(*panel.troubles, *news.troubles),
    )
