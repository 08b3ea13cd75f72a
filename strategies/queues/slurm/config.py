"""The settings and partitions of a site, from the labels of its nodes and from the options."""

import json
import re
from collections.abc import Iterator, Mapping
from typing import Any

import numpy as np

from swarmlab.plugin import Ints, InvalidSpec, NodeTable, natural_sort_key

from .values import MODELLED_TRES, parse_count, parse_list, parse_time, parse_tres

#: The default of the options. It means: use the site's own setting.
OF_SITE = "site"
FACTORS = ("Age", "Assoc", "Fairshare", "JobSize", "Partition", "QOS")
#: {modeled setting of slurm.conf: its default}
SETTINGS = {
    "AccountingStorageEnforce": "",
    "FairShareDampeningFactor": "1",
    "PriorityCalcPeriod": "5",
    "PriorityDecayHalfLife": "7-0",
    "PriorityFavorSmall": "no",
    "PriorityFlags": "",
    "PriorityMaxAge": "7-0",
    "PriorityType": "priority/multifactor",
    "PriorityUsageResetPeriod": "none",
    **{f"PriorityWeight{factor}": "0" for factor in FACTORS},
    "PriorityWeightTRES": "",
    "SchedulerParameters": "",
    "SchedulerType": "sched/backfill",
}
#: {modeled item of SchedulerParameters: (default, minimum)}
PARAMETERS = {
    "assoc_limit_stop": (0, 0),
    "batch_sched_delay": (3, 0),
    "bf_interval": (30, -1),
    "bf_job_part_count_reserve": (0, 0),
    "bf_max_job_array_resv": (20, 0),
    **{f"bf_max_job_{name}": (0, 0) for name in ("assoc", "part", "start", "user", "user_part")},
    "bf_max_job_test": (500, 1),
    "bf_min_age_reserve": (0, 0),
    "bf_min_prio_reserve": (0, 0),
    "bf_node_space_size": (0, 0),  # 0: use bf_max_job_test.
    "bf_resolution": (60, 1),
    "bf_window": (1440, 1),
    "default_queue_depth": (100, 0),
    "pack_serial_at_end": (0, 0),
    "partition_job_depth": (0, 0),
    "sched_interval": (60, -1),
    "sched_max_job_start": (0, 0),
    "sched_min_interval": (2, 0),
}
_OLD_NAMES = {"max_job_bf": "bf_max_job_test"}
_FLAGS = re.compile(
    "accrue_always|calculate_running|depth_oblivious|(no_)?fair_tree|incr_only|max_tres(_gres)?"
    "|no_normal_(all|assoc|part|qos|tres)|small_relative_to_time"
)
_SELECT_PARAMETERS = re.compile("cr_(cpu|core)(_memory)?|cr_lln|none")
#: Settings of the cluster or of a partition that are not modeled.
_NOT_MODELLED = (
    *("BurstBufferType", "CompleteWait", "Epilog", "EpilogSlurmctld", "Exclusive", "ExclusiveTopo", "ExclusiveUser"),
    *("FederationParameters", "JobSubmitPlugins", "Licenses", "MaxCPUsPerSocket", "MCSPlugin", "NodeFeaturesPlugins"),
    *("OverSubscribe", "OverTimeLimit", "PreemptMode", "PreemptType", "PriorityParameters", "PrioritySiteFactorPlugin"),
    *("Prolog", "PrologSlurmctld", "ReqResv", "State", "SuspendTime", "TopologyParam", "TopologyPlugin"),
)
#: Values of unmodeled settings that need no warning: they have no effect, or are applied when slurm.conf is read.
_HARMLESS = re.compile(
    r"|no|off|up|exclusive|node|(\w+/)?(none|default|flat)|0( \w+)?|-1|infinite|unlimited", re.IGNORECASE
)


