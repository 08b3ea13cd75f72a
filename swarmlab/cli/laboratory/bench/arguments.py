"""Flags of the benchmarks."""

from swarmlab.cli.parser import Parser, add_output, add_results, seed_count
from swarmlab.cli.run.arguments import EXECUTORS
from swarmlab.formats.notation.numbers import count, percentage, positive, positive_seconds, whole_number


def _add_synthetic_cluster(parser: Parser, services: int) -> None:
    """Add the flags of benchmarks on a synthetic cluster. `services`: default of --services."""
    parser.value("--nodes", "N", "number of nodes (default 1000)", positive)
    parser.value("--tasks", "N", "number of tasks (default 10000)", positive)
    parser.value("--services", "N", f"number of services that the tasks belong to (default {services})", positive)
    _add_seed_and_output(parser)


def _add_seed_and_output(parser: Parser) -> None:
    parser.value("--seed", "N", "seed of all random choices (default 0)", count)
    add_output(parser, "json")


def scheduler_arguments(parser: Parser) -> None:
    _add_synthetic_cluster(parser, services=1)
    parser.switch("--one-off", "create tasks without a service")
    parser.switch("--distinct", "with --one-off: make all tasks different, so that none are scheduled as a group")
    parser.switch("--all-hooks", "load a plugin that implements every hook")
    parser.switch("--own-process", "run this plugin, and code from files, in a process, as a live cluster does")
    parser.many("--plugin", "NAME|FILE", "plugin to load; may be repeated")
    parser.value("--strategy", "NAME|FILE:CLASS", "strategy that places the tasks (default spread)")


def solving_arguments(parser: Parser) -> None:
    parser.value("--nodes", "N", "number of nodes (default 30)", positive)
    parser.value("--decisions", "N", "decisions in each measurement (default 1000)", positive)
    parser.value("--rounds", "N", "measurements with and without the solver, in turn (default 5)", positive)
    _add_seed_and_output(parser)


def rebalance_arguments(parser: Parser) -> None:
    _add_synthetic_cluster(parser, services=200)
    parser.value("--empty", "N", "number of nodes without tasks (default: a twentieth of the nodes)", positive)
    parser.value("--strategy", "NAME|FILE:CLASS", "strategy that plans the moves (default rebalance)")


def scrape_arguments(parser: Parser) -> None:
    _add_synthetic_cluster(parser, services=200)
    parser.value(
        "--seconds",
        "SECONDS",
        "length of each of the two measurements, with and without scrapes (default 30)",
        positive_seconds,
    )
    parser.value("--every", "SECONDS", "time between two scrapes (default 5)", positive_seconds)


def pages_arguments(parser: Parser) -> None:
    parser.value("--pages", "N", "number of open pages; 0 measures the decisions alone (default 20)", count)
    _add_synthetic_cluster(parser, services=200)
    parser.value("--seconds", "SECONDS", "length of the measurement (default 30)", positive_seconds)


def decisions_arguments(parser: Parser) -> None:
    """In the process of a manager, a scheduler places one task after the other. Its latency is measured in turns:
    alone: without clients. requests: clients send requests to a published port. docker: clients of the Docker
    API follow the events of the cluster, and a log of one line a second for each of the services.
    """
    _add_synthetic_cluster(parser, services=200)
    parser.value("--rate", "N", "requests per second (default 1000)", positive)
    parser.value("--logs", "N", "number of logs that are followed (default 50)", positive)
    parser.value("--rounds", "N", "number of measurements of each kind (default 20)", positive)
    parser.value("--seconds", "SECONDS", "length of each measurement (default 3)", positive_seconds)
    parser.switch("-q, --quiet", "show no progress")


def start_arguments(parser: Parser) -> None:
    parser.value("--executor", EXECUTORS[1:], "what runs tasks: docker, process or sim (default docker)")
    parser.value("--replicas", "N", "number of tasks (default 20)", positive)
    parser.value("--workers", "N", "number of workers (default 4)", positive)
    parser.value("--rounds", "N", "measurements of the runtime alone and of the cluster, in turn (default 3)", positive)
    parser.value("--strategy", "NAME|FILE:CLASS", "strategy that places the tasks (default spread)")
    parser.value("--image", "IMAGE", "Docker image that contains `sleep` (default: an image that swarmlab makes)")
    add_results(parser, "json")


