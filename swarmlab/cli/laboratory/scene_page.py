"""`--page` and `--html`: shows a simulated or recorded run in the browser."""

import argparse
import os
import sys
from pathlib import Path
from typing import TYPE_CHECKING

from swarmlab.cli.exit_codes import Exit
from swarmlab.cli.output.formats import print_line, write_file
from swarmlab.cli.output.table import on_terminal
from swarmlab.formats.notation.errors import UsageError

if TYPE_CHECKING:
    from swarmlab.serving.page import Scene


def wants_page(options: argparse.Namespace) -> bool:
    """Return whether the run is to be shown as a page. Raises UsageError if both flags are given."""
    if options.page and options.html:
        raise UsageError("--page and --html cannot be combined")
    return bool(options.page or options.html)


def refuse_format(options: argparse.Namespace) -> None:
    """Raise UsageError for -o, in a command that shows a page instead of its results."""
    if options.output != "table":
        raise UsageError(f"-o {options.output} cannot be combined with --page or --html; run the command once for each")


def show_page(scene: Scene, options: argparse.Namespace) -> int:
    """Write the page to a file, or serve it until Ctrl-C."""
    import asyncio  # Runs without a page can save these imports.

    from swarmlab.serving.page import page_html

    text = page_html(scene)
    prints_data = options.output not in ("table", "wide")
    if not options.html:
        return asyncio.run(_serve(text, prints_data=prints_data))
    write_file("--html", Path(options.html), text)
    print_line(f"written: {options.html}; open it in a browser", error=prints_data)
    return Exit.OK


async def _serve(text: str, *, prints_data: bool) -> int:
    import asyncio
    import webbrowser

    from swarmlab.cli.run.process_options import stop_event
    from swarmlab.serving.http.page_routes import serve_document

    stop = stop_event()
    async with serve_document(text) as url:
        print_line(f"In a browser: {url}; Ctrl-C ends it", error=prints_data)
        sys.stdout.flush()
        if on_terminal() and (
            sys.platform == "darwin" or os.environ.get("DISPLAY") or os.environ.get("WAYLAND_DISPLAY")
        ):
            await asyncio.to_thread(webbrowser.open, url)
        await stop.wait()
    return Exit.OK
