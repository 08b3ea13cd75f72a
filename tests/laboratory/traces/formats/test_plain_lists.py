"""Lists of tasks and machines, as scheduling studies publish them."""

import re
import shlex
from collections.abc import Callable
from pathlib import Path

import pytest

from swarmlab import api
from swarmlab.laboratory.traces.sources import open_cluster, open_trace
from swarmlab.laboratory.traces.trace import ENDLESS

BAG = [(0, 30, 1), (0, 1200, 1)]
STREAM = [(0, 30, 1), (4, 1200, 1)]
VARIANTS: list[Callable[[str], str]] = [
    str,
    str.upper,
    lambda text: text.replace(",", ";"),
    lambda text: text.replace(",", "\t").replace("\n", "\r\n"),
    lambda text: text.replace(",", "  "),
    lambda text: "\ufeff" + text,
    lambda text: "\n" + text.replace("\n", "\n\n"),
    lambda text: "Inputs of the study, second run\n\n" + text,
    lambda text: "Inputs" + ";" * text.partition("\n")[0].count(",") + "\n" + text.replace(",", ";"),
]


@pytest.fixture(autouse=True)
def _in_folder(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)


def save(text: str, name: str = "t.csv") -> str:
    Path(name).write_text(text + "\n", encoding="utf-8", newline="")
    return name


def tasks(source: str) -> list[tuple[float, float | None, float]]:
    trace = open_trace(source)
    assert "left_out" not in trace.about
    return [
        (at / 1e9, None if time == ENDLESS else time / 1e9, trace.kinds[kind].resources.nano_cpus / 1e9)
        for at, time, kind in zip(trace.at.tolist(), trace.lifetime.tolist(), trace.kind.tolist(), strict=True)
    ]


def advice(opener: Callable[[str], object], source: str) -> str:
    with pytest.raises(api.InvalidSpec) as error:
        opener(source)
    return shlex.split(re.findall("'csv:.*?'", str(error.value))[0])[0]


@pytest.mark.parametrize(
    ("text", "expected"),
    [
        ("task_id,duration,cpus\n1,30,1\n2,1200,2", [(0, 30, 1), (0, 1200, 2)]),
        ("pid,arrival_time,burst_time\nP1,0,30\nP2,4,1200", STREAM),
        ("job,release_date,p_j\n1,0,30\n2,4,1200", STREAM),
        ("cloudletId,Length(MI),fileSize,pes\n0,30,9,1\n1,1200,9,4", [(0, 30, 1), (0, 1200, 4)]),
        ("name,cpus,memory,duration\na,1,1GiB,30\nb,1,1GiB,1200", BAG),
        ("name,cpu,burst_time\na,1,30\nb,1,1200", BAG),
        ("task,exec_time_min,priority\na,0.5,high\nb,20,low\nTotal,20.5,1", BAG),
        ("length\n30\n1200", BAG),
        ("arrival,length,ram_mb\n0,30,64\n4,1200,64", STREAM),
        ("30\n1200", BAG),
        ("name,duration\nsum,30\nsave,1200", BAG),
    ],
)
def test_a_task_list_is_the_same_however_it_is_saved(text: str, expected: object) -> None:
    for variant in VARIANTS:
        assert tasks(save(variant(text))) == expected, variant(text)


