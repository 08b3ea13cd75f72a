"""Flags of the benchmarks."""

from swarmlab.cli.parser import Parser, add_output, add_results, output_path, seed_count
from swarmlab.cli.run.arguments import EXECUTORS, MAX_MANAGERS, MAX_WORKERS
from swarmlab.formats.notation.numbers import count, percentage, positive, positive_seconds, whole_number

#: Limits of a benchmark. That of nodes also applies to services.
MAX_NODES, MAX_TASKS = 1_000_000, 20_000_000
_node_count, _task_count = whole_number(1, MAX_NODES), whole_number(1, MAX_TASKS)


def _add_synthetic_cluster(parser: Parser, services: int) -> None:
    """Add the flags of benchmarks on a synthetic cluster. `services`: default of --services."""
    parser.value("--nodes", "N", "number of nodes (default 1000)", _node_count)
    parser.value("--tasks", "N", "number of tasks (default 10000)", _task_count)
    parser.value("--services", "N", f"number of services that the tasks belong to (default {services})", _node_count)
    _add_seed_and_output(parser)


def _add_seed_and_output(parser: Parser) -> None:
    parser.value("--seed", "N", "random seed (default 0)", count)
    add_output(parser, "json")


def scheduler_arguments(parser: Parser) -> None:
    _add_synthetic_cluster(parser, services=1)
    parser.switch("--one-off", "create tasks without a service")
    parser.switch("--distinct", "with --one-off: make all tasks different, so that none are scheduled as a group")
    parser.switch("--all-hooks", "load a plugin that implements every hook")
    parser.switch(
        "--own-process",
        "run this plugin and code from files in the plugin process, as a live cluster does; "
        "seconds_total includes that process, and seconds_cpu does not",
    )
    parser.many("--plugin", "NAME|FILE", "plugin to load; may be repeated")
    parser.value("--strategy", "NAME|FILE:CLASS", "strategy that places the tasks (default spread)")


def solving_arguments(parser: Parser) -> None:
    parser.value("--nodes", "N", "number of nodes (default 30)", _node_count)
    parser.value("--decisions", "N", "decisions in each measurement (default 1000)", positive)
    parser.value("--rounds", "N", "measurements with and without the solver, alternating (default 5)", positive)
    _add_seed_and_output(parser)


def rebalance_arguments(parser: Parser) -> None:
    _add_synthetic_cluster(parser, services=200)
    parser.value("--empty", "N", "number of nodes without tasks (default: a twentieth of the nodes)", _node_count)
    parser.value("--strategy", "NAME|FILE:CLASS", "rebalancing strategy (default rebalance)")


def scrape_arguments(parser: Parser) -> None:
    _add_synthetic_cluster(parser, services=200)
    parser.value(
        "--seconds",
        "SECONDS",
        "duration of each of the two measurements, with and without scrapes (default 30)",
        positive_seconds,
    )
    parser.value("--every", "SECONDS", "time between two scrapes (default 5)", positive_seconds)


def pages_arguments(parser: Parser) -> None:
    parser.value("--pages", "N", "number of open web UI tabs; 0 measures scheduling alone (default 20)", count)
    _add_synthetic_cluster(parser, services=200)
    parser.value("--seconds", "SECONDS", "duration of the measurement (default 30)", positive_seconds)


def decisions_arguments(parser: Parser) -> None:
    """A scheduler in a manager's process places one task at a time. Its latency is measured in alternating cases.

    cases:
      alone     without clients
      requests  while clients send requests to a published port
      docker    while Docker API clients follow the cluster's events, and a log of one line per second per service
    """
    _add_synthetic_cluster(parser, services=200)
    parser.value("--rate", "N", "requests per second (default 1000)", positive)
    parser.value("--logs", "N", "number of logs that are followed (default 50)", positive)
    parser.value("--rounds", "N", "number of measurements of each kind (default 20)", positive)
    parser.value("--seconds", "SECONDS", "duration of each measurement (default 3)", positive_seconds)
    parser.switch("-q, --quiet", "suppress progress output")


