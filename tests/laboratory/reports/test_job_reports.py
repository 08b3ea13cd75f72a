"""Reports about jobs: Gantt charts, waits, the values of each seed, and sweeps over workloads."""

import csv
import json
import random
from itertools import combinations
from xml.etree.ElementTree import parse

import pytest
from support.browser import open_browser
from support.command_line import run_command

from swarmlab.cli.exit_codes import Exit
from swarmlab.laboratory.python_run import run_workload
from swarmlab.laboratory.reports import gantt
from swarmlab.laboratory.reports.html_report import jobs_html
from swarmlab.laboratory.reports.markdown import MARKER
from swarmlab.plugin import JobPeriod

QUEUES = ("ab", "--baseline-queue", "fcfs", "--candidate-queue", "easy", "--jobs", "1")
#: Under `easy`, job 3 passes job 2.
JOBS = ("job,user,arrival,lifetime,requested,cpus", "1,a,0,100,100,3", "2,b,1,100,100,4", "3,{user},2,80,80,1")


@pytest.mark.search(5)
def test_boxes_have_the_size_of_their_period_and_do_not_overlap(seed):
    rng = random.Random(seed)
    starts = sorted(rng.randrange(50) for _ in range(40))
    periods = [
        JobPeriod(str(job), rng.choice((0.1, 1, 2, 7)), 0, start, start + rng.randint(1, 20))
        for job, start in enumerate(starts)
    ]
    boxes = gantt.stack_periods(periods, "cpus")
    for period in periods:
        assert sum(box.height for box in boxes if box.period is period) == pytest.approx(period.cpus)
    for (one, low, height), (other, bottom, size) in combinations(boxes, 2):
        assert other.start_seconds >= one.end_seconds or min(low + height, bottom + size) - max(low, bottom) < 1e-9
    peak = max(sum(one.cpus for one in periods if one.start_seconds <= at < one.end_seconds) for at in starts)
    assert max(box.bottom + box.height for box in boxes) == pytest.approx(peak)


def test_a_chart_says_what_it_leaves_out(table, monkeypatch):
    monkeypatch.setattr(gantt, "MAX_PERIODS", 2)
    jobs = table("job,arrival,lifetime,cpus,gpus", "1,0,9,1,1", "2,1,9,1,0", "3,2,9,1,1")
    text = gantt.gantt_html({"mine": run_workload(jobs, "1x4cpu/4GiB/gpu=2")})
    assert "mine shows the first 2 of 3 starts. Jobs without GPUs have no box: 1." in text


@pytest.mark.long
def test_the_page_finds_a_job_in_both_arms_and_keeps_names_as_text(table, tmp_path):
    user = "</script><img src=x onerror=alert(1)><!--$^$"
    jobs, file = table(*(line.format(user=user) for line in JOBS)), tmp_path / "report.html"
    run_command([*QUEUES, "--workload", jobs, "--cluster", "1x4cpu/4GiB", "--seeds", "1", "--html", str(file)])
    with open_browser() as page:
        page.goto(file.as_uri())
        assert page.locator("img, iframe").count() == 0
        assert "jobs with at most this wait" in page.locator("h2:text('Waits at seed 1') + .plot").inner_text()
        chart = page.locator(".gantt canvas").last

        def point(share):
            """Point at the top CPU, at a share of the time axis."""
            chart.hover(position={"x": 56 + share * (chart.bounding_box()["width"] - 56), "y": 10})
            return page.locator(".gantt output").all_text_contents()

        job = f"job 3 of user {user}, 1 CPUs: waited"
        assert point(0.1) == [f"{job} 3 min 18 s, ran 1 min 20 s", f"{job} 0 s, ran 1 min 20 s"]
        assert point(0.9) == ["", ""]
        page.get_by_text("Zoom in", exact=True).click()
        assert point(0.9)[1].startswith("job 2 of user b")
        page.set_viewport_size({"width": 360, "height": 720})
        legend = page.locator(".gantt .bar > span").bounding_box()
        assert legend["x"] + legend["width"] <= 360


