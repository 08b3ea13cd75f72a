"""Records what happens in a cluster from the start of its manager on, and sends it to the pages that are open."""

import asyncio
import logging
import time
from collections.abc import AsyncGenerator, Callable, Iterator, Sequence
from contextlib import aclosing, contextmanager

import msgspec

from swarmlab import api
from swarmlab.edges.loop_driver import LiveClock, cancel_and_wait
from swarmlab.framework.store import Committed
from swarmlab.serving.page import CommitWatch, LiveScene, PageSource, Scene, StrategyPanel, WaitingMoves

_log = logging.getLogger(__name__)

#: Seconds between two messages with news; with more nodes than `MANY`, or without a page, they are less frequent.
PERIOD_SECONDS, LONG_PERIOD_SECONDS = 0.25, 1.0
MANY = 150
#: The shadow strategies play on for this long after the last page was closed.
AFTERWARDS_SECONDS = 600.0
#: News are encoded for this long after a page has read the scene.
READING_SECONDS = 60.0
#: Messages that a slow page may be behind; then it begins again.
BACKLOG = 100
#: Moves that wait for approval are planned again after the longest of: these seconds; these for each task; this
#: multiple of the time that the last plan took, up to a minute.
PLAN_SECONDS, PLAN_SECONDS_PER_TASK, PLAN_FACTOR = 2.0, 0.003, 10
_PAUSE_SECONDS = 0.001
#: The time of commits. It does not jump when somebody sets the clock of the machine.
_now = LiveClock()
_PANELS = msgspec.json.Decoder(tuple[int, StrategyPanel])
#: Tells a page to ask for the whole scene.
_AGAIN = b'data: {"again":true}\n\n'


