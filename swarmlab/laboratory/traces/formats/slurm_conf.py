"""Reads the nodes, partitions and settings of a Slurm site from its `slurm.conf`, or from `scontrol show`.

All that is no resource becomes a label of the machines, where any queue can read it.
"""

import json
import re
from collections.abc import Iterable, Iterator, Mapping, Sequence
from difflib import get_close_matches
from pathlib import Path

from swarmlab import api
from swarmlab.laboratory.traces.formats.detection import TraceReader
from swarmlab.laboratory.traces.formats.slurm_conf_text import OBJECTS, ConfRecord, expand_hosts, read_records
from swarmlab.laboratory.traces.nodes.machines import MAX_MACHINES, SLURM_SITE
from swarmlab.laboratory.traces.notes import (
    NoteCode,
)
from swarmlab.laboratory.traces.trace import SkippedRows, Trace, TraceMachine, join_names, machine_trace

#: Labels with lists that commas separate.
PARTITIONS, FEATURES, GPU_KINDS = "slurm.partitions", "slurm.features", "model"
WEIGHT = "slurm.weight"
#: {key of `scontrol` or of an old version: key of slurm.conf}
_SYNONYMS = {
    "procs": "cpus",
    "cputot": "cpus",
    "feature": "features",
    "availablefeatures": "features",
    "shared": "oversubscribe",
}
_SIGN = re.compile(
    r"^[ \t]*((NodeName|PartitionName|ClusterName|SlurmctldHost|ControlMachine|SelectType)[ \t]*=|Include \S+\.conf)",
    re.IGNORECASE | re.MULTILINE,
)
_SIZES = {"cpus", "boards", "sockets", "socketsperboard", "corespersocket", "threadspercore"}
#: Keys that only a node has.
_NODE_KEYS = _SIZES | {"procs", "realmemory", "gres", "nodename", "nodeaddr", "nodehostname"}
_OUT_OF_SERVICE = re.compile(r"(?<![A-Z_])(DOWN|DRAIN|FAIL)", re.IGNORECASE)


def _to_keys(names: str) -> frozenset[str]:
    return frozenset(names.lower().split())


# The keys of `slurm.conf`, in lower case: those that can affect scheduling, and those that may be misspelt.
#: Settings that can affect scheduling. The others, among them passwords, are dropped.
SCHEDULING = _to_keys(
    """AccountingStorageEnforce BurstBufferType CompleteWait Epilog EpilogSlurmctld FairShareDampeningFactor
    FederationParameters JobSubmitPlugins Licenses MCSPlugin NodeFeaturesPlugins OverTimeLimit PreemptExemptTime
    PreemptMode PreemptParameters PreemptType PriorityCalcPeriod PriorityDecayHalfLife PriorityFavorSmall PriorityFlags
    PriorityMaxAge PriorityParameters PrioritySiteFactorParameters PrioritySiteFactorPlugin PriorityType
    PriorityUsageResetPeriod PriorityWeightAge PriorityWeightAssoc PriorityWeightFairshare PriorityWeightJobSize
    PriorityWeightPartition PriorityWeightQOS PriorityWeightTRES Prolog PrologSlurmctld SchedulerParameters
    SchedulerType SelectType SelectTypeParameters SuspendTime TopologyParam TopologyPlugin"""
)
#: Other settings, whose names are like one of those.
_SIMILAR = _to_keys("PrEpParameters SuspendTimeout")
#: {first key of a line: its further keys}
_OF_OBJECTS = {
    "nodename": _to_keys(
        """BcastAddr Boards CoreSpecCount CoresPerSocket CpuBind CPUs CpuSpecList Feature Features Gres MemSpecLimit
        NodeAddr NodeHostname Port Procs RealMemory Reason Sockets SocketsPerBoard State ThreadsPerCore TmpDisk
        Weight"""
    ),
    "partitionname": _to_keys(
        """AllocNodes AllowAccounts AllowGroups AllowQos Alternate CpuBind Default DefaultTime DefCpuPerGPU DefMemPerCPU
        DefMemPerGPU DefMemPerNode DenyAccounts DenyQos DisableRootJobs ExclusiveTopo ExclusiveUser GraceTime Hidden LLN
        MaxCPUsPerNode MaxCPUsPerSocket MaxMemPerCPU MaxMemPerNode MaxNodes MaxTime MinNodes Nodes OverSubscribe
        OverTimeLimit PreemptMode Priority PriorityJobFactor PriorityTier QOS ReqResv ResumeTimeout RootOnly
        SelectTypeParameters Shared State SuspendTime SuspendTimeout TRESBillingWeights Exclusive"""
    ),
    "nodeset": _to_keys("Feature Nodes"),
    "downnodes": _to_keys("Reason State"),
}
#: Begins like a setting of scheduling, or is an item of SchedulerParameters outside of that list.
_SUSPECT = re.compile(r"(priority|preempt|select|topology|bf_|sched_).*|.*_depth")


