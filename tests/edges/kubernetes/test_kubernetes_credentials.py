"""Kubeconfig files, tokens and exec plugins: each field has an effect or is refused, and no message has a secret."""

import asyncio
import base64
import contextlib
import json
import os
import sys
import traceback

import pytest
from aiohttp import web
from cryptography.hazmat.primitives import serialization
from fake_api_server import SECRET, refusal
from support.free_ports import free_port

from swarmlab.edges.kubernetes import KubernetesError, credentials, kubeconfig, list_contexts
from swarmlab.edges.kubernetes.local_plane import SERVER_NAME

V1 = "client.authentication.k8s.io/v1"


async def message_of(awaitable):
    with pytest.raises(KubernetesError) as raised:
        await awaitable
    assert SECRET not in "".join(traceback.format_exception(raised.value))
    assert "\n" not in str(raised.value)
    return str(raised.value)


def write(path, content):
    path.parent.mkdir(exist_ok=True)
    path.write_text(content if isinstance(content, str) else json.dumps(content))
    return path


def plugin(folder, script, **fields):
    """Return a user whose exec plugin is this shell script, beside the kubeconfig."""
    write(folder / "login", f"#!/bin/sh\ncd {folder}\n{script}\n").chmod(0o755)
    return {"exec": {"apiVersion": V1, "command": "./login", "env": None, **fields}}


async def test_several_files_are_merged_and_paths_are_relative_to_their_file(server, connect, tmp_path, monkeypatch):
    first = {
        "current-context": "one",
        "clusters": None,
        "contexts": [{"name": "one", "context": {"cluster": "c", "user": "u", "namespace": "shop"}}],
        "users": [{"name": "u", "user": {"tokenFile": "token"}}],
    }
    second = {
        "current-context": "two",
        "contexts": [{"name": "two", "context": {"cluster": "c"}}, {"name": "one", "context": {}}],
        "clusters": [{"name": "c", "cluster": {"server": server.files.server, "certificate-authority": "../ca.crt"}}],
        "users": [{"name": "u", "user": {"token": "second"}}, {"name": "unused", "user": {"auth-provider": {"a": 1}}}],
    }
    write(tmp_path / "a" / "token", "first\n")
    files = [tmp_path / "missing", write(tmp_path / "a" / "config", first), write(tmp_path / "b" / "config", second)]
    monkeypatch.setenv("KUBECONFIG", os.pathsep.join(map(str, files)))
    assert list_contexts() == ("one", "two")
    clients = [await connect(), await connect(context="two")]
    assert [(each.context, each.namespace) for each in clients] == [("one", "shop"), ("two", "default")]
    assert not server.requests
    for client in clients:
        await client.request("GET", "/version")
    assert server.tokens() == ["first", ""]
    assert "has no context tow; name one of: one, two" in await message_of(connect(context="tow"))


async def test_the_kubeconfig_comes_before_the_service_account(server, connect, tmp_path, monkeypatch):
    assert list_contexts() == ()
    assert "there is no ~/.kube/config; set KUBECONFIG" in await message_of(connect())
    monkeypatch.setattr(kubeconfig, "SERVICE_ACCOUNT", str(tmp_path))
    monkeypatch.setenv("KUBERNETES_SERVICE_HOST", "127.0.0.1")
    monkeypatch.setenv("KUBERNETES_SERVICE_PORT", str(server.files.ports[0]))
    assert "automountServiceAccountToken" in await message_of(connect())
    write(tmp_path / "token", "of-the-pod")
    write(tmp_path / "namespace", "swarmlab")
    client = await connect()
    await client.request("GET", "/version")
    assert (client.context, client.namespace, server.tokens()) == ("in-cluster", "swarmlab", ["of-the-pod"])
    assert "describes the context prod" in await message_of(connect(context="prod"))
    write(tmp_path / ".kube" / "config", server.kubeconfig().read_text())
    assert (await connect()).context == "test"
    monkeypatch.setenv("KUBECONFIG", str(tmp_path / "typo"))
    assert "KUBECONFIG names no file that exists" in await message_of(connect())


