"""Tests of services: valid and invalid specs, updates and rollbacks."""

import pytest
from api_harness import ApiHarness, node, placed, spec, task
from msgspec.structs import replace

from swarmlab.api import (
    Annotations,
    Changes,
    Config,
    ConfigId,
    ConfigReference,
    ConfigSpec,
    ContainerSpec,
    Delete,
    EndpointSpec,
    FileTarget,
    Filters,
    GenericResource,
    GlobalJob,
    GlobalService,
    InvalidSpec,
    NameConflict,
    NamedGenericResource,
    Network,
    NetworkAttachmentConfig,
    NetworkId,
    NetworkSpec,
    Node,
    NotFound,
    OutOfSequence,
    PortConfig,
    PortProtocol,
    Precondition,
    PublishMode,
    ReplicatedJob,
    ReplicatedService,
    Resources,
    RestartCondition,
    Rollback,
    Secret,
    SecretId,
    SecretReference,
    SecretSpec,
    Service,
    ServiceId,
    ServiceSpec,
    ServiceStatus,
    TaskSpec,
    TaskState,
    Unsupported,
    Update,
    UpdateConfig,
    UpdateState,
    UpdateStatus,
    Version,
)
from swarmlab.control_plane.manager.controlapi import (
    create_service,
    get_service,
    list_service_statuses,
    list_services,
    remove_service,
    scale_service,
    update_service,
)
from swarmlab.control_plane.manager.controlapi.services import MAX_TASKS


def created(harness: ApiHarness, wanted: ServiceSpec) -> Service:
    answer = harness.commit(create_service(harness.view, wanted, harness.ids, harness.now))
    return get_service(harness.view, answer.id)


def updated(harness: ApiHarness, service: Service, wanted: ServiceSpec, rollback: Rollback = Rollback.NONE) -> Service:
    version = service.meta.version.index
    harness.commit(update_service(harness.view, service.id, version, wanted, rollback, harness.now))
    return get_service(harness.view, service.id)


def publishing(name: str, *ports: PortConfig) -> ServiceSpec:
    return spec(name, endpoint=EndpointSpec(ports=ports))


def port(
    published: int, mode: PublishMode = PublishMode.INGRESS, protocol: PortProtocol = PortProtocol.TCP
) -> PortConfig:
    return PortConfig(target_port=80, published_port=published, publish_mode=mode, protocol=protocol)


def with_container(**parts: object) -> TaskSpec:
    return TaskSpec(container=ContainerSpec(image="nginx", **parts))


def test_a_created_service_has_an_id_a_version_and_no_history(harness: ApiHarness) -> None:
    service = created(harness, spec("web", labels={"tier": "front"}))
    assert len(service.id) == 25
    assert service.meta.version.index == 1
    assert service.spec_version == Version(0)
    assert service.previous_spec is None
    assert service.job_status is None
    assert service.update_status is None


def test_the_request_itself_changes_nothing(harness: ApiHarness) -> None:
    create_service(harness.view, spec("web"), harness.ids, harness.now)
    assert harness.view.services() == ()


@pytest.mark.parametrize(
    ("wanted", "about"),
    [
        (spec(""), "name"),
        (spec("-web"), "name"),
        (spec("web."), "name"),
        (spec("w" * 64), "name"),
        (spec("web", replicas=-1), "replicas"),
        (spec("web", task=TaskSpec()), "runtime"),
        (spec("web", task=TaskSpec(container=ContainerSpec())), "image"),
        (spec("web", task=placed("node.role")), "constraint 1"),
        (spec("web", task=placed("node.role==worker", "=no")), "constraint 2"),
        (spec("web", task=placed(reserve=Resources(nano_cpus=5))), "cpu"),
        (spec("web", task=placed(reserve=Resources(memory_bytes=1024))), "memory"),
        (spec("web", update=UpdateConfig(max_failure_ratio=1.5)), "max_failure_ratio"),
        (spec("web", replicated_job=ReplicatedJob(1, 2), update=UpdateConfig()), "update"),
        (spec("web", replicated_job=ReplicatedJob(-1, 2)), "max_concurrent"),
        (ServiceSpec(annotations=Annotations("web"), task=with_container()), "mode"),
        (publishing("web", port(80), port(80)), "published_port"),
    ],
)
def test_invalid_fields_are_refused_by_name(harness: ApiHarness, wanted: ServiceSpec, about: str) -> None:
    with pytest.raises(InvalidSpec, match=about):
        create_service(harness.view, wanted, harness.ids, harness.now)