def raft_arguments(parser: Parser) -> None:
    """Each manager is a process on this machine, with fsync and TLS.
    proposals_per_second: clients in the leader's process propose small changes to the store; each waits until a
    majority has stored its change on disk.
    control_calls_per_second: the same through the Control API on the leader's socket.
    --kill-leader: clients write through the sockets of all managers, with retries, while SIGKILL ends the
    leader. Measures the time to a new leader, and counts lost acknowledged writes and restarted tasks.
    """
    parser.value("--managers", "N", "number of managers (default 3)", positive)
    parser.value("--clients", "N", "number of clients (default 64)", positive)
    parser.value("--seconds", "SECONDS", "length of each of the two measurements (default 10)", positive_seconds)
    parser.value("--tick", "MS", "length of a Raft tick in milliseconds (default 100)", positive)
    parser.switch("--kill-leader", "also kill the leader under load")
    parser.value("--kills", "N", "with --kill-leader: how often (default 1)", positive)
    parser.value("--workers", "N", "with --kill-leader: number of workers (default 4)", positive)
    parser.value("--tasks", "N", "with --kill-leader: number of running tasks (default 40)", positive)
    add_results(parser, "json")


def live_arguments(parser: Parser) -> None:
    """The manager is a process on this machine; the workers share a few others. Each worker has its own
    certificate, TLS connection, session and state directory. Tasks are simulated and take 0.3 s to start.
    seconds_to_running: time from the call that creates the service until all tasks are RUNNING in the store.
    cpu_seconds_idle: processor time of the manager during --idle-seconds after that.
    """
    parser.value("--workers", "N", "number of workers (default 100)", positive)
    parser.value("--tasks", "N", "number of tasks of all services together (default 1000)", positive)
    parser.value("--services", "N", "number of services that the tasks belong to (default 1)", positive)
    parser.value("--processes", "N", "number of processes that the workers share (default 2)", positive)
    parser.value("--idle-seconds", "SECONDS", "measure the idle manager for this time (default 5)", positive_seconds)
    add_results(parser, "json")


def requests_arguments(parser: Parser) -> None:
    """Tasks of a cluster of processes answer at one published port. Clients in another process send requests to
    it while one event after the other happens:
    rebalance: a node returns and gets its share of the tasks. update: all tasks are replaced, start-first.
    drain: a node is drained. loss: a node loses its power, and its tasks their open connections.
    longest_gap_ms: longest time without an answer to any client.
    published_per_second, bare_per_second: as many requests as possible, at that port and at a task's own port;
    connections_published_per_second, connections_bare_per_second: each over a new connection.
    --hosts: three managers and three workers on hosts of their own (network namespaces; needs root). Clients ask all of
    them in turn, each request over a new connection. A request fails if it has no answer within 5 s. Its events:
    quiet, relays (each is killed), leader (killed), power (a worker has none for 25 s), partition (30 s),
    certificates (all are renewed), update, drain, rebalance, power-of-all, and with --earlier upgrade (each node
    process is restarted with this version). direct: the same requests straight to the tasks, in turns.
    failures: requests that failed without such a reason; failures_open: those that were open on what was lost;
    failures_down: those to a machine that was down. seconds_until_all_answer: time until all other nodes answer.
    clients: latency of requests to a node alone, and beside 50 clients that vanish again and again, 2,000 idle ones,
    and 1,000 that wait for a task that does not accept.
    datagrams: 3,000 new UDP clients a second, those without an answer, and the relay's processor time for each client;
    unused_ports_percent: part of a processor that a relay needs for 1,000 unused UDP ports.
    capacity: requests per second of processor time of the relays between two nodes; also of Envoy, if it is in PATH.
    streams: 100 downloads of 30 MB, one of 5 GB with a slow reader, a websocket, server-sent events, and a long poll.
    """
    parser.switch("--hosts", "measure between machines")
    parser.value("--rate", "N", "requests per second (default 1000, with --hosts 500)", positive)
    parser.value("--seconds", "SECONDS", "length of the measurement of each event (default 60)", positive_seconds)
    parser.value("--replicas", "N", "number of tasks that answer (default 8, with --hosts 6)", positive)
    parser.value("--workers", "N", "number of workers (default 4)", positive)
    parser.value("--events", "EVENT,...", "events to measure (default: all)")
    parser.value("--earlier", "PROGRAM", "the command 'swarmlab' of the version that the event upgrade replaces")
    add_results(parser, "json")


