"""Each setting of the queue `slurm` on a few jobs, with the result that Slurm's manual describes."""

from datetime import datetime, timedelta
from types import SimpleNamespace

import pytest
from swarmlab_strategies.queues.slurm.accounting import SlurmAccounting
from swarmlab_strategies.queues.slurm.exports import read_export
from swarmlab_strategies.queues.slurm.fair_share import FairShare
from swarmlab_strategies.queues.slurm.job_table import SlurmJobTable

from swarmlab import api
from swarmlab.laboratory.experiment.runs import Run
from swarmlab.laboratory.experiment.simulate import simulate

CONF = """PriorityType=priority/multifactor;AccountingStorageEnforce=limits;SchedulerParameters=batch_sched_delay=0
NodeName=DEFAULT CPUs=4 RealMemory=8192 Gres=gpu:a100:2;PartitionName=DEFAULT Nodes=ALL;"""
ONE, TWO = "NodeName=n1;PartitionName=p", "NodeName=n[1-2];PartitionName=p"
USERS = "Account|User|ParentName|Share;root|||1;a||root|1;a|ann||1;b||root|1;b|bob||1"


def job(at=0, *, seconds=600, user="ann", partition="p", qos="normal", nodes=1, cpus=4, tres="", flags="", ran_on=""):
    """Return the cells of a job after its id. Its account is the first letter of its user."""
    start, end = ((datetime(2026, 3, 1, 23) + timedelta(seconds=time)).isoformat() for time in (at, at + seconds))
    who = f"{user}|{user[0]}|{partition}|{qos}|{timedelta(seconds=seconds)}"
    return f"{who}|{start}|{start}|{start}|{end}|cpu={cpus},node={nodes},{tres}|{ran_on}|sbatch {flags} run.sh"


@pytest.fixture
def replay(tmp_path):
    """Return a function that runs jobs. Semicolons separate the lines of files."""

    def write(name, text):
        (tmp_path / name).write_text(text.replace(";", "\n") + "\n")
        return str(tmp_path / name)

    def run(conf, jobs, queue="slurm", begin="no", array="", **settings):
        header = "JobID|User|Account|Partition|QOS|Timelimit|Submit|Eligible|Start|End|AllocTRES|NodeList|SubmitLine"
        log = write(
            "sacct.txt", ";".join([header, *(f"{array}{number}|{cells}" for number, cells in enumerate(jobs, 1))])
        )
        parameters = {f"slurm.{key}": write(key, text) if "|" in text else text for key, text in settings.items()}
        cluster = write("slurm.conf", CONF + conf)
        return simulate(
            Run(workload=f"{log}?begin={begin}", cluster=cluster, strategy="spread", queue=queue, parameters=parameters)
        )

    return run


def starts(result):
    return [one.start_seconds for one in sorted(result.jobs, key=lambda one: int(one.job))]


def last_passes(result):
    return starts(result)[-1] < starts(result)[-2]


def nodes_of(result):
    return [one.nodes for one in sorted(result.jobs, key=lambda one: int(one.job))]


@pytest.mark.parametrize(
    ("conf", "last", "settings"),
    [
        ("PriorityWeightFairshare=100", {"user": "bob"}, {}),
        ("PriorityWeightFairshare=100", {"user": "bob"}, {"PriorityFlags": "NO_FAIR_TREE"}),
        ("PriorityWeightFairshare=100", {"user": "abe"}, {"priorityflags": "DEPTH_OBLIVIOUS"}),
        ("PriorityWeightQOS=100", {"qos": "high"}, {"qos": "Name|Priority;normal|1;high|2"}),
        ("PriorityFlags=NO_NORMAL_QOS", {"qos": "high"}, {"qos": "Name|Priority;high|2", "PriorityWeightQOS": "1"}),
        ("PriorityWeightAssoc=100", {"user": "bob"}, {"associations": "Account|User|Share|Priority;b||1|5"}),
        ("PriorityWeightJobSize=100", {}, {}),
        ("PriorityFavorSmall=YES", {"cpus": 2}, {"PriorityWeightJobSize": "100"}),
        ("PriorityFlags=SMALL_RELATIVE_TO_TIME", {"cpus": 2, "seconds": 60}, {"PriorityWeightJobSize": "100"}),
        ("PriorityWeightTRES=GRES/gpu=100", {"tres": "gres/gpu=1"}, {}),
        ("PriorityWeightTRES=GRES/gpu:a100=100", {"tres": "gres/gpu:a100=1"}, {}),
        ("PartitionName=q PriorityJobFactor=2", {"partition": "q"}, {"PriorityWeightPartition": "100"}),
        ("PartitionName=q PriorityTier=2", {"partition": "q"}, {"PriorityType": "priority/basic"}),
        ("PartitionName=q PriorityTier=2", {"flags": "-p p,q"}, {}),
    ],
)
def test_a_factor_lets_a_later_job_pass(replay, conf, last, settings):
    jobs = [job(), job(1, cpus=3), job(2, **last)]
    assert not last_passes(replay(ONE, jobs, **settings))
    assert last_passes(replay(f"{ONE};{conf}", jobs, **settings))


