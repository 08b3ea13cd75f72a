"""Accounts, arrays, dependencies and cancellations in tables and logs, and logs that begin in the middle."""

import json

import pytest

from swarmlab.api import SECOND, InvalidSpec
from swarmlab.api.job_details import JobDetails
from swarmlab.laboratory.experiment.runs import Run
from swarmlab.laboratory.experiment.simulate import simulate
from swarmlab.laboratory.traces.formats.csv_format import write_csv
from swarmlab.laboratory.traces.formats.json_format import write_json
from swarmlab.laboratory.traces.job_logs.dependencies import format_dependencies
from swarmlab.laboratory.traces.sources import open_trace

DATE = 1_772_438_400
HEAD = "JobID|JobName|User|State|Submit|Eligible|Start|End|AllocCPUS|Timelimit|SubmitLine"


def row(job, *times, options="", state="COMPLETED", title="a"):
    cells = ["Unknown" if at is None else str(DATE + at) for at in times]
    return "|".join([str(job), title, "ada", state, *cells, "1", "01:00:00", f"sbatch {options} run.sh"])


@pytest.fixture
def write(tmp_path):
    def write_lines(*lines):
        (tmp_path / "log").write_text("\n".join(lines) + "\n")
        return str(tmp_path / "log")

    return write_lines


@pytest.mark.parametrize(
    ("options", "needs", "arrival"),
    [
        ("-d afterok:1", "afterok:1", 5),
        ("--parsable --depend afterany:1:2", "afterany:1,afterany:2", 5),
        ("-d1", "afterany:1", 5),
        ("--dependency=afternotok:2", "afterany:2", 5),
        ("--dependency=after:1+10", f"after:1+{600 * SECOND}ns", 5),
        ("--dependency=afterok:1?afterok:2", "afterok:1", 5),
        ("--dependency=afterany:1?afterany:2", "afterany:1?afterany:2", 5),
        ("--dependency=singleton", "afterany:1", 5),
        ("--dependency=aftercorr:3", "afterok:3_2", 5),
        ("--wrap cut -d 1 --dependency=afterok:3", "afterok:3", 5),
        ("--dependency=afterok:1:99", "afterok:1", 600),
        ("--dependency=after:1", "after:1", 600),
        ("--dependency=afterok:4", "", 600),
        ("other.sh -d afterok:1", "", 600),
    ],
)
def test_a_known_dependency_replaces_the_recorded_hold(options, needs, arrival, write):
    rows = [row(1, 0, 0, 0, 600), row(2, 0, 0, 0, 590, state="FAILED", title="b"), row(4, 0, 0, 0, 2000, title="b")]
    rows += [row(f"3_{index}", 0, 0, 0, 600, title="b") for index in (1, 2)]
    trace = open_trace(write(HEAD, *rows, row("7_2", 5, 600, 610, 700, options=options)))
    job = trace.jobs[-1]
    assert (format_dependencies(job.details), trace.at[-1]) == (needs, arrival * SECOND)
    assert trace.at[-1] + job.recorded_wait == 610 * SECOND


def test_options_of_the_submit_line(write):
    options = "--exclusive --nice=7 -C ib&big -p a,b --gres=gpu:a100:2 --array=1-2%1"
    trace = open_trace(write(HEAD, row("3_1", 0, 1, 1, 9, options=options), row("3_2", 0, 9, 9, 20, options=options)))
    wanted = JobDetails(
        array="3", throttle=1, nice=7, exclusive=True, features="ib&big", queues=("a", "b"), gpu_kind="a100"
    )
    assert [job.details for job in trace.jobs] == [wanted] * 2
    assert trace.at.tolist() == [SECOND] * 2


def test_times_count_from_the_first_submit(write):
    log = write(HEAD, row(1, 0, 0, None, 5, state="CANCELLED"), row("2_1", 10, 70, 80, 90))
    [job] = simulate(Run(workload=log, cluster="1x1cpu/1GiB", strategy="spread", queue="fcfs")).jobs
    assert (job.job, job.start_seconds) == ("2_1", 70)
    assert open_trace(f"{log} | slice:1m-").about["date"] == DATE + 60


SWF = "{} 0 {} {} 1 -1 -1 1 900 -1 {} 7 1 -1 1 -1 {} {}"


@pytest.mark.parametrize(
    "lines",
    [
        [
            *(HEAD, row(1, 0, 0, 0, 99), row(2, 0, 0, None, 40, state="CANCELLED by 7")),
            *(row(3, 0, None, None, 40, state="CANCELLED"), row(4, 0, 0, None, None, state="PENDING")),
        ],
        ["job,submit,start,end,cpus,state", "1,0,0,99,1,done", "2,0,,40,1,cancelled", "3,0,,,1,pending"],
        [SWF.format(1, 0, 99, 1, -1, -1), SWF.format(2, 40, -1, 5, -1, -1), SWF.format(3, -1, -1, 5, -1, -1)],
    ],
)
def test_cancelled_jobs_of_logs_can_be_kept(lines, write):
    assert len(open_trace(write(*lines)).jobs) == 1
    trace = open_trace(write(*lines) + "?cancelled=keep")
    assert [(job.cancel_after, job.recorded_wait) for job in trace.jobs] == [(0, 0), (40 * SECOND, None)]
    assert trace.lifetime[1] == 40 * SECOND