async def test_a_named_file_that_cannot_be_examined_is_not_skipped(connect, tmp_path, monkeypatch):
    (tmp_path / "closed").symlink_to("closed")  # Unlike a mode, a loop also keeps root out.
    first = tmp_path / "closed" / "config"
    monkeypatch.setenv("KUBECONFIG", str(first), prepend=os.pathsep)
    assert f"cannot read the kubeconfig {first}: Too many levels" in await message_of(connect())


async def test_without_the_extra_one_sentence_says_what_to_install(connect, monkeypatch):
    monkeypatch.setitem(sys.modules, "lightkube", None)
    assert (await message_of(connect())).endswith("pip install 'swarmlab[kubernetes]'")


@pytest.mark.parametrize(
    ("text", "cause"),
    [
        (f"users:\n- token: '{SECRET}\n  a: [", "is not YAML"),
        (SECRET, "Expected `object`, got `str`"),
        (f"a: !!int x\nb: {SECRET}", "is not YAML"),
        ("", "has no current context; add one"),
        ("current-context: a\ncontexts: [{name: a, context: {cluster: b}}]", "has no cluster b; add one"),
    ],
)
async def test_a_broken_file_is_not_quoted(connect, tmp_path, text, cause):
    assert cause in await message_of(connect(write(tmp_path / "config", text)))


@pytest.mark.parametrize(
    ("user", "cluster", "cause"),
    [
        ({"auth-provider": {"config": {"id-token": SECRET}}}, {}, "`auth-provider`, which is not supported; use an"),
        ({"tokenfile": SECRET}, {}, "has `tokenfile`, which is not supported"),
        ({"token": f"{SECRET}\nHost: b"}, {}, "is empty or not one line"),
        ({"token": [SECRET]}, {}, "is invalid: Expected `str | null`"),
        ({"tokenFile": "missing"}, {}, "cannot read the token file"),
        ({"password": SECRET}, {}, "only one of `username` and `password`"),
        ({"username": "a", "password": SECRET, "token": SECRET}, {}, "remove one"),
        ({"client-certificate": "admin.crt"}, {}, "only one of `client-certificate` and `client-key`"),
        ({"client-certificate": "admin.crt", "client-key": "ca.key"}, {}, "does not belong to the certificate"),
        ({"client-certificate": "admin.crt", "client-key-data": SECRET}, {}, "is not valid PEM"),
        ({"client-certificate": "admin.crt", "client-key": "locked.key"}, {}, "has a passphrase"),
        ({"as": "a\nb"}, {}, "control character"),
        ({"as-user-extra": {"a": 1}}, {}, "is invalid"),
        ({"exec": {"apiVersion": V1, "command": "no-login", "installHint": "Get\nit."}}, {}, "not found; Get it."),
        ({"exec": {"apiVersion": "v0", "command": "true"}}, {}, f"use {V1}"),
        ({"exec": {"apiVersion": V1, "command": "true", "interactiveMode": "Always"}}, {}, "needs a terminal"),
        ({"exec": {"apiVersion": V1, "command": "true", "shell": 1}}, {}, "has `shell`"),
        (None, {"server": None}, "has no `server`"),
        (None, {"server": f"https://a:{SECRET}@127.0.0.1"}, "not of the form https://HOST:PORT"),
        (None, {"server": "https://127.0.0.1:port"}, "not of the form https://HOST:PORT"),
        (None, {"server": f"http://{SERVER_NAME}"}, "without TLS"),
        (None, {"proxy-url": f"socks5://a:{SECRET}@127.0.0.1:1"}, "SOCKS is not supported"),
        (None, {"insecure-skip-tls-verify": True}, "remove one"),
        (None, {"certificate-authority": "missing"}, "cannot read"),
    ],
)
async def test_a_field_that_cannot_work_is_refused(server, connect, tmp_path, user, cluster, cause):
    key = serialization.load_pem_private_key((tmp_path / "admin.key").read_bytes(), None)
    encryption = serialization.BestAvailableEncryption(SECRET.encode())
    locked = key.private_bytes(serialization.Encoding.PEM, serialization.PrivateFormat.PKCS8, encryption)
    write(tmp_path / "locked.key", locked.decode())
    assert cause in await message_of(connect(server.kubeconfig(user, **cluster)))


