"""Search for secrets of every kind in logs, events, output and files after many operations."""

import base64
import os
from pathlib import Path

import pytest

from fleet.fleet_harness import FleetHarness, programs
from fleet.inspected_node import InspectedNode
from swarmlab.api import DaemonState, JoinToken, Locked, TaskState, parse_unlock_key
from swarmlab.edges.tls.credentials import CertificateDirectory

PAYLOAD = "correct-horse-battery-staple"
WRONG_TOKEN_SECRET = "0" * 24 + "z"
WRONG_KEY = base64.b64encode(bytes(range(32))).decode().rstrip("=")

pytestmark = pytest.mark.xdist_group("port")


def spellings(what: str, text: str | bytes) -> dict[str, bytes]:
    """Return {name: bytes to search for}: plain, in base 64, and in hexadecimal digits."""
    data = text.encode() if isinstance(text, str) else text
    # Inside a longer text, the first and last base 64 digits depend on the position; those in the middle do not.
    encoded = base64.b64encode(data).rstrip(b"=")[:-2]
    return {what: data, f"{what}, base 64": encoded, f"{what}, hex": data.hex().encode()}


def seen_in(texts: dict[str, bytes], secrets: dict[str, bytes]) -> list[str]:
    """Return the secrets that occur in the texts, with their places."""
    return [f"{name} is in {where}" for where, text in texts.items() for name, data in secrets.items() if data in text]


async def reprs_of(fleet: FleetHarness) -> dict[str, bytes]:
    """Return the `repr` of objects that a client received."""
    async with fleet.client() as client:
        lists = {
            "secrets": await client.list_secrets(),
            "clusters": await client.list_clusters(),
            "nodes": await client.list_nodes(),
            "tasks": await client.list_tasks(),
            "services": await client.list_services(),
        }
        seen_texts = [event async for event in client.events()]
    texts = {f"repr of {name}": f"{found!r} {found}".encode() for name, found in lists.items()}
    return {**texts, "the story": repr(seen_texts).encode()}


def printed(member: InspectedNode) -> dict[str, bytes]:
    """Return the output of commands that must not print secrets."""
    found = {}
    for words in (
        ("secret", "ls", "-o", "json"),
        ("secret", "inspect", "pass", "-o", "json"),
        ("service", "inspect", "web", "-o", "json"),
        ("service", "ps", "web", "-o", "json"),
        ("service", "logs", "web"),
        ("node", "ls", "-o", "json"),
        ("node", "inspect", "self", "-o", "json"),
        ("swarm", "status", "-o", "json"),
        ("swarm", "ca"),
        ("status", "-o", "json"),
        ("events", "-o", "jsonl"),
    ):
        found[f"swarmlab {' '.join(words)}"] = member.cli(*words, check=False).encode()
    return found


def files_of(*folders: Path) -> dict[str, bytes]:
    """Return the content of the state directory."""
    return {str(path): path.read_bytes() for folder in folders for path in folder.rglob("*") if path.is_file()}