def list_unknown_keys(records: Iterable[ConfRecord]) -> Iterator[str]:
    """Yield the keys that are misspelled, misplaced or of a later Slurm. Only the last is valid, but all look alike."""
    settings: dict[str, None] = {}
    for record in records:
        if record.kind not in OBJECTS:
            settings |= dict.fromkeys(record.values)
        elif (known := _OF_OBJECTS.get(record.kind)) and not record.is_shown:
            yield from (key for key in list(record.values)[1:] if key not in known)
    # A key of an object stands alone if the line before it lacks its backslash.
    misplaced = _OF_OBJECTS["nodename"] | _to_keys("Default MaxTime Nodes OverSubscribe QOS TRESBillingWeights")
    for key in (key for key in settings if key not in SCHEDULING and key not in _SIMILAR):
        if key in misplaced or _SUSPECT.fullmatch(key) or get_close_matches(key, [*SCHEDULING, *OBJECTS], 1, 0.89):
            yield key


def _refuse_nameless_nodes(records: Iterable[ConfRecord]) -> None:
    """Raise InvalidSpec for a line about a node that does not begin with its name, since that node would be lost."""
    for record in (record for record in records if record.kind not in OBJECTS):
        if not _NODE_KEYS.isdisjoint(record.values) or get_close_matches(record.kind, ["nodename"], 1, 0.8):
            raise api.InvalidSpec(
                f"{record.where}: a line about a node begins with {record.kind}=, "
                "wanted: NodeName=, or a backslash at the end of the line before it"
            )


def read_site(path: Path) -> Trace:
    """Return the machines of a site. Raises NotFound and InvalidSpec."""
    records, remarks = read_records(path), SkippedRows()
    _refuse_nameless_nodes(records)
    nodes = _read_objects(records, "nodename")
    if not nodes:
        raise api.InvalidSpec(
            f"{path}: no NodeName, wanted: a slurm.conf with nodes, "
            "or the output of `scontrol show config`, `nodes` and `partitions` in one file"
        )

    def note(what: str, names: Iterable[str], code: NoteCode = NoteCode.INPUT) -> None:
        if listed := list(names):
            remarks.note(f"{path}: {what}: {len(listed):,} ({join_names(listed)})", code)

    unknown_keys = dict.fromkeys(list_unknown_keys(records))
    note("keys that are misspelled, misplaced or not modeled", unknown_keys, NoteCode.UNMODELED_INPUT)
    settings = {key: value for one in records if one.kind not in OBJECTS for key, value in one.values.items()}
    if not any(node.is_shown for node in nodes.values()):
        advice = "`scontrol show nodes` has the real ones"
        if settings.get("fastschedule") == "0":
            remarks.note(f"{path}: with FastSchedule=0, nodes may have other sizes than in this file; {advice}")
        if "maxnodecount" in settings:
            remarks.note(f"{path}: with MaxNodeCount, the site may have more nodes than this file; {advice}")
    partitions = _read_objects(records, "partitionname")
    memberships = _find_memberships(records, nodes, partitions)
    undescribed = sorted({name for names in memberships.values() for name in names} - set(partitions))
    note("partitions without a PartitionName, which get Slurm's defaults", undescribed)
    down = _find_down(records, nodes)
    note("nodes left out, since their State is DOWN, DRAIN, FAIL or FUTURE", filter(down.__contains__, nodes))
    nodes = {name: node for name, node in nodes.items() if name not in down}
    if partitions or undescribed:
        note("nodes left out, since they are in no partition", (name for name in nodes if not memberships[name]))
        nodes = {name: node for name, node in nodes.items() if memberships[name]}
    if not nodes:
        raise api.InvalidSpec("; ".join([f"{path}: no node can run jobs", *remarks.about()["notes"]]))
    note(
        "nodes that were out of service at the export, and run jobs here",
        (name for name, node in nodes.items() if _OUT_OF_SERVICE.search(node.values.get("state", ""))),
    )
    unsized = (name for name, node in nodes.items() if _SIZES.isdisjoint(node.values))
    note("nodes without CPUs, sockets or cores, which get one CPU", unsized)
    others = {item[0] for node in nodes.values() for item in _split_gres(node)} - {"gpu"}
    note("kinds of Gres that are not modeled", sorted(others), NoteCode.UNMODELED_INPUT)
    values = {name: dict[str, str]() for name in undescribed} | {name: one.values for name, one in partitions.items()}
    site = _describe_site(settings, values, sorted({*unknown_keys, *others}))
    machines = [_to_machine(name, node, memberships[name], site) for name, node in nodes.items()]
    mixed = (machine.name for machine in machines if "," in machine.labels.get(GPU_KINDS, ""))
    note("nodes with several kinds of GPUs, on which a job may get any of them", mixed)
    return machine_trace(path.stem, "slurm-conf", path, machines, remarks)


