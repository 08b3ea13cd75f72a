"""Certificates of nodes: expired ones, another root, a renewal on request."""

from pathlib import Path

from msgspec.structs import replace
from own_cluster.daemon.swarm_harness import SwarmHarness, a_service

from swarmlab.api import HOUR, DaemonState, Duration, Instant, NodeRole, SigningRoot
from swarmlab.control_plane.ca import Identity
from swarmlab.edges.tls.credentials import CertificateDirectory, Credentials
from swarmlab.edges.tls.x509 import issue, make_request


def let_expire(swarm: SwarmHarness, name: str, root: SigningRoot, now: Instant) -> None:
    """Replace the certificate of a stopped node with one that expired an hour ago."""
    files = CertificateDirectory(swarm.folder / name / "certificates")
    present = files.load()
    assert present is not None
    csr, key = make_request()
    identity: Identity = present.identity()
    long_ago, an_hour_ago = Instant(now - 3 * HOUR), Instant(now - HOUR)
    old = issue(csr, identity, root, not_before=long_ago, not_after=an_hour_ago)
    files.save(Credentials(present.root, old, key))


def root_of(swarm: SwarmHarness) -> SigningRoot:
    cluster = swarm.view().cluster()
    assert cluster is not None
    return SigningRoot(cluster.root_ca.ca_cert, cluster.root_ca.ca_key)


async def test_managers_that_were_off_too_long_issue_themselves_new_certificates(tmp_path: Path) -> None:
    """All services stay. Managers have the root's key, and no other manager could renew their certificates."""
    async with SwarmHarness(tmp_path) as swarm:
        await swarm.init()
        await swarm.join("m2", NodeRole.MANAGER)
        await swarm.join("m3", NodeRole.MANAGER)
        await swarm.until(lambda: swarm.voters("m1") == 3, "three managers answer")
        async with swarm.client() as client:
            await client.create_service(a_service(3))
        await swarm.until(lambda: len(swarm.running("m3")) == 3, "three tasks run")
        root, now = root_of(swarm), swarm.processes["m1"].clock()
        for name in ("m3", "m2", "m1"):
            await swarm.stop(name)
            let_expire(swarm, name, root, now)
        for name in ("m1", "m2", "m3"):
            await swarm.start(name)
            await swarm.processes[name].wait_for_state(DaemonState.ACTIVE)
            assert "certificate-reissued" in swarm.events(name)
        await swarm.until(lambda: bool(swarm.leader) and swarm.voters(swarm.leader) == 3, "three managers answer")
        assert [service.spec.annotations.name for service in swarm.view("m1").services()] == ["web"]
        await swarm.until(lambda: len(swarm.running("m1")) == 3, "three tasks run again")


async def test_every_node_changes_over_to_another_root(tmp_path: Path) -> None:
    """The old root signs the new one, nodes renew, and then the join tokens contain the new one."""
    async with SwarmHarness(tmp_path) as swarm:
        await swarm.init()
        await swarm.join("m2", NodeRole.MANAGER)
        await swarm.join("w1")
        await swarm.until(lambda: swarm.voters("m1") == 2, "two managers answer")
        async with swarm.client() as client:
            await client.create_service(a_service(3))
            await swarm.until(lambda: len(swarm.running("m1")) == 3, "three tasks run")
            before, tasks = root_of(swarm), swarm.running("m1")
            (cluster,) = await client.list_clusters()
            config = replace(cluster.spec.ca_config, force_rotate=1)
            await client.update_cluster(cluster.id, cluster.meta.version.index, replace(cluster.spec, ca_config=config))

        def changed_over() -> bool:
            cluster = swarm.view().cluster()
            assert cluster is not None
            return cluster.root_ca.root_rotation is None and cluster.root_ca.ca_cert != before.ca_cert

        await swarm.until(changed_over, "the root is another one")
        await swarm.until(
            lambda: all(trusted_root(swarm, name) == root_of(swarm).ca_cert for name in swarm.processes),
            "every node trusts it",
        )
        assert swarm.running("m1") == tasks
        await swarm.join("w2")


def trusted_root(swarm: SwarmHarness, name: str) -> bytes:
    member = swarm.processes[name].member
    assert member is not None
    return member.security.credentials.root


async def test_the_configured_validity_of_certificates_is_used(tmp_path: Path) -> None:
    async with SwarmHarness(tmp_path) as swarm:
        await swarm.init()
        async with swarm.client() as client:
            (cluster,) = await client.list_clusters()
            config = replace(cluster.spec.ca_config, node_cert_expiry=Duration(5 * HOUR))
            await client.update_cluster(cluster.id, cluster.meta.version.index, replace(cluster.spec, ca_config=config))
        process = await swarm.join("w1")
        expiry = process.status().certificate_expiry
        assert expiry is not None
        assert 4 * HOUR < expiry - process.clock() <= 5 * HOUR
