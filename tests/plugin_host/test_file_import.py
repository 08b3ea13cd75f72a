"""A file imports its neighbours and reads its data, in each way in which it is loaded."""

import subprocess
import sys
import time
from contextlib import closing
from pathlib import Path

import pytest

from swarmlab.api import PluginError, Unsupported
from swarmlab.laboratory.experiment.execution.versions import check_out
from swarmlab.laboratory.experiment.runs import CandidateLimits, Run
from swarmlab.laboratory.experiment.simulate import simulate
from swarmlab.plugin_host.discovery.file_import import import_file, read_sources
from swarmlab.plugin_host.host import Host
from swarmlab.plugin_host.processes.plugin_process import PluginProcess
from swarmlab.plugin_host.reload import reload_plugins
from swarmlab.testing import SchedulerHarness, a_node, a_service, tasks_of
from swarmlab.testing.hash_seed import find_hash_differences

LAZY = "def value():\n    import helper\n    return helper.VALUE\n"
HOOK = f"from swarmlab.plugin import Refusals, hookimpl\n{LAZY}@hookimpl\n"
FILTER = HOOK + "def swarmlab_filter(nodes): return Refusals(nodes.label('node.id') != value(), 'closed')"
MEASURE = HOOK + "def swarmlab_measure(nodes): return {'own': (value(), 'lower')}"
READS = "from pathlib import Path\nVALUE = int(Path(__file__).with_name('data.csv').read_text())"


@pytest.fixture(autouse=True)
def in_folder(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)


def write(files):
    for name, text in files.items():
        Path(name).parent.mkdir(parents=True, exist_ok=True)
        Path(name).write_text(text)


def a_run(**more):
    return Run(workload="poisson:tasks=3", cluster="2x4cpu/16GiB", strategy="spread", plugins=("./mine.py",), **more)


@pytest.mark.parametrize("file", ["own/mine.py", "own/__init__.py"])
@pytest.mark.parametrize(
    "text",
    [
        "from helper import VALUE",
        "from .helper import VALUE",
        "from . import helper; VALUE = helper.VALUE",
        "import kit.inner; VALUE = kit.inner.VALUE",
        "import kit.inner as inner; VALUE = inner.VALUE",
        "from kit import *; VALUE = inner.VALUE",
        "from bare.deep import last; VALUE = last.VALUE",
    ],
)
def test_forms_of_imports(file, text):
    write({file: text, "own/helper.py": READS, "own/data.csv": "7", "own/bare/deep/last.py": "from helper import *"})
    write({"own/kit/__init__.py": "from . import inner", "own/kit/inner.py": "import kit\nfrom ..helper import VALUE"})
    assert import_file(file).VALUE == 7
    assert Path("own/helper.py").absolute() in read_sources(file)
    assert "helper" not in sys.modules


def test_a_package_imports_itself_by_name():
    write({"own/__init__.py": "import own.helper\nVALUE = own.helper.VALUE", "own/helper.py": "VALUE = 7"})
    assert import_file("own/__init__.py").VALUE == 7


def test_each_file_gets_the_neighbour_of_its_folder(tmp_path, monkeypatch):
    write({"a/mine.py": LAZY, "b/mine.py": LAZY, "a/helper.py": "VALUE = 1", "b/helper.py": "VALUE = 2"})
    write({"helper.py": "VALUE = 3"})
    monkeypatch.syspath_prepend(tmp_path)  # As in a notebook.
    first, second = import_file("a/mine.py"), import_file("b/mine.py")
    assert (first.value(), second.value()) == (1, 2)
    write({"mine.py": LAZY})
    assert [path.name for path in read_sources("mine.py")] == ["mine.py", "helper.py"]


def test_installed_modules_come_first():
    write({"random.py": "1 / 0", "numpy.py": "1 / 0", "helper.py": "import random, numpy\nVALUE = numpy.int8(4)"})
    write({"mine.py": MEASURE, "other.py": "from random import VALUE"})
    assert simulate(a_run()).metrics["own"] == pytest.approx(4)
    assert find_hash_differences(["spread"], ["./mine.py"], {}, []) == {}
    with pytest.raises(PluginError, match=r"the installed module random hides random\.py beside the file"):
        import_file("other.py")


def test_only_a_successful_reload_changes_a_neighbour():
    def place():
        web = a_service("web", 2)
        harness = SchedulerHarness([a_node("n0"), a_node("n1")], web, host=host)
        harness.create(*tasks_of(web, 2))
        return harness.on()

    write({"mine.py": FILTER, "helper.py": "VALUE = 'n0'"})
    with closing(PluginProcess(time.monotonic_ns)) as process:
        host = Host.load("spread", ["./mine.py"], watch=process)
        write({"mine.py": "import helper\n1 / 0", "helper.py": "VALUE = 'n1'"})
        with pytest.raises(PluginError, match="ZeroDivisionError"):
            reload_plugins(host)
        assert place() == {"n0": 2, "n1": 0}
        process.close()
        assert place() == {"n0": 2, "n1": 0}
        write({"mine.py": FILTER})
        host.replace_plugins(*reload_plugins(host))
        assert place() == {"n0": 0, "n1": 2}


def test_a_commit_has_its_own_neighbours_and_data(tmp_path, monkeypatch):
    monkeypatch.setenv("XDG_CACHE_HOME", str(tmp_path / "cache"))
    write({"mine.py": MEASURE, "helper.py": READS, "data.csv": "1"})
    for words in ("init -q", "add .", "-c user.name=a -c user.email=a@example.org commit -qm first"):
        subprocess.run(["git", *words.split()], check=True)
    write({"helper.py": f"{READS} * 10", "data.csv": "2"})
    old, new = simulate(check_out("HEAD", print).run(a_run())), simulate(a_run())
    assert (old.metrics["own"], new.metrics["own"]) == pytest.approx((1, 20))
    assert old.job_models != new.job_models


@pytest.mark.parametrize("text", [MEASURE, READS], ids=["neighbour", "data"])
def test_a_confined_file_reads_nothing_beside_it(text):
    write({"mine.py": text, "helper.py": "VALUE = 1", "data.csv": "1"})
    try:
        with pytest.raises(PluginError, match="under `evaluate`, a file can read nothing beside it"):
            simulate(a_run(limits=CandidateLimits(confined=True)))
    except Unsupported as error:
        pytest.skip(str(error))


def test_a_neighbour_that_has_become_a_library_is_left_to_python(tmp_path, monkeypatch):
    write({"a/mine.py": "from moved_out import VALUE", "a/moved_out.py": "VALUE = 1", "lib/moved_out.py": "VALUE = 2"})
    assert import_file("a/mine.py").VALUE == 1
    Path("a/moved_out.py").unlink()
    monkeypatch.syspath_prepend(tmp_path / "lib")
    assert import_file("a/mine.py").VALUE == 2
