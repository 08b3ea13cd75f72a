"""Rules for the files of the browser that their formatter and linter do not check."""

import re
from pathlib import Path

ROOT = Path(__file__).parents[2]
FOLDER = ROOT / "swarmlab/page/browser"
SCRIPTS = [*sorted(FOLDER.rglob("*.js")), *FOLDER.rglob("*.ts"), ROOT / "swarmlab/experiment/reports/gantt.js"]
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


def test_folders_import_downward() -> None:
    imports = {
        (path, folder)
        for path in FOLDER.glob("*/*.js")
        for folder in re.findall(r'from "page/(?:(\w+)/)?\w+\.js";', path.read_text())
    }
    assert imports
    assert [(path, folder) for path, folder in imports if FOLDERS.index(folder) > FOLDERS.index(path.parent.name)] == []