async def test_fields_reach_the_server(server, connect):
    user = {"username": "a", "password": "b", "as": "c", "as-uid": "d", "as-user-extra": {"e.io/f": ["g", "h"]}}
    client = await connect(server.kubeconfig(user, server=f"{server.files.server}/k8s/", disable_compression=True))
    await client.request("PATCH", "/api", b"{}", content_type="application/merge-patch+json", query={"a": "b c"})
    [request] = server.requests
    assert (request.path, dict(request.query)) == ("/k8s/api", {"a": "b c"})
    names = ("Authorization", "Impersonate-User", "Impersonate-Uid", "Accept-Encoding", "Content-Type")
    assert [request.headers[name] for name in names] == [
        "Basic YTpi",
        "c",
        "d",
        "identity",
        "application/merge-patch+json",
    ]
    assert request.headers.getall("Impersonate-Extra-e.io%2Ff") == ["g", "h"]


async def test_the_server_must_have_a_trusted_certificate_for_its_name(server, connect):
    async def ask(**cluster):
        await (await connect(server.kubeconfig(**cluster))).request("GET", "/version")

    assert "is not trusted (Hostname mismatch" in await message_of(ask(tls_server_name="other.test"))
    assert "is not trusted" in await message_of(ask(certificate_authority=None))
    assert not server.requests
    await ask(tls_server_name=SERVER_NAME)
    await ask(certificate_authority=None, insecure_skip_tls_verify=True)


async def test_proxy_url_is_used(server, connect):
    heads = []

    async def copy(reader, writer):
        with contextlib.closing(writer), contextlib.suppress(ConnectionError):
            while data := await reader.read(65536):
                writer.write(data)

    async def tunnel(reader, writer):
        heads.append(await reader.readuntil(b"\r\n\r\n"))
        if base64.b64encode(f"a:{SECRET}".encode()) not in heads[-1]:
            writer.write(b"HTTP/1.1 407 No\r\nContent-Length: 0\r\n\r\n")
            writer.close()
            return
        far_reader, far_writer = await asyncio.open_connection("127.0.0.1", server.files.ports[0])
        writer.write(b"HTTP/1.1 200 OK\r\n\r\n")
        await asyncio.gather(copy(reader, far_writer), copy(far_reader, writer))
        ended.set()

    port, ended = free_port(), asyncio.Event()
    async with await asyncio.start_server(tunnel, "127.0.0.1", port):
        wrong = await connect(server.kubeconfig(proxy_url=f"http://b:{SECRET}@127.0.0.1:{port}"))
        assert "through the proxy (status 407)" in await message_of(wrong.request("GET", "/version"))
        client = await connect(server.kubeconfig({"token": "mine"}, proxy_url=f"http://a:{SECRET}@127.0.0.1:{port}"))
        await client.request("GET", "/version")
        await client.close()
        await ended.wait()
    assert server.tokens() == ["mine"]
    assert [head.split()[0] for head in heads if b"mine" not in head] == [b"CONNECT"] * 2
    assert "through the proxy (no connection)" in await message_of(wrong.request("GET", "/version"))


@pytest.mark.parametrize(
    ("host", "no_proxy", "is_used"),
    [
        ("a.test", "", True),
        ("a.test", ".test", False),
        ("192.0.2.1", "b.test, 192.0.2.0/24", False),
        ("[::1]", "", False),
    ],
)
def test_the_proxy_of_the_environment_follows_the_rules_of_kubectl(server, monkeypatch, host, no_proxy, is_used):
    monkeypatch.setenv("HTTPS_PROXY", "127.0.0.1:3128")
    monkeypatch.setenv("NO_PROXY", no_proxy)
    access = kubeconfig.find_access("", server.kubeconfig(server=f"https://{host}:6443"))
    assert access.endpoint.proxy == ("http://127.0.0.1:3128" if is_used else None)


