"""The table of input limits, from the constants that enforce them."""

from swarmlab_strategies.queues.slurm import accounting

from swarmlab import api
from swarmlab.api import validation, x509_checks, yaml_limits
from swarmlab.cli.laboratory.ab import sweeps
from swarmlab.cli.laboratory.bench import arguments as bench_arguments
from swarmlab.cli.laboratory.sim import arguments as sim_arguments
from swarmlab.cli.run import arguments as run_arguments
from swarmlab.control_plane.forecast import what_if
from swarmlab.control_plane.manager.controlapi import services
from swarmlab.control_plane.manager.dispatcher import assignments
from swarmlab.control_plane.node import replica
from swarmlab.edges.docker import registry
from swarmlab.edges.grpc import raft_transport, rate_limit, socket_server, sockets
from swarmlab.edges.tls.terminator import ConnectionLimits
from swarmlab.formats.compose import interpolation
from swarmlab.formats.kubernetes import resources
from swarmlab.formats.notation import ports
from swarmlab.laboratory.experiment.meters import scene_observer
from swarmlab.laboratory.experiment.runs import OWN_FILES
from swarmlab.laboratory.traces import jobs, trace
from swarmlab.laboratory.traces.files import text_files
from swarmlab.laboratory.traces.formats import pbs, slurm_conf_text
from swarmlab.laboratory.traces.generation import generators, usage_generator
from swarmlab.laboratory.traces.nodes import machines
from swarmlab.laboratory.traces.steps import job_groups, transforms
from swarmlab.laboratory.traces.tables import tables
from swarmlab.own_cluster.docker_api import server as docker_server
from swarmlab.plugin_host import hook_calls
from swarmlab.plugin_host.calls.circuit_breaker import FaultPolicy
from swarmlab.plugin_host.hooks import measure_names
from swarmlab.plugin_host.processes import process_connection
from swarmlab.scheduling.rebalancer import pauses
from swarmlab.sim.scenarios import scenario_loader
from tables.markdown import table

#: Limits that have no constant in the source. tests/docs/test_reference.py compares them with the checks.
SEEDS, SCENARIO_MANAGERS, ROW_COUNT = 5000, 7, 1_000_000

_YEAR = 365 * 24 * api.HOUR
#: (input, limit, remedy)
_Row = tuple[str, str, str]


def inputs() -> str:
    """Return one table with all limits."""
    return table(("input", "limit", "beyond it"), [*_workloads(), *_files(), *_experiments(), *_plugins(), *_cluster()])


def _workloads() -> list[_Row]:
    return [
        ("tasks of a generator, table, stack or manifest", f"{generators.MAX_TASKS:,}", "sample a log with `?thin=`"),
        ("tasks after `inflate` or `+`", f"{generators.MAX_TASKS:,}", "add `thin` or `slice` before it"),
        ("services of a generator", f"{generators.MAX_SERVICES:,}", ""),
        ("dependencies from `workflows`", f"{job_groups.MAX_DEPENDENCIES:,}", "lower `needs`"),
        ("machines of `--cluster`", f"{machines.MAX_MACHINES:,}", ""),
        ("time in a trace", f"{trace.LONGEST // _YEAR} years", "check the column's unit"),
        ("`count` of one row", f"{ROW_COUNT:,}", "use several rows"),
        ("a job's `node_count`", f"{jobs.MAX_JOB_TASKS:,}", ""),
        ("outages from `failures`", f"{transforms._MAX_FAILURES:,}", "raise `mtbf`"),
        ("samples from `usage`", f"{usage_generator.MAX_ROWS:,}", "raise `every`"),
        ("nodes of a scenario", f"{scenario_loader._MAX_NODES:,}", "simulate a workload"),
        ("`until` of a scenario", f"{scenario_loader._MAX_DAYS} days", "simulate a workload"),
        ("heartbeats of all nodes in a scenario", f"{scenario_loader._MAX_HEARTBEATS:,}", "raise `heartbeat`"),
        ("`times` of an event, `clients` of a load", f"{scenario_loader._MAX_REPEATS:,}", ""),
        ("managers of a scenario", f"{SCENARIO_MANAGERS}", ""),
    ]


def _files() -> list[_Row]:
    unpacked = f"{text_files.MAX_UNPACKED_BYTES // 10**6} MB, or {text_files.MAX_EXPANSION} times its size if larger"
    return [
        ("decompressed trace", unpacked, "unpack it first"),
        ("table cell", _size(tables.MAX_CELL), ""),
        ("YAML nesting", f"{yaml_limits.MAX_DEPTH} levels", ""),
        ("values that YAML aliases repeat", f"{yaml_limits.MAX_REPEATED:,}", ""),
        ("nested Compose variables", f"{interpolation._MAX_DEPTH} levels", ""),
        ("includes of a `slurm.conf`", f"{slurm_conf_text.MAX_INCLUDES:,}", ""),
        ("nested Slurm accounts", f"{accounting.MAX_LEVELS} levels", ""),
        ("distinct attributes in a PBS log", f"{pbs._MAX_ATTRIBUTES}", ""),
        ("GPUs of one kind per Kubernetes node", f"{resources.MAX_GPUS:,}", "further ones are ignored"),
    ]


