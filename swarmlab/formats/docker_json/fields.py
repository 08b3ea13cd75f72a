"""Names and rules of the fields in Docker's JSON, where they differ from those of `swarmlab.api`.

`codec` derives the rest: `stop_grace_period` is `StopGracePeriod`, and an empty value is omitted.
"""

from collections.abc import Mapping, Set
from typing import Any

from swarmlab import api
from swarmlab.api.defaults import CLUSTER

#: Parts of names that are not capitalized like words.
ACRONYMS = {
    "ca": "CA",
    "cas": "CAs",
    "cpus": "CPUs",
    "csi": "CSI",
    "dns": "DNS",
    "gid": "GID",
    "id": "ID",
    "ip": "IP",
    "ipam": "IPAM",
    "ipv4": "IPv4",
    "ipv6": "IPv6",
    "os": "OS",
    "pid": "PID",
    "tls": "TLS",
    "tty": "TTY",
    "uid": "UID",
    "url": "URL",
}

#: {class: {field: key}}. None: Docker's JSON does not have the field. "": its own fields stand beside the others.
#: "A.B": key B of the object A.
KEYS: Mapping[type[api.Value], Mapping[str, str | None]] = {
    api.Annotations: {"indices": None},
    api.BindOptions: {
        "nonrecursive": "NonRecursive",
        "createmountpoint": "CreateMountpoint",
        "readonlynonrecursive": "ReadOnlyNonRecursive",
        "readonlyforcerecursive": "ReadOnlyForceRecursive",
    },
    api.CAConfig: {"external_cas": "ExternalCAs"},
    api.Cluster: {
        "meta": "",
        "root_ca": None,
        "network_bootstrap_keys": None,
        "encryption_key_lamport_clock": None,
        "blacklisted_certificates": None,
        "unlock_keys": None,
        "fips": None,
        "defaultAddressPool": "DefaultAddrPool",
        "VXLANUDPPort": "DataPathPort",
    },
    api.ClusterSpec: {"annotations": "", "acceptance_policy": None},
    api.Config: {"meta": ""},
    api.ConfigSpec: {"annotations": ""},
    api.ContainerStatus: {"networks": None, "image": None},
    api.ContainerSpec: {"pull_options": None, "pidsLimit": None},
    api.Endpoint: {"virtual_ips": "VirtualIPs"},
    api.GenericResource: {
        "named_resource_spec": "NamedResourceSpec",
        "discrete_resource_spec": "DiscreteResourceSpec",
    },
    api.IPAMConfig: {"family": None, "reserved": None},
    api.ManagerStatus: {"raft_id": None},
    api.Mount: {"readonly": "ReadOnly"},
    api.Network: {"meta": "", "ipam": "IPAMOptions", "pending_delete": None, "extra": None},
    api.NetworkAttachmentConfig: {"addresses": None, "driver_attachment_opts": "DriverOpts"},
    api.NetworkSpec: {
        "annotations": "",
        "driver_config": "DriverConfiguration",
        "ipv6_enabled": "IPv6Enabled",
        "ipam": "IPAMOptions",
        "network": None,
    },
    api.Node: {
        "meta": "",
        "attachment": None,
        "certificate": None,
        "role": None,
        "attachments": None,
        "VXLANUDPPort": None,
    },
    api.NodeDescription: {"fips": None, "network": None},
    api.NodeSpec: {"annotations": "", "desired_role": "Role", "membership": None},
    api.Privileges: {"selinux_context": "SELinuxContext", "apparmor": "AppArmor"},
    api.Resources: {"generic": "GenericResources"},
    api.Secret: {"meta": "", "internal": None},
    api.SecretSpec: {"annotations": ""},
    api.Service: {"meta": "", "spec_version": None, "previous_spec_version": None, "pending_delete": None},
    api.ServiceSpec: {
        "annotations": "",
        "task": "TaskTemplate",
        "replicated": "Mode.Replicated",
        "global_": "Mode.Global",
        "replicated_job": "Mode.ReplicatedJob",
        "global_job": "Mode.GlobalJob",
        "update": "UpdateConfig",
        "rollback": "RollbackConfig",
        "endpoint": "EndpointSpec",
    },
    api.ServiceStatus: {"service_id": None},
    api.Task: {
        "meta": "",
        "spec_version": None,
        "annotations": "",
        "service_annotations": None,
        "endpoint": None,
        "log_driver": None,
        "networks": None,
        "assigned_generic_resources": "GenericResources",
        "not_before": None,
    },
    api.SwarmJoinRequest: {"token": "JoinToken"},
    api.TaskSpec: {
        "attachment": "NetworkAttachmentSpec",
        "container": "ContainerSpec",
        "generic": None,
        "restart": "RestartPolicy",
        "resource_references": None,
    },
    api.TaskStatus: {"container": "ContainerStatus", "applied_by": None, "applied_at": None, "cause": None},
    api.VolumeOptions: {"nocopy": "NoCopy"},
}