def overlay_arguments(parser: Parser) -> None:
    """Three hosts (network namespaces; needs root) have a Docker Engine each, the first dockerd in PATH. They form a
    cluster of swarmlab, and a Docker Swarm beside it. Also needs busybox-static, nftables, iperf3, wrk and haproxy.
    traffic: a container calls one on another host, in turns over Docker's overlay with dnsrr (docker), over swarmlab's
    with dnsrr (dnsrr), and through swarmlab's virtual address (vip). The figures, and their ratios to docker, are
    medians of the rounds. gigabits_per_second: one TCP stream. requests_per_second: HTTP over 32 kept connections.
    connections_per_second: each request over a new connection.
    new-task: seconds from the state running of a new task until it has answered at its virtual address on all nodes.
    change: seconds from the managers' message about one task until a node's kernel has it, among made-up services.
    """
    parser.value("--cases", "CASE,...", "what to measure: traffic, new-task, change (default: all)")
    parser.value("--services", "N", "services in the case change, with ten tasks each (default 500)", positive)
    parser.value("--rounds", "N", "measurements of each kind (default 9)", positive)
    parser.value("--seconds", "N", "length of each measurement of traffic, in whole seconds (default 3)", positive)
    add_results(parser, "json")


def kubernetes_arguments(parser: Parser) -> None:
    """Each measurement has a new control plane on the loopback, without kubelets. No kubeconfig of yours is read.
    placing: all pods wait when a scheduler starts. kube-scheduler: its default profile, with 5,000 requests a second.
    binding: swarmlab binds the pods. hints: swarmlab suggests nodes, and kube-scheduler binds. Times include the start.
    attached: swarmlab follows a cluster in which all pods run. Each node writes its status every five minutes.
    openb: pods of the trace in $SWARMLAB_DATA/openb arrive in a random order, until they request all GPUs; a share
    counts as a whole GPU. packing: kube-scheduler scores all nodes, fills GPUs first, and balances them with CPUs.
    """
    parser.value(
        "--case", ("placing", "attached", "openb"), "what to measure: placing, attached, openb (default placing)"
    )
    parser.value(
        "--programs",
        "DIR",
        "folder with etcd, kube-apiserver and kube-scheduler (default $SWARMLAB_KUBERNETES_BIN, else found in PATH)",
    )
    parser.value("--nodes", "N", "number of nodes (default 1000; attached: 5000; openb: all)", positive)
    parser.value("--pods", "N", "number of pods (default 5000; attached: 50000)", positive)
    parser.value(
        "--workloads", "N", "number of Deployments that the pods belong to (default 50; attached: 500)", positive
    )
    parser.value("--rules", "RULE,...", "rules of the pods, in turn: plain, spread, anti-affinity (default: all)")
    parser.value(
        "--schedulers",
        "NAME,...",
        "who places, in turn: kube-scheduler, binding, and hints or, for openb, packing (default: all)",
    )
    parser.value("--strategy", "NAME|FILE:CLASS", "strategy of swarmlab (default kube; openb: offers)")
    parser.value("--rounds", "N", "measurements of each kind; for openb, each has another order (default 1)", positive)
    parser.value("--seed", "N", "seed of the first order of openb (default 0)", count)
    parser.value("--idle-seconds", "SECONDS", "measure the idle process for this time (default 60)", positive_seconds)
    add_results(parser, "json")