def test_age_outweighs_nice_unless_a_limit_keeps_it_from_counting(replay):
    conf = f"{ONE};PriorityWeightAge=1000;PriorityMaxAge=60"
    jobs = [job(seconds=1800), job(1, qos="slow", flags="--nice=100"), job(900)]
    assert not last_passes(replay(conf, jobs))
    assert last_passes(replay(conf, jobs, PriorityWeightAge="100"))
    assert last_passes(replay(conf, jobs, qos="Name|MaxJobsAccruePU;slow|0"))
    assert not last_passes(replay(f"PartitionName=DEFAULT QOS=part;{conf}", jobs, qos="Name|MaxJobsAccruePU;part|0"))


@pytest.mark.parametrize(
    ("weights", "settings", "ann_used_more"),
    [
        ("", {}, False),
        ("CPU=1,GRES/gpu=2.5", {}, True),
        ("CPU=1,GRES/gpu=2.5", {"PriorityFlags": "MAX_TRES"}, False),
        ("CPU=1,GRES/gpu=2.5", {"PriorityFlags": "MAX_TRES_GRES"}, True),
        ("CPU=1,Mem=.25G", {}, False),
        ("CPU=1,Mem=1G", {}, True),
        ("", {"qos": "Name|UsageFactor;dear|4"}, True),
    ],
)
def test_usage_is_billed_by_weights(replay, weights, settings, ann_used_more):
    jobs = [job(cpus=1, tres="gres/gpu=1,mem=4G", qos="dear"), job(user="bob", cpus=3), job(1), job(2, user="bob")]
    conf = f'{ONE} TRESBillingWeights="{weights}";PriorityWeightFairshare=100'
    assert last_passes(replay(conf, jobs, associations=USERS, **settings)) == ann_used_more


def test_the_usage_of_sshare_counts_until_it_decays_or_is_reset(replay):
    conf, jobs = f"{ONE};PriorityWeightFairshare=100", [job(user="bob", seconds=7200), job(1), job(2, user="bob")]
    sshare = "Account|User|RawShares|RawUsage;root|||90000; a||1|90000;  a|ann|1|90000; b||1|0;  b|bob|1|0"
    assert last_passes(replay(conf, jobs, sshare=sshare))
    assert not last_passes(replay(conf, jobs))
    assert not last_passes(replay(conf, jobs, sshare=sshare, PriorityDecayHalfLife="10"))
    assert not last_passes(replay(conf, jobs, sshare=sshare, PriorityUsageResetPeriod="DAILY"))
    # The log goes from a Sunday to a Monday.
    assert last_passes(replay(conf, jobs, sshare=sshare, PriorityUsageResetPeriod="WEEKLY"))


@pytest.mark.parametrize(
    "settings",
    [
        {"qos": "Name|MaxJobsPU;normal|1"},
        {"qos": "Name|MaxJobsPerAccount;normal|1"},
        {"qos": "Name|MaxTRESPU;normal|gres/gpu=1"},
        {"qos": "Name|GrpTRES;normal|gres/gpu:a100=1"},
        {"qos": "Name|MaxTRESPA;normal|mem=1.5G"},
        {"qos": "Name|MaxTRESPU;normal|billing=5"},
        {"qos": "Name|MaxTRESPU;normal|node=1"},
        {"qos": "Name|MaxJobsPU;part|1;normal|5"},
        {"qos": "Name|MaxJobsPU|Flags;part|5|;normal|1|OverPartQOS"},
        {"associations": "Account|User|Share|MaxJobs;root||1|1"},
        {"associations": "Account|User|Partition|Share|MaxJobs;a|ann||1|5;a|ann|p|1|1"},
        {"associations": "Account|User|Par Name|Share|GrpJobs;a||top|1|5;top||root|parent|1"},
        {"associations": "Account|User|Share|GrpTRESRunMins;a||1|cpu=30"},
        {"associations": "Account|User|Share|GrpTRESRunMins;a||1|cpu=60", "qos": "Name|UsageFactor;normal|2"},
        {"associations": "Account|User|Share|GrpTRES;a||1|cpu=8", "qos": "Name|LimitFactor;normal|0.5"},
    ],
)
def test_a_limit_holds_back_a_job_but_not_its_partition(replay, settings):
    jobs = [*[job(cpus=3, tres="gres/gpu:a100=1,mem=1G")] * 2, job(1, user="bob", cpus=1)]
    assert starts(replay(f"{TWO} QOS=part", jobs, **settings)) == [0, 600, 1]