@pytest.mark.parametrize(
    ("text", "expected"),
    [
        ("node_id,cpu,memory_gb\n7,2,4\n8,4,8", [("7", 2, 4, None), ("8", 4, 8, None)]),
        ("cpus,memory,count\n2,4GiB,2", [("node-1", 2, 4, None), ("node-2", 2, 4, None)]),
        ("vm_id,mips\n0,500\n1,2500", [("0", 1, 1024, "500"), ("1", 1, 1024, "2500")]),
        ("name,cpus,memory,speed,runtime\n1,2,4GiB,1.5,runc", [("1", 2, 4, "1.5")]),
        ("name,cpus,memory,speed\n1,2,4GiB,10GbE", [("1", 2, 4, None)]),
        ("vm_id,host,mips\n0,h,5\n1,h,9", [("0", 1, 1024, "5"), ("1", 1, 1024, "9")]),
        ("vm,mips,count\n1,5,2\n2,9,1", [("1-1", 1, 1024, "5"), ("1-2", 1, 1024, "5"), ("2", 1, 1024, "9")]),
        ("vm_id,mips\n1,5\nTotal,5", [("1", 1, 1024, "5")]),
        ("500\n2500", [("node-1", 1, 1024, "500"), ("node-2", 1, 1024, "2500")]),
    ],
)
def test_a_machine_list_is_the_same_however_it_is_saved(text: str, expected: object) -> None:
    for variant in VARIANTS:
        found = [
            (one.name, one.resources.nano_cpus / 1e9, one.resources.memory_bytes >> 30, one.labels.get("speed"))
            for one in open_cluster(save(variant(text))).machines
        ]
        assert found == expected, variant(text)


@pytest.mark.parametrize(
    ("text", "expected"),
    [
        ("id,deadline,workload,ram,timestamp\n1,5000,30,512,0\n2,5000,1200,64,4", STREAM),
        ("arrival,end,length\n0,10,30\n4,20,1200", STREAM),
        ("interarrival,service_time\n3,30\n4,1200", BAG),
        ("length,cpu_required\n30,2", [(0, 30, 2)]),
        ("cpus,work\n2,30", [(0, 30, 2)]),
        ("task_id,mips\n1,30\n2,1200", BAG),
        ("id,length,execution_time\n1,30,3\n2,1200,120", BAG),
        ("// tasks (id, work);\nT: 2;\n0;1200\n1;30", BAG[::-1]),
        ("id;length\n1;30\n2;1,200", BAG),
        ("id,instructions\n1,30000000\n2,9000000000", [(0, 30, 1), (0, 9000, 1)]),
        ("arrival,lifetime,cpus\n46000.5,30,1\n46000.5000462963,1200,1", STREAM),
    ],
)
def test_an_ambiguous_table_is_read_after_one_step(text: str, expected: object) -> None:
    assert tasks(advice(open_trace, save(text))) == expected


@pytest.mark.parametrize(
    ("text", "settings", "expected"),
    [
        ('id,length\n1,30\n2,"1,200"', "", BAG),
        ("id;length\n1;30\n2;1,200.0", "", BAG),
        ("id;length\n1;30,0\n2;1 200", "", BAG),
        ("id;length\n1;30\n2;1.200", "?decimal=comma", BAG),
        ("length\n30\n1,200\n1,200\n1,200", "?decimal=point", [*BAG, BAG[1], BAG[1]]),
        ("length\n0,5\n1,25", "", [(0, 0.5, 1), (0, 1.25, 1)]),
        ('[{"length": 30}, {"length": 1200}]', "", BAG),
        ("arrival,length\n1/12/2026 11:59:58 PM,30\n1/13/2026 12:00:02 AM,1200", "", STREAM),
        ("arrival,length\n31/01/2026 23:59:56,30\n01/02/2026,1200", "", STREAM),
        ("arrival,length\n0,30\n45000.50000000001,1", "", [(0, 30, 1), (45000.5, 1, 1)]),
        ("arrival,lifetime\n0,30\n4,1200", "?cpus==1", STREAM),
        ("arrival;lifetime\n0;1,200", "", [(0, 1.2, 0)]),
        ("arrival,end,length,memory,pes\n0,30,7,1GiB,2", "", [(0, 30, 0)]),
        ('id,length\n1,1.200\n2,"1.200,5"', "", [(0, 1200, 1), (0, 1200.5, 1)]),
        ("id;length\n1;0,5\n2;1,200", "", [(0, 0.5, 1), (0, 1.2, 1)]),
        ("id,arrival,length\na,0,30\nb,4,1200\nTotal,4,1230", "", STREAM),
        ("id,length\n1,30\n2,inf", "", [(0, 30, 1), (0, None, 1)]),
        ("id,length,duration\n1,7,30", "?lifetime=duration", BAG[:1]),
        ("My tasks\nid, length\n1, 30\n2, 1200", "", BAG),
        ("10" + "\n10" * 10, "?lifetime=1", [(0, 10, 1)] * 11),
        ("id,name,duration\n1,a,30\n2,b,1200\n,Mean,615\n,Grand Total,1230", "", BAG),
        ("id,length\n1,30,\n2,1200,", "", BAG),
        ("id,length,remark\n1,30\n2,1200\n3,30,x\n4,1200", "", BAG * 2),
        ("30s\n1200", "", BAG),
        ("task,duration,type\na,30s,io\nburst,1200s,cpu", "", BAG),
        ("Length\n1;30\n2;1200", "?lifetime=2", BAG),
        ("Length of tasks\n1 30\n2 1200", "?lifetime=2", BAG),
        ("1,5\n2,25", "?decimal=comma", [(0, 1.5, 1), (0, 2.25, 1)]),
        ("arrival,end,length\n0,10,30", "?ignore=length", [(0, 10, 1)]),
        ("id,end,length\n0,10,30", "?lifetime=length", BAG[:1]),
        ("cpus,memory\n2,1GiB", "", [(0, None, 2)]),
        ("3\n12" + "\n700" * 12, "", [(0, 700, 1)] * 12),
        ("2\n7\n7", "", [(0, 2, 1), (0, 7, 1), (0, 7, 1)]),
    ],
)
def test_notations(text: str, settings: str, expected: object) -> None:
    assert tasks(save(text) + settings) == expected


