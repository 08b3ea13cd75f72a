"""Redaction: removes secrets from the objects of a recording."""

from collections.abc import Mapping
from hashlib import blake2s

from msgspec.structs import replace

from swarmlab import api
from swarmlab.api.logins import hide_logins
from swarmlab.control_plane.manager.controlapi.clusters import hide_choice_logins
from swarmlab.control_plane.recording.frames import PluginHostConfig
from swarmlab.plugin_host.discovery.registry import STRATEGY_LABEL
from swarmlab.scheduling.allocator.carriers import BRIDGE_OPTIONS, NODES_OPTION
from swarmlab.scheduling.facts.mounts import redact_mount
from swarmlab.scheduling.facts.replica_data import DATA_KIND
from swarmlab.scheduling.moves import PROMISE_KIND, REBALANCER_STATE
from swarmlab.scheduling.scheduler.plugin_state import PLUGIN_STATE
from swarmlab.scheduling.scheduler.views.run_times import RUN_TIMES_KIND

#: Size of the cache of redacted specs. Tasks of one service share theirs.
CACHE_SIZE = 1000
#: Kinds of the resources that the managers write, and that decisions read.
_READABLE_KINDS = (RUN_TIMES_KIND, PROMISE_KIND, DATA_KIND)
#: Options of networks whose values decide which nodes carry them, and which pairs of nodes are broken.
_KEPT_OPTIONS = (NODES_OPTION, api.MTU_OPTION)
#: Beginnings of the options that decide the same by their presence.
_KEPT_NAMES = ("encrypted", BRIDGE_OPTIONS)