def start_arguments(parser: Parser) -> None:
    parser.value("--executor", EXECUTORS[1:], "task executor (default docker)")
    parser.value("--replicas", "N", "number of tasks (default 20)", _task_count)
    parser.value("--workers", "N", "number of workers (default 4)", whole_number(1, MAX_WORKERS))
    parser.value(
        "--rounds", "N", "measurements of the runtime alone and of the cluster, alternating (default 3)", positive
    )
    parser.value("--strategy", "NAME|FILE:CLASS", "strategy that places the tasks (default spread)")
    parser.value("--image", "IMAGE", "Docker image that contains `sleep` (default: one that swarmlab builds)")
    add_results(parser, "json")


def raft_arguments(parser: Parser) -> None:
    """Each manager is a local process, with fsync and TLS.

      proposals_per_second      small writes by clients in the leader's process; each waits until a quorum has it on
                                disk
      control_calls_per_second  the same writes through the Control API on the leader's socket

    With --kill-leader, clients write through all managers, with retries, while the leader receives SIGKILL. The
    benchmark measures the failover time, and counts lost acknowledged writes and restarted tasks.
    """
    parser.value("--managers", "N", "number of managers (default 3)", whole_number(1, MAX_MANAGERS))
    parser.value("--clients", "N", "number of clients (default 64)", positive)
    parser.value("--seconds", "SECONDS", "duration of each of the two measurements (default 10)", positive_seconds)
    parser.value("--tick", "MS", "length of a Raft tick in milliseconds (default 100)", positive)
    parser.switch("--kill-leader", "also kill the leader under load")
    parser.value("--kills", "N", "with --kill-leader: how often (default 1)", positive)
    parser.value("--workers", "N", "with --kill-leader: number of workers (default 4)", whole_number(1, MAX_WORKERS))
    parser.value("--tasks", "N", "with --kill-leader: number of running tasks (default 40)", _task_count)
    add_results(parser, "json")


def live_arguments(parser: Parser) -> None:
    """The manager is a local process, and the workers share a few others. Each worker has its own certificate, TLS
    connection, session and state directory. Tasks are simulated and take 0.3 s to start.

      seconds_to_running  time from creating the service until all tasks are RUNNING in the store
      cpu_seconds_idle    CPU time of the manager during the following --idle-seconds
    """
    parser.value("--workers", "N", "number of workers (default 100)", whole_number(1, MAX_WORKERS))
    parser.value("--tasks", "N", "number of tasks of all services together (default 1000)", _task_count)
    parser.value("--services", "N", "number of services that the tasks belong to (default 1)", _node_count)
    parser.value("--processes", "N", "number of processes that the workers share (default 2)", positive)
    parser.value("--idle-seconds", "SECONDS", "measure the idle manager for this time (default 5)", positive_seconds)
    add_results(parser, "json")