@pytest.mark.parametrize(
    ("text", "key", "words"),
    [
        ("id,length\n1,30", "notes", "--plugin speed.*arrive at 0.*one CPU"),
        ("mips\n500", "notes", "numbered.*one CPU.*1TiB.*without --plugin speed"),
        ("arrival,lifetime\n0,30", "notes", "reserve no CPU.*or use a queue"),
        ("arrival,cpus,dauer\n0,1,30", "notes", "no task ends; add .lifetime=COLUMN.*columns: dauer"),
        ("arrival,cpus,total_exec\n0,1,30", "notes", "no task ends; add .lifetime=total_exec"),
        ("id,length\n1,30\n2,", "doubts", "never end: 1"),
        ("id,length\n1,30\n2,-1", "doubts", "never end: 1"),
        ("id,arrival,end\n1,0,46000", "notes", "^(?!.*spreadsheet).*one CPU"),
        ('[{"mips": 500}]', "notes", "numbered"),
        ("arrival,length\n46000,30", "notes", "arrival=arrival:d"),
        ("arrival,length\n46000.5,30", "notes", "arrival=arrival:d"),
        ("arrival,service,cpus,burst\n0,web,1,2", "notes", "no task ends"),
        ("pid,arrival,cpus,burst\n1,0,1,2", "notes", "burst is read as the run time"),
        ("arrival,cpus,burst\n0,1,2", "notes", "no lifetime unless you add .lifetime=burst"),
        ("arrival,lifetime,memory\n0,30,1GiB", "notes", "reserve no CPU(?!.*queue)"),
        ("job,arrival,lifetime\na,0,30", "notes", "reserve no CPU(?!.*queue)"),
        ("arrival,duration,cpu,memory\n0,3,1,0.005", "notes", "below one byte"),
        ("duration,instances_num\n3,7", "notes", "count=COLUMN"),
        ("Tasks\nid,length\n1,30", "notes", "begins in line 2"),
        ("id;length\n1;1.200", "notes", "for 1200, add .decimal=comma"),
        ("id;length\n1;1.200\n2;1.5", "notes", "^(?!.*decimal)"),
        ("7\n0\n" * 10, "notes", "for run times, write csv:t.csv"),
        ("vm,mips\na,500\nb,", "doubts", "have speed 1: 1"),
        ("name,cpus,memory,speed\na,1,1GiB,", "notes", "have speed 1: 1"),
    ],
)
def test_each_assumption_is_stated(text: str, key: str, words: str) -> None:
    about = open_trace(save(text)).about
    assert re.search(words, " ".join(about[key]))
    assert ("doubts" in about) == (key == "doubts")