class SlurmPartition:
    """A partition. `nodes` are indexes into `turn.nodes`, by weight and then by name."""

    def __init__(self, name: str, values: Mapping[str, str], nodes: Ints, table: NodeTable) -> None:
        def count(key: str, default: str) -> int:
            text = values.get(key.lower(), default)
            return 0 if text.lower() in ("unlimited", "infinite") else parse_count(f"{key} of partition {name}", text)

        self.name, self.values, self.nodes = name, values, nodes
        #: Identifies the connected set of partitions that share nodes, directly or through other partitions. A job
        #: without a partition connects all of them.
        self.island = 0
        # Old Slurm versions have the single setting `Priority` for both the tier and the job factor.
        self.tier = count("PriorityTier", values.get("priority", "1"))
        self.job_factor = count("PriorityJobFactor", values.get("priority", "1"))
        #: For these limits, 0 means no limit.
        self.max_cpus_per_node, self.max_nodes = count("MaxCPUsPerNode", "0"), count("MaxNodes", "0")
        self.max_time = parse_time(f"MaxTime of partition {name}", values.get("maxtime", ""))
        self.min_nodes = count("MinNodes", "0")
        #: {setting such as AllowQos: the names that it lists}. An Allow list disables the matching Deny list.
        self.access: dict[str, set[str]] = {}
        for names in (("AllowAccounts", "DenyAccounts"), ("AllowQos", "DenyQos")):
            for key in names:
                if listed := set(parse_list(values.get(key.lower(), ""))) - {"all"}:
                    self.access[key] = listed
                    break
        self.qos = values.get("qos", "").lower()
        self.is_least_loaded_first = values.get("lln", "").lower() == "yes"
        weights = values.get("tresbillingweights", "")
        self.billing = parse_tres(f"TRESBillingWeights of partition {name}", weights, is_weight=True)
        gpus = table.generic_total("gpu")[nodes]
        #: {resource: its amount on each node of the partition}, in CPUs, MiB and GPUs.
        self.sizes = {"cpu": table.cpu_total[nodes] / 10**9, "mem": table.memory_total[nodes] / 2**20, "gres/gpu": gpus}
        self.tres = {"node": float(len(nodes)), **{name: float(each.sum()) for name, each in self.sizes.items()}}
        for kinds, number in zip(table.label("node.labels.model")[nodes], gpus.tolist(), strict=True):
            for kind in parse_list(kinds):
                self.tres[f"gres/gpu:{kind}"] = self.tres.get(f"gres/gpu:{kind}", 0) + number