class PageFeed:
    """The scene of a live cluster, and its news for all pages together.

    Args:
        source: Returns what the page shows; None while this node does not manage a cluster.
    """

    def __init__(self, source: Callable[[], PageSource | None]) -> None:
        self.source = source
        self._scene: LiveScene | None = None
        #: The manager that the scene follows, and one that has just started.
        self._identity: object = None
        self._candidate: object = None
        self._subscription: CommitWatch | None = None
        self._readers: list[asyncio.Queue[bytes]] = []
        #: Messages since the state that the last page may have got, by their version.
        self._recent: dict[int, bytes] = {}
        #: When a page was open, or read the scene, the last time.
        self._last_reader = float("-inf")
        self._lock = asyncio.Lock()
        self._has_readers = asyncio.Event()
        self._shadows: asyncio.Task[None] | None = None
        #: The manager and the scene that they belong to.
        self._shadows_of: tuple[object, LiveScene | None] = None, None

    async def run(self) -> None:
        """Record until cancelled. After an error, which is a fault of the program, the scene begins again."""
        planning = asyncio.create_task(self._follow_plans(), name="page: waiting moves")
        try:
            while True:
                try:
                    await self._follow(self._candidate)
                    if self._scene is not None:
                        await self._follow_shadows(self._scene)
                        await self._publish(self._scene)
                except Exception:
                    _log.exception("page_recording_failed")
                    self._scene = self._identity = None
                is_slow = not self._readers or len(self._scene.view.nodes() if self._scene else ()) > MANY
                await asyncio.sleep(LONG_PERIOD_SECONDS if is_slow else PERIOD_SECONDS)
        finally:
            if self._subscription is not None:
                self._subscription.cancel()
            if self._shadows is not None:
                self._shadows.cancel()
            await cancel_and_wait(planning)

    async def scene(self) -> Scene:
        """Return the scene so far. Raises StateError while no manager runs."""
        self._last_reader = time.monotonic()
        if self._scene is None:
            source = self.source()
            await self._follow(source.identity if source is not None else None)
        if self._scene is None:
            raise api.StateError("this node manages no cluster")
        await self._publish(self._scene)
        return self._scene.scene(_now())

    @contextmanager
    def reader(self, after: str) -> Iterator[asyncio.Queue[bytes]]:
        """Yield the queue of the messages after a version, for a page that reads them in the context."""
        queue: asyncio.Queue[bytes] = asyncio.Queue()
        version = int(after) if after.isascii() and after.isdigit() else -1
        if self._scene is None or (version != self._scene.version and version + 1 not in self._recent):
            queue.put_nowait(_AGAIN)
        for known, message in self._recent.items():
            if known > version:
                queue.put_nowait(message)
        self._readers.append(queue)
        self._has_readers.set()
        try:
            yield queue
        finally:
            self._readers.remove(queue)
            if not self._readers:
                self._has_readers.clear()

    async def _follow(self, expected: object) -> None:
        async with self._lock:
            await self._follow_manager(expected)

    async def _follow_manager(self, expected: object) -> None:
        """Follow the present manager. One that was not `expected` has to read its log first."""
        source = self.source()
        self._candidate = source.identity if source is not None else None
        if source is None or source.identity is self._identity or source.identity is not expected:
            return
        if self._subscription is not None:
            self._subscription.cancel()
        self._identity = source.identity
        if self._scene is not None and self._scene.is_of(source):
            scene = self._scene
            scene.follow(source, _now())
            self._subscription = source.watch(lambda committed: scene.add(committed, _now()))
            return
        self._scene = None
        early: list[tuple[Committed, api.Instant]] = []
        subscription = source.watch(lambda committed: early.append((committed, _now())))
        self._subscription = subscription
        # With 10,000 tasks, this takes a fifth of a second.
        scene = await asyncio.to_thread(LiveScene, source, source.view(), _now())
        subscription.cancel()
        for committed, at in early:
            scene.add(committed, at)
        self._subscription = source.watch(lambda committed: scene.add(committed, _now()))
        self._scene = scene
        self._recent.clear()
        for queue in self._readers:
            queue.put_nowait(_AGAIN)

    async def _follow_plans(self) -> None:
        """Keep the moves that wait for approval in the scene while a page is open: one plan for all pages."""
        while True:
            await self._has_readers.wait()
            scene, source, start = self._scene, self.source(), time.monotonic()
            if scene is None or source is None or source.waiting_moves is None:
                await asyncio.sleep(PLAN_SECONDS)
                continue
            try:
                scene.waiting = await source.waiting_moves()
            except Exception as error:
                _log.warning("page_plan_failed error=%s", error, exc_info=not isinstance(error, api.SwarmlabError))
                scene.waiting = WaitingMoves()
                await asyncio.sleep(READING_SECONDS)
            slow = min(PLAN_FACTOR * (time.monotonic() - start), READING_SECONDS)
            await asyncio.sleep(max(PLAN_SECONDS, PLAN_SECONDS_PER_TASK * len(scene.view.tasks()), slow))
            if not self._readers:
                scene.waiting = WaitingMoves()

    async def _follow_shadows(self, scene: LiveScene) -> None:
        """Let the shadow strategies play in a process of their own while somebody looks."""
        self._last_reader = time.monotonic() if self._readers else self._last_reader
        source = self.source()
        is_watched = time.monotonic() - self._last_reader < AFTERWARDS_SECONDS
        wanted = source is not None and source.frames is not None and bool(source.shadows) and is_watched
        if self._shadows is not None and (not wanted or self._shadows_of != (self._identity, scene)):
            await cancel_and_wait(self._shadows)
            self._shadows = None
            scene.remove_shadows()
        if self._shadows is None and wanted and source is not None and source.frames is not None:
            self._shadows_of = self._identity, scene
            run = self._run_shadows(scene, source.frames, source.shadows)
            self._shadows = asyncio.create_task(run, name="page: shadows")

    async def _run_shadows(
        self, scene: LiveScene, frames: Callable[[], AsyncGenerator[bytes]], strategies: Sequence[str]
    ) -> None:
        """Let a process of its own decide for the shadow strategies, and add their panels to the scene."""
        from swarmlab.framework.process.message_stream import exchange_messages
        from swarmlab.framework.process.owned_process import Program

        words = "-m", "swarmlab.serving.page.shadow_scene", str(scene.began), *strategies
        try:
            async with aclosing(exchange_messages(Program(words, group="group"), frames())) as messages:
                async for message in messages:
                    number, panel = _PANELS.decode(message)
                    scene.add_shadow(strategies[number], panel)
        except api.StateError as error:
            _log.warning("page_shadows_ended error=%s", error)

    async def _publish(self, scene: LiveScene) -> None:
        """Record what happened, and send it to all pages."""
        async with self._lock:
            for _ in scene.record():
                await asyncio.sleep(_PAUSE_SECONDS)
            news = scene.news(_now())
            if news is None:
                return
            if not self._readers and time.monotonic() - self._last_reader > READING_SECONDS:
                self._recent.clear()
                return
            message = b"data: " + msgspec.json.encode(news) + b"\n\n"
            self._recent[news.version] = message
            while len(self._recent) > BACKLOG:
                del self._recent[next(iter(self._recent))]
            for queue in self._readers:
                if queue.qsize() > BACKLOG:
                    while not queue.empty():
                        queue.get_nowait()
                    queue.put_nowait(_AGAIN)
                else:
                    queue.put_nowait(message)