async def test_an_exec_plugin_runs_once_for_all_requests_that_are_refused(server, connect, tmp_path):
    script = """
        echo "$KUBERNETES_EXEC_INFO" >>runs
        echo '{"status": {"token": "'$1-$TEAM-$(grep -c . runs)'"}}'
    """
    user = plugin(tmp_path, script, args=["get"], env=[{"name": "TEAM", "value": "blue"}], provideClusterInfo=True)
    server.default = lambda request: refusal(401) if request.headers["Authorization"].endswith("1") else web.Response()
    client = await connect(server.kubeconfig(user, extensions=[{"name": V1.replace("v1", "exec"), "extension": 7}]))
    await asyncio.gather(*(client.request("POST", "/api") for _ in range(5)))
    assert server.tokens().count("get-blue-2") == 5
    first, _ = map(json.loads, (tmp_path / "runs").read_text().splitlines())
    authority = base64.b64encode(server.files.authority.read_bytes()).decode()
    cluster = {"server": server.files.server, "certificate-authority-data": authority, "config": 7}
    assert first == {"apiVersion": V1, "kind": "ExecCredential", "spec": {"interactive": False, "cluster": cluster}}


@pytest.mark.parametrize(
    ("script", "cause"),
    [
        (f"echo {SECRET}; echo {SECRET} >&2; exit 7", "login ended with exit code 7; run kubectl"),
        (f"echo {SECRET}", "login prints no token"),
        (f"""echo '{{"status": {{"clientKeyData": "{SECRET}"}}}}'""", "client certificates of plugins are not"),
        ("""echo '{"status": {"token": null}}'""", "login prints no token"),
        ("sleep 1000; true", "login has not ended after 0.1s"),
    ],
)
async def test_the_output_of_a_failing_exec_plugin_is_not_quoted(server, connect, tmp_path, monkeypatch, script, cause):
    if "sleep" in script:
        monkeypatch.setattr(credentials, "EXEC_SECONDS", 0.1)
    assert cause in await message_of(connect(server.kubeconfig(plugin(tmp_path, script, args=[SECRET]))))


async def test_a_renewal_that_fails_is_not_repeated_for_each_request(server, connect, tmp_path, monkeypatch):
    monkeypatch.setattr(credentials, "RENEWAL_SECONDS", 1000)
    script = """echo >>runs; test ! -e logged-out && echo '{"status": {"token": "a"}}'"""
    client = await connect(server.kubeconfig(plugin(tmp_path, script)))
    write(tmp_path / "logged-out", "")
    server.default = lambda request: refusal(401)
    for _ in range(3):
        text = await message_of(client.request("GET", "/version"))
        assert text.startswith("the token has expired, and the exec plugin login ended with exit code 1")
    assert (tmp_path / "runs").read_text() == "\n\n"


@pytest.mark.parametrize(
    "text",
    [
        json.dumps({"contexts": [{"name": "2024-05-01", "context": {}}]}, indent="\t"),
        "current-context: 2024-05-01\ncontexts: [{name: 2024-05-01, context: {}}]",
    ],
)
def test_tabs_in_json_and_dates_as_names_are_read(text, tmp_path, monkeypatch):
    monkeypatch.setenv("KUBECONFIG", str(write(tmp_path / "config", text)))
    assert list_contexts() == ("2024-05-01",)


@pytest.mark.parametrize(
    ("text", "name"),
    [
        ("contexts: [{name: x}]\n---\n", "x"),
        ("contexts: [{name: x}]\n---\ncontexts: [{name: other}]", "x"),
        ("kind:\tConfig\t\ncontexts: [{name: x}]", "x"),
        ('\ufeff{\n\t"contexts": [{"name": "x"}]}', "x"),
        *((f"contexts:\n- name: {name}", name) for name in ("12:30", "12:30.5", "=")),
    ],
)
def test_yaml_is_read_as_kubectl_reads_it(text, name, tmp_path, monkeypatch):
    monkeypatch.setenv("KUBECONFIG", str(write(tmp_path / "config", text)))
    assert list_contexts() == (name,)


@pytest.mark.parametrize("text", ["", "# nothing yet\n"])
def test_an_empty_file_adds_nothing(tmp_path, monkeypatch, text):
    files = write(tmp_path / "empty", text), write(tmp_path / "config", {"contexts": [{"name": "one", "context": {}}]})
    monkeypatch.setenv("KUBECONFIG", os.pathsep.join(map(str, files)))
    assert list_contexts() == ("one",)
