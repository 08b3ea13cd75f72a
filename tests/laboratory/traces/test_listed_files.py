"""Which files of a directory each format reads, and which it ignores."""

from pathlib import Path

import pytest

from swarmlab import api
from swarmlab.laboratory.traces.files.directories import format_skip, is_match, list_files
from swarmlab.laboratory.traces.files.documents import find_doubtful_stacks, list_documents
from swarmlab.laboratory.traces.files.text_files import find_dumped_pods, read_text
from swarmlab.laboratory.traces.formats.detection import unread_files
from swarmlab.laboratory.traces.sources import open_trace
from swarmlab.laboratory.traces.trace import report_notes

STACK = "services:\n  web:\n    image: nginx\n"
POD = "apiVersion: v1\nkind: Pod\nmetadata: {name: web}\nspec: {containers: [{name: web, image: nginx}]}\n"
TASKS = "service,arrival,lifetime,cpus\nweb,0,10,1\n"
PBS = "03/31/2025 10:59:35;E;7.pbs;user=ann ctime=1 start=2 exec_host=a/0 end=9\n"
EVENTS = "0,,1,0,,0,u,0,0,0.1,0.1,0,0\n"
POINTER = "version https://git-lfs.github.com/spec/v1\n"
LAB = Path("lab")


@pytest.fixture(autouse=True)
def _in_folder(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)


def write(files: dict[str, str]) -> None:
    for name, text in files.items():
        (LAB / name).parent.mkdir(parents=True, exist_ok=True)
        (LAB / name).write_text(text)


def notes(workload: str) -> str:
    return "\n".join(report_notes(open_trace(workload).about))


def test_brackets_are_a_pattern_unless_a_directory_has_that_name() -> None:
    write({"a[1]/b.yml": STACK, "a1": "", "a2": ""})
    assert list_files(LAB / "a[1]").files == [LAB / "a[1]/b.yml"]
    assert list_files(LAB / "a[12]").files == [LAB / "a1", LAB / "a2"]


def test_a_file_whose_whole_path_ends_another_has_an_exact_pattern() -> None:
    file, other = Path("lab/a.yml"), Path("lab/old/lab/a.yml")
    assert format_skip([file], [other]) == ["./lab/a.yml"]
    assert (is_match(file, "./lab/a.yml"), is_match(other, "./lab/a.yml")) == (True, False)


def test_a_directory_is_no_document() -> None:
    write({"a.yml": STACK, "b.yml/notes.txt": "Later"})
    assert list_documents(LAB) == [LAB / "a.yml"]


def test_an_empty_file_is_doubtful_only_under_the_name_of_a_stack() -> None:
    write({"compose.yml": "", "b.yml": ""})
    assert find_doubtful_stacks(LAB) == [LAB / "compose.yml"]


def test_a_dump_has_its_pods_in_the_directories_of_namespaces() -> None:
    write(dict.fromkeys(("pods.json", "shop/pods.json", "shop/web/pods.json"), "{}"))
    assert find_dumped_pods(LAB) == [LAB / "shop/pods.json"]


def test_invalid_bytes_are_an_error_only_for_the_reader_of_the_whole_file() -> None:
    Path("a.csv").write_bytes(b"\xef\xbb\xbfname\ncaf\xe9\n")
    assert read_text(Path("a.csv"), 100) == "name\ncaf\\xe9\n"
    with pytest.raises(api.InvalidSpec, match="byte 0xe9 in line 2"):
        read_text(Path("a.csv"))


def test_a_log_without_a_suffix_needs_no_other_file() -> None:
    write({"jobs": "JobID|Submit|Start|End|AllocCPUS\n1|1|1|2|1\n", "slides.pdf": POINTER})
    assert len(open_trace("lab")) == 1


@pytest.mark.parametrize(
    ("directory", "files"),
    [
        ("lab", {"task_events": EVENTS}),
        ("lab", {"task_events/part-0.csv": EVENTS, "task_events/.part-1.csv": POINTER}),
        ("lab/task_events", {"task_events/part-0.csv": EVENTS}),
    ],
)
def test_the_parts_of_a_table_of_google(directory: str, files: dict[str, str]) -> None:
    write(files)
    assert len(open_trace(f"google2011:{directory}")) == 1


def test_a_hidden_day_of_pbs_is_not_read() -> None:
    write({"20250331": PBS, ".20250401": PBS.replace("7.pbs", "8.pbs")})
    assert len(open_trace("pbs:lab")) == 1


def test_only_the_days_of_planetlab_are_read() -> None:
    write({"20110303/a": "5\n", "old/b": "5\n"})
    assert [kind.name for kind in open_trace("planetlab:lab").kinds] == ["a"]


def test_an_empty_table_of_usage_is_a_doubt() -> None:
    write({"tasks.csv": TASKS, "usage.csv": ""})
    assert list(open_trace("lab").about["doubts"]) == ["lab/usage.csv: the file is empty"]


def test_the_table_of_tasks_is_not_taken_for_lost_usage() -> None:
    write({"tasks.csv": "time,service,cpus\n0,web,1\n"})
    assert "looks like usage" not in notes("csv:lab?arrival=time")


def test_the_unread_files_are_the_other_tables() -> None:
    write({"machines.csv": "name,cpus,memory\na,4,8GiB\n", "salaries.csv": "name,euros\nann,5\n"})
    assert unread_files(open_trace("lab/machines.csv"), LAB) == ["salaries.csv"]


def test_a_note_names_the_stack_beside_another_format() -> None:
    write({"a.yml": STACK})
    assert "for its stack files" not in notes("lab")
    write({"tasks.csv": TASKS})
    assert "lab is read as csv; for its stack files, write 'stack:lab'" in notes("lab")


def test_a_glob_of_manifests_refuses_a_missing_directory_among_them() -> None:
    write({"blog/a.yml": POD, "team/notes.txt": "Later"})
    Path("lab/team/shop").symlink_to("nothing")
    with pytest.raises(api.NotFound, match=r"^lab/team/shop: "):
        open_trace("kubernetes:lab/*/*")


def test_a_build_context_with_one_of_the_stacks_may_have_another() -> None:
    write({"compose.yml": f"{STACK}    build: blog\n", "blog/a.yml": STACK, "blog/b.yml": POINTER})
    with pytest.raises(api.InvalidSpec, match=r"^lab/blog/b\.yml: "):
        open_trace("lab")
