"""Formats the traceback of a strategy or plugin: only the author's frames, with the tasks and nodes in them."""

from collections.abc import Iterator
from itertools import islice
from traceback import FrameSummary, extract_tb, walk_tb
from types import FrameType

from swarmlab import api
from swarmlab.api.errors import find_user_frames
from swarmlab.plugin.groups import Group
from swarmlab.plugin.objects import NodeView, TaskView

#: Limits: frames kept at each end of a long traceback, variables shown per frame, and chained exceptions shown.
_END_FRAMES, _MAX_VARIABLES, _MAX_CAUSES = 10, 6, 3
_FRAME = "  File "


class PluginTraceback(Exception):
    """Carries a formatted traceback as the `__cause__` of an error whose frames are gone or in another process."""


def with_traceback[E: Exception](error: E, text: str) -> E:
    """Attach the formatted traceback `text` to the error as its `__cause__`, and return the error."""
    error.__cause__ = PluginTraceback(text) if text else None
    return error


def format_traceback(error: BaseException) -> str:
    """Format the plugin author's frames of an exception; return "" if it has none.

    For a `SwarmlabError`, the exception that caused it is formatted.
    """
    while isinstance(error, api.SwarmlabError) and error.__cause__ is not None:
        error = error.__cause__
    if isinstance(error, PluginTraceback):
        return str(error)
    if not _is_from_plugin_call(error) or not (frames := _format_frames(error)):
        return ""
    lines = [f"Traceback{_describe_group(error)} (most recent call last):", *frames]
    for cause in islice(_list_causes(error), _MAX_CAUSES):
        if frames := _format_frames(cause):
            lines += [f"It followed {api.summarize_exception(cause)}:", *frames]
    return "\n".join(lines).encode(errors="backslashreplace").decode()  # A path need not be UTF-8.


def list_locations(text: str) -> tuple[str, ...]:
    """Return the "File ..., line ..." lines of a traceback, which identify a failure regardless of task and node."""
    return tuple(line for line in text.splitlines() if line.startswith(_FRAME))


def _is_from_plugin_call(error: BaseException) -> bool:
    """Return whether the exception was caught by code that calls plugins, unlike a gRPC error in a client."""
    if isinstance(error, api.PluginError) or error.__traceback__ is None:
        return False
    return str(error.__traceback__.tb_frame.f_globals.get("__name__")).startswith(
        ("swarmlab.plugin.", "swarmlab.plugin_host.")
    )


def _list_causes(error: BaseException) -> Iterator[BaseException]:
    while (cause := error.__cause__ if error.__suppress_context__ else error.__context__) is not None:
        yield cause
        error = cause


def _format_frames(error: BaseException) -> list[str]:
    summaries = extract_tb(error.__traceback__)
    own_files = {summary.filename for summary in find_user_frames(summaries)}
    texts = []
    for summary, (frame, _) in zip(summaries, walk_tb(error.__traceback__), strict=False):
        if summary.filename in own_files:
            texts.append(_format_frame(summary, frame))
    if omitted := texts[_END_FRAMES:-_END_FRAMES]:
        texts[_END_FRAMES:-_END_FRAMES] = [f"  [{len(omitted)} more]"]
    return texts


def _format_frame(summary: FrameSummary, frame: FrameType) -> str:
    place = f'{_FRAME}"{summary.filename}", line {summary.lineno}, in {summary.name}'
    variables = ", ".join(islice(_describe_variables(frame), _MAX_VARIABLES))
    return "\n    ".join(filter(None, (place, summary.line, variables and f"# {variables}")))


def _describe_variables(frame: FrameType) -> Iterator[str]:
    """Yield "variable = name" for each local variable that holds a task or node. Other values may be secret."""
    for name, value in frame.f_locals.items():
        if issubclass(type(value), NodeView | TaskView):  # `isinstance` would run the code of a lazy proxy.
            yield f"{name} = {value.name}"


def _describe_group(error: BaseException) -> str:
    """Return " for a task of SERVICE" if a traceback frame has the task group being placed; otherwise "".

    A hook that takes only `node` has no task among its variables, but its caller has the group.
    """
    for frame, _ in walk_tb(error.__traceback__):
        if type(group := frame.f_locals.get("group")) is Group:
            return f" for a task of {group.service_name or group.id}"
    return ""
