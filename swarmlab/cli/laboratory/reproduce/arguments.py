"""Flags of the reproduce commands."""

from swarmlab.cli.exit_codes import Exit
from swarmlab.cli.laboratory.bench.arguments import add_challenge
from swarmlab.cli.parser import Parser, add_output, add_results, output_path
from swarmlab.formats.notation.numbers import count, percentage, positive, whole_number


def openb_arguments(parser: Parser) -> None:
    """Runs six policies of the publication (Weng et al., USENIX ATC 2023), each with ten seeds, on 1,213 machines
    with 6,212 GPUs. Tasks arrive in random order until they request 130 % of the GPUs; each is placed once or
    dropped. The table shows the share of the GPU capacity in use when the tasks that arrived request 100 % of
    it.

    The data are read from openb/ in the directory $SWARMLAB_DATA.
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
    parser.value("--nodes", "FILE", "list of machines in openb's format (default: the publication's)")
    parser.value("--pods", "FILE", "list of tasks in openb's format (default: the publication's)")
    parser.value("--reference", "FILE", "published results to compare with (default: reference_LIST.csv in the data)")
    parser.value("--jobs", "N", "number of parallel processes (default: one per CPU)", positive)
    add_results(parser)


def adrs_prism_arguments(parser: Parser) -> None:
    """The benchmark places models on GPUs, in 50 instances made from a seed. Its score compares tools that write
    programs. This command finds the best placement of each instance and proves it, so no program can score
    more than the row `optimum`.
    """
    parser.own_exits = {Exit.ERROR: "failure, or an optimum is not proven"}
    parser.value("--program", "FILE", "also score this file, with the benchmark's function compute_model_placement")
    parser.value("--seed", "N", "make other instances of the same kind (default 42, those of the benchmark)", count)
    parser.value("--jobs", "N", "number of parallel processes (default: one per CPU)", positive)
    add_results(parser)


def bounds_arguments(parser: Parser) -> None:
    """Tasks arrive and finish on a cluster with ample capacity. A good strategy uses few machines and leaves no task
    pending. The table shows machine hours, and their gap to a proven lower bound.

      mixed  synthetic CPU-heavy and memory-heavy tasks
      azure  one day of virtual machines
      openb  tasks with whole or fractional GPUs

    The last two read public traces from $SWARMLAB_DATA.
    """
    parser.own_exits = {Exit.ERROR: "failure, or a strategy leaves tasks pending"}
    parser.many("--strategy", "NAME|FILE:CLASS", "also run this strategy; may be repeated")
    parser.value("--tasks", "NAME,NAME", "benchmarks to run (default: all three)")
    parser.switch("--held-out", "use the other half of the instances, which no search should see")
    parser.value("--seeds", "N", "number of instances per benchmark (default 2)", whole_number(1, 100_000))
    parser.value("--jobs", "N", "number of parallel processes (default: one per CPU)", positive)
    add_results(parser)


def frontier_arguments(parser: Parser) -> None:
    """Runs the best published heuristics and the built-in strategies on the same instances, and proves a bound on the
    optimum. This takes a few minutes, and reads public data from $SWARMLAB_DATA.

      openb       allocated share of 6,212 GPUs when 100 % are requested
      azure       machine hours for one day of virtual machines
      binpacking  bins for 5,000 items, the FunSearch benchmark
    """
    parser.own_exits = {Exit.ERROR: "failure, or a strategy leaves tasks of azure or binpacking pending"}
    parser.many("--strategy", "NAME|FILE:CLASS", "also run this strategy; may be repeated")
    parser.value("--tasks", "NAME,NAME", "benchmarks to run (default: all three)")
    parser.value("--seeds", "N", "number of instances per benchmark (default: 10, 20 and 5)", whole_number(1, 100_000))
    parser.value("--html", "FILE", "write an HTML report with the table and the plot")
    parser.value("--picture", "FILE", "write an SVG plot of the unused GPUs in openb")
    parser.value("--jobs", "N", "number of parallel processes (default: one per CPU)", positive)
    add_results(parser)


def queues_arguments(parser: Parser) -> None:
    """Replays job logs under the rules of the simulators pyss and Lucid. The table shows the published figure,
    the one computed from the expected per-job results, ours, and the number of jobs that differ.

      log in the Standard Workload Format
        fcfs, conservative, easy, easy++, easy++-request, learned, learned-ceiling
      table with job, submit_time, duration and gpus
        fifo, sjf, srtf, tiresias

    Without --log, it runs those of kth-sp2.swf.gz, kth-sp2-no-ties.swf.gz and itp06.csv.gz that are in queues/ of
    the directory $SWARMLAB_DATA. swarmlab ships neither logs nor expected results.
    """
    parser.own_exits = {Exit.ERROR: "failure, or a job differs, unless arrivals of a batch log share an instant"}
    parser.value("--log", "FILE", "run this log")
    parser.value("--nodes", "N", "number of nodes with 8 GPUs each, for a table of GPU jobs", positive)
    parser.value("--rules", "NAME,NAME", "queue policies to run (default: all)")
    parser.value(
        "--expected", "FILE", "results of each job to compare with (default: NAME.expected.csv[.gz|.zst], if any)"
    )
    parser.add_argument(
        "--output",
        dest="results",
        type=output_path,
        metavar="DIR",
        help="write DIR/RULE/jobs.csv; without --log, DIR/LOG/RULE/jobs.csv",
    )
    parser.value("--jobs", "N", "number of parallel processes (default: one per CPU)", positive)
    parser.switch("-q, --quiet", "suppress progress output")
    add_output(parser, flag="--format")


def roadef_arguments(parser: Parser) -> None:
    """Solves the ten instances of set A (ROADEF/EURO 2012), with 300 s and two cores for each, as in the
    challenge. The gap is 100 x (cost - best known cost) / initial cost.
    """
    parser.own_exits = {Exit.ERROR: "failure, or a gap is larger than --tolerance"}
    parser.value("--tolerance", "PERCENT", "largest accepted gap (default 5)", percentage)
    add_challenge(parser)


def swarmkit_bench_arguments(parser: Parser) -> None:
    """All nodes and tasks exist from the start. The benchmark measures the time until every task is assigned and all
    changes are committed. OURS is CPU time, the best of --runs.

      1k-10k     1,000 nodes, 10,000 standalone tasks
      10k-100k   10,000 nodes, 100,000 tasks of 1,000 services
      100k-1m    100,000 nodes, 1,000,000 standalone tasks; takes minutes and 2 GB
    """
    parser.own_exits = {Exit.ERROR: "failure, or a case takes longer than its limit"}
    parser.value("--cases", "NAME,NAME", "cases to run (default: all three)")
    parser.value("--runs", "N", "number of runs of each case (default 3)", positive)
    parser.value("--seed", "N", "random seed (default 0)", count)
    add_results(parser)