#: {class: fields that are present even if they are empty}
ALWAYS: Mapping[type[api.Value], Set[str]] = {
    api.Annotations: {"labels"},
    api.Cluster: {"defaultAddressPool", "subnetSize", "VXLANUDPPort"},
    api.ConfigReference: {"config_id", "config_name"},
    api.ContainerStatus: {"container_id", "pid", "exit_code"},
    api.CredentialSpec: {"config", "file", "registry"},
    api.EncryptionConfig: {"auto_lock_managers"},
    api.Endpoint: {"spec"},
    api.FileTarget: {"name", "uid", "gid", "mode"},
    api.Meta: {"created_at", "updated_at"},
    api.Node: {"description"},
    api.NodeDescription: {"platform", "resources", "engine", "tls_info"},
    api.OrchestrationConfig: {"task_history_retention_limit"},
    api.Privileges: {"credential_spec", "selinux_context", "no_new_privileges"},
    api.RaftConfig: {"keep_old_snapshots", "election_tick", "heartbeat_tick"},
    api.ReplicatedJob: {"max_concurrent", "total_completions"},
    api.ReplicatedService: {"replicas"},
    api.RestartPolicy: {"max_attempts"},
    api.SecretReference: {"file", "secret_id", "secret_name"},
    api.SELinuxContext: {"disable", "user", "role", "type", "level"},
    api.Service: {"endpoint"},
    api.ServiceStatus: {"desired_tasks", "running_tasks", "completed_tasks"},
    api.TaskSpec: {"force_update"},
    api.TaskStatus: {"timestamp", "port_status"},
    api.Ulimit: {"name", "soft", "hard"},
    api.UpdateConfig: {"parallelism", "max_failure_ratio"},
}

#: Missing objects that are null if they are present. All others are `{}`.
NULLS = {api.CredentialSpec, api.FileTarget, api.SELinuxContext}

#: Enums that are omitted if they have their default.
OMITTED_ENUMS = {api.MountConsistency}

#: {(class, field): value if the key is missing or empty}, where it is not the default of the class.
MISSING: Mapping[tuple[type[api.Value], str], Any] = {
    (api.CAConfig, "node_cert_expiry"): CLUSTER.ca_config.node_cert_expiry,
    (api.ClusterSpec, "ca_config"): CLUSTER.ca_config,
    (api.ClusterSpec, "dispatcher"): CLUSTER.dispatcher,
    (api.ClusterSpec, "orchestration"): CLUSTER.orchestration,
    (api.ClusterSpec, "raft"): CLUSTER.raft,
    (api.DispatcherConfig, "heartbeat_period"): CLUSTER.dispatcher.heartbeat_period,
    (api.OrchestrationConfig, "task_history_retention_limit"): CLUSTER.orchestration.task_history_retention_limit,
    (api.RaftConfig, "election_tick"): CLUSTER.raft.election_tick,
    (api.RaftConfig, "heartbeat_tick"): CLUSTER.raft.heartbeat_tick,
    (api.RaftConfig, "log_entries_for_slow_followers"): CLUSTER.raft.log_entries_for_slow_followers,
    (api.RaftConfig, "snapshot_interval"): CLUSTER.raft.snapshot_interval,
    (api.RestartPolicy, "condition"): api.RestartCondition.ANY,
    (api.ReplicatedService, "replicas"): 1,
    (api.ReplicatedJob, "max_concurrent"): 1,
    # Replaced by `max_concurrent`.
    (api.ReplicatedJob, "total_completions"): -1,
}

#: Enums without a default. Without them, an update of a node would demote it.
REQUIRED = {(api.Mount, "type"), (api.NodeSpec, "desired_role"), (api.NodeSpec, "availability")}

#: Fields in which 0 means the same as a missing key.
ZERO_IS_MISSING = {
    (api.CAConfig, "node_cert_expiry"),
    (api.DispatcherConfig, "heartbeat_period"),
    (api.HealthConfig, "interval"),
    (api.HealthConfig, "timeout"),
    (api.HealthConfig, "start_period"),
    (api.HealthConfig, "start_interval"),
    (api.RaftConfig, "election_tick"),
    (api.RaftConfig, "heartbeat_tick"),
    (api.RaftConfig, "log_entries_for_slow_followers"),
    (api.RaftConfig, "snapshot_interval"),
    (api.UpdateConfig, "monitor"),
}

#: Bytes that are a text in JSON; all others are in base64.
TEXT_BYTES = {
    (api.CAConfig, "signing_ca_cert"),
    (api.CAConfig, "signing_ca_key"),
    (api.ExternalCA, "ca_cert"),
    (api.NodeTLSInfo, "trust_root"),
}

#: Options of mounts: a text that contains JSON, which is a part of Docker's.
MOUNT_OPTIONS = {(api.TmpfsOptions, "options")}

#: {enum: error for an unknown word}
UNKNOWN_WORDS: Mapping[type[api.OpenEnum], str] = {
    api.FailureAction: "unrecognized update failure action {}",
    api.NodeRole: 'invalid Role: "{}"',
    api.PortProtocol: 'invalid Protocol: "{}"',
    api.ResolutionMode: 'invalid resolution mode: "{}"',
    api.UpdateOrder: "unrecognized update order {}",
}