def test_defect_08_named_generic_reservations_and_rollback_are_checked(harness: ApiHarness) -> None:
    """A reservation must be an amount, and the rollback config follows the rules of the update config."""
    named = Resources(generic=(GenericResource(named_resource_spec=NamedGenericResource("gpu", "u1")),))
    with pytest.raises(InvalidSpec, match="gpu"):
        create_service(harness.view, spec("web", task=placed(reserve=named)), harness.ids, harness.now)
    with pytest.raises(InvalidSpec, match="rollback"):
        create_service(
            harness.view, spec("web", rollback=UpdateConfig(max_failure_ratio=2.0)), harness.ids, harness.now
        )


def test_names_are_unique_regardless_of_case(harness: ApiHarness) -> None:
    service = created(harness, spec("Web"))
    with pytest.raises(NameConflict, match=f"service web already exists \\({service.id}\\)"):
        create_service(harness.view, spec("web"), harness.ids, harness.now)


@pytest.mark.parametrize(
    ("first", "second", "clash"),
    [
        (PublishMode.INGRESS, PublishMode.INGRESS, "as an ingress port"),
        (PublishMode.INGRESS, PublishMode.HOST, "as an ingress port"),
        (PublishMode.HOST, PublishMode.INGRESS, "as a host-published port"),
        (PublishMode.HOST, PublishMode.HOST, ""),
    ],
)
def test_ports_clash_unless_both_are_on_hosts(
    harness: ApiHarness, first: PublishMode, second: PublishMode, clash: str
) -> None:
    created(harness, publishing("api", port(8080, first)))
    wanted = publishing("web", port(8080, second))
    if not clash:
        created(harness, wanted)
        return
    with pytest.raises(InvalidSpec, match=r"port '8080' is already in use by service 'api' \(.*\) " + clash):
        create_service(harness.view, wanted, harness.ids, harness.now)


def test_ports_of_another_protocol_do_not_clash(harness: ApiHarness) -> None:
    created(harness, publishing("api", port(53)))
    created(harness, publishing("dns", port(53, protocol=PortProtocol.UDP)))
    with pytest.raises(InvalidSpec, match=r"port '53'/udp is already"):
        create_service(harness.view, publishing("dns2", port(53, protocol=PortProtocol.UDP)), harness.ids, harness.now)


def test_references_must_exist_under_their_name(harness: ApiHarness) -> None:
    harness.put(
        Secret(id=SecretId("s1"), spec=SecretSpec(annotations=Annotations("key"), data=b"x")),
        Config(id=ConfigId("c1"), spec=ConfigSpec(annotations=Annotations("conf"), data=b"x")),
    )

    def with_secrets(*named: tuple[str, str]) -> ServiceSpec:
        return spec(
            task=with_container(
                secrets=tuple(
                    SecretReference(SecretId(id_), name, FileTarget(name=f"{name}{n}"))
                    for n, (id_, name) in enumerate(named)
                )
            )
        )

    created(harness, with_secrets(("s1", "key")))
    with pytest.raises(InvalidSpec, match=r"^secret not found: other$"):
        create_service(
            harness.view, replace(with_secrets(("s1", "other")), annotations=Annotations("b")), harness.ids, harness.now
        )
    with pytest.raises(InvalidSpec, match=r"^secrets not found: a, b$"):
        create_service(
            harness.view,
            replace(with_secrets(("x", "a"), ("y", "b")), annotations=Annotations("b")),
            harness.ids,
            harness.now,
        )
    config = ConfigReference(config_id=ConfigId("c2"), config_name="conf", file=FileTarget(name="conf"))
    with pytest.raises(InvalidSpec, match=r"^config not found: conf$"):
        create_service(harness.view, spec("b", task=with_container(configs=(config,))), harness.ids, harness.now)


