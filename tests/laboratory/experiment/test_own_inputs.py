"""A stack file is a workload with all its rules, and no comparison passes on input that is lost or impossible."""

import random
from collections import Counter
from pathlib import Path

import pytest

from swarmlab import api
from swarmlab.cli.main import main
from swarmlab.laboratory.experiment.meters import usage_meter
from swarmlab.laboratory.experiment.runs import Run
from swarmlab.laboratory.experiment.simulate import simulate
from swarmlab.laboratory.traces.formats.json_format import write_json
from swarmlab.laboratory.traces.sources import is_recorded, open_trace

CLUSTER = "1x4cpu/8GiB@zone=a+3x4cpu/8GiB@zone=b"
DAY = "2026-03-02 "


@pytest.fixture(autouse=True)
def in_folder(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)


def write_stack(web, rest=""):
    Path("shop.yml").write_text(f"services:\n  web: {{{web}}}\n{rest}")


def run(workload="shop.yml", cluster=CLUSTER, strategy="spread", **settings):
    """Return the result, and the running tasks on each of the four nodes."""
    clusters = []
    setting = Run(workload=workload, cluster=cluster, strategy=strategy, **settings)
    result = simulate(setting, watch=lambda cluster, _: clusters.append(cluster))
    view = clusters[0].view
    running = (task for task in view.tasks() if task.status.state is task.desired_state is api.TaskState.RUNNING)
    counts = Counter(api.node_name(view.node(task.node_id)) for task in running)
    return result, [counts[f"node-{number}"] for number in range(1, 5)]


@pytest.mark.parametrize(
    ("web", "placed"),
    [
        ("deploy: {replicas: 6, placement: {preferences: [spread: node.labels.zone]}}", [3, 1, 1, 1]),
        ("deploy: {replicas: 9, resources: {reservations: {cpus: '2'}}}", [2, 2, 2, 2]),
        ("deploy: {replicas: 2, placement: {constraints: [node.role==manager]}}", [2, 0, 0, 0]),
        ("deploy: {mode: global, placement: {constraints: [node.labels.zone==b]}}", [0, 1, 1, 1]),
        ("scale: 6, deploy: {placement: {max_replicas_per_node: 1}}", [1, 1, 1, 1]),
        ("scale: 6, ports: [{target: 80, published: 80, mode: host}]", [1, 1, 1, 1]),
        ("scale: 6, x-swarmlab-affinity: ['service!=web']", [1, 1, 1, 1]),
        ("scale: 4, build: ., env_file: gone, secrets: [gone], environment: ['A=${GONE:?}']", [1, 1, 1, 1]),
    ],
)
def test_the_rules_of_a_stack_count_also_in_a_saved_trace(web, placed):
    write_stack(web, "secrets: {gone: {file: gone}}")
    write_json(open_trace("shop.yml"), Path("shop.json"))
    assert run()[1] == run("shop.json")[1] == placed


@pytest.mark.parametrize(
    ("web", "moves"),
    [
        ("", 1),
        ("volumes: [/data:/data]", 0),
        ("volumes: [/data:/data], deploy: {labels: [swarmlab.rebalance.allow=volumes]}", 0),  # Docker: only on request.
        ("volumes: [/data:/data], deploy: {labels: [swarmlab.rebalance.allow=volumes, swarmlab.rebalance=auto]}", 1),
        ("deploy: {labels: [swarmlab.rebalance=never]}", 0),
        ("deploy: {restart_policy: {condition: none}}", 0),
        ("networks: [host]", 0),
    ],
)
def test_only_what_may_move_fills_a_new_node(web, moves):
    write_stack(f"scale: 2, {web}", "networks: {host: {external: true}}")
    Path("machines.csv").write_text("name,cpus,memory\nnode-1,4,8GiB\nnode-2,4,8GiB\n")
    Path("events.csv").write_text("at,machine,event\n60,node-2,start\n")
    assert run(cluster=".", strategy="rebalance", horizon=10 * api.MINUTE)[1][1] == moves