def _experiments() -> list[_Row]:
    animation = f"{scene_observer.MAX_NODES:,} nodes, {scene_observer.MAX_CHANGES:,} task changes"
    return [
        ("`ab --seeds`, `--windows`", f"{SEEDS:,}", ""),
        ("candidates times workloads of `ab`, with `--sweep`", f"{sweeps.MAX_COMBINATIONS:,}", "split the sweep"),
        ("`sim soak --seeds`", f"{sim_arguments.MAX_SOAK_SEEDS:,}", ""),
        ("nodes or services of `bench`", f"{bench_arguments.MAX_NODES:,}", ""),
        ("tasks of `bench`", f"{bench_arguments.MAX_TASKS:,}", ""),
        ("playback of a run", animation, "later changes are not played; choose a period with `slice`"),
    ]


def _plugins() -> list[_Row]:
    live, duration = FaultPolicy(), api.format_duration
    memory = _size(OWN_FILES.memory) if OWN_FILES.memory else "half of the machine's"
    return [
        ("plugin call in a simulation", duration(OWN_FILES.decision), "raise `--decision-timeout`"),
        (
            "[plugin call in a live cluster](plugin-api.md#exceptions-and-timeouts)",
            f"{duration(live.hook)}, or {duration(live.decision)} for a plan",
            "raise `--hook-timeout`, or the strategy's `deadline_seconds`",
        ),
        ("plugin memory, on Linux", memory, "in a simulation, set `--memory-limit`"),
        ("result of a plugin call", _size(process_connection.MAX_MESSAGE_BYTES), ""),
        ("custom metrics per plugin", f"{measure_names.MAX_MEASURES}", ""),
        ("distinct notes of a queue", f"{hook_calls.MAX_NOTES}", ""),
    ]


def _cluster() -> list[_Row]:
    connections = ConnectionLimits()
    replicas = f"{services.MAX_TASKS:,}, or {services.MAX_TASKS_PER_NODE:,} per node if larger"
    registrations = f"{assignments.RATE_LIMIT} in {api.format_duration(assignments.RATE_PERIOD)}"
    return [
        ("local cluster", f"{run_arguments.MAX_WORKERS:,} workers, {run_arguments.MAX_MANAGERS} managers", ""),
        ("replicas of a service", replicas, ""),
        ("placement preferences of a service", f"{api.MAX_PREFERENCES}", "of a stored service, the rest is ignored"),
        ("service name", f"{validation.SERVICE_NAME_LENGTH} characters", ""),
        ("secret or config name", f"{validation.PAYLOAD_NAME_LENGTH} characters", ""),
        ("secret", f"under {_size(validation.SECRET_SIZE)}", "use a volume"),
        ("config", f"under {_size(validation.CONFIG_SIZE)}", "use a volume"),
        ("range in `--publish`", f"{ports._RANGE_LIMIT:,} ports", "repeat the flag"),
        ("nodes that a forecast adds", f"{what_if.MAX_NODES:,}", ""),
        ("holders of a rebalancer pause", f"{pauses.MAX_HOLDERS}", "run `rebalance resume`"),
        ("socket path", f"{sockets.MAX_PATH_BYTES} bytes", "pass a shorter `--socket`"),
        ("gRPC or Docker API request", _size(socket_server.MAX_REQUEST_BYTES), ""),
        ("Docker API header", _size(docker_server.MAX_LINE_BYTES), ""),
        ("Raft entry", _size(replica.MAX_ENTRY_BYTES), ""),
        ("Raft snapshot", _size(raft_transport.MAX_SNAPSHOT_BYTES), ""),
        ("image manifest from a registry", _size(registry._MAX_BYTES), ""),
        ("certificate bundle or request", _size(x509_checks.MAX_PEM_BYTES), ""),
        ("RSA key", f"{x509_checks.MIN_RSA_BITS} to {x509_checks.MAX_RSA_BITS} bits", ""),
        ("connections to a manager", f"{connections.connections:,}; {connections.per_address:,} per address", ""),
        ("failed joins per address", f"{rate_limit.BURST}, then {rate_limit.PER_SECOND:g} per second", ""),
        ("registrations of a node", registrations, ""),
    ]


def _size(size: int) -> str:
    """Return a size in the largest binary unit that it reaches."""
    power = (size.bit_length() - 1) // 10
    return f"{size / 1024**power:,g} {('bytes', 'KiB', 'MiB', 'GiB')[power]}"