def test_limits_that_are_off_overridden_or_strict(replay):
    jobs, limited = [job(), job(), job(1, user="bob")], "Account|User|Share|MaxJobs;a|ann|1|1"
    assert starts(replay(TWO, jobs, associations=limited, AccountingStorageEnforce="")) == [0, 0, 600]
    assert starts(replay(TWO, jobs, associations=limited, qos="Name|MaxJobsPU;normal|2")) == [0, 0, 600]
    assert starts(replay(TWO, jobs, associations=limited, assoc_limit_stop="1", bf_interval="-1")) == [0, 600, 600]
    assert starts(replay(f"{ONE} MaxCPUsPerNode=2", [job(cpus=1)] * 3)) == [0, 0, 600]


@pytest.mark.parametrize("limit", ["GrpJobs;normal|-1", "GrpTRES;normal|cpu=-1", "GrpJobs;normal|0"])
def test_a_limit_that_is_cleared_or_closes_an_account_holds_no_job_back(replay, limit):
    assert starts(replay(TWO, [job(), job()], qos=f"Name|{limit}")) == [0, 0]


def test_run_minutes_become_free_between_events(replay):
    result = replay(TWO, [job(), job()], qos="Name|GrpTRESRunMins;normal|cpu=60", PriorityCalcPeriod="10000")
    assert 300 <= starts(result)[1] <= 330


@pytest.mark.parametrize(
    ("rule", "start"),
    [
        *((rule, 1) for rule in ("AllowAccounts=ALL", "AllowAccounts=A DenyAccounts=a", "DenyQos=low", "MaxTime=10")),
        *((rule, 600) for rule in ("AllowAccounts=b", "DenyAccounts=a", "AllowQos=low", "MaxTime=9", "MinNodes=2")),
    ],
)
def test_a_job_uses_only_those_of_its_partitions_that_accept_it(replay, rule, start):
    conf = f"{TWO} Nodes=n1;PartitionName=q Nodes=n2 {rule}"
    assert starts(replay(conf, [job(), job(1, flags="-p p,q")])) == [0, start]


@pytest.mark.parametrize("node", ["CPUs=2", "Gres=gpu:v100:1"])
def test_a_job_does_not_block_a_further_partition_in_which_it_never_fits(replay, node):
    conf = f"{ONE} Nodes=n1;NodeName=n2 {node};PartitionName=q Nodes=n2"
    jobs = [job(), job(1, flags="-p p,q", tres="gres/gpu:a100=1"), job(2, partition="q", cpus=1)]
    assert starts(replay(conf, jobs, bf_interval="-1")) == [0, 600, 2]


def test_a_job_that_was_sent_to_another_partition_stays_there(replay):
    conf = f"{TWO} Nodes=n2;PartitionName=q Nodes=n1;PartitionName=r Nodes=n1"
    assert nodes_of(replay(conf, [job(flags="-p q,r")])) == ["n2"]


def test_usage_reaches_associations_with_a_partition(replay):
    associations = "Account|User|Partition|Share;a|ann|p|1;a|ann|q|1;a|abe|p|1"
    sshare = "Account|User|RawUsage;root||90000; a||90000;  a|ann|90000;  a|ann|0;  a|abe|0"
    jobs = [job(user="abe"), job(1), job(2, user="abe")]
    assert last_passes(replay(f"{ONE};PriorityWeightFairshare=100", jobs, associations=associations, sshare=sshare))