@pytest.mark.long
def test_a_gantt_chart_has_dark_labels_on_paper(table, tmp_path):
    read_ink = """canvas => {
        const { data } = canvas.getContext("2d").getImageData(0, 0, 50, canvas.height)
        return Math.max(...data.filter((_, index) => index % 4 === 0 && data[index + 3] > 128))
    }"""
    jobs = table(*(line.format(user="a") for line in JOBS))
    (tmp_path / "page.html").write_text(jobs_html({"mine": run_workload(jobs, "1x4cpu/4GiB")}))
    with open_browser() as page:
        page.emulate_media(color_scheme="dark")
        page.goto(f"file://{tmp_path}/page.html")
        page.wait_for_function(f"({read_ink})(document.querySelector('canvas')) > 200")
        page.evaluate(f"""() => matchMedia("print").addEventListener("change", ({{ matches }}) => {{
            if (matches) window.inkOnPaper = ({read_ink})(document.querySelector("canvas"))
        }})""")
        page.pdf()
        assert 0 < page.evaluate("inkOnPaper") < 60


def test_a_sweep_compares_on_each_workload_and_has_each_seed(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    workload = "poisson:rate={rate}/h,tasks=12,cpu=choice:1:3 | jobs:request=2"
    flags = ("--workload", workload, "--cluster", "1x{cpus}cpu/16GiB", "--sweep", "rate=6,60", "--sweep", "cpus=4")
    files = [word for name in ("csv", "json", "markdown", "junit", "html") for word in (f"--{name}", f"out.{name}")]
    done = run_command([*QUEUES, *flags, "--seeds", "2", *files])
    found = json.loads((tmp_path / "out.json").read_text())
    assert found["workloads"] == ["rate=6 cpus=4", "rate=60 cpus=4"]
    assert (done.code, found["verdict"]) == (Exit.INCONCLUSIVE, "inconclusive")
    assert done.out.count("METRIC") == 1
    rows = list(csv.DictReader((tmp_path / "out.csv").read_text().splitlines()))
    assert [(row["arm"], row["seed"]) for row in rows] == [(arm, seed) for arm in ("fcfs", "easy") for seed in "12"] * 2
    alone = run_workload(workload.format(rate=60), "1x4cpu/16GiB", queue="easy", seed=2).metrics["slowdown_mean"]
    assert float(rows[-1]["slowdown_mean"]) == found["reports"][1]["runs"][-1]["metrics"]["slowdown_mean"] == alone
    comment = (tmp_path / "out.markdown").read_text()
    assert (comment.count(MARKER), comment.count("<summary>rate=")) == (1, 2)
    assert len({suite.get("name") for suite in parse(tmp_path / "out.junit").getroot()}) == 2
    assert (tmp_path / "out.html").read_text().count("<div class=gantt>") == 2


def test_repeated_workloads_all_run_and_the_worst_verdict_counts(table):
    """Under `sjf`, the mean wait falls in the first log, and rises in the second, whose requests mislead."""
    head = ("job,arrival,lifetime,requested,cpus", "1,0,100,100,1")
    good = table(*head, "2,1,900,900,1", "3,2,10,10,1", name="good.csv")
    bad = table(*head, "2,1,10,999,1", "3,2,900,900,1", name="bad.csv")
    words = ["ab", "--baseline-queue", "fcfs", "--candidate-queue", "sjf", "--cluster", "1x1cpu/1GiB", "--jobs", "1"]
    done = run_command([*words, "--workload", bad, "--workload", good, "--seeds", "2", "-o", "name"])
    assert (done.code, done.lines) == (Exit.ERROR, [f"sjf on {bad}: worse", f"sjf on {good}: better"])
    assert "missing.csv" in run_command([*words, "--workload", good, "--workload", "missing.csv"]).err
    assert "wanted: one workload" in run_command([*words, "--workload", good, "--workload", bad, "--grafana"]).err


def test_a_sweep_of_the_workload_alone_compares_nothing():
    assert "nothing to compare" in run_command(["ab", "--workload", "poisson:rate={r}/s", "--sweep", "r=1,2"]).err