def requests_arguments(parser: Parser) -> None:
    """Tasks run as processes behind one published port. Clients in another process send requests during these events:

      rebalance  a node rejoins and receives its share of the tasks
      update     a start-first rolling update replaces all tasks
      drain      a node is drained
      loss       a node loses power, and its tasks lose their open connections

    longest_gap_ms is the longest time without a response to any client. published_per_second and bare_per_second are
    the peak throughput at the published port and at a task's own port. connections_published_per_second and
    connections_bare_per_second use a new connection for each request.

    With --hosts, three managers and three workers run in separate network namespaces, which needs root. Clients call
    them round-robin, with a new connection and a 5 s timeout for each request. The events are quiet, relays (each is
    killed), leader (killed), power (a worker is off for 25 s), partition (30 s), certificates (all are renewed),
    update, drain, rebalance, power-of-all and, with --earlier, upgrade (each daemon restarts with this version). The
    results are:

      direct                    the same requests sent straight to the tasks
      failures_open             failed requests that were in flight on the lost component
      failures_down             failed requests to a machine that was down
      failures                  all other failed requests
      seconds_until_all_answer  time until all other nodes respond
      clients                   request latency of a node alone, and with 50 clients that keep vanishing, 2,000 idle
                                clients, and 1,000 that wait for a task that does not accept
      datagrams                 with 3,000 new UDP clients per second: unanswered clients, and relay CPU time per client
      unused_ports_percent      CPU utilization of a relay with 1,000 unused UDP ports
      capacity                  requests per CPU second of the relays between two nodes, and of Envoy if it is in PATH
      streams                   100 downloads of 30 MB, one of 5 GB with a slow reader, a WebSocket, server-sent events
                                and a long poll
    """
    parser.switch("--hosts", "measure between machines")
    parser.value("--rate", "N", "requests per second (default 1000, with --hosts 500)", positive)
    parser.value("--seconds", "SECONDS", "duration of the measurement of each event (default 60)", positive_seconds)
    parser.value("--replicas", "N", "number of tasks that answer (default 8, with --hosts 6)", _task_count)
    parser.value("--workers", "N", "number of workers (default 4)", whole_number(1, MAX_WORKERS))
    parser.value("--events", "EVENT,...", "events to measure (default: all)")
    parser.value("--earlier", "PROGRAM", "swarmlab executable of the old version, for the upgrade event")
    add_results(parser, "json")


def overlay_arguments(parser: Parser) -> None:
    """Three hosts (network namespaces) each run a Docker Engine, the first dockerd in PATH. They form both a swarmlab
    cluster and a Docker Swarm. The benchmark needs root, busybox-static, nftables, iperf3, wrk and haproxy.

      traffic   a container calls one on another host over Docker's overlay with dnsrr (docker), swarmlab's with dnsrr
                (dnsrr), and swarmlab's virtual IP (vip)
      new-task  seconds from a new task's running state until it responds at its virtual IP on all nodes
      change    seconds from the managers' message about one task until a node's kernel is updated, with synthetic
                services

    Traffic results and their ratios to docker are medians over the rounds. gigabits_per_second uses one TCP stream,
    requests_per_second uses 32 HTTP keep-alive connections, and connections_per_second uses a new connection for each
    request.
    """
    parser.value("--cases", "CASE,...", "what to measure: traffic, new-task, change (default: all)")
    parser.value("--services", "N", "services in the case change, with ten tasks each (default 500)", _node_count)
    parser.value("--rounds", "N", "measurements of each kind (default 9)", positive)
    parser.value("--seconds", "N", "duration of each measurement of traffic, in whole seconds (default 3)", positive)
    add_results(parser, "json")


def kubernetes_arguments(parser: Parser) -> None:
    """Each measurement starts a new control plane on the loopback interface, without kubelets. Your kubeconfig is not
    read. The cases are:

      placing   all pods are pending when a scheduler starts; times include its startup
      attached  swarmlab watches a cluster in which all pods run, and each node updates its status every five minutes
      openb     pods from $SWARMLAB_DATA/openb arrive in random order until they request all GPUs; a fractional GPU
                counts as a whole one

    The schedulers are:

      kube-scheduler  its default profile, with 5,000 requests per second
      binding         swarmlab binds the pods
      hints           swarmlab suggests nodes, and kube-scheduler binds
      packing         kube-scheduler scores all nodes, fills GPUs first, and balances them with CPUs
    """
    parser.value(
        "--case", ("placing", "attached", "openb"), "what to measure: placing, attached, openb (default placing)"
    )
    parser.value(
        "--programs",
        "DIR",
        "directory with etcd, kube-apiserver and kube-scheduler (default $SWARMLAB_KUBERNETES_BIN, else found in PATH)",
    )
    parser.value("--nodes", "N", "number of nodes (default 1000; attached: 5000; openb: all)", _node_count)
    parser.value("--pods", "N", "number of pods (default 5000; attached: 50000)", _task_count)
    parser.value(
        "--workloads", "N", "number of Deployments that the pods belong to (default 50; attached: 500)", positive
    )
    parser.value("--rules", "RULE,...", "rules of the pods, in turn: plain, spread, anti-affinity (default: all)")
    parser.value(
        "--schedulers",
        "NAME,...",
        "schedulers to compare: kube-scheduler, binding, and hints or, for openb, packing (default: all)",
    )
    parser.value("--strategy", "NAME|FILE:CLASS", "strategy of swarmlab (default kube; openb: offers)")
    parser.value("--rounds", "N", "measurements of each kind; for openb, each has another order (default 1)", positive)
    parser.value("--seed", "N", "seed of the first order of openb (default 0)", count)
    parser.value("--idle-seconds", "SECONDS", "measure the idle process for this time (default 60)", positive_seconds)
    add_results(parser, "json")