async def test_no_secret_is_where_it_must_not_be(tmp_path: Path) -> None:
    """Payloads, tokens, unlock keys and private keys are in no log, event, inspection, repr or database."""
    marker = f"9001{os.getpid()}"
    with FleetHarness(("m1",), ("w1",), apart=False) as fleet:
        await fleet.found()
        manager, worker = fleet["m1"], fleet["w1"]
        tokens = {role: manager.cli("swarm", "join-token", "-q", role) for role in ("worker", "manager")}
        rotated = manager.cli("swarm", "join-token", "--rotate", "-q", "worker")
        wrong = tokens["worker"].replace(JoinToken.parse(tokens["worker"]).secret, WRONG_TOKEN_SECRET)
        file = tmp_path / "payload"
        file.write_text(PAYLOAD)
        manager.cli("secret", "create", "pass", str(file))
        create = ("service", "create", "--name", "web", "--replicas", "2", "--secret", "pass")
        manager.cli(*create, "any", "sleep", marker)

        async def two_run() -> bool:
            states = [task.status.state for task in await fleet.tasks()]
            return states.count(TaskState.RUNNING) == len(programs(marker)) == 2

        await fleet.until(two_run, "two tasks run")
        # A node with a wrong token, and a locked manager with a wrong key.
        worker.cli("swarm", "leave", "--force")
        assert "not valid" in worker.cli("swarm", "join", "--token", wrong, manager.addr, check=False)
        worker.cli("swarm", "join", "--token", rotated, manager.addr)
        # A root rotation waits for every node, also for one that is down.
        manager.cli("node", "rm", "--force", worker.node_id)
        await fleet.until(two_run, "two tasks run again")
        manager.cli("swarm", "update", "--autolock")
        keys = [manager.cli("swarm", "unlock-key", "-q"), manager.cli("swarm", "unlock-key", "--rotate", "-q")]
        await fleet.until(lambda: is_sealed_with(manager, keys[1]), "the manager's key is sealed")
        manager.stop()
        manager.start()
        await fleet.until(lambda: manager.is_at(DaemonState.LOCKED), "the manager is locked")
        assert "invalid key" in manager.cli("swarm", "unlock", text=f"SWMKEY-1-{WRONG_KEY}\n", check=False)
        manager.cli("swarm", "unlock", text=f"{keys[1]}\n")
        await fleet.until(two_run, "the manager goes on")
        seen_texts = {**await reprs_of(fleet), **printed(manager)}
        # The second root's key is a secret too.
        before = (manager.state_dir / "certificates" / "swarm-root-ca.crt").read_bytes()
        manager.cli("swarm", "ca", "--rotate", "--detach")

        async def has_rotated() -> bool:
            files = [CertificateDirectory(each.state_dir / "certificates").root() for each in (manager, worker)]
            return len(set(files)) == 1 and files[0] != before

        await fleet.until(has_rotated, "every node trusts the next root alone")
        seen_texts |= {f"later, {name}": text for name, text in (await reprs_of(fleet)).items()}
        manager.cli("service", "rm", "web")
        await fleet.until(fleet.has_no_tasks, "no task is left")
        secrets = spellings("the payload", PAYLOAD)
        later = manager.cli("swarm", "join-token", "-q", "worker")
        for role, token in (*tokens.items(), ("rotated", rotated), ("wrong", wrong), ("later", later)):
            secrets |= spellings(f"the {role} token", JoinToken.parse(token).secret)
        for number, key in enumerate([*keys, f"SWMKEY-1-{WRONG_KEY}"]):
            secrets |= spellings(f"unlock key {number}", key) | spellings(f"raw key {number}", parse_unlock_key(key))
        private = key_line(manager, parse_unlock_key(keys[1]))
        seen_texts |= {f"the log of {member.name}": member.log.read_bytes() for member in (manager, worker)}
        # The search finds the secrets in the places where they have to be.
        assert seen_in({"what was shown": later.encode()}, secrets) == ["the later token is in what was shown"]
        for member in (manager, worker):
            member.stop()
        assert seen_in(seen_texts, {**secrets, **private, **key_line(worker)}) == []
        # A worker's private key is unencrypted in its own file. A manager's key and its data are sealed.
        assert seen_in(files_of(manager.state_dir, worker.state_dir), {**secrets, **private}) == []


async def is_sealed_with(manager: InspectedNode, key: str) -> bool:
    """Return whether that unlock key decrypts the private key of the manager."""
    files = CertificateDirectory(manager.state_dir / "certificates")
    try:
        return files.is_sealed() and files.load(parse_unlock_key(key)) is not None
    except Locked:
        return False


def key_line(member: InspectedNode, unlock_key: bytes = b"") -> dict[str, bytes]:
    """Return the longest line of the node's private key. It is in no certificate."""
    kept = CertificateDirectory(member.state_dir / "certificates").load(unlock_key)
    assert kept is not None
    return {f"the key of {member.name}": max(kept.key.splitlines(), key=len)}
