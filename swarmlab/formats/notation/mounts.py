"""Parser for mounts in docker's notation: `type=...,source=...,target=...`."""

from collections.abc import Mapping

from msgspec.structs import replace

from swarmlab import api
from swarmlab.formats.notation.errors import UsageError
from swarmlab.formats.notation.key_values import known_fields, labels, parse_bool, pick_word, words_of
from swarmlab.formats.notation.paths import absolute_path, working_directory

_NAMES = {"src": "source", "dst": "target", "destination": "target", "ro": "readonly"}
#: Keys with a hyphen belong to the type before it.
_KEYS = (
    *("type", "source", "target", *_NAMES, "readonly", "consistency"),
    *("bind-propagation", "bind-nonrecursive", "bind-recursive"),
    *("volume-nocopy", "volume-label", "volume-driver", "volume-opt", "volume-subpath"),
    *("tmpfs-size", "tmpfs-mode"),
)
#: {value of bind-recursive: options}
RECURSIVE = {
    "enabled": api.BindOptions(),
    "disabled": api.BindOptions(nonrecursive=True),
    "writable": api.BindOptions(readonlynonrecursive=True),
    "readonly": api.BindOptions(readonlyforcerecursive=True),
}


class _Fields:
    """The fields of one mount. A missing one is empty or false."""

    def __init__(self, flag: str, text: str) -> None:
        self._flag, self._text = flag, text
        self._fields = [(_NAMES.get(key, key), value) for key, value in known_fields(flag, text, _KEYS)]
        self.given = dict(self._fields)

    def text(self, key: str) -> str:
        return self.given.get(key) or ""

    def word[T](self, key: str, known: Mapping[str, T], default: T) -> T:
        return pick_word(f"{self._flag}: {self._text!r}: {key}", self.text(key), known) if self.text(key) else default

    def truth(self, key: str) -> bool:
        return key in self.given and parse_bool(self._flag, key, self.given[key])

    def labels(self, key: str) -> dict[str, str]:
        return labels(self._flag, [value or "" for name, value in self._fields if name == key])

    def wrong(self, problem: str) -> UsageError:
        return UsageError(f"{self._flag}: {self._text!r}: {problem}")


def parse_mount(flag: str, text: str) -> api.Mount:
    """Parse a mount. The source of a bind mount may be relative to the working directory."""
    fields = _Fields(flag, text)
    kind = fields.word("type", words_of(api.MountType), api.MountType.VOLUME)
    source, target = fields.text("source"), fields.text("target")
    if not target:
        raise fields.wrong("target=PATH is missing")
    own = [key for key in fields.given if "-" in key]
    for key in own:
        if key.partition("-")[0] != kind.name.lower():
            raise fields.wrong(f"{key} cannot be combined with type={kind.name.lower()}")
    if kind is api.MountType.BIND:
        if not source:
            raise fields.wrong("source=PATH is missing; a bind mount needs one")
        try:
            source = absolute_path(source, working_directory())
        except ValueError as error:
            raise fields.wrong(str(error)) from error
    if kind is api.MountType.TMPFS and source:
        raise fields.wrong("a tmpfs mount has no source")
    return api.Mount(
        type=kind,
        source=source,
        target=target,
        readonly=fields.truth("readonly"),
        consistency=fields.word("consistency", words_of(api.MountConsistency), api.MountConsistency.DEFAULT),
        bind_options=_bind(fields) if own and kind is api.MountType.BIND else None,
        volume_options=_volume(fields) if own and kind is api.MountType.VOLUME else None,
        tmpfs_options=_tmpfs(fields) if own and kind is api.MountType.TMPFS else None,
    )


def _bind(fields: _Fields) -> api.BindOptions:
    found = fields.word("bind-recursive", RECURSIVE, api.BindOptions())
    return replace(
        found,
        propagation=fields.word("bind-propagation", words_of(api.Propagation), api.Propagation.RPRIVATE),
        nonrecursive=found.nonrecursive or fields.truth("bind-nonrecursive"),
    )


def _volume(fields: _Fields) -> api.VolumeOptions:
    driver = api.Driver(fields.text("volume-driver"), fields.labels("volume-opt"))
    return api.VolumeOptions(
        nocopy=fields.truth("volume-nocopy"),
        labels=fields.labels("volume-label"),
        driver_config=None if driver == api.Driver() else driver,
        subpath=fields.text("volume-subpath"),
    )


def _tmpfs(fields: _Fields) -> api.TmpfsOptions:
    size, mode = fields.text("tmpfs-size"), fields.text("tmpfs-mode")
    try:
        return api.TmpfsOptions(api.parse_bytes(size) if size else 0, int(mode, 8) if mode else 0)
    except api.InvalidSpec as error:
        raise fields.wrong(f"tmpfs-size {error}") from error
    except ValueError:
        raise fields.wrong(f"tmpfs-mode {mode!r}, wanted: octal digits such as 1770") from None
