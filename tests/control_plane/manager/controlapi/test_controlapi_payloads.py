"""Tests of secrets and configs: sizes, names, labels and redaction."""

import pytest
from api_harness import ApiHarness, spec
from msgspec.structs import replace

from swarmlab.api import (
    Annotations,
    Config,
    ConfigReference,
    ConfigSpec,
    ContainerSpec,
    Driver,
    FileTarget,
    Filters,
    InvalidSpec,
    NameConflict,
    NotFound,
    OutOfSequence,
    Secret,
    SecretId,
    SecretReference,
    SecretSpec,
    Service,
    ServiceId,
    TaskSpec,
)
from swarmlab.control_plane.manager.controlapi import (
    create_config,
    create_secret,
    get_object,
    get_secret,
    list_configs,
    list_secrets,
    remove_config,
    remove_secret,
    update_config,
    update_secret,
)


def secret(name: str = "key", data: bytes = b"hush", **more: object) -> SecretSpec:
    return SecretSpec(annotations=Annotations(name, more.pop("labels", {})), data=data, **more)


def config(name: str = "conf", data: bytes = b"a=1", **labels: str) -> ConfigSpec:
    return ConfigSpec(annotations=Annotations(name, labels), data=data)


def test_secret_data_never_comes_back(harness: ApiHarness) -> None:
    answer = harness.commit(create_secret(harness.view, secret(), harness.ids))
    updated = harness.commit(update_secret(harness.view, answer.id, 1, secret(data=b"", labels={"a": "b"})))
    shown = [answer, updated, get_secret(harness.view, answer.id), *list_secrets(harness.view)]
    assert [found.spec.data for found in shown] == [b""] * 4
    assert harness.view.secret(answer.id).spec.data == b"hush"


def test_config_data_does(harness: ApiHarness) -> None:
    answer = harness.commit(create_config(harness.view, config(), harness.ids))
    assert get_object(harness.view, Config, answer.id).spec.data == b"a=1"
    assert list_configs(harness.view)[0].spec.data == b"a=1"


@pytest.mark.parametrize(
    "wanted",
    [
        secret(""),
        secret("a b"),
        secret(".a"),
        secret("a" * 65),
        secret(data=b""),
        secret(data=b"x" * 512_000),
        secret(data=b"", driver=Driver()),
    ],
)
def test_bad_secrets_are_refused(harness: ApiHarness, wanted: SecretSpec) -> None:
    with pytest.raises(InvalidSpec):
        create_secret(harness.view, wanted, harness.ids)


def test_sizes_up_to_the_limit_are_accepted(harness: ApiHarness) -> None:
    harness.commit(create_secret(harness.view, secret(data=b"x" * 511_999), harness.ids))
    harness.commit(create_config(harness.view, config(data=b"x" * 1_023_999), harness.ids))
    with pytest.raises(InvalidSpec):
        create_config(harness.view, config("big", b"x" * 1_024_000), harness.ids)


def test_names_are_unique_regardless_of_case(harness: ApiHarness) -> None:
    harness.commit(create_secret(harness.view, secret("Key"), harness.ids))
    harness.commit(create_config(harness.view, config("key"), harness.ids))
    with pytest.raises(NameConflict, match="secret key already exists"):
        create_secret(harness.view, secret("key"), harness.ids)
    with pytest.raises(NameConflict, match="config KEY already exists"):
        create_config(harness.view, config("KEY"), harness.ids)


@pytest.mark.parametrize(
    "wanted",
    [secret("other"), secret(data=b"new"), secret(driver=Driver("vault")), secret(templating=Driver("golang"))],
)
def test_only_the_labels_of_a_secret_change(harness: ApiHarness, wanted: SecretSpec) -> None:
    answer = harness.commit(create_secret(harness.view, secret(), harness.ids))
    with pytest.raises(InvalidSpec, match="only updates to Labels are allowed"):
        update_secret(harness.view, answer.id, 1, wanted)