def test_networks_must_exist_and_not_be_ingress(harness: ApiHarness) -> None:
    harness.put(
        Network(id=NetworkId("n1"), spec=NetworkSpec(annotations=Annotations("back"))),
        Network(id=NetworkId("n2"), spec=NetworkSpec(annotations=Annotations("ingress"), ingress=True)),
    )

    def on(target: str) -> ServiceSpec:
        attachment = NetworkAttachmentConfig(target=target)
        return spec("on-" + target, task=replace(with_container(), networks=(attachment,)))

    for good in ("n1", "back", "host", "bridge"):
        created(harness, on(good))
    with pytest.raises(NotFound, match="network front not found"):
        create_service(harness.view, on("front"), harness.ids, harness.now)
    with pytest.raises(InvalidSpec, match="ingress network"):
        create_service(harness.view, on("n2"), harness.ids, harness.now)


def test_defaults_are_filled_in_on_request_alone(harness: ApiHarness) -> None:
    service = created(harness, spec())
    assert service.spec.task.restart is None
    full = get_service(harness.view, service.id, insert_defaults=True)
    assert full.spec.task.restart is not None
    assert full.spec.task.restart.condition == RestartCondition.ANY
    assert full.spec.update is not None


def test_an_update_keeps_the_spec_before_it(harness: ApiHarness) -> None:
    first = created(harness, spec("web", 2))
    completed = replace(first, update_status=UpdateStatus(state=UpdateState.COMPLETED))
    harness.commit((Changes.atomic(Update(completed)), None))
    first = get_service(harness.view, first.id)
    second = updated(harness, first, spec("web", 5))
    assert second.spec.replicated == ReplicatedService(5)
    assert second.previous_spec == first.spec
    assert second.spec_version == first.meta.version
    assert second.previous_spec_version == first.spec_version
    assert second.update_status is None


def test_scaling_is_the_update_of_the_replicas(harness: ApiHarness) -> None:
    web = updated(harness, created(harness, spec("web", 2)), spec("web", 3))
    version = web.meta.version.index
    for replicas in (0, 3, 7):
        wanted = update_service(harness.view, web.id, version, spec("web", replicas), Rollback.NONE, harness.now)
        assert scale_service(harness.view, web, replicas) == wanted
    for replicas in (-1, MAX_TASKS + 1):
        with pytest.raises(InvalidSpec, match=f"replicated.replicas: {replicas}, wanted"):
            scale_service(harness.view, web, replicas)


def test_a_rollback_swaps_the_specs_and_a_second_one_swaps_them_back(harness: ApiHarness) -> None:
    first = created(harness, spec("web", 2))
    second = updated(harness, first, spec("web", 5))
    third = updated(harness, second, second.spec, Rollback.PREVIOUS)
    assert (third.spec, third.previous_spec) == (first.spec, second.spec)
    assert (third.spec_version, third.previous_spec_version) == (first.spec_version, second.spec_version)
    assert third.update_status is not None
    assert third.update_status.state == UpdateState.ROLLBACK_STARTED
    assert third.update_status.started_at == third.meta.updated_at
    fourth = updated(harness, third, third.spec, Rollback.PREVIOUS)
    assert (fourth.spec, fourth.spec_version) == (second.spec, second.spec_version)


def test_a_rollback_needs_a_previous_spec(harness: ApiHarness) -> None:
    service = created(harness, spec())
    with pytest.raises(Precondition, match="does not have a previous spec"):
        update_service(harness.view, service.id, 1, None, Rollback.PREVIOUS, harness.now)


def test_defect_19_a_stale_version_is_out_of_sequence(harness: ApiHarness) -> None:
    """This is the error whatever else is wrong with the request."""
    service = created(harness, spec())
    updated(harness, service, spec(replicas=3))
    with pytest.raises(OutOfSequence, match=r"update out of sequence: service .* is at version 2, the request holds 1"):
        update_service(harness.view, service.id, 1, spec("", replicas=-1), Rollback.NONE, harness.now)


