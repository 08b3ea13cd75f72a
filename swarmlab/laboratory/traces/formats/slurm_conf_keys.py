"""The keys of `slurm.conf`, in lower case: those that can affect scheduling, and those that may be misspelt."""

import re
from collections.abc import Iterable, Iterator
from difflib import get_close_matches

from swarmlab.laboratory.traces.formats.slurm_conf_text import OBJECTS, ConfRecord


def _to_keys(names: str) -> frozenset[str]:
    return frozenset(names.lower().split())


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