@pytest.mark.parametrize(
    ("text", "settings", "words"),
    [
        ("cpus,end\n1,30", "", "no column has run times"),
        ("duration,id\n30,1", "?cpus=1", "which is duration"),
        ("id,duration\n1,30", "?cpus=4", "COLUMN==4"),
        ("id,duration", "", "no row below the header"),
        ("task,duration\na,5\ntask,duration\nb,x\nlength,mips\n4,5", "", ":5: a second header"),
        ("1,5\n2,25", "", "decimal=comma"),
        ("id,mips,ram\n0,500,256", "", "ram:MB"),
        ("id,length\n1,40,000\n2,50,000", "", "3 cells, wanted: 2"),
        ("size,cycles_per_bit\n3,4", "", "product of cycles_per_bit"),
        ("length,memory\n3,0.5", "", "ignore=memory"),
        ("arrival,lifetime,memory\n0,3,2", "", "ignore=memory"),
        ("3 4", "?lifetime=*&thin=0.5", "no setting thin"),
        ("0 95\n0 99\nResources\n0 2\n0 5", "?lifetime=2", ":3: a line of another form"),
        ("jobs: 3\nslots: 2\n0 7 6\n7 9 8\n1 5 9\n2 4 9\n3 6 9", "", "count 3 and 2 rows"),
        ("Period,Execution,CPU ID,Name\n20,3,0,a", "", "csv:t.csv.lifetime=COLUMN"),
        ("0 1\n1 1\n1 0\n5 6 7\n8 9 4", "", ":4: a line of another form"),
        ("some words", "", "unknown format"),
    ],
)
def test_errors(text: str, settings: str, words: str) -> None:
    with pytest.raises(api.InvalidSpec, match=words):
        open_trace(save(text) + settings)


def test_a_value_is_not_mistaken_for_a_column() -> None:
    with pytest.raises(api.InvalidSpec, match="column 1, which is task_id; write cpus==1"):
        open_trace(save("task_id,duration\n7,30") + "?cpus=1")
    assert tasks(save("width,duration\n7,30") + "?cpus=1") == [(0, 30, 7)]


def test_machines_need_a_unit_of_memory_and_are_no_tasks() -> None:
    [machine] = open_cluster(advice(open_cluster, save("id,n_proc,ram\n1,2,512"))).machines
    assert machine.resources == api.Resources(2 * 10**9, 512 << 20)
    assert advice(open_cluster, save("0;5.7\n1;2.5")) == "csv:t.csv?speed=2"
    assert advice(open_cluster, save("id,cpu_ghz\n1,2")) == "csv:t.csv?speed=cpu_ghz"
    with pytest.raises(api.InvalidSpec, match="has no machines"):
        open_cluster(save("id,length,cpus\n1,30,1"))


def test_percentages_of_planetlab_are_no_run_times() -> None:
    for text, name, form in (
        ("7\n" * 287 + "101", "a.txt", "planetlab"),
        ("7\n" * 100 + "0", "a.txt", "planetlab"),
        ("7\n" * 20, "a", "planetlab"),
        ("700\n" * 20, "a", "csv"),
    ):
        assert open_trace(save(text, name)).about["format"] == form
    name = save("7\n" * 250, "a.txt")
    with pytest.raises(api.InvalidSpec, match=r"250 small numbers, wanted: csv:\S*a.txt if .* or planetlab:"):
        open_trace(name)
    assert [len(open_trace(f"{form}:{name}")) for form in ("csv", "planetlab")] == [250, 1]
    assert len(open_cluster(save("7\n" * 20)).machines) == 20


def test_a_grid_of_lengths_is_no_log() -> None:
    for variant in VARIANTS:
        name = save(variant((",".join(["30,1200"] * 10) + "\n") * 3 + "30,1200"))
        with pytest.raises(api.InvalidSpec, match=r"lifetime=\*"):
            open_trace(name)
        assert tasks(f"csv:{name}?lifetime=*") == BAG * 31
    assert open_trace(save("9 " * 17 + "-1")).about["format"] == "swf"