@pytest.mark.parametrize(
    ("settings", "at_once"),
    [
        ({}, 3),
        ({"default_queue_depth": "2"}, 2),
        ({"partition_job_depth": "2"}, 2),
        ({"sched_max_job_start": "2"}, 2),
        ({"sched_interval": "-1"}, 3),
        ({"sched_interval": "-1", "bf_max_job_start": "2"}, 2),
    ],
)
def test_a_pass_starts_a_limited_number_of_jobs(replay, settings, at_once):
    times = starts(replay(ONE, [job(cpus=1)] * 3, **settings))
    assert times.count(times[0]) == at_once
    assert max(times) <= 60


@pytest.mark.parametrize("settings", [{"batch_sched_delay": "5"}, {"sched_min_interval": "5000000"}])
def test_passes_after_events_keep_a_distance(replay, settings):
    assert starts(replay(TWO, [job(), job(1)], bf_interval="-1", sched_interval="9999", **settings)) == [0, 5]


@pytest.mark.parametrize(
    ("conf", "flags", "settings", "name"),
    [
        ("SelectTypeParameters=CR_Core", "", {}, "assumed: SelectType=select/cons_tres"),
        ("SelectTypeParameters=CR_Memory", "", {}, "not modeled: CR_MEMORY"),
        ("PartitionName=q SelectTypeParameters=CR_Socket", "", {}, "CR_SOCKET of q"),
        ("PartitionName=q State=DOWN;PartitionName=r State=DOWN", "", {}, "State=DOWN of 2 partitions"),
        ("SchedulerParameters=defer,bf_max_time=9", "", {}, "defer, bf_max_time=9"),
        ("PriorityWeightTRES=billing=9", "", {}, "the weight of billing"),
        ("SchedulerParameters=assoc_limit_stop", "", {}, "assoc_limit_stop during backfill"),
        ("", "", {"qos": "Name|MaxSubmitJobsPerUser|GrpCPUMins;normal|1|1"}, "MaxSubmitPU, grpcpumins"),
        ("", "-w n1 --overlap --exclusive=user", {}, "--exclusive=user (1), --nodelist (1)"),
    ],
)
def test_a_note_names_what_has_no_effect(replay, conf, flags, settings, name):
    assert name in str(replay(f"{ONE};{conf}", [job(flags=flags)], **settings).notes)


def test_an_array_fills_the_nodes_in_one_pass_although_the_queue_has_only_its_first_jobs(replay, monkeypatch):
    lengths, begin = [], SlurmJobTable.begin_pass
    monkeypatch.setattr(SlurmJobTable, "begin_pass", lambda table: lengths.append(len(table.queue)) or begin(table))
    result = replay(TWO, [job(cpus=1)] * 12, array="7_", bf_max_job_array_resv="1")
    assert starts(result) == [0] * 8 + [600] * 4
    assert max(lengths) == 2


def test_a_run_ends_if_a_job_waits_for_an_endless_one(replay):
    endless = job().replace("2026-03-01T23:10:00", "Unknown").replace("|0:10:00", "|UNLIMITED")
    result = replay(ONE, [endless, job(1)], PriorityCalcPeriod="60")
    assert starts(result) == [0, None]
    assert max(result.at) < 2 * 86400


def test_a_job_without_a_partition_respects_the_reservations_of_all(replay):
    conf = "NodeName=n[1-3];PartitionName=p Nodes=n[2-3];PartitionName=q Nodes=n1"
    jobs = [job(partition="q"), job(), job(1, nodes=2, cpus=8), job(2, partition="gone", seconds=900)]
    assert starts(replay(conf, jobs))[2] == 600


def test_classic_fair_share_gives_the_factors_of_the_example_in_the_manual(tmp_path):
    rows = (
        "Account|User|RawShares|RawUsage;root|||100; a||40|45;  b||30|20;   b|u1|1|20;  c||10|25;   c|u2|1|25;"
        "   c|u3|1|0; d||60|25;  e||25|25;   e|u4|1|25;  f||35|0;   f|u5|1|0"
    )
    (tmp_path / "sshare").write_text(rows.replace(";", "\n"))
    accounting = SlurmAccounting({"slurm.associations": "", "slurm.qos": "", "slurm.sshare": str(tmp_path / "sshare")})
    config = SimpleNamespace(flags={"no_fair_tree"}, duration=lambda _: 0, count=lambda *_: 1, choice=lambda *_: "none")
    FairShare(config, accounting, 0, datetime(2026, 3, 1)).restore_usage(0)
    factors = [one.fair_share for one in accounting.associations.values() if one.user]
    assert factors == pytest.approx([0.408479, 0.022097, 0.125, 0.5, 0.749154], abs=1e-6)


