"""Notes and names that have a part only under a condition."""

from types import SimpleNamespace

from swarmlab.cli.diagnosis.explain import _has_suggestions
from swarmlab.cli.laboratory.reproduce.queues import _differing
from swarmlab.laboratory import run_workload
from swarmlab.laboratory.traces.formats.submit_line import _read_options
from swarmlab.laboratory.traces.sources import _describe_excess
from swarmlab.testing import SchedulerHarness, a_node, a_service, a_task
from swarmlab.testing.cases import ServiceCase


def test_classes_of_jobs_are_named_by_their_property(tmp_path):
    (jobs := tmp_path / "jobs.csv").write_text(
        "job,arrival,duration,cpus,user\na,0,5,1,ann\nb,20,9000,2,\nc,30,9000,2,\n"
    )
    classes = {each.name: each.jobs for each in run_workload(str(jobs), "1x8cpu/4GiB", warmup="10s").classes}
    assert classes == {
        "jobs of under 2 CPUs": 1,
        "jobs of 2 to under 4 CPUs": 2,
        "jobs that run for up to 1 minute": 1,
        "jobs that run for 1 to 6 hours": 2,
        "jobs of the warm-up": 1,
        "jobs of user ann": 1,
    }


def test_an_unset_variable_is_a_doubt_only_if_it_decides_the_placement(tmp_path):
    (stack := tmp_path / "stack.yml").write_text(
        "services: {web: {image: a, labels: {a: $UNSET_A}, deploy: {replicas: '1$UNSET_B'}}, b: {profiles: [x]}}"
    )
    result = run_workload(str(stack), "1x1cpu/1GiB")
    assert ["UNSET_B" in each for each in result.doubts] == [True]
    assert ("profiles" in str(result.notes), "UNSET_A" in str(result.notes)) == (True, False)


def test_only_differing_jobs_are_excused_by_ties():
    rows = [SimpleNamespace(jobs=9, differing_jobs=count, has_ties=True) for count in (0, 2)]
    assert [*map(_differing, rows)] == ["0 of 9", "2 of 9 (ties)"]


def test_fewer_files_are_suggested_only_for_several(tmp_path):
    for count in (1, 2):
        (tmp_path / f"{count}.csv").touch()
        assert ("fewer files" in _describe_excess(str(tmp_path))) == (count == 2)


def test_a_request_for_gpus_without_a_kind_takes_any():
    assert [_read_options(f"sbatch {flag} run.sh")["gpu_kind"] for flag in ("--gres=gpu:2", "")] == ["*", ""]


def test_a_table_prints_only_its_first_nodes():
    tables = (SchedulerHarness([a_node(f"n{at}") for at in range(count)]).seen().nodes for count in (8, 9))
    assert ["..." in repr(each) for each in tables] == [False, True]


def test_only_absurd_amounts_of_a_case_have_separators():
    assert "2,000,000 CPUs, 2048 MiB" in str(ServiceCase(cpus=2_000_000, memory_mib=2048))


def test_explanations_suggest_a_change_only_for_a_pending_task():
    web = a_service("web", cpus=9)
    harness = SchedulerHarness([a_node("n1"), web, a_task("large", web), a_task("small")])
    large, small = (harness.scheduler.explain(name, harness.view, harness.now) for name in ("large", "small"))
    service = harness.scheduler.explain_service(web.id, harness.view, harness.now)
    assert [*map(_has_suggestions, ([small], [small, large], [small, service]))] == [False, True, True]