def _describe_site(
    settings: Mapping[str, str], partitions: Mapping[str, Mapping[str, str]], unmodelled: Sequence[str]
) -> str:
    """Return the value of the label `SLURM_SITE`."""
    return json.dumps(
        {
            "settings": {key: value for key, value in settings.items() if value and key in SCHEDULING},
            "partitions": {
                name: {key: value for key, value in values.items() if value and key not in ("partitionname", "nodes")}
                for name, values in partitions.items()
            },
            **({"unmodelled": unmodelled} if unmodelled else {}),
        }
    )


def _read_objects(records: Sequence[ConfRecord], kind: str) -> dict[str, ConfRecord]:
    """Return {name: record} of the nodes or partitions, with the values of the lines DEFAULT before them."""
    objects: dict[str, ConfRecord] = {}
    defaults: dict[str, str] = {}
    for record in (record for record in records if record.kind == kind):
        values = defaults | {_SYNONYMS.get(key, key): value for key, value in record.values.items()}
        if values[kind].upper() == "DEFAULT":
            defaults = values
            continue
        for name in _expand(record, kind) if kind == "nodename" else [values[kind]]:
            if name in objects:
                raise api.InvalidSpec(f"{record.where}: {name} is defined twice, first in {objects[name].where}")
            objects[name] = ConfRecord(record.where, values)
        if len(objects) > MAX_MACHINES:
            raise api.InvalidSpec(f"{record.where}: {len(objects):,} names, wanted: at most {MAX_MACHINES:,}")
    return objects


def _find_memberships(
    records: Sequence[ConfRecord], nodes: Mapping[str, ConfRecord], partitions: Mapping[str, ConfRecord]
) -> dict[str, list[str]]:
    """Return {node: its partitions}."""
    if not partitions:
        return {name: _split(node, "partitions") for name, node in nodes.items()}
    sets = {"ALL": list(nodes)}

    def list_members(record: ConfRecord) -> list[str]:
        names = ("ALL" if name.upper() == "ALL" else name for name in _expand(record, "nodes"))
        members = list(dict.fromkeys(member for name in names for member in sets.get(name, [name])))
        if unknown := [member for member in members if member not in nodes]:
            raise api.InvalidSpec(f"{record.where}: Nodes has {unknown[0]}, wanted: names of NodeName or NodeSet")
        return members

    for name, record in _read_objects(records, "nodeset").items():
        feature = record.values.get("features")
        sets[name] = list_members(record) + [node for node in nodes if feature in _split(nodes[node], "features")]
    memberships: dict[str, list[str]] = {name: [] for name in nodes}
    for name, record in partitions.items():
        for member in list_members(record):
            memberships[member].append(name)
    return memberships