def roadef_arguments(parser: Parser) -> None:
    """The instances are those of ROADEF/EURO 2012: choose one with --instance and --initial, or --all of a folder.
    The best assignment found is checked and written to --output, in the format of --initial, also after Ctrl-C.
    --seconds includes reading and writing, and the result depends on the speed of the machine; with
    --iterations the same seed gives the same result. The gap is 100 x (cost - best known cost) / initial cost.
    """
    parser.value("--instance", "FILE", "instance to solve, a model_*.txt of the challenge")
    parser.value("--initial", "FILE", "initial assignment of the instance: a machine number for each process")
    parser.switch("--all", "solve every instance in --data")
    parser.switch(
        "--scaling", "measure one change on synthetic instances: 1,000 processes on 100 machines, 50,000 on 5,000"
    )
    add_challenge(parser)


def add_challenge(parser: Parser) -> None:
    """Add the flags that `bench roadef` and `reproduce roadef` share."""
    parser.value("--data", "DIR", "folder with instances (default $SWARMLAB_DATA/roadef)")
    parser.value("--output", "FILE", "write the new assignment to this file; for several instances a folder")
    parser.value("--seconds", "SECONDS", "time for each instance (default 300)", positive_seconds)
    parser.value("--iterations", "N", "number of changes to try for each instance, instead of --seconds", count)
    parser.value("--seed", "N", "seed of all random choices (default 0)", count)
    parser.value(
        "--jobs",
        "N",
        "number of processes. With several instances, each solves one; otherwise each uses another seed, and the "
        "best result counts (default: 2 seeds, 1 with --iterations)",
        positive,
    )
    parser.switch("-q, --quiet", "show no progress")
    # --output is the file here, as the challenge has it.
    add_output(parser, flag="--format", dest="format")


def shadow_arguments(parser: Parser) -> None:
    """A manager places one new service after another, in turn with and without shadow strategies.
    latency: time from the request until all tasks of the service have nodes.
    cpu_ms: processor time of the manager's process for each service. cpu_share: increase of cpu_ms.
    """
    parser.value("--nodes", "N", "number of nodes (default 1000)", positive)
    parser.value("--decisions", "N", "number of services in each measurement (default 300)", positive)
    parser.value("--tasks", "N", "number of tasks of each service (default 10)", positive)
    parser.value("--rounds", "N", "measurements with and without shadow strategies, in turn (default 4)", positive)
    parser.many("--shadow", "NAME,NAME", "shadow strategies (default binpack)")
    parser.value("--seed", "N", "seed of the node sizes (default 0)", count)
    add_output(parser, "json")


def verdicts_arguments(parser: Parser) -> None:
    """A strategy runs twice for each of --pairs seeds, with the same workload and different random choices.
    Comparisons are drawn from these runs. In some, both sides are equal: each difference found is a false
    alarm. In others, one metric of one side was made worse by --change: 'ab' should find it. Without
    --workload, the queue fcfs is also compared with easy under a light load, where few seeds show its loss,
    and spread with two plugins that move tasks: one lowers the overload, and one raises it.
    """
    parser.value("--strategy", "NAME|FILE:CLASS", "placement strategy (default spread)")
    parser.value("--cluster", "MACHINES", "machines, as for 'ab'")
    parser.value("--workload", "TRACE", "workload, as for 'ab'")
    parser.value("--seeds", "N", "number of seeds of each comparison (default 30)", seed_count)
    parser.value("--pairs", "N", "number of seeds to run (default: twice --seeds)", whole_number(1, 100_000))
    parser.value("--comparisons", "N", "number of comparisons of equal sides (default 200)", positive)
    parser.value("--change", "PERCENT", "change that makes a metric worse (default 5)", percentage)
    parser.value("--trials", "N", "number of comparisons with a worse metric, for each metric (default 100)", positive)
    parser.value("--jobs", "N", "number of processes (default: one for each processor)", positive)
    add_results(parser, "json")
