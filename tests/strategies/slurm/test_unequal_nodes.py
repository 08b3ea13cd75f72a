"""A job requests resources, and the nodes decide what it gets."""

import pytest
from support.command_line import run_command

from swarmlab.laboratory.experiment.runs import Run
from swarmlab.laboratory.experiment.simulate import simulate

SITE = """AccountingStorageEnforce=limits
NodeName=s[1-2] CPUs=8 RealMemory=32768 Gres=gpu:1
NodeName=t1 CPUs=40 RealMemory=65536 Gres=gpu:4
PartitionName=p Nodes=ALL Default=YES """
HEADER = "JobID|User|Partition|Timelimit|Submit|Start|End|ReqTRES|AllocTRES|SubmitLine"
QUEUES = ["slurm", "easy", "conservative", ""]


def job(asked, got="", flags="", minutes=10):
    times = f"2026-05-04T10:00:00|2026-05-04T10:00:00|2026-05-04T10:{minutes}:00"
    return f"ann|p|00:{minutes}:00|{times}|{asked}|{got or asked}|sbatch {flags} a.sh"


@pytest.fixture
def replay(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)

    def run(jobs, queue="slurm", more="", limit="", cluster="slurm.conf", saved_as=""):
        (tmp_path / "slurm.conf").write_text(SITE + more)
        (tmp_path / "log").write_text("\n".join([HEADER, *(f"{n}|{row}" for n, row in enumerate(jobs, 1))]))
        (tmp_path / "qos").write_text(f"Name|GrpTRES\nnormal|{limit}")
        if saved_as:
            run_command(["trace", "import", "log", saved_as])
        parameters = {"slurm.qos": "qos"} if limit else {}
        return simulate(
            Run(workload=saved_as or "log", cluster=cluster, strategy="spread", queue=queue, parameters=parameters)
        )

    return run


def at_once(result):
    return [one.nodes for one in result.jobs if one.start_seconds < 300]


@pytest.mark.parametrize("queue", QUEUES)
@pytest.mark.parametrize("more", ["OverSubscribe=EXCLUSIVE", "Exclusive=NODE", "\nSelectType=select/linear"])
def test_an_exclusive_job_takes_any_node_that_meets_its_request(replay, queue, more):
    result = replay([job("cpu=2,mem=3G,node=1", "cpu=40,mem=60G,node=1")] * 7, queue, more)
    assert sorted(at_once(result)) == ["s1", "s2", "t1"]
    assert not [
        name for name in (*result.metrics, *result.series, *result.unmodelled) if "shares" in name or "xcl" in name
    ]


@pytest.mark.parametrize("queue", QUEUES[:2])
def test_an_exclusive_job_reserves_idle_nodes_among_jobs_that_share(replay, queue):
    jobs = [job("cpu=9,node=1"), job("cpu=3,node=3", "cpu=56,node=3", "--exclusive"), job("cpu=1,node=1", minutes=50)]
    first, whole, last = replay(jobs, queue).jobs
    assert first.end_seconds <= whole.start_seconds < whole.end_seconds <= last.start_seconds


def test_limits_count_the_node_that_an_exclusive_job_got(replay):
    assert at_once(
        replay([job("cpu=2,gres/gpu=2,node=1"), job("cpu=2,node=1")], more="Exclusive=NODE", limit="cpu=44")
    ) == ["t1"]


@pytest.mark.parametrize("queue", QUEUES)
@pytest.mark.parametrize("more", ["", "Exclusive=NODE", "MaxCPUsPerNode=40"])
def test_each_job_that_ran_fits(replay, queue, more):
    sizes = ["cpu=56,mem=56G", "cpu=50,mem=96G", "cpu=6,gres/gpu=6", "cpu=3,mem=120G"]
    result = replay([job(f"{size},node={asked}", f"{size},node=3") for size in sizes for asked in (1, 3)], queue, more)
    assert all(one.end_seconds for one in result.jobs)


@pytest.mark.parametrize("how", [{}, {"saved_as": "a.csv"}, {"saved_as": "a.json"}, {"cluster": "2x24cpu/8GiB"}])
def test_a_job_without_a_number_of_nodes_takes_any_processors(replay, how):
    assert len(at_once(replay([job("cpu=16,node=1", "cpu=16,node=3")] * 3, **how))) == 3


@pytest.mark.parametrize("how", [{"limit": "node=1"}, {"more": "MaxNodes=1"}])
def test_its_processors_do_not_count_as_nodes(replay, how):
    result = replay([job("cpu=16,node=1", "cpu=16,node=2")], **how)
    assert (at_once(result), result.unmodelled) == (["t1"], ())


def test_an_exclusive_job_waits_if_its_whole_node_would_exceed_a_limit(replay):
    result = replay([job("cpu=2,node=1", "cpu=8,node=1")] * 3, more="Exclusive=NODE", limit="cpu=44")
    assert sorted(at_once(result)) == ["s1", "s2"]
    assert all(one.end_seconds for one in result.jobs)


@pytest.mark.parametrize("saved_as", ["", "a.csv"])
@pytest.mark.parametrize(("asked", "gpus"), [("", [1, 1, 1]), ("gres/gpu=1,", [1, 1, 1]), ("gres/gpu=2,", [4])])
def test_an_exclusive_job_needs_only_the_gpus_that_it_requested(replay, saved_as, asked, gpus):
    result = replay([job(f"cpu=2,{asked}node=1", "cpu=40,gres/gpu=4,node=1", "--exclusive")] * 3, saved_as=saved_as)
    assert [one.gpus for one in result.jobs if one.start_seconds < 300] == gpus


@pytest.mark.parametrize("queue", QUEUES)
@pytest.mark.parametrize(
    ("nodes", "size"),
    [
        ([(24, 256), (24, 256), (64, 128), (64, 128), (64, 512)], "cpu=176,mem=1152G,node=4"),
        ([(64, 512), (24, 512), (24, 512), (64, 64), (64, 64)], "cpu=224,mem=928G,node=5"),
        ([(64, 64), (65, 64), (64, 512), (24, 512)], "cpu=199,mem=928G,node=4"),
        ([(48, 256), (16, 512), (16, 512), (16, 64), (16, 64)], "cpu=80,mem=608G,gres/gpu=8,node=5"),
    ],
)
def test_a_job_fits_where_some_nodes_have_more_cpus_and_others_more_memory(replay, tmp_path, queue, nodes, size):
    lines = [f"NodeName=n{n} CPUs={cpus} RealMemory={gib * 1024} Gres=gpu:2" for n, (cpus, gib) in enumerate(nodes)]
    (tmp_path / "other.conf").write_text("\n".join([*lines, "PartitionName=p Nodes=ALL"]))
    assert replay([job(size)], queue, cluster="other.conf").jobs[0].end_seconds


@pytest.mark.parametrize("queue", QUEUES[:2])
@pytest.mark.parametrize("cluster", ["slurm.conf", "1x8cpu/8GiB"])
def test_a_note_tells_whether_exclusive_jobs_share_nodes(replay, queue, cluster):
    result = replay([job("cpu=2,node=1", flags="--exclusive")] * 2, queue, cluster=cluster)
    assert any("exclusive is not used" in note for note in result.notes) == (len(set(at_once(result))) == 1)