def test_the_mapping_of_machines_has_all_their_columns() -> None:
    assert advice(open_cluster, save("cpu_capacity,gpus,gpu_watts\n9,1,5")) == "csv:t.csv?speed=cpu_capacity"
    name = save("num_node_p_switch,num_gpu_p_node,num_cpu_p_node,mem_p_node\n32,4,40,256")
    found, wanted = (open_cluster(text).machines for text in (advice(open_cluster, name), "32x40cpu/256GiB/gpu=4"))
    assert found == wanted


def test_an_inventory_has_a_machine_for_each_host() -> None:
    [machine] = open_cluster(save("host,vm,cpus,memory,count\na,yes,2,4GiB,3")).machines
    assert machine.name == "a"


def test_rows_of_one_job_are_independent_unless_joined() -> None:
    name = save("job_id,length\n1,5\n1,60")
    assert [job.requested / 1e9 for job in open_trace(name).jobs] == [5, 60]
    assert len(open_trace(f"{name}?join=yes").jobs) == 1


def test_semicolons_in_cells_separate_nothing() -> None:
    assert tasks(save("id,length,tags\n1,30,a;b\n2,1200,c;d")) == BAG


def test_a_file_whose_name_begins_with_a_digit_is_no_shape() -> None:
    assert len(open_cluster(save("id,rate\n1,5", "1vm.csv") + "?speed=rate").machines) == 1


def test_samples_are_no_list() -> None:
    assert open_trace(save("at,service,cpus,burst\n0,web,1,60\n60,web,2,60")).usage is not None


def test_jobs_keep_their_sizes_if_any_task_has_one() -> None:
    assert tasks(save("length,cpus\n30,0\n40,2") + " | jobs:per=task") == [(0, 30, 0), (0, 40, 2)]


@pytest.mark.parametrize("text", ["Run 1\nid length\n1 30\n2 1200", "2\nlength\n30\n1200"])
def test_a_title_may_have_a_number(text: str) -> None:
    assert tasks(save(text)) == BAG


@pytest.mark.parametrize("text", ["; MaxProcs: 16\n" + "9 " * 18, "9 " * 17 + "0"])
def test_a_log_may_begin_with_an_unusual_status(text: str) -> None:
    assert open_trace(save(text, "log.txt")).about["format"] == "swf"


def test_a_log_keeps_its_gangs_with_any_name_for_run_times() -> None:
    assert open_trace(save("job,arrival,cpus,exec_time\na,0,1,5\na,0,2,5\nb,1,1,7")).job.tolist() == [0, 0, 1]


def test_a_count_of_tasks_is_no_percentage() -> None:
    assert tasks(save("25\n101\n" + "30\n" * 101)) == [(0, 30, 1)] * 101
    for start in ("20\n", "101\n"):
        assert open_trace(save(start + "30\n" * 20, "a")).about["format"] == "planetlab"


def test_arrivals_in_milliseconds_lose_no_rows() -> None:
    text = "submit_time,duration,cpus\n0,3000,1\n1000,3000,1\n4000000000,3000,1"
    assert len(open_trace(f"{save(text)}?invalid=skip")) == 2
    source = advice(open_trace, save(text + "\n5000000000,3000,1"))
    assert tasks(source) == [(at, 3, 1) for at in (0, 1, 4e6, 5e6)]


def test_counts_above_numbered_columns_are_no_header() -> None:
    name = save("# n m\n 2 38\n# job ptime rdate\n 1 30 0\n 2 1200 4")
    assert tasks(f"csv:{name}?lifetime=2&arrival=3") == STREAM