def test_cancelled_jobs_of_an_array_leave_the_queue(tmp_path):
    rows = [f"{number},0,600,4,7,{after}" for number, after in enumerate(("", 20, 10, ""), 1)]
    (log := tmp_path / "jobs.csv").write_text("\n".join(["job,arrival,lifetime,cpus,array,cancel_after", *rows]))
    settings = {"slurm.bf_max_job_array_resv": "0"}
    result = simulate(
        Run(workload=str(log), cluster="1x4cpu/8GiB", strategy="spread", queue="slurm", parameters=settings)
    )
    assert starts(result) == [0, None, None, 600]


def test_a_job_beyond_a_limit_runs_alone_with_a_note(replay):
    result = replay(f"{TWO} MaxTime=5", [job(), job()], qos="Name|GrpTRES;normal|cpu=2")
    assert starts(result) == [0, 600]
    assert "break GrpTRES of QOS normal" in str(result.notes)
    assert "break MaxTime of partition p" in str(result.notes)


@pytest.mark.parametrize(
    ("seconds", "settings", "passes"),
    [
        (300, {}, True),
        (300, {"SchedulerType": "sched/builtin"}, False),
        *((300, {f"bf_max_job_{name}": "1"}, False) for name in ("test", "user", "part", "assoc", "user_part")),
        (300, {"SchedulerParameters": "bf_resolution=3600"}, False),
        (300, {"SchedulerParameters": "max_job_bf=1"}, False),
        (900, {}, False),
        (900, {"bf_window": "5"}, True),
        (900, {"bf_min_age_reserve": "100"}, True),
        (900, {"bf_min_prio_reserve": "100"}, True),
        (900, {"qos": "Name|Flags;normal|NoReserve"}, True),
    ],
)
def test_backfill_reserves_whole_nodes(replay, seconds, settings, passes):
    jobs = [job(), job(1, nodes=2, cpus=2), job(2, cpus=1, seconds=seconds)]
    assert last_passes(replay(TWO, jobs, **settings)) == passes


@pytest.mark.parametrize(
    ("conf", "nodes"),
    [
        ("NodeName=n[9-10];PartitionName=p", ["n9", "n9"]),
        ("NodeName=n1 Weight=9;NodeName=n2;PartitionName=p", ["n2", "n2"]),
        ("NodeName=n[1-4];PartitionName=p Nodes=n[1-2,4];PartitionName=q", ["n4", "n4"]),
        (f"{TWO} LLN=YES", ["n1", "n2"]),
        (f"{TWO} OverSubscribe=EXCLUSIVE", ["n1", "n2"]),
        (f"{TWO};SelectType=select/linear", ["n1", "n2"]),
        (f"{TWO};SchedulerParameters=pack_serial_at_end", ["n2", "n2"]),
    ],
)
def test_the_choice_of_nodes(replay, conf, nodes):
    assert nodes_of(replay(conf, [job(cpus=1)] * 2)) == nodes


@pytest.mark.parametrize("queue", ["slurm", "easy"])
def test_a_job_runs_only_on_nodes_with_its_partition_features_and_gpus(replay, queue):
    conf = "NodeName=n3 Features=ib,amd;NodeName=n4 Features=ib Gres=gpu:v100:1;PartitionName=q Nodes=n2"
    jobs = [job(partition="q"), job(flags="-C ib&(intel|amd)"), job(tres="gres/gpu:v100=1")]
    assert nodes_of(replay(f"{TWO};{conf}", jobs * 2, queue)) == ["n2", "n3", "n4"] * 2


def test_memory_counts_only_if_the_site_says_so(replay):
    jobs = [job(cpus=1, tres="mem=8G")] * 2
    assert starts(replay(ONE, jobs)) == [0, 600]
    assert starts(replay(f"{ONE};SelectTypeParameters=CR_Core", jobs)) == [0, 0]
    conf = f"{TWO};NodeName=n3 RealMemory=16384;SelectTypeParameters=CR_Core"
    assert nodes_of(replay(conf, [job(cpus=1, tres="mem=12G")] * 2)) == ["n3", "n3"]


def test_a_job_from_before_the_log_leaves_a_node_that_has_lost_its_gpus(replay):
    conf, jobs = f"{ONE};NodeName=n2 Gres=gpu:1", [job(ran_on="n2", tres="gres/gpu=2"), job(100)]
    assert nodes_of(replay(conf, jobs, begin="2026-03-01T23:01:00")) == ["n1", "n2"]