@pytest.mark.parametrize(
    "wanted", [spec("other"), spec("web", global_=GlobalService()), spec("web", global_job=GlobalJob())]
)
def test_name_and_mode_cannot_change(harness: ApiHarness, wanted: ServiceSpec) -> None:
    service = created(harness, spec("web"))
    with pytest.raises(Unsupported, match="web"):
        update_service(harness.view, service.id, 1, wanted, Rollback.NONE, harness.now)


def test_networks_in_the_old_place_cannot_change_alone(harness: ApiHarness) -> None:
    service = created(harness, spec("web"))
    wanted = spec("web", networks=(NetworkAttachmentConfig(target="host"),))
    with pytest.raises(Unsupported, match="network"):
        update_service(harness.view, service.id, 1, wanted, Rollback.NONE, harness.now)


def test_an_update_without_a_spec_is_refused(harness: ApiHarness) -> None:
    service = created(harness, spec("web"))
    with pytest.raises(InvalidSpec, match="spec"):
        update_service(harness.view, service.id, 1, None, Rollback.NONE, harness.now)


def test_an_update_may_keep_its_own_port_and_not_take_another(harness: ApiHarness) -> None:
    created(harness, publishing("api", port(8080)))
    service = created(harness, publishing("web", port(80)))
    service = updated(harness, service, publishing("web", port(80), port(443)))
    with pytest.raises(InvalidSpec, match="port '8080'"):
        update_service(
            harness.view,
            service.id,
            service.meta.version.index,
            publishing("web", port(8080)),
            Rollback.NONE,
            harness.now,
        )


def test_every_update_of_a_job_runs_it_again(harness: ApiHarness) -> None:
    wanted = spec("job", replicated_job=ReplicatedJob(2, 4))
    began = harness.now
    service = created(harness, wanted)
    assert service.job_status is not None
    assert (service.job_status.job_iteration, service.job_status.last_execution) == (Version(0), began)
    again = harness.now
    service = updated(harness, service, wanted)
    assert service.job_status is not None
    assert (service.job_status.job_iteration, service.job_status.last_execution) == (Version(1), again)
    assert updated(harness, service, wanted).job_status.job_iteration == Version(2)


def test_a_removed_service_is_gone(harness: ApiHarness) -> None:
    service = created(harness, spec())
    harness.commit(remove_service(harness.view, service.id))
    with pytest.raises(NotFound, match=f"service {service.id} not found"):
        get_service(harness.view, service.id)
    with pytest.raises(NotFound):
        remove_service(harness.view, service.id)
    with pytest.raises(InvalidSpec, match="service id must be provided"):
        get_service(harness.view, ServiceId(""))


def test_lists_are_filtered_and_sorted_by_id(harness: ApiHarness) -> None:
    web = created(harness, spec("web", labels={"tier": "front", "team": "a"}))
    api = created(harness, spec("api", labels={"tier": "back", "team": "a"}))
    job = created(harness, spec("api-job", replicated_job=ReplicatedJob(1, 1)))

    def named(**by: object) -> list[str]:
        found = list_services(harness.view, Filters(**by))
        assert list(found) == sorted(found, key=lambda service: service.id)
        return sorted(service.spec.annotations.name for service in found)

    assert named() == ["api", "api-job", "web"]
    assert named(names=("WEB", "nothing")) == ["web"]
    assert named(name_prefixes=("ap",)) == ["api", "api-job"]
    assert named(id_prefixes=(web.id[:9], job.id)) == ["api-job", "web"]
    assert named(labels={"team": ""}) == ["api", "web"]
    assert named(labels={"team": "a", "tier": "back"}) == ["api"]
    assert named(labels={"team": "b"}) == []
    assert named(runtimes=("container",), names=("api",)) == ["api"]
    assert named(runtimes=("attachment",)) == []
    assert list_services(harness.view, Filters(id_prefixes=(api.id,))) == (api,)