def roadef_arguments(parser: Parser) -> None:
    """The instances are those of ROADEF/EURO 2012: choose one with --instance and --initial, or --all of a directory.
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
    parser.value("--data", "DIR", "directory with instances (default $SWARMLAB_DATA/roadef)")
    parser.value(
        "--output", "FILE", "write the new assignment to this file; for several instances a directory", output_path
    )
    parser.value("--seconds", "SECONDS", "time for each instance (default 300)", positive_seconds)
    parser.value("--iterations", "N", "number of changes to try for each instance, instead of --seconds", count)
    parser.value("--seed", "N", "random seed (default 0)", count)
    parser.value(
        "--jobs",
        "N",
        "number of processes. With several instances, each solves one; otherwise each uses another seed, and the "
        "best result counts (default: 2 seeds, 1 with --iterations)",
        positive,
    )
    parser.switch("-q, --quiet", "suppress progress output")
    # --output is the file here, as the challenge has it.
    add_output(parser, flag="--format", dest="format")


def shadow_arguments(parser: Parser) -> None:
    """A manager places one new service at a time, alternately with and without shadow strategies.

    results:
      latency    time from the request until all tasks of the service are assigned
      cpu_ms     CPU time of the manager's process per service
      cpu_share  relative increase in cpu_ms
    """
    parser.value("--nodes", "N", "number of nodes (default 1000)", _node_count)
    parser.value("--decisions", "N", "number of services in each measurement (default 300)", positive)
    parser.value("--tasks", "N", "number of tasks of each service (default 10)", _task_count)
    parser.value("--rounds", "N", "measurements with and without shadow strategies, alternating (default 4)", positive)
    parser.many("--shadow", "NAME,NAME", "shadow strategies (default binpack)")
    parser.value("--seed", "N", "seed of the node sizes (default 0)", count)
    add_output(parser, "json")


def verdicts_arguments(parser: Parser) -> None:
    """A strategy runs twice for each of --pairs seeds, with the same workload and different random choices. Tests are
    sampled from these runs. In A/A tests, any reported difference is a false positive. In the others, one metric of one
    arm is degraded by --change, which 'ab' should detect.

    Without --workload, the benchmark also compares the fcfs queue with easy under light load, where few seeds show its
    regression. And it compares spread with two plugins that move tasks: one lowers the overload, and one raises it.
    """
    parser.value("--strategy", "NAME|FILE:CLASS", "placement strategy (default spread)")
    parser.value("--cluster", "MACHINES", "machines, as for 'ab'")
    parser.value("--workload", "TRACE", "workload, as for 'ab'")
    parser.value("--seeds", "N", "number of seeds of each comparison (default 30)", seed_count)
    parser.value("--pairs", "N", "number of seeds to run (default: twice --seeds)", whole_number(1, 100_000))
    parser.value("--comparisons", "N", "number of A/A tests (default 200)", positive)
    parser.value("--change", "PERCENT", "size of the injected regression (default 5)", percentage)
    parser.value("--trials", "N", "number of A/B tests with an injected regression, per metric (default 100)", positive)
    parser.value("--jobs", "N", "number of parallel processes (default: one per CPU)", positive)
    add_results(parser, "json")