def _find_down(records: Sequence[ConfRecord], nodes: Mapping[str, ConfRecord]) -> set[str]:
    """Return the nodes that are configured to run nothing. A state that `scontrol` shows is that of one instant."""
    states = {name: node.values.get("state", "") for name, node in nodes.items()}
    for record in (record for record in records if record.kind == "downnodes"):
        states |= dict.fromkeys(_expand(record, "downnodes"), record.values.get("state", "DOWN"))
    return {
        name
        for name, node in nodes.items()
        if "FUTURE" in states[name].upper() or (not node.is_shown and _OUT_OF_SERVICE.search(states[name]))
    }


def _to_machine(name: str, node: ConfRecord, partitions: Sequence[str], site: str) -> TraceMachine:
    def number(key: str, default: int) -> int:
        text = node.values.get(key) or str(default)
        if not re.fullmatch("[0-9]{1,10}", text):
            raise api.InvalidSpec(f"{node.where}: {key} is {text!r}, wanted: a whole number of at most 10 digits")
        return int(text)

    # In slurm.conf, Sockets are those of one board. `scontrol` shows those of all.
    boards = 1 if node.is_shown else number("boards", 1)
    cores = boards * number("sockets", number("socketsperboard", 1)) * number("corespersocket", 1)
    threads = number("threadspercore", 1)
    cpus = number("cpus", cores * threads)
    reserved_cores = number("corespeccount", 0)
    if not reserved_cores and (listed := node.values.get("cpuspeclist")):
        if not re.fullmatch("[-,0-9]+", listed):
            raise api.InvalidSpec(f"{node.where}: cpuspeclist is {listed[:80]!r}, wanted: numbers such as 0-1,8")
        # A listed thread reserves its whole core.
        ids = _expand(ConfRecord(node.where, {"cpuspeclist": f"[{listed}]"}), "cpuspeclist")
        reserved_cores = len({int(one) // max(threads, 1) for one in ids})
    cpus -= reserved_cores * (1 if cpus == cores else threads)
    cpus, megabytes = number("cpuefctv", max(cpus, 0)), number("realmemory", 1) - number("memspeclimit", 0)
    if not 0 < cpus < 1 << 16 or megabytes < 0:
        raise api.InvalidSpec(
            f"{node.where}: {cpus} CPUs and {megabytes} MB for jobs, wanted: 1 to 65535 CPUs, and 0 MB or more"
        )
    gpus, kinds = 0, []
    for resource, *rest in _split_gres(node):
        if resource == "gpu":
            gpus += int(rest.pop()) if rest and re.fullmatch("[0-9]{1,6}", rest[-1]) else 1
            if rest and not re.fullmatch(r"(?!no_consume|\d{7})\w[\w.+-]*", ":".join(rest)):
                raise api.InvalidSpec(
                    f"{node.where}: gres is {node.values['gres'][:80]!r}, wanted: GPUs such as gpu:4 or gpu:a100:4"
                )
            kinds += rest
    labels = {
        SLURM_SITE: site,
        PARTITIONS: ",".join(partitions),
        FEATURES: node.values.get("features", ""),
        GPU_KINDS: ",".join(dict.fromkeys(kinds)),
        WEIGHT: str(number("weight", 1)),
    }
    resources = api.Resources(cpus * 10**9, megabytes << 20, (api.generic_amount("gpu", gpus),) if gpus else ())
    return TraceMachine(name=name, resources=resources, labels={key: value for key, value in labels.items() if value})


def _split_gres(node: ConfRecord) -> list[list[str]]:
    """Split `gpu:a100:4(S:0,1),mps:400` into names, kinds and numbers."""
    return [
        item.split(":") for item in re.sub(r"\([^()]*\)", "", node.values.get("gres", "").lower()).split(",") if item
    ]


def _split(record: ConfRecord, key: str) -> list[str]:
    return list(filter(None, record.values.get(key, "").split(",")))


def _expand(record: ConfRecord, key: str) -> list[str]:
    try:
        return expand_hosts(record.values.get(key, ""))
    except ValueError as error:
        raise api.InvalidSpec(f"{record.where}: {key} is {record.values[key][:80]!r}, wanted: {error}") from error


READERS = {
    "slurm-conf": TraceReader(
        "Nodes, partitions and settings of Slurm: a slurm.conf, or the output of `scontrol show`",
        lambda path, *_: read_site(path),
        file=lambda start: _SIGN.search(start) is not None,
    )
}
