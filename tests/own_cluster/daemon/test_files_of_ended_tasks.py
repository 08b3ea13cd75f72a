"""The secrets of a task leave its node when it ends, although the task stays in the history."""

from pathlib import Path

import pytest
from own_cluster.daemon.swarm_harness import SwarmHarness

from swarmlab import api


@pytest.mark.parametrize("code", [0, 3])
async def test_a_secret_is_deleted_when_its_task_ends(tmp_path: Path, code: int) -> None:
    note = tmp_path / "path"
    script = f"ls $SWARMLAB_SECRETS_DIR/key > {note}.new && mv {note}.new {note}; exit {code}"
    async with SwarmHarness(tmp_path, executor="process") as swarm:
        await swarm.init("m1")
        async with swarm.client("m1") as client:
            secret = await client.create_secret(api.SecretSpec(annotations=api.Annotations("key"), data=b"text"))
            reference = api.SecretReference(secret.id, "key", api.FileTarget(name="key"))
            task = api.TaskSpec(
                container=api.ContainerSpec(image="any", command=("sh", "-c", script), secrets=(reference,)),
                restart=api.RestartPolicy(condition=api.RestartCondition.NONE),
            )
            await client.create_service(
                api.ServiceSpec(annotations=api.Annotations("once"), task=task, replicated=api.ReplicatedService(1))
            )
            await swarm.until(note.exists, "the task has found its secret")
            await swarm.until(lambda: not Path(note.read_text().strip()).exists(), "the secret is deleted")
            assert len(await client.list_tasks()) == 1
