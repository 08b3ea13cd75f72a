"""Flags of the reproduce commands."""

from swarmlab.cli.exit_codes import Exit
from swarmlab.cli.laboratory.bench.arguments import add_challenge
from swarmlab.cli.parser import Parser, add_output, add_results
from swarmlab.formats.notation.numbers import count, percentage, positive, whole_number


def openb_arguments(parser: Parser) -> None:
    """Runs six policies of the publication (Weng et al., USENIX ATC 2023), each with ten seeds, on 1,213 machines
    with 6,212 GPUs. Tasks arrive in random order until they request 130 % of the GPUs; each is placed once or
    dropped. The table shows the share of the GPU capacity in use when the tasks that arrived request 100 % of
    it.

    The data are read from openb/ in the folder $SWARMLAB_DATA.
    """
    parser.own_exits = {
        Exit.ERROR: "failure, or a mean is more than 0.3 points off (other lists: 0.4), or the order differs"
    }
    parser.value("--policies", "NAME,NAME", "policies to run (default: all six)")
    parser.many("--strategy", "NAME|FILE:CLASS", "also run this strategy; may be repeated")
    parser.value("--seeds", "N", "number of seeds for each policy (default 10)", whole_number(1, 100_000))
    parser.value(
        "--at",
        "PERCENT",
        "show results after arrivals of this share of the GPU capacity, 0 to 130 (default 100)",
        count,
    )
    parser.value("--nodes", "FILE", "list of machines in openb's format (default: that of the publication)")
    parser.value("--pods", "FILE", "list of tasks in openb's format (default: that of the publication)")
    parser.value("--reference", "FILE", "published results to compare with (default: reference_LIST.csv in the data)")
    parser.value("--jobs", "N", "number of processes (default: one for each processor)", positive)
    add_results(parser)


def adrs_prism_arguments(parser: Parser) -> None:
    """The benchmark places models on GPUs, in 50 instances made from a seed. Its score compares tools that write
    programs. This command finds the best placement of each instance and proves it, so no program can score
    more than the row `optimum`.
    """
    parser.own_exits = {Exit.ERROR: "failure, or an optimum is not proven"}
    parser.value("--program", "FILE", "also score this file, with the benchmark's function compute_model_placement")
    parser.value("--seed", "N", "make other instances of the same kind (default 42, those of the benchmark)", count)
    parser.value("--jobs", "N", "number of processes (default: one for each processor)", positive)
    add_results(parser)


def bounds_arguments(parser: Parser) -> None:
    """Tasks arrive and end on a cluster with enough machines for all. A good strategy uses few machines, and lets
    no task wait. The table shows the hours of machines in use, and how far they are above a bound that no
    strategy can beat.

      mixed  made-up tasks that need much CPU or much memory
      azure  a day of virtual machines
      openb  tasks that use GPUs, or shares of them

    The last two read public traces from the folder $SWARMLAB_DATA.
    """
    parser.own_exits = {Exit.ERROR: "failure, or a strategy lets tasks wait"}
    parser.many("--strategy", "NAME|FILE:CLASS", "also run this strategy; may be repeated")
    parser.value("--tasks", "NAME,NAME", "tasks to run (default: all three)")
    parser.switch("--held-out", "use the other half of the instances, which no search should see")
    parser.value("--seeds", "N", "number of instances of each task (default 2)", whole_number(1, 100_000))
    parser.value("--jobs", "N", "number of processes (default: one for each processor)", positive)
    add_results(parser)


def frontier_arguments(parser: Parser) -> None:
    """Runs the best published rules and swarmlab's strategies on the same instances, and proves a limit that no
    rule can pass. It takes some minutes.

      openb       share of 6,212 GPUs in use when 100 % are requested
      azure       hours of machines for a day of virtual machines
      binpacking  bins for 5,000 items, the task of FunSearch

    The public data are read from the folder $SWARMLAB_DATA.
    """
    parser.own_exits = {Exit.ERROR: "failure, or a strategy lets tasks of azure or binpacking wait"}
    parser.many("--strategy", "NAME|FILE:CLASS", "also run this strategy; may be repeated")
    parser.value("--tasks", "NAME,NAME", "tasks to run (default: all three)")
    parser.value("--seeds", "N", "number of instances of each task (default: 10, 20 and 5)", whole_number(1, 100_000))
    parser.value("--html", "FILE", "write a page with the table and the picture to this file")
    parser.value("--picture", "FILE", "write the picture of the unused GPUs of openb to this file, as SVG")
    parser.value("--jobs", "N", "number of processes (default: one for each processor)", positive)
    add_results(parser)


def queues_arguments(parser: Parser) -> None:
    """Runs logs of jobs under the rules of the simulators pyss and Lucid. The table shows the published figure,
    the one that the expected results of all jobs give, ours, and the number of jobs that differ.

      log in the Standard Workload Format
        fcfs, conservative, easy, easy++, easy++-request, learned, learned-ceiling
      table with job, submit_time, duration and gpus
        fifo, sjf, srtf, tiresias

    Without --log, it runs those of kth-sp2.swf.gz, kth-sp2-no-ties.swf.gz and itp06.csv.gz that are in queues/ of
    the folder $SWARMLAB_DATA. swarmlab ships neither logs nor expected results.
    """
    parser.own_exits = {Exit.ERROR: "failure, or a job differs, unless arrivals of a batch log share an instant"}
    parser.value("--log", "FILE", "run this log")
    parser.value("--nodes", "N", "number of nodes with 8 GPUs each, for a table of GPU jobs", positive)
    parser.value("--rules", "NAME,NAME", "rules to run (default: all)")
    parser.value("--expected", "FILE", "results of each job to compare with (default: NAME.expected.csv.gz, if any)")
    parser.add_argument(
        "--output", dest="results", metavar="DIR", help="write DIR/RULE/jobs.csv; without --log, DIR/LOG/RULE/jobs.csv"
    )
    parser.value("--jobs", "N", "number of processes (default: one for each processor)", positive)
    parser.switch("-q, --quiet", "show no progress")
    add_output(parser, flag="--format")


def roadef_arguments(parser: Parser) -> None:
    """Solves the ten instances of set A (ROADEF/EURO 2012), with 300 s and two cores for each, as in the
    challenge. The gap is 100 x (cost - best known cost) / initial cost.
    """
    parser.own_exits = {Exit.ERROR: "failure, or a gap is larger than --tolerance"}
    parser.value("--tolerance", "PERCENT", "largest accepted gap (default 5)", percentage)
    add_challenge(parser)


def swarmkit_bench_arguments(parser: Parser) -> None:
    """All nodes and tasks exist from the start. Measured is the time until every task has a node and all changes
    are committed. OURS is processor time, the best of --runs.

      1k-10k     1,000 nodes, 10,000 tasks of their own
      10k-100k   10,000 nodes, 100,000 tasks of 1,000 services
      100k-1m    100,000 nodes, 1,000,000 tasks of their own: takes minutes, and 2 GB
    """
    parser.own_exits = {Exit.ERROR: "failure, or a case takes longer than its limit"}
    parser.value("--cases", "NAME,NAME", "cases to run (default: all three)")
    parser.value("--runs", "N", "number of runs of each case (default 3)", positive)
    parser.value("--seed", "N", "seed of all random choices (default 0)", count)
    add_results(parser)
