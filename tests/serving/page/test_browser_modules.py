"""Rules for the files of the browser that their formatter and linter do not check."""

import re
from graphlib import TopologicalSorter
from pathlib import Path

ROOT = Path(__file__).parents[3]
FOLDER = ROOT / "swarmlab/serving/page/browser"
SCRIPTS = [*sorted(FOLDER.rglob("*.js")), *FOLDER.rglob("*.ts"), ROOT / "swarmlab/laboratory/reports/gantt.js"]
#: A folder imports only from itself and those before it, as main.js says. "" has the modules beside main.js.
FOLDERS = ("basics", "scene", "forecast", "pictures", "time_line", "details", "")


def test_each_module_opens_with_its_purpose() -> None:
    assert [path.name for path in SCRIPTS if not path.read_text().startswith("// ")] == []


def test_no_module_has_a_variable_at_its_top_level() -> None:
    """State lives in objects that are passed."""
    assert [path.name for path in SCRIPTS if re.search(r"^(export )?(let|var) ", path.read_text(), re.MULTILINE)] == []


def test_lines_have_at_most_120_characters() -> None:
    """The formatter leaves comments and strings as long as they are."""
    paths = (*SCRIPTS, FOLDER / "page.css", FOLDER / "page.html")
    assert [(path.name, line) for path in paths for line in path.read_text().splitlines() if len(line) > 120] == []


def _imports() -> dict[str, list[str]]:
    """Return {module: the modules that it imports, also for their types}, as paths without a suffix."""
    return {
        path.relative_to(FOLDER).as_posix().partition(".")[0]: re.findall(r'from "page/(.+)\.js"', path.read_text())
        for path in SCRIPTS
        if path.is_relative_to(FOLDER)
    }


def test_no_module_imports_itself_through_others() -> None:
    """The order raises an error that names the circle."""
    order = list(TopologicalSorter(_imports()).static_order())
    assert order[-1] == "main"


def test_folders_import_downward() -> None:
    """The parts get a theme and the actions of the page as arguments, so they may name these types."""

    def rank(module: str) -> int:
        return FOLDERS.index(module.rpartition("/")[0])

    upward = {other for module, others in _imports().items() for other in others if rank(other) > rank(module)}
    assert upward == {"actions", "theme"}
