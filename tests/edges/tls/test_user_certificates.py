"""Each client and server accepts the certificates of plain `openssl` commands, and checks chain, name and dates."""

import asyncio
import re
import runpy
import ssl
import threading
from contextlib import asynccontextmanager, contextmanager
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path

import aiohttp
import pytest
import requests
from docker.tls import TLSConfig
from support.certificates import issue_certificate

from swarmlab import api
from swarmlab.edges.docker import registry
from swarmlab.edges.docker.address import _tls_context
from swarmlab.edges.kubernetes.kubeconfig import find_access
from swarmlab.edges.tls.https_context import LOG_SECONDS, RefusalLog, https_context
from swarmlab.plugin import create_tls_context

ROOT = Path(__file__).parents[3]
HOST = "127.0.0.1"
#: {certificate: why it is refused by a peer that trusts own.pem}
REFUSALS = {
    "foreign": "unable to get local issuer certificate",
    "expired": "certificate has expired",
    "early": "certificate is not yet valid",
}


@pytest.fixture(autouse=True)
def _certificates(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("no_proxy", "*")
    own, other, team = Path("own.pem"), Path("other.pem"), Path("team.pem")
    issue_certificate(own)
    issue_certificate(other)
    issue_certificate(team, other)
    issue_certificate(Path("valid.pem"), own, address=HOST)
    issue_certificate(Path("member.pem"), team, address=HOST)
    issue_certificate(Path("foreign.pem"), other, address=HOST)
    issue_certificate(Path("expired.pem"), own, address=HOST, hours=(-2, -1))
    issue_certificate(Path("early.pem"), own, address=HOST, hours=(1, 2))
    issue_certificate(Path("misnamed.pem"), own, address="127.0.0.2")


# Clients


class EmptyAnswers(BaseHTTPRequestHandler):
    def do_GET(self):
        self.send_response(200)
        self.end_headers()
        self.wfile.write(b'{"data": {"result": []}}')

    def log_message(self, *_):
        pass


@contextmanager
def serve_https(certificate):
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(f"{certificate}.pem")
    with ThreadingHTTPServer((HOST, 0), EmptyAnswers) as server:
        server.socket = context.wrap_socket(server.socket, server_side=True)
        thread = threading.Thread(target=server.serve_forever, args=(0.01,))
        thread.start()
        try:
            yield f"{HOST}:{server.server_port}"
        finally:
            server.shutdown()
            thread.join()


async def fetch(address, context):
    async with aiohttp.ClientSession() as session, session.get(f"https://{address}/_ping", ssl=context) as response:
        return response.status


def request_engine(address, authority, _):
    asyncio.run(fetch(address, _tls_context(TLSConfig(ca_cert=authority, verify=True))))


def request_kubernetes(address, authority, _):
    Path("config").write_text(
        "current-context: a\ncontexts: [{name: a, context: {cluster: a}}]\n"
        f"clusters: [{{name: a, cluster: {{server: 'https://{address}', certificate-authority: {authority}}}}}]"
    )
    asyncio.run(fetch(address, find_access("", Path("config").absolute()).endpoint.tls))


def read_registry(address):
    with registry._RegistrySession(registry.RegistryBackoff()) as session:
        registry._ImageRepository(session, f"{address}/shop", {})._request("GET", "tags/list").close()


def request_registry(address, authority, monkeypatch):
    monkeypatch.setattr(registry, "_CERTIFICATES", Path.cwd())
    Path(address).mkdir()
    Path(authority).copy(Path(address, "ca.crt"))
    read_registry(address)


def request_registry_of_the_system(address, authority, monkeypatch):
    monkeypatch.setenv("SSL_CERT_FILE", authority)
    read_registry(address)


def request_prometheus(address, authority, monkeypatch):
    monkeypatch.setenv("SSL_CERT_FILE", authority)
    plugin = runpy.run_path(str(ROOT / "plugins/usage_prometheus.py"))
    monkeypatch.setattr(plugin["Source"], "_run", lambda _: None)
    settings = plugin["Settings"](f"https://{address}", "", 1, 1, ())
    assert plugin["Source"](settings)._series("up", 0, 1) == {}


def request_github(address, authority, monkeypatch):
    monkeypatch.setenv("SSL_CERT_FILE", authority)
    step = runpy.run_path(str(ROOT / ".github/actions/swarmlab-ab/compare.py"))
    step["_request"]("GET", f"https://{address}", {})


CLIENTS = (
    request_engine,
    request_kubernetes,
    request_registry,
    request_registry_of_the_system,
    request_prometheus,
    request_github,
)


@pytest.mark.parametrize("client", CLIENTS)
@pytest.mark.parametrize(("certificate", "authority"), [("valid", "own.pem"), ("member", "team.pem")])
def test_a_client_trusts_an_authority_without_a_key_usage(client, certificate, authority, monkeypatch):
    with serve_https(certificate) as address:
        client(address, authority, monkeypatch)


@pytest.mark.parametrize("client", CLIENTS)
@pytest.mark.parametrize(("certificate", "reason"), [*REFUSALS.items(), ("misnamed", "IP address mismatch")])
def test_a_client_checks_chain_dates_and_name(client, certificate, reason, monkeypatch):
    with serve_https(certificate) as address, pytest.raises((OSError, api.ExecutorError), match=reason):
        client(address, "own.pem", monkeypatch)


def test_the_authority_of_one_registry_is_not_trusted_for_another(monkeypatch):
    with serve_https("valid") as first, serve_https("valid") as second:
        request_registry(first, "own.pem", monkeypatch)
        with pytest.raises(api.ExecutorError, match="is not trusted"):
            read_registry(second)


@pytest.mark.parametrize("variable", ["SSL_CERT_FILE", "REQUESTS_CA_BUNDLE"])
@pytest.mark.parametrize(
    ("certificate", "reason"),
    [("valid", "Tunnel connection failed: 501"), *REFUSALS.items(), ("misnamed", "IP address mismatch")],
)
def test_the_proxy_of_a_registry_is_verified_likewise(variable, certificate, reason, monkeypatch):
    """This proxy opens no tunnel, so its status 501 shows that the handshake has succeeded."""
    monkeypatch.setenv(variable, "own.pem")
    monkeypatch.setenv("no_proxy", "other.invalid")
    with serve_https(certificate) as address, registry._RegistrySession(registry.RegistryBackoff()) as session:
        monkeypatch.setenv("https_proxy", f"https://{address}")
        with pytest.raises(requests.ConnectionError, match=reason):
            session.get(f"https://{address}/v2/")


# Servers


@asynccontextmanager
async def serve_clients(authority):
    async def answer(reader, writer):
        await reader.readuntil(b"\r\n\r\n")
        writer.write(b"HTTP/1.0 200 OK\r\nContent-Length: 0\r\n\r\n")
        writer.close()

    context = https_context("the metrics", "valid.pem", "valid.pem", authority)
    async with await asyncio.start_server(answer, HOST, 0, ssl=context) as server:
        yield f"{HOST}:{server.sockets[0].getsockname()[1]}"


async def fetch_as(certificate, address):
    context = create_tls_context("own.pem")
    if certificate:
        context.load_cert_chain(f"{certificate}.pem")
    return await fetch(address, context)


@pytest.mark.parametrize(("certificate", "authority"), [("valid", "own.pem"), ("member", "team.pem"), ("", None)])
async def test_a_server_trusts_an_authority_without_a_key_usage(certificate, authority, caplog):
    async with serve_clients(authority) as address:
        assert await fetch_as(certificate, address) == 200
    assert "refused" not in caplog.text


@pytest.mark.parametrize(("certificate", "reason"), [*REFUSALS.items(), ("", "the client sent no certificate")])
async def test_a_server_logs_why_it_refuses_a_client(certificate, reason, caplog):
    async with serve_clients("own.pem") as address:
        for _ in range(3):
            with pytest.raises(aiohttp.ClientError):
                await fetch_as(certificate, address)
    [line] = [record.message for record in caplog.records if record.name.startswith("swarmlab")]
    assert re.fullmatch(f"client_certificate_refused server=the metrics reason={reason}.* count=1", line)


async def test_a_server_does_not_trust_the_authorities_of_the_system(monkeypatch):
    monkeypatch.setenv("SSL_CERT_FILE", "other.pem")
    async with serve_clients("own.pem") as address:
        with pytest.raises(aiohttp.ClientError):
            await fetch_as("foreign", address)


def test_each_reason_is_logged_once_a_minute_with_its_count(caplog):
    refusals = [(0, "a"), (1, "a"), (2, "b"), (LOG_SECONDS - 1, "a"), (LOG_SECONDS, "a"), (LOG_SECONDS + 1, "b")]
    log = RefusalLog("server", iter(at for at, _ in refusals).__next__)
    for _, reason in refusals:
        log.on_refusal(reason)
    assert [record.args[1:] for record in caplog.records] == [("a", 1), ("b", 1), ("a", 3)]


# The code base


def test_no_other_module_builds_a_context():
    """A new client or server calls `create_tls_context`, and gets a case above."""
    builders = (
        r"SSLContext\(|create_\w*(default|ssl|urllib3)_context|verify_flags|verify_cluster\(|ssl=True"
        r"|urlopen\(|urlretrieve\(|build_opener\(|HTTPSConnection|(import|from) requests\b"
        r"|httpx2?\.(\w*Client|get|post|request)\b|\bdocker\.(from_env|\w*Client)\b|ClientSession\("
    )
    sources = (
        file for folder in ("swarmlab", "plugins", "strategies", ".github") for file in (ROOT / folder).rglob("*.py")
    )
    found = {
        str(file.relative_to(ROOT)): sorted({match[0] for match in re.finditer(builders, file.read_text())})
        for file in sources
        if not file.is_relative_to(ROOT / "swarmlab/studies/bench")  # It requests only servers of its own.
    }
    assert {name: words for name, words in found.items() if words} == {
        "swarmlab/framework/tls_context.py": ["create_default_context", "verify_flags"],
        # The tests above cover these.
        ".github/actions/swarmlab-ab/compare.py": ["create_default_context", "urlopen(", "verify_flags"],
        "plugins/usage_prometheus.py": ["urlopen("],
        "swarmlab/edges/docker/engine.py": ["ClientSession("],
        "swarmlab/edges/docker/registry.py": ["from requests", "import requests"],
        "swarmlab/edges/kubernetes/kubeconfig.py": ["verify_cluster("],
        "swarmlab/edges/kubernetes/transport.py": ["ClientSession("],
        # For the certificates of nodes. `SSLContext` itself demands no extensions.
        "swarmlab/edges/tls/compatibility.py": ["SSLContext("],
        "swarmlab/edges/tls/security_config.py": ["SSLContext("],
        "swarmlab/own_cluster/relay/tls.py": ["SSLContext("],
    }