class SlurmConfig:
    """The Slurm settings and partitions of a run. Raises InvalidSpec if one is invalid."""

    def __init__(self, table: NodeTable, options: Mapping[str, Any]) -> None:
        described = table[0].labels.get("slurm.site")
        site = json.loads(described) if described else {"settings": {}, "partitions": {}}
        given = {name: options[f"slurm.{name}"] for name in (*SETTINGS, *PARAMETERS)}
        overrides = {name: value for name, value in given.items() if value != OF_SITE}
        _check_overrides(overrides, site["settings"])
        self._settings: dict[str, str] = site["settings"] | {
            name.lower(): value for name, value in overrides.items() if name in SETTINGS
        }
        #: Whether the nodes come from a slurm.conf. If not, exclusive jobs share nodes like other jobs.
        self.is_site = bool(described)
        self._has_settings = bool(site["settings"])
        items = _parse_items(self.text("SchedulerParameters")) | overrides
        self.parameters = {
            name: parse_count(name, items.get(name, str(default)), least)
            for name, (default, least) in PARAMETERS.items()
        }
        self.flags = parse_list(self.text("PriorityFlags"))
        self.select_parameters = parse_list(self._settings.get("selecttypeparameters", ""))
        self.is_multifactor = self.choice("PriorityType", "priority/basic", "priority/multifactor") != "priority/basic"
        self.tres_weights = parse_tres("PriorityWeightTRES", self.text("PriorityWeightTRES"))
        self.weights = {factor: self.count(f"PriorityWeight{factor}") for factor in FACTORS}

        weights, names = table.label("node.labels.slurm.weight"), table.hostnames
        self.node_weights = np.array([int(weight or 1) for weight in weights])
        #: Each node's position when the nodes are sorted by name.
        self.node_places = np.argsort(np.argsort(list(map(natural_sort_key, names)), kind="stable"))
        order = np.lexsort((self.node_places, self.node_weights)).tolist()
        members: dict[str, list[int]] = {name: [] for name in site["partitions"]}
        for node, listed in zip(order, table.label("node.labels.slurm.partitions")[order], strict=True):
            for name in filter(members.__contains__, listed.split(",")):
                members[name].append(node)
        self.partitions = {
            name: SlurmPartition(name, values, np.array(members[name], np.int64), table)
            for name, values in site["partitions"].items()
        }
        self.cluster = SlurmPartition("", {}, np.array(order), table)
        defaults = [one for one in self.partitions.values() if one.values.get("default", "").lower() == "yes"]
        self.default_partition = defaults[-1] if defaults else self.cluster
        islands = np.arange(len(table))
        used = [partition for partition in self.partitions.values() if len(partition.nodes)]
        for partition in used:
            islands[np.isin(islands, islands[partition.nodes])] = islands[partition.nodes[0]]
        for partition in used:
            partition.island = int(islands[partition.nodes[0]])

    def text(self, name: str) -> str:
        """Return the value of a setting in `SETTINGS` as a string, or its default."""
        return self._settings.get(name.lower(), SETTINGS[name])

    def count(self, name: str, least: int = 0) -> int:
        """Return a setting that is a whole number."""
        return parse_count(name, self.text(name), least)

    def duration(self, name: str) -> int:
        """Return a setting that is a time, in nanoseconds."""
        return parse_time(name, self.text(name))

    def choice(self, name: str, *choices: str) -> str:
        """Return a setting in lower case. Raises InvalidSpec unless it is one of `choices`."""
        if self.text(name).lower() not in choices:
            raise InvalidSpec(f"{name} is {self.text(name)!r}, wanted: one of {', '.join(choices)}")
        return self.text(name).lower()

    def list_notes(self) -> Iterator[str]:
        """Yield notes for the user about settings that are assumed or have no effect."""
        if not self._has_settings:
            yield "The cluster has no settings of Slurm, so its defaults hold; --cluster takes a slurm.conf"
        if any(self.weights.values()) and not self.is_multifactor:
            yield "The weights of priorities have no effect, since PriorityType is priority/basic"
        elif any(self.weights.values()) and "prioritytype" not in self._settings:
            yield "PriorityType is not set, and is assumed to be priority/multifactor"

    def _group_partitions(self, setting: str) -> dict[str, str]:
        """Return {value of the setting: the name of the only partition with that value, or "N partitions"}."""
        groups: dict[str, list[str]] = {}
        for name, partition in self.partitions.items():
            groups.setdefault(partition.values.get(setting.lower(), ""), []).append(name)
        return {value: f"{len(names)} partitions" if names[1:] else names[0] for value, names in groups.items()}

    def list_unmodelled(self) -> Iterator[str]:
        """Yield the settings that affect scheduling and are not modeled."""
        for name in _NOT_MODELLED:
            if not _HARMLESS.fullmatch(value := self._settings.get(name.lower(), "")):
                yield f"{name}={value}"
            for own, partitions in self._group_partitions(name).items():
                if own != value and not _HARMLESS.fullmatch(own):
                    yield f"{name}={own} of {partitions}"
        for own, partitions in self._group_partitions("SelectTypeParameters").items():
            if not all(map(_SELECT_PARAMETERS.fullmatch, parse_list(own))):
                yield f"{own.upper()} of {partitions}"
        for name, value in _parse_items(self.text("SchedulerParameters")).items():
            if name not in PARAMETERS:
                yield name if value == "1" else f"{name}={value}"
        if self.parameters["assoc_limit_stop"]:
            yield "assoc_limit_stop during backfill"
        if self.tres_weights.get("billing"):
            yield "the weight of billing"
        yield from (f"PriorityFlags={flag.upper()}" for flag in self.flags if not _FLAGS.fullmatch(flag))
        yield from (name.upper() for name in self.select_parameters if not _SELECT_PARAMETERS.fullmatch(name))
        weighted = {*self.tres_weights, *(name for partition in self.partitions.values() for name in partition.billing)}
        yield from (f"the weight of {name}" for name in sorted(weighted) if not MODELLED_TRES.fullmatch(name))


def _parse_items(text: str) -> dict[str, str]:
    return {_OLD_NAMES.get(name, name): value for name, value in parse_list(text).items()}


def _check_overrides(overrides: Mapping[str, str], settings: Mapping[str, str]) -> None:
    """Raise InvalidSpec if an option changes an unmodeled parameter or flag, since the run would show no effect."""
    for name, is_modelled in (("SchedulerParameters", PARAMETERS.get), ("PriorityFlags", _FLAGS.fullmatch)):
        of_site = parse_list(settings.get(name.lower(), ""))
        for item, value in _parse_items(overrides.get(name, "")).items():
            if not is_modelled(item) and of_site.get(item) != value:
                raise InvalidSpec(f"slurm.{name} sets {item}, which is not modeled")