def test_statuses_count_by_mode(harness: ApiHarness) -> None:
    web = created(harness, spec("web", 3))
    every = created(harness, spec("every", global_=GlobalService()))
    job = created(harness, spec("job", replicated_job=ReplicatedJob(2, 9)))
    each = created(harness, spec("each", global_job=GlobalJob()))
    done, running = TaskState.COMPLETE, TaskState.RUNNING
    harness.put(
        task("w1", web.id),
        task("w2", web.id, TaskState.STARTING),
        task("w3", web.id, running, TaskState.SHUTDOWN),
        task("e1", every.id, node="n1"),
        task("e2", every.id, TaskState.PREPARING, node="n2"),
        task("e3", every.id, TaskState.FAILED, TaskState.SHUTDOWN, node="n2"),
        task("j1", job.id, running, done),
        task("j2", job.id, done, done),
        task("j3", job.id, done, done, job_iteration=Version(4)),
        task("g1", each.id, running, done),
        task("g2", each.id, done, done),
    )
    ids = (web.id, every.id, job.id, each.id, ServiceId("gone"))
    assert list_service_statuses(harness.view, ids) == (
        ServiceStatus(service_id=web.id, desired_tasks=3, running_tasks=1),
        ServiceStatus(service_id=every.id, desired_tasks=2, running_tasks=1),
        ServiceStatus(service_id=job.id, desired_tasks=2, running_tasks=1, completed_tasks=1),
        ServiceStatus(service_id=each.id, desired_tasks=1, running_tasks=1, completed_tasks=1),
        ServiceStatus(service_id=ServiceId("gone")),
    )


def test_ids_come_from_the_generator_alone(harness: ApiHarness) -> None:
    other = ApiHarness()
    assert created(harness, spec()).id == created(other, spec()).id


def test_a_change_of_the_old_networks_alone_is_refused(harness: ApiHarness) -> None:
    """Tasks use them only if their own spec has none, so such a change has no effect."""
    on_task = replace(with_container(), networks=(NetworkAttachmentConfig(target="host"),))
    first = created(harness, spec("web", task=on_task))
    old = (NetworkAttachmentConfig(target="bridge"),)
    with pytest.raises(Unsupported, match="changing network in service is not supported"):
        updated(harness, first, replace(first.spec, networks=old))
    moved = spec("web", task=replace(on_task, networks=old), networks=old)
    assert updated(harness, first, moved).spec == moved


def test_a_service_asks_for_no_more_tasks_than_the_cluster_could_hold(harness: ApiHarness) -> None:
    def job(completions: int) -> ServiceSpec:
        return spec("job", replicated_job=ReplicatedJob(max_concurrent=1, total_completions=completions))

    web, sums = created(harness, spec("web", MAX_TASKS)), created(harness, job(MAX_TASKS))
    message = "replicated.replicas: 100001, wanted: at most 100000, for a cluster with 0 nodes"
    with pytest.raises(InvalidSpec, match=message):
        created(harness, spec("more", MAX_TASKS + 1))
    with pytest.raises(InvalidSpec, match=message):
        updated(harness, web, spec("web", MAX_TASKS + 1))
    with pytest.raises(InvalidSpec, match=r"replicated_job\.total_completions: 700000000, wanted: at most 100000"):
        updated(harness, sums, job(700_000_000))


def test_more_nodes_hold_more_tasks_and_a_smaller_cluster_keeps_its_services(harness: ApiHarness) -> None:
    nodes = [node(f"n{number}") for number in range(101)]
    harness.put(*nodes)
    web = created(harness, spec("web", 101_000))
    with pytest.raises(InvalidSpec, match="101001, wanted: at most 101000, for a cluster with 101 nodes"):
        created(harness, spec("more", 101_001))
    harness.commit((Changes.atomic(Delete(Node, nodes[0].id), Delete(Node, nodes[1].id)), None))
    assert updated(harness, web, spec("web", 100_900)).spec.replicated == ReplicatedService(100_900)