@pytest.mark.parametrize(
    ("text", "mapping", "words"),
    [
        ("id,deadline\n1,9\n2,4", "lifetime=COLUMN", "endless.; seen.*Complete"),
        ("task,period,app_id,due date,release\na,9,4,7,0", "lifetime=COLUMN&arrival=release", "endless.; release"),
        ("task,jitter,wcet,period\na,1,3,9", "lifetime=wcet", "columns: wcet, jitter; seen.*Check"),
        ("id,time\n1,30", "lifetime=COLUMN&arrival=COLUMN", "columns: time;"),
        ("a,20,[5]\nb,20,[7]", "lifetime=COLUMN", "columns: 2;"),
        ("submit,service,gap\n0,31.5,2", "lifetime=COLUMN", "columns: service, gap;"),
        ("task,a,b\nx,1,9\ny,2,4", "lifetime=COLUMN", "columns: a, b; seen"),
        ("task,1st,2nd\nx,5,9", "lifetime=COLUMN", "columns: 2, 3;"),
        ("task,size,setup_time\nx,1,9", "lifetime=COLUMN", "columns: size, setup_time;"),
        ("Arrival min,Arrival max,Cost min,Cost max\n0,1,3,4", "lifetime=COLUMN&arrival=COLUMN", "cost_min, cost_max;"),
        ("arrival,cpus,duration_min,duration_max\n0,1,3,4", "lifetime=COLUMN", "duration_min or duration_max"),
        ("length,created,released\n3,0,1", "arrival=COLUMN", "created or released"),
        ("0,net,0.1,90,1\n1,gan,0.2,30,1", "lifetime=COLUMN", "columns: 3, 4, 5; seen"),
        ("5,90\n8,30", "lifetime=COLUMN", "columns: 1, 2; seen"),
        ("1,90\n2,30", "lifetime=2", "endless.; seen"),
        ("task,P_0,P_1\na,14,16", "lifetime=COLUMN", "matrix"),
    ],
)
def test_a_column_is_proposed_only_if_no_other_fits(text: str, mapping: str, words: str) -> None:
    assert advice(open_trace, save(text)) == f"csv:t.csv?{mapping}"
    with pytest.raises(api.InvalidSpec, match=words):
        open_trace("t.csv")


def test_min_beside_max_is_no_unit() -> None:
    source = save("Arrival min,Arrival max,Cost min,Cost max\n2,3,4,5") + "?arrival=arrival_min&lifetime=cost_min"
    assert tasks(source) == [(2, 4, 1)]
    assert tasks(f"{source}:min") == [(2, 240, 1)]
    assert tasks(save("arrival,arrival_max,duration_min\n2,3,4")) == [(2, 240, 1)]


def test_one_column_of_a_matrix_is_in_doubt() -> None:
    source = save("task,P_0,P_1,P_2\na,14,16,9") + "?lifetime=p_0"
    [doubt] = open_trace(source).about["doubts"]
    assert doubt.endswith("&ignore=p_1,p_2")
    assert "doubts" not in open_trace(f"{source}&ignore=p_1,p_2").about


def test_a_complete_trace_with_several_run_times_is_not_in_doubt() -> None:
    about = open_trace(save("arrival,cpus,time_p50,time_p90\n0,1,14,16") + "?lifetime=time_p50").about
    assert "doubts" not in about
    assert any(note.endswith("&ignore=time_p90") for note in about["notes"])


def test_unused_columns_without_a_header_are_numbered() -> None:
    assert "t.csv: columns not used: 1, 3" in open_trace(save("net,90,7\ngan,30,7") + "?lifetime=2").about["notes"]


@pytest.mark.parametrize(
    ("text", "expected"),
    [
        ("submit,duration\n0,3", ["arrival=submit:ms&lifetime=duration:ms"]),
        ("arrival,lifetime\n0,3", []),
        ("submit_ms,duration\n0,3s", []),
        ("submit,duration\n1700000000000,3", ["lifetime=duration:ms"]),
    ],
)
def test_seconds_are_stated_for_columns_of_other_programs(text: str, expected: list[str]) -> None:
    assert re.findall("for milliseconds, write .(.*)", "\n".join(open_trace(save(text)).about["notes"])) == expected


def test_machines_are_not_lost_because_a_column_repeats() -> None:
    name = save("host,cpus,vm\na,2,yes\nb,4,yes")
    assert [machine.name for machine in open_cluster(advice(open_cluster, name)).machines] == ["a", "b"]
    assert len(open_cluster(f"{name}?name=vm&invalid=skip").machines) == 1


