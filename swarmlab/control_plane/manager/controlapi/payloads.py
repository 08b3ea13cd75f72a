"""Secrets and configs: create, list, update and delete. Clients may read the data of configs, never that of secrets."""

import random

from msgspec.structs import replace

from swarmlab import api
from swarmlab.api.validation import check_config_spec, check_secret_spec
from swarmlab.control_plane.manager.controlapi.lookup import (
    EVERYTHING,
    filter_objects,
    get_object,
    get_object_at,
    require_free_name,
    require_unused,
)
from swarmlab.framework.store import ReferencesConfig, ReferencesSecret, Snapshot


def without_data(secret: api.Secret) -> api.Secret:
    """Return the secret without its data."""
    return replace(secret, spec=replace(secret.spec, data=b""))


def create_secret(view: Snapshot, spec: api.SecretSpec, ids: random.Random) -> tuple[api.Changes, api.Secret]:
    """Create a secret. The answer has no data."""
    check_secret_spec(spec)
    require_free_name(view, api.Secret, spec.annotations.name)
    secret = api.Secret(id=api.SecretId(api.new_id(ids)), spec=spec)
    return api.Changes.atomic(api.Create(secret)), without_data(secret)


def create_config(view: Snapshot, spec: api.ConfigSpec, ids: random.Random) -> tuple[api.Changes, api.Config]:
    """Create a config."""
    check_config_spec(spec)
    require_free_name(view, api.Config, spec.annotations.name)
    config = api.Config(id=api.ConfigId(api.new_id(ids)), spec=spec)
    return api.Changes.atomic(api.Create(config)), config


def get_secret(view: Snapshot, secret_id: api.SecretId) -> api.Secret:
    """Return the secret with this id, without its data."""
    return without_data(get_object(view, api.Secret, secret_id))


def list_secrets(view: Snapshot, filters: api.Filters = EVERYTHING) -> tuple[api.Secret, ...]:
    """Return the matching secrets, sorted by id, without their data and without internal secrets."""
    return filter_objects(
        (without_data(secret) for secret in view.secrets() if not secret.internal), filters, either=True
    )


def list_configs(view: Snapshot, filters: api.Filters = EVERYTHING) -> tuple[api.Config, ...]:
    """Return the matching configs, sorted by id, with their data."""
    return filter_objects(view.configs(), filters, either=True)


def update_secret(
    view: Snapshot, secret_id: api.SecretId, version: int, spec: api.SecretSpec
) -> tuple[api.Changes, api.Secret]:
    """Change the labels of the secret; nothing else can be changed. The answer has no data."""
    secret = get_object_at(view, api.Secret, secret_id, version)
    updated = _with_labels(secret, replace(spec, data=spec.data or secret.spec.data))
    return api.Changes.atomic(api.Update(updated)), without_data(updated)


def update_config(
    view: Snapshot, config_id: api.ConfigId, version: int, spec: api.ConfigSpec
) -> tuple[api.Changes, api.Config]:
    """Change the labels of the config; nothing else can be changed."""
    config = get_object_at(view, api.Config, config_id, version)
    updated = _with_labels(config, replace(spec, data=spec.data or config.spec.data))
    return api.Changes.atomic(api.Update(updated)), updated


def _with_labels[Payload: (api.Secret, api.Config)](stored: Payload, spec: api.SecretSpec | api.ConfigSpec) -> Payload:
    """Return the object with the new spec, in which only the labels may differ.

    A spec without data keeps the stored data, because clients never get that of a secret and cannot send it back.
    """
    labels = stored.spec.annotations.labels
    if replace(spec, annotations=replace(spec.annotations, labels=labels)) != stored.spec:
        raise api.InvalidSpec("only updates to Labels are allowed")
    return replace(stored, spec=spec)


def remove_secret(view: Snapshot, secret_id: api.SecretId) -> tuple[api.Changes, None]:
    """Delete the secret. InvalidSpec: a service, its rollback or a task needs it."""
    secret = get_object(view, api.Secret, secret_id)
    require_unused(view, f"secret '{secret.spec.annotations.name}'", api.InvalidSpec, ReferencesSecret(secret_id))
    return api.Changes.atomic(api.Delete(api.Secret, secret_id)), None


def remove_config(view: Snapshot, config_id: api.ConfigId) -> tuple[api.Changes, None]:
    """Delete the config. InvalidSpec: a service, its rollback or a task needs it."""
    config = get_object(view, api.Config, config_id)
    require_unused(view, f"config '{config.spec.annotations.name}'", api.InvalidSpec, ReferencesConfig(config_id))
    return api.Changes.atomic(api.Delete(api.Config, config_id)), None
