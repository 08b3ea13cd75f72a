"""Notes about a workload, a run or an A/B test. Reports select and sort them by their codes, never by their words."""

from collections.abc import Iterable
from enum import IntEnum, StrEnum, auto

from swarmlab import api


class NoteCode(StrEnum):
    """What a note is about. Stored traces and results have these values."""

    # The input: any remark; one that most logs get; a setting that no run models.
    INPUT = auto()
    USUAL_INPUT = auto()
    UNMODELED_INPUT = auto()
    # A service of a stack that has no active profile.
    SKIPPED_SERVICE = auto()
    # Remarks that do not hold with the queue of a site, or on its nodes.
    WITHOUT_SITE_QUEUE = auto()
    WITHOUT_SITE_NODES = auto()
    # Remarks that do not hold with the plugin `speed`.
    WITHOUT_SPEEDS = auto()
    # The placement at the start, the tasks that cannot keep it, and the placement at the end.
    START = auto()
    DISPLACED = auto()
    END = auto()
    # Deployments that the opt-in rollouts skip.
    ROLLOUT = auto()
    # Likely bugs in a plugin: any; a hook whose results had no effect; a name that never existed.
    PLUGIN = auto()
    IDLE_HOOK = auto()
    UNKNOWN_NAME = auto()
    # Moves: a halt or a spent budget; other obstacles; why a node stays as it is.
    MOVE_LIMIT = auto()
    MOVE_OBSTACLE = auto()
    STANDSTILL = auto()
    # Queues: any note; an input that one ignores; limits that no other queue obeys; the waits in the log.
    QUEUE = auto()
    UNMODELED_BY_QUEUE = auto()
    SITE_LIMITS = auto()
    RECORDED_WAIT = auto()
    # Jobs or tasks that fit on no machine, with their share of the work.
    OVERSIZED = auto()
    # Totals of which most accrues after the time averages.
    LATE_TOTALS = auto()
    # What limits the meaning of a metric; anything else about a run; the plan of an A/B test.
    METRIC = auto()
    RUN = auto()
    PLAN = auto()


class NoteRank(IntEnum):
    """Order of the notes in a short report, which leaves out the routine ones."""

    PLACEMENT = auto()
    UNMODELED = auto()
    ORDINARY = auto()
    ROUTINE = auto()


ABOUT_INPUT = (
    *(NoteCode.INPUT, NoteCode.USUAL_INPUT, NoteCode.UNMODELED_INPUT, NoteCode.WITHOUT_SPEEDS),
    *(NoteCode.WITHOUT_SITE_QUEUE, NoteCode.WITHOUT_SITE_NODES, NoteCode.START, NoteCode.DISPLACED),
    NoteCode.SKIPPED_SERVICE,
)
ABOUT_PLACEMENT = (NoteCode.START, NoteCode.DISPLACED, NoteCode.END)
ABOUT_PLUGINS = (NoteCode.PLUGIN, NoteCode.IDLE_HOOK, NoteCode.UNKNOWN_NAME)
ABOUT_MOVES = (NoteCode.MOVE_LIMIT, NoteCode.MOVE_OBSTACLE, NoteCode.STANDSTILL)
_RANKS: dict[str, NoteRank] = {
    NoteCode.START: NoteRank.PLACEMENT,
    NoteCode.END: NoteRank.PLACEMENT,
    NoteCode.ROLLOUT: NoteRank.PLACEMENT,
    NoteCode.UNMODELED_INPUT: NoteRank.UNMODELED,
    NoteCode.UNMODELED_BY_QUEUE: NoteRank.UNMODELED,
    NoteCode.OVERSIZED: NoteRank.UNMODELED,
    NoteCode.USUAL_INPUT: NoteRank.ROUTINE,
    NoteCode.SITE_LIMITS: NoteRank.ROUTINE,
    NoteCode.RECORDED_WAIT: NoteRank.ROUTINE,
}


class Note(api.Value, frozen=True):
    """A sentence without its final period."""

    #: A `NoteCode`, or one of a later version.
    code: str
    text: str
    #: The strategy or plugin that it is about; with `IDLE_HOOK`, also the hook.
    plugin: str = ""
    hook: str = ""
    #: With `STANDSTILL`: the parts of the text, in which a report puts its own flags.
    standstill: api.RebalanceNote | None = None
    #: In a report: the arms that have it, and at which seed. Empty if it is about the whole test.
    arms: tuple[str, ...] = ()
    seed: int = 0
    #: With `OVERSIZED`: the share of the work that a verdict would lack; 0 if the user accepts that.
    missing_work: float = 0.0

    @property
    def rank(self) -> NoteRank:
        return _RANKS.get(self.code, NoteRank.ORDINARY)

    def __str__(self) -> str:
        return f"{', '.join(self.arms)} at seed {self.seed}: {self.text}" if self.arms else self.text

    def to_sentence(self) -> str:
        """Return the note with a period, unless it is a question."""
        return str(self) if self.text.endswith("?") else f"{self}."


def to_notes(code: NoteCode, texts: Iterable[str]) -> list[Note]:
    """Return a note for each text."""
    return [Note(code, text) for text in texts]


def select_texts(notes: Iterable[Note], codes: tuple[NoteCode, ...]) -> tuple[str, ...]:
    """Return the texts of the notes with one of these codes."""
    return tuple(str(note) for note in notes if note.code in codes)