def test_a_stack_takes_steps_on_the_machines_of_the_cluster():
    write_stack("deploy: {mode: global}")
    workload = "shop.yml | usage:cpu=1,span=2h | failures:mtbf=1h,mttr=30m"
    result, _ = run(workload)
    assert result.has_outages
    assert 0 < result.metrics["unserved_cpu"] < 0.02, "only until the loss of a node is noticed"
    assert (is_recorded("shop.yml"), is_recorded(workload)) == (False, False)


def test_a_second_file_overrides_the_first():
    write_stack("scale: 1")
    Path("more.yml").write_text("services: {web: {scale: 4}}")
    assert run("shop.yml?override=more.yml")[1] == [1, 1, 1, 1]
    with pytest.raises(api.InvalidSpec, match="override="):
        open_trace("shop.yml + shop.yml")


def test_a_service_that_fits_nowhere_fails_a_comparison(capsys):
    write_stack("deploy: {placement: {constraints: [node.labels.disk==ssd]}}")
    assert main(["ab", "--workload", "shop.yml", "--cluster", CLUSTER, "--candidate", "binpack", "--jobs", "1"]) > 1
    assert "shop_web fits on no machine" in (error := capsys.readouterr().err)
    assert "@disk=ssd" in error


def write_day(file, text):
    Path("day").mkdir()
    Path("day/tasks.csv").write_text(f"arrival,lifetime,service,cpus\n{DAY}09:00,1h,a,1\n{DAY}09:00,1h,b,1\n")
    Path("day", file).write_text(text)


@pytest.mark.parametrize(
    ("file", "text", "words", "remedy"),
    [
        ("usage.csv", f"time,who,cpus\n{DAY}09:00,a,1", "service=COLUMN", "?service=who"),
        pytest.param(
            "usage.csv",
            f"time,name,cpu_x,mem\n{DAY}09:00,a,1,1GiB",
            "cpu_x is not read",
            "?cpus=cpu_x:cores",
            marks=pytest.mark.long,
        ),
        pytest.param(
            "usage.csv", f"time,name,cpu\n{DAY}09:00,a,12.0", "reaches 12 CPUs", "?cpus=cpu:%", marks=pytest.mark.long
        ),
        pytest.param(
            "usage.csv",
            f"time,name,mem_mb\n{DAY}09:00,a,9000000",
            "of memory, but",
            "?memory=mem_mb:b",
            marks=pytest.mark.long,
        ),
        pytest.param(
            "usage.csv",
            f"time,name,cpus\n{DAY}11:00,a,1\n{DAY}11:30,a,2",
            "misses the time",
            "?shift=-2h",
            marks=pytest.mark.long,
        ),
        pytest.param(
            "usage.csv",
            f"time,name,cpus\n{DAY}07:00,a,1\n{DAY}07:30,a,2",
            "misses the time",
            "?shift=2h",
            marks=pytest.mark.long,
        ),
        pytest.param(
            "usage.csv",
            f"time,name,cpus\n{DAY}09:00,a,1\n{DAY}09:00,c,2",
            "b got no usage",
            "?skip=name:c",
            marks=pytest.mark.long,
        ),
        pytest.param(
            "usage.csv",
            f"time,name,cpus\n{DAY}09:00,a,1\nx,b,1\ny,b,1",
            "2 of 3 rows",
            "?skip=name:b",
            marks=pytest.mark.long,
        ),
        pytest.param(
            "usage.csv",
            f"time,name,cpu,mem\n{DAY}09:00,a,,1GiB",
            "has no values",
            "?ignore=cpu",
            marks=pytest.mark.long,
        ),
        pytest.param("stats.csv", f"time,name,cpus\n{DAY}09:00,a,1", "looks like usage", "", marks=pytest.mark.long),
    ],
)
def test_a_doubt_ends_with_its_remedy(file, text, words, remedy):
    write_day(file, text)
    result, _ = run("day")
    assert words in result.doubts[0]
    assert result.doubts[0] in result.notes
    result, _ = run(f"day + day/{file}{remedy}")
    assert (result.doubts, result.metrics["overloaded_time"]) == ((), 0)


@pytest.mark.parametrize("text", ["user,hours\nann,3", "date,user,cpu_hours\n2026-03-02,ann,3"])
def test_an_unrelated_table_is_no_doubt(text):
    write_day("usage.csv", text)
    assert not run("day")[0].doubts