def test_swf_has_a_preceding_job_and_a_date(write):
    trace = open_trace(write(f"; UnixStartTime: {DATE}", SWF.format(1, 0, 9, 1, -1, -1), SWF.format(2, -1, 9, 1, 1, 5)))
    assert (format_dependencies(trace.jobs[1].details), trace.about["date"]) == (f"afterany:1+{5 * SECOND}ns", DATE)


@pytest.mark.parametrize(
    ("rows", "cycle"),
    [(["a,b,", "b,a,"], "a needs b, which needs a"), (["a,a,"], "a needs a"), (["a,x,x"], "a needs x, which needs a")],
)
def test_a_cycle_is_refused(rows, cycle, write):
    with pytest.raises(InvalidSpec, match=f"job {cycle}; wanted: dependencies without a cycle$"):
        open_trace(write("name,depends_on,array,arrival,lifetime,cpus", *(f"{one},0,1,1" for one in rows)))


def test_details_are_stored_in_a_version_that_earlier_releases_refuse(tmp_path):
    steps = ":users=3,accounts=2,qos=2,cancel-after=1h | workflows:5 | arrays:5,throttle=2"
    for more, version in (("", 1), (steps, 2)):
        trace = open_trace(f"poisson:tasks=20 | jobs{more}")
        write_json(trace, tmp_path / "a.json")
        write_csv(trace, tmp_path / "a")
        assert open_trace(str(tmp_path / "a.json")).jobs == open_trace(str(tmp_path / "a")).jobs == trace.jobs
        assert json.loads((tmp_path / "a.json").read_text())["version"] == version


@pytest.mark.parametrize("text", ["{0} + {0}", "{0} | inflate:2"])
def test_copies_have_their_own_dependencies(text, write):
    trace = open_trace(text.format(write("job,dependencies,arrival,lifetime,cpus", "a,,0,1,1", "b,a,0,1,1")))
    assert {job.name: need.job for job in trace.jobs for need in job.details.needs} == {"b": "a", "b-2": "a-2"}


@pytest.mark.parametrize("setting", ["", f"?begin={DATE + 1000}"])
def test_a_log_that_begins_in_the_middle(setting, write):
    later = [row(100 + n, *[1010 + 100 * n] * 2, 1100 + 100 * n, 1200 + 100 * n) for n in range(25)]
    log = write(HEAD, row(3, 0, 0, 1000, 1100), row(50, 200, 200, 500, 1000), *later)
    result = simulate(Run(workload=log + setting, cluster="1x1cpu/1GiB", strategy="spread", queue="fcfs"))
    assert [(job.job, job.start_seconds) for job in result.jobs[:3]] == [("3", 1000), ("50", 500), ("100", 1100)]
    assert result.metrics["wait_seconds_mean"] == 90
    assert "begin" not in open_trace(f"{log}?begin=no").about
    with pytest.raises(InvalidSpec, match="before its last submission"):
        open_trace(f"{log}?begin=2030-01-01")
    assert "begin" not in open_trace(write(HEAD, *later)).about


def test_a_bar_in_the_constraints_does_not_begin_the_submit_line(write):
    line = row(1, 0, 0, 0, 9, options="-C intel|amd --nice=5").replace("|sbatch", "|intel|amd|sbatch")
    [job] = open_trace(write(HEAD.replace("|SubmitLine", "|Constraints|SubmitLine"), line)).jobs
    assert (job.details.features, job.details.nice) == ("intel|amd", 5)


@pytest.mark.parametrize(
    ("options", "least_nodes"),
    [("-n 40", 1), ("--ntasks=40", 1), ("-n40 -N2", 0), ("-n 40 --ntasks-per-node=20", 0), ("-c 20", 0)],
)
def test_a_job_that_names_only_tasks_may_have_any_nodes(tmp_path, options, least_nodes):
    (tmp_path / "sacct.txt").write_text(
        "JobID|Submit|Start|End|NNodes|AllocCPUS|ReqTRES|SubmitLine\n"
        f"2|2026-03-02T08:00:00|2026-03-02T08:00:00|2026-03-02T08:50:00|2|40|cpu=40,node=2|sbatch {options} job.sh\n"
    )
    assert open_trace(str(tmp_path / "sacct.txt")).jobs[0].details.least_nodes == least_nodes