def test_only_the_labels_of_a_config_change(harness: ApiHarness) -> None:
    answer = harness.commit(create_config(harness.view, config(), harness.ids))
    harness.commit(update_config(harness.view, answer.id, 1, config(tier="front")))
    assert get_object(harness.view, Config, answer.id).spec.annotations.labels == {"tier": "front"}
    for wanted in (config("other"), config(data=b"new"), replace(config(), templating=Driver("golang"))):
        with pytest.raises(InvalidSpec, match="only updates to Labels are allowed"):
            update_config(harness.view, answer.id, 2, wanted)


def test_defect_19_stale_versions_are_out_of_sequence(harness: ApiHarness) -> None:
    key = harness.commit(create_secret(harness.view, secret(), harness.ids))
    conf = harness.commit(create_config(harness.view, config(), harness.ids))
    with pytest.raises(OutOfSequence):
        update_secret(harness.view, key.id, 9, secret())
    with pytest.raises(OutOfSequence):
        update_config(harness.view, conf.id, 9, config())


def test_payloads_in_use_are_not_removed(harness: ApiHarness) -> None:
    key = harness.commit(create_secret(harness.view, secret(), harness.ids))
    conf = harness.commit(create_config(harness.view, config(), harness.ids))
    container = ContainerSpec(
        image="nginx",
        secrets=(SecretReference(key.id, "key", FileTarget(name="key")),),
        configs=(ConfigReference(config_id=conf.id, config_name="conf", file=FileTarget(name="conf")),),
    )
    harness.put(Service(id=ServiceId("s1"), spec=spec("web", task=TaskSpec(container=container))))
    with pytest.raises(InvalidSpec, match=r"secret 'key' is in use by the following service: web$"):
        remove_secret(harness.view, key.id)
    harness.put(Service(id=ServiceId("s0"), spec=spec("api", task=TaskSpec(container=container))))
    with pytest.raises(InvalidSpec, match=r"config 'conf' is in use by the following services: api, web$"):
        remove_config(harness.view, conf.id)
    with pytest.raises(InvalidSpec, match=r"secret 'key' is in use by the following services: api, web$"):
        remove_secret(harness.view, key.id)


def test_unused_payloads_are_removed(harness: ApiHarness) -> None:
    key = harness.commit(create_secret(harness.view, secret(), harness.ids))
    conf = harness.commit(create_config(harness.view, config(), harness.ids))
    harness.commit(remove_secret(harness.view, key.id))
    harness.commit(remove_config(harness.view, conf.id))
    with pytest.raises(NotFound, match=f"secret {key.id} not found"):
        get_secret(harness.view, key.id)
    with pytest.raises(NotFound, match=f"config {conf.id} not found"):
        remove_config(harness.view, conf.id)


def test_the_clusters_own_secrets_are_not_listed(harness: ApiHarness) -> None:
    harness.put(Secret(id=SecretId("x"), spec=secret("inner"), internal=True))
    harness.commit(create_secret(harness.view, secret("outer", labels={"a": "1"}), harness.ids))
    assert [found.spec.annotations.name for found in list_secrets(harness.view)] == ["outer"]
    assert list_secrets(harness.view, Filters(labels={"a": "2"})) == ()
    assert list_configs(harness.view, Filters(names=("conf",))) == ()


def test_a_name_or_the_beginning_of_an_id_is_enough(harness: ApiHarness) -> None:
    """Stock swarmctl sends both filters at once, and expects objects that match either."""
    key = harness.commit(create_secret(harness.view, secret("key"), harness.ids))
    harness.commit(create_secret(harness.view, secret("other"), harness.ids))
    conf = harness.commit(create_config(harness.view, config("conf"), harness.ids))
    for word in ("key", key.id[:8]):
        assert [found.id for found in list_secrets(harness.view, Filters(names=(word,), id_prefixes=(word,)))] == [
            key.id
        ]
    for word in ("CONF", conf.id):
        assert [found.id for found in list_configs(harness.view, Filters(names=(word,), id_prefixes=(word,)))] == [
            conf.id
        ]
    assert list_secrets(harness.view, Filters(names=("none",), id_prefixes=("none",))) == ()
    assert list_secrets(harness.view, Filters(names=("key",), labels={"a": "2"})) == ()