def test_jobs_from_before_the_log_run_on_their_nodes_whatever_the_limits(replay):
    jobs = [job(ran_on="n2"), job(1, ran_on="n1"), job(100)]
    result = replay(TWO, jobs, begin="2026-03-01T23:01:00", qos="Name|MaxJobsPU;normal|1")
    assert (starts(result), nodes_of(result)) == ([0, 1, 601], ["n2", "n1", "n1"])


def test_notes_name_what_is_assumed_or_not_modelled(replay):
    conf = f"{ONE} OverSubscribe=FORCE:2;PreemptType=preempt/qos;SchedulerParameters=bf_busy_nodes;Licenses=matlab:2"
    notes = str(replay(conf, [job(partition="gone", flags="-C knl")], qos="Name|GrpTRESMins;normal|cpu=9").notes)
    names = (
        "FORCE:2 of p",
        "PreemptType",
        "bf_busy_nodes",
        "AccountingStorageTRES",
        "Licenses",
        "GrpTRESMins",
        "gone",
        "knl",
        "slurm.associations",
    )
    assert [name for name in names if name not in notes] == []


@pytest.mark.parametrize(
    ("settings", "error"),
    [
        ({"PriorityWeightAge": "much"}, "PriorityWeightAge is 'much', wanted: a whole number"),
        ({"PriorityMaxAge": "7d"}, "PriorityMaxAge is '7d', wanted: minutes"),
        ({"PriorityWeightTRES": "cpu"}, "wanted: resources such as"),
        ({"PriorityType": "fifo"}, "wanted: one of priority/basic"),
        ({"bf_max_job_test": "9" * 20}, "wanted: a whole number from 1 to 4294967295"),
        ({"bf_interval": "0"}, "bf_interval is 0"),
        ({"PreemptMode": "CANCEL"}, "has no option slurm.PreemptMode"),
        ({"PriorityFlags": "NO_FAIRTREE"}, "no_fairtree, which is not modeled"),
        ({"SchedulerParameters": "bf_windw=5"}, "bf_windw, which is not modeled"),
        ({"qos": "missing.txt"}, "missing.txt: No such file"),
        ({"qos": USERS}, "no column Name"),
        ({"qos": "Name|Priority;normal"}, "qos:2: 1 cells"),
        ({"associations": "Account|User|ParentName|Share;a||b|1;b||a|1"}, "is below itself"),
        ({"associations": "Cluster|Account|User|Share;x|a||1;y|a||1"}, "the clusters x, y"),
    ],
)
def test_invalid_settings_are_refused(replay, settings, error):
    with pytest.raises(api.PluginError, match=error):
        replay(ONE, [job()], **settings)


@pytest.mark.parametrize(
    ("more", "limit", "count"), [("", "cpu=75", 6), (" Nodes=n1 QOS=normal", "cpu=75", 3), ("", "billing=2", 8)]
)
def test_relative_limits_are_percentages_or_dropped(replay, more, limit, count):
    result = replay(
        f"{TWO}{more};PartitionName=q", [job(cpus=1)] * 8, qos=f"Name|Flags|GrpTRES;normal|Relative|{limit}"
    )
    assert sum(start < 300 for start in starts(result)) == count
    assert ("Relative" in str(result.unmodelled)) == ("billing" in limit)


def test_size_relative_to_time_counts_whole_nodes(replay):
    conf = f"{ONE};PriorityFlags=SMALL_RELATIVE_TO_TIME;PriorityWeightJobSize=10000"
    assert last_passes(replay(conf, [job(), job(10), job(20, cpus=1, seconds=300)]))


def test_nodes_for_one_user_are_not_modelled(replay):
    assert "Exclusive=USER" in str(replay(f"{ONE} Exclusive=USER", [job()]).unmodelled)


@pytest.mark.parametrize("encoding", ["utf-8-sig", "utf-16"])
@pytest.mark.parametrize("delimiter", "|\t;,")
def test_exports_from_spreadsheets(tmp_path, encoding, delimiter):
    (tmp_path / "qos").write_text('"Name"|GrpTRES\r\nlow|"cpu=1,node=2"\r\n'.replace("|", delimiter), encoding)
    assert read_export(str(tmp_path / "qos"), "", "Name")[0].cells == {"name": "low", "grptres": "cpu=1,node=2"}