@pytest.mark.parametrize("text", ["2 1 1\n1,30\n2,1200", "1,30\n2,1200\nEOF", "Run 7 of 9\n1,30\n2,1200"])
def test_lines_around_a_table_are_no_sections(text: str) -> None:
    assert len(open_trace(save(text) + "?lifetime=2")) == 2


def test_services_without_reservations_need_no_note() -> None:
    assert "notes" not in open_trace(save("arrival,lifetime,service\n0,30,web")).about


@pytest.mark.parametrize(
    ("column", "cell"),
    [("queue_length", "3"), ("duty_cycle", "3"), ("cpu_burst", "3"), ("Burst", "3"), ("pi", "Ada"), ("length", "")],
)
def test_a_further_column_changes_no_trace_and_no_inventory(column: str, cell: str) -> None:
    for first, settings in (("arrival", ""), ("when", "?arrival=when")):
        source = save(f"{first},kind,cpus,memory,rack,{column}\n4,web,2,1GiB,7,{cell}") + settings
        assert tasks(source) == [(4, None, 2)]
        assert "doubts" not in open_trace(source).about
    assert len(open_trace(save(f"name,cpus,memory,{column}\na,2,1GiB,{cell}")).machines) == 1


@pytest.mark.parametrize(
    ("text", "settings", "expected"),
    [
        ("arrival,cpus,cpu_burst\n4,2,3", "?lifetime=cpu_burst", (4, 3, 2)),
        ("arrival,cpus,burst_ms\n4,2,3000", "", (4, 3, 2)),
        ("job_name,arrival,cpus,burst\na,4,2,3", "", (4, 3, 2)),
        ("arrival,memory,burst\n4,1GiB,3", "", (4, 3, 1)),
        ("cpus,burst\n2,3", "", (0, 3, 2)),
        ("arrival,length\n4,inf", "", (4, None, 1)),
        ("arrival,memory\n4,1GiB", "?lifetime==3", (4, 3, 0)),
        ("arrival,memory,processors\n4,1GiB,arm", "", (4, None, 0)),
    ],
)
def test_the_other_columns_decide_what_a_name_means(text: str, settings: str, expected: object) -> None:
    assert tasks(save(text) + settings) == [expected]


@pytest.mark.parametrize(
    ("text", "has_note"),
    [
        ("task,duration\na,15\nb,30\n,45", True),
        ("duration;name\n0,1;a\n0,2;b\n0,3;", True),
        ("name,arrival,duration,cpus\na,0,15,1\nb,0,30,1\n,0,45,2", True),
        ("id,mips\n1,15\n2,30\n,45", True),
        ("name,arrival,lifetime,cpus\na,0,10,1\nb,5,20,2\nTotal,,30,3", False),
        ("task,duration\na,15\nb,30\n,46", False),
        ("task,duration\na,15\nb,30\nc,45", False),
        ("task,duration,remark\na,15,\nb,30,x\nc,45,", False),
        ("id,name,duration\n1,a,15\n2,b,30\n,Total,45", False),
        ("task,duration\na,15\n,15", False),
        ("task,duration\na,15m\nb,30s\n,45", False),
    ],
)
def test_a_nameless_sum_gets_a_note(text: str, has_note: bool) -> None:
    notes = " ".join(open_trace(save(text)).about.get("notes", ()))
    assert re.findall("line (.) has an empty cell, and the sum", notes) == ["4"] * has_note


def test_rows_of_a_grid_may_end_with_a_separator() -> None:
    with pytest.raises(api.InvalidSpec, match=r"lifetime=\*"):
        open_trace(save("30\t1200\t30\t1200\t\n" * 3))
    assert tasks("csv:t.csv?lifetime=*") == BAG * 6
    with pytest.raises(api.InvalidSpec, match=r"^(?!.*lifetime).*speed=COLUMN"):
        open_cluster("t.csv")


def test_the_length_of_a_queue_is_not_proposed_as_run_time() -> None:
    about = str(open_trace(save("name,arrival,cpus,cpu_burst,queue_length\na,0,1,5,3\nb,1,2,6,1")).about)
    assert ("lifetime=cpu_burst" in about, "lifetime=queue_length" in about) == (True, False)
