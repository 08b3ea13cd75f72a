"""The scene of a live cluster: all of it for a new page, and the news for those that have it."""

from collections import deque
from collections.abc import AsyncGenerator, Awaitable, Callable, Collection, Iterator, Sequence
from typing import NamedTuple, Protocol

from msgspec.structs import replace

from swarmlab import api
from swarmlab.control_plane.manager.meter import NetworkTroubleCache
from swarmlab.framework.store import Committed, Snapshot, diff_snapshots
from swarmlab.serving.page.network_notices import to_notices
from swarmlab.serving.page.scene import Scene, SceneNews, StrategyPanel, forget_before, with_news
from swarmlab.serving.page.scene_recorder import SceneRecorder
from swarmlab.serving.page.waiting_moves import WaitingMoves

#: With more changes than this, a scene forgets the older half of them.
MAX_CHANGES = 4000
#: Changes that are recorded before other work has its turn.
CHANGES = 200
#: Shortest time between two searches for troubles of networks.
NETWORK_PERIOD = api.SECOND

#: Title, text or rows of two columns, and "code" for text in a fixed font.
Detail = tuple[str, str | Sequence[tuple[str, str]], str]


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
    frames: Callable[[], AsyncGenerator[bytes]] | None = None
    #: Returns why no changes of the cluster arrive, such as a lost quorum; "" if they do.
    outage: Callable[[], str] = str
    #: Returns the nodes that are known not to run, whatever the store has.
    stopped_nodes: Callable[[], Collection[api.NodeId]] = tuple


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
        self._recorder = SceneRecorder(view, now, self._name, rule, is_live=True)
        #: The moves that wait for approval now.
        self.waiting = WaitingMoves()
        self._network_cache = NetworkTroubleCache(view)
        #: The troubles of networks, and when to search for them again.
        self._networks = to_notices(self._network_cache.troubles())
        self._networks_due = now
        #: What pages have received.
        self._known_waiting, self._known_networks = self.waiting, self._networks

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
        self._shadows[strategy] = panel if before is None else with_news(before, panel)
        news = self._shadow_news.get(strategy)
        self._shadow_news[strategy] = panel if news is None else with_news(news, panel)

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
        recorder.set_strategy(*self._source.strategy(), now)
        recorder.set_outage(self._source.outage(), now)
        recorder.set_silent(self._source.stopped_nodes(), now)
        self._forget()
        if now >= self._networks_due:
            self._networks = to_notices(self._network_cache.troubles())
            self._networks_due = api.after(now, NETWORK_PERIOD)
        panel = recorder.news()
        shadow_news, self._shadow_news = self._shadow_news, {}
        waiting = self.waiting if self.waiting != self._known_waiting else None
        networks = self._networks if self._networks != self._known_networks else None
        self._known_waiting, self._known_networks = self.waiting, self._networks
        if not (self._is_other or panel or shadow_news or waiting or networks):
            return None
        self.version += 1
        if self._is_other:
            self._is_other = False
            return SceneNews(version=self.version, again=True)
        return SceneNews(
            version=self.version,
            waiting=waiting,
            networks=networks,
            panels=(
                panel or StrategyPanel(strategy=self._name),
                *(shadow_news.get(name, StrategyPanel(strategy=name)) for name in self._shadows),
            ),
        )

    def _forget(self) -> None:
        """Let the scene begin later if it has become too long."""
        recorder = self._recorder
        if recorder.length <= MAX_CHANGES:
            return
        first = recorder.find_middle()
        recorder.forget(first)
        self._shadows = {name: forget_before(panel, first) for name, panel in self._shadows.items()}
        self._is_other = True
