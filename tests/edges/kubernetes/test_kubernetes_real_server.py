"""The client against a real API server."""

import asyncio
import base64
import json
import time
from contextlib import aclosing

import pytest
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec, utils
from support.kubernetes.plane import API_SERVER, node, pod
from support.waiting import until

from swarmlab.edges.kubernetes import KubernetesError, ListPage, WatchBatch, credentials, watch

NODES = "/api/v1/nodes"


def names(item):
    raws = item.items if isinstance(item, ListPage) else [raw for _, raw in item.events]
    return [json.loads(bytes(raw))["metadata"]["name"] for raw in raws]


async def test_a_watch_gets_each_change_once_although_the_server_ends_it(kubernetes, connect, monkeypatch):
    monkeypatch.setattr(watch, "PAGE_OBJECTS", 2)
    monkeypatch.setattr(watch, "WATCH_SECONDS", 1)
    kubernetes.create(*map(node, "abc"))
    client = await connect()
    watches, stream = [], client._transport.stream
    monkeypatch.setattr(client._transport, "stream", lambda *words: watches.append(words) or stream(*words))
    async with aclosing(client.follow(NODES)) as items:
        assert [names(await anext(items)) for _ in range(2)] == [["a", "b"], ["c"]]
        kubernetes.create(node("d"))
        assert names(await anext(items)) == ["d"]
        waiting = asyncio.ensure_future(anext(items))
        await until(lambda: len(watches) > 1)
        kubernetes.delete("nodes", "a")
        batch = await waiting
        assert (names(batch), batch.events[0][0]) == (["a"], True)


@pytest.mark.long
async def test_a_watch_outlasts_a_restart_and_lists_again_when_it_has_expired(kubernetes, connect):
    client = await connect()
    async with aclosing(client.follow(NODES)) as early, aclosing(client.follow(NODES)) as late:
        assert names(await anext(early)) == names(await anext(late)) == []
        kubernetes.create(node("a"))
        assert isinstance(await anext(early), WatchBatch)
        kubernetes.stop_program(API_SERVER)
        assert "is not reached (Connection refused)" in str((await anext(early)).error)
        await asyncio.to_thread(kubernetes.start)
        assert names(await anext(early)) == ["a"]
        # The new server has no changes from before its start.
        expired = (await anext(late)).error
        assert (expired.status, "no longer has the changes" in str(expired)) == (410, True)
        assert names(await anext(late)) == ["a"]
        kubernetes.create(node("b"))
        assert names(await anext(early)) == names(await anext(late)) == ["b"]


async def test_a_missing_right_is_named_and_works_once_it_is_granted(kubernetes, connect):
    kubeconfig = kubernetes.user("list nodes")
    client = await connect(kubeconfig)
    with pytest.raises(
        KubernetesError, match=rf"^{kubeconfig.stem} lacks the RBAC permission to create pods/binding a in "
    ):
        await client.request("POST", "/api/v1/namespaces/default/pods/a/binding", b"{}")
    async with aclosing(client.follow(NODES)) as items:
        await anext(items)
        assert "lacks the RBAC permission to watch nodes (403); grant it" in str((await anext(items)).error)
        kubernetes.grant(kubeconfig.stem, "list,watch nodes")
        await anext(items)
        kubernetes.create(node("a"))
        assert names(await anext(items)) == ["a"]


async def test_a_refusal_has_the_status_and_the_reason(kubernetes, connect):
    client = await connect()
    path, body = "/api/v1/namespaces/default/pods", json.dumps(pod("a")).encode()
    await client.request("POST", path, body)
    with pytest.raises(KubernetesError, match='cannot create pods in namespace default: pods "a" already') as raised:
        await client.request("POST", path, body)
    assert raised.value.status == 409


async def whoami(client):
    answer = await client.request("POST", "/apis/authentication.k8s.io/v1/selfsubjectreviews", b"{}")
    return json.loads(answer)["status"]["userInfo"]


async def test_impersonation(kubernetes, connect):
    wanted = {"as": "jane", "as-groups": ["blue", "red"], "as-user-extra": {"a.io/b": ["c"]}}
    admin = kubernetes.write_certificate("boss", "system:masters")
    found = await whoami(await connect(kubernetes.write_kubeconfig("boss", admin | wanted)))
    assert (found["username"], found["groups"][:2], found["extra"]) == ("jane", ["blue", "red"], {"a.io/b": ["c"]})
    client = await connect(kubernetes.write_kubeconfig("clerk", kubernetes.write_certificate("clerk") | wanted))
    with pytest.raises(KubernetesError, match="clerk lacks the RBAC permission to impersonate"):
        await whoami(client)


@pytest.mark.parametrize("source", ["token", "file", "plugin"])
async def test_an_expired_token_is_renewed_or_named(kubernetes, connect, tmp_path, monkeypatch, source):
    monkeypatch.setattr(credentials, "RENEWAL_SECONDS", 0)
    account = f"with-{source}"
    kubernetes.create({"kind": "ServiceAccount", "metadata": {"name": account}})
    token, file = kubernetes.token(account), tmp_path / "token"
    expired = with_expiry(token, kubernetes.directory / "accounts.key", -3600)
    file.write_text(expired)
    script = f"""echo '{{"status": {{"token": "'$(cat {file})'"}}}}'"""
    user, remedy = {
        "token": ({"token": expired}, "get a new kubeconfig"),
        "file": ({"tokenFile": str(file)}, "write a new one to the file"),
        "plugin": (
            {"exec": {"apiVersion": "client.authentication.k8s.io/v1", "command": "sh", "args": ["-c", script]}},
            "log in again",
        ),
    }[source]
    client = await connect(kubernetes.write_kubeconfig(account, user))
    with pytest.raises(KubernetesError, match=f"does not accept the credentials .* has expired: {remedy}$") as raised:
        await whoami(client)
    assert (raised.value.status, expired in str(raised.value)) == (401, False)
    if source != "token":
        file.write_text(with_expiry(token, kubernetes.directory / "accounts.key", 3600))
        assert (await whoami(client))["username"] == f"system:serviceaccount:default:{account}"


def with_expiry(token, key_file, seconds):
    """Return the token with another end, from now. The API server issues none for less than ten minutes."""

    def encode(data):
        return base64.urlsafe_b64encode(data).decode().rstrip("=")

    head, claims, _ = token.split(".")
    claims = json.loads(base64.urlsafe_b64decode(f"{claims}==")) | {"exp": int(time.time()) + seconds}
    text = f"{head}.{encode(json.dumps(claims).encode())}"
    key = serialization.load_pem_private_key(key_file.read_bytes(), None)
    numbers = utils.decode_dss_signature(key.sign(text.encode(), ec.ECDSA(hashes.SHA256())))
    return f"{text}.{encode(b''.join(number.to_bytes(32) for number in numbers))}"