def test_lost_machines_and_failures_are_doubts():
    write_stack("")
    Path("nodes.csv").write_text("name,cpus,memory\na,4,8GiB\nb,x,8GiB\nc,x,8GiB\n")
    assert "2 of 3 rows" in run(cluster="nodes.csv?invalid=skip")[0].doubts[0]
    assert "Events of machines" in run("shop.yml | machines:2x1cpu/1GiB | failures:mtbf=3h")[0].doubts[0]


def test_one_pass_over_scattered_rows_equals_a_pass_for_each(monkeypatch):
    write_stack("scale: 6", "  db: {scale: 3}")
    rng, names = random.Random(1), [*(f"web.{n}" for n in range(1, 7)), "db"]
    rows = [
        f"{at + rng.random():.3f},{name},{rng.uniform(0, 3):.2f},{rng.choice(['', '1GiB', '4GiB'])}\n"
        for at in range(0, 900, 3)
        for name in names
    ]
    Path("usage.csv").write_text("at,service,cpus,memory\n" + "".join(rows))
    results = []
    for instants in (0, len(rows)):
        monkeypatch.setattr(usage_meter, "_FEW_INSTANTS", instants)
        workload = "shop.yml + usage.csv | failures:mtbf=10m,mttr=1m"
        result, _ = run(workload, strategy="usage-aware", warmup=95 * api.SECOND)
        results.append(
            {name: value for name, value in result.metrics.items() if not name.startswith(("decision", "run_"))}
        )
    assert results[0] == pytest.approx(results[1])
    assert min(results[0][name] for name in ("overloaded_time", "unserved_memory", "unserved_waiting")) > 0


def test_a_stack_is_checked_wherever_it_stands_among_the_sources():
    write_stack("deploy: {resources: {reservations: {cpus: '9'}}}")
    Path("nodes.csv").write_text("name,cpus,memory\na,4,8GiB\n")
    Path("jobs.csv").write_text("arrival,lifetime,job,cpus\n0,5,j,1\n")
    for workload in "nodes.csv + shop.yml", "shop.yml + nodes.csv + jobs.csv":
        assert "shop_web fits on no machine" in run(workload, cluster="")[0].doubts[0]


def test_a_name_inside_a_word_makes_no_table_usage():
    write_day("prices.csv", "name,price_per_cpu\nsmall,3\n")
    assert not run("day")[0].doubts


def test_a_global_service_must_fit_if_it_was_measured():
    write_stack("", "  db: {deploy: {mode: global, placement: {constraints: [node.labels.db==true]}}}")
    Path("use.csv").write_text("time,name,cpus\n0,web,1\n0,db,1\n")
    assert not run()[0].doubts
    assert "shop_db fits on no machine" in run("shop.yml + use.csv")[0].doubts[0]


def test_the_usage_of_nodes_is_that_of_the_instant():
    write_stack("")
    Path("use.csv").write_text("time,name,cpus\n0,web,1\n60,web,5\n")
    result, _ = run("shop.yml + use.csv", samples=True)
    samples = {at - result.samples[0][0]: sample for at, sample in result.samples}
    assert [max(samples[at].loads["usage"].values()) for at in (55, 60, 65)] == [0.25, 1.25, 1.25]


@pytest.mark.parametrize(
    ("usage", "words"),
    [
        (" + use.csv", "needs 175 % of its CPU, led by shop_web and shop_db."),
        pytest.param(" + use.csv", "\nuse.csv: cpu has no unit", marks=pytest.mark.long),
        pytest.param(" + use.csv?ignore=cpu", "since the workload has no usage of CPU", marks=pytest.mark.long),
        pytest.param("", "since the stack has neither usage nor reservations", marks=pytest.mark.long),
    ],
)
def test_the_report_says_what_the_verdict_rests_on(capsys, usage, words):
    write_stack("scale: 2", "  db: {}")
    Path("use.csv").write_text("time,name,cpu,memory\n0,web,3,1GiB\n0,db,1,1GiB\n60,db,1,1GiB\n")
    flags = "--candidate=binpack", "--seeds=2", "--jobs=1", "-owide"
    main(["ab", f"--workload=shop.yml{usage}", f"--cluster={CLUSTER}", *flags])
    assert words in capsys.readouterr().out