class Redactor:
    """Filter that removes from objects what may be secret and what no decision reads.

    Always removed: the data of secrets and configs; keys, tokens and certificates of the cluster; registry credentials;
    options of drivers, except where a volume's data is and which nodes a network can use; payloads of resources, except
    those that decisions read.

    Args:
        salt: Secret bytes. What containers receive (values of environment variables, commands and arguments) is
            replaced by a digest with this salt. A change stays visible, since it replaces tasks. None: nothing is
            replaced.
    """

    def __init__(self, salt: bytes | None) -> None:
        self._salt = salt
        #: {(service, spec version): (spec, redacted spec)}
        self._specs: dict[tuple[str, int], tuple[api.TaskSpec, api.TaskSpec]] = {}

    def redact_config(self, config: PluginHostConfig) -> PluginHostConfig:
        """Return the configuration without the logins of URLs. Without a salt they stay, as shadows need them."""
        if self._salt is None:
            return config
        return replace(config, parameters=_without_logins(config.parameters), options=_without_logins(config.options))

    def redact_change(self, change: api.Change) -> api.Change:
        """Return the change without secrets. The old state may be missing, as a reader has it."""
        redacted = self.redact_object(change.object)
        return change if redacted is change.object else api.Change(change.kind, redacted)

    def redact_object[T: api.StoreObject](self, original: T) -> T:
        """Return the object without secrets. Its id, meta, labels and all that affects placement stay."""
        redacted: api.StoreObject = original
        match original:
            case api.Task():
                spec, log_driver = self._redact_shared_spec(original), _without_options(original.log_driver)
                # Most recorded objects are tasks, and most of them have secrets only in their spec.
                if spec is not original.spec or log_driver is not original.log_driver or original.networks:
                    networks = tuple(
                        replace(each, network=_redact_network(each.network) if each.network is not None else None)
                        for each in original.networks
                    )
                    redacted = replace(original, spec=spec, log_driver=log_driver, networks=networks)
                if STRATEGY_LABEL in original.service_annotations.labels:
                    redacted = replace(redacted, service_annotations=self._hide_logins(original.service_annotations))
            case api.Service():
                redacted = replace(
                    original,
                    spec=self._redact_service(original.spec),
                    previous_spec=self._redact_service(original.previous_spec)
                    if original.previous_spec is not None
                    else None,
                )
            case api.Node():
                redacted = replace(
                    original, certificate=api.Certificate(role=original.certificate.role), attachments=()
                )
            case api.Cluster():
                annotations = self._hide_logins(original.spec.annotations)
                settings = replace(original.spec, annotations=annotations, ca_config=api.CAConfig())
                redacted = api.Cluster(id=original.id, meta=original.meta, spec=settings)
            case api.Secret():
                redacted = replace(
                    original, spec=replace(original.spec, data=b"", driver=_without_options(original.spec.driver))
                )
            case api.Config():
                redacted = replace(original, spec=replace(original.spec, data=b""))
            case api.Network():
                redacted = _redact_network(original)
            case api.Volume():
                redacted = replace(original, spec=replace(original.spec, driver=_without_options(original.spec.driver)))
            case api.Resource() if original.id in (REBALANCER_STATE, PLUGIN_STATE) or original.kind in _READABLE_KINDS:
                pass
            case api.Resource() if original.payload is not None:
                redacted = replace(original, payload=api.AnyValue(original.payload.type_url))
        assert isinstance(redacted, type(original)), "a kind stays what it is"
        return redacted

    def _redact_shared_spec(self, task: api.Task) -> api.TaskSpec:
        key = (task.service_id, task.spec_version.index if task.spec_version is not None else -1)
        cached = self._specs.get(key)
        if cached is not None and cached[0] is task.spec:
            return cached[1]
        redacted = self._redact_task(task.spec)
        redacted = task.spec if redacted == task.spec else redacted
        if len(self._specs) >= CACHE_SIZE:
            self._specs.clear()
        self._specs[key] = (task.spec, redacted)
        return redacted

    def _redact_service(self, spec: api.ServiceSpec) -> api.ServiceSpec:
        return replace(spec, annotations=self._hide_logins(spec.annotations), task=self._redact_task(spec.task))

    def _hide_logins(self, annotations: api.Annotations) -> api.Annotations:
        return annotations if self._salt is None else hide_choice_logins(annotations)

    def _redact_task(self, spec: api.TaskSpec) -> api.TaskSpec:
        return replace(
            spec,
            container=self._redact_container(spec.container) if spec.container is not None else None,
            generic=replace(spec.generic, payload=None) if spec.generic is not None else None,
            log_driver=_without_options(spec.log_driver),
        )

    def _redact_container(self, spec: api.ContainerSpec) -> api.ContainerSpec:
        redacted = replace(spec, pull_options=None, privileges=None, mounts=tuple(map(redact_mount, spec.mounts)))
        if self._salt is None:
            return redacted
        pairs = (line.partition("=") for line in spec.env)
        check = spec.healthcheck
        hidden = (*spec.command, "", *spec.args, "", repr(spec.healthcheck))
        return replace(
            redacted,
            env=tuple(f"{name}={self._digest(value)}" for name, _, value in pairs),
            command=(),
            args=(self._digest("\0".join(hidden)),),
            healthcheck=api.HealthConfig(test=check.test[:1]) if check is not None else None,
        )

    def _digest(self, text: str) -> str:
        assert self._salt is not None, "a digest needs a salt"
        return blake2s(text.encode(errors="surrogateescape"), key=self._salt, digest_size=6).hexdigest()


def _without_logins(values: Mapping[str, object]) -> dict[str, object]:
    return {key: hide_logins(value) if isinstance(value, str) else value for key, value in values.items()}


def _redact_network(network: api.Network) -> api.Network:
    return replace(
        network,
        spec=replace(
            network.spec,
            driver_config=_redact_network_driver(network.spec.driver_config),
            ipam=_redact_ipam(network.spec.ipam),
        ),
        driver_state=_redact_network_driver(network.driver_state),
        ipam=_redact_ipam(network.ipam),
        extra=None,
    )


def _redact_network_driver(driver: api.Driver | None) -> api.Driver | None:
    if driver is None or not driver.options:
        return driver
    kept = {key: value for key, value in driver.options.items() if key in _KEPT_OPTIONS}
    return api.Driver(driver.name, kept | {key: "" for key in driver.options if key.startswith(_KEPT_NAMES)})


def _redact_ipam(ipam: api.IPAMOptions | None) -> api.IPAMOptions | None:
    if ipam is None or ipam.driver is None or not ipam.driver.options:
        return ipam
    return replace(ipam, driver=_without_options(ipam.driver))


_NO_OPTIONS: Mapping[str, str] = {}


def _without_options(driver: api.Driver | None) -> api.Driver | None:
    """Return the driver without its options."""
    return driver if driver is None or not driver.options else api.Driver(driver.name, _NO_OPTIONS)
