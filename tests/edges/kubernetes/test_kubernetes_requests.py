"""Requests and watches against answers that a real API server does not give on demand."""

import asyncio
import json
import time
from contextlib import aclosing

import pytest
from aiohttp import web
from fake_api_server import SECRET, line, listing, never, refusal, stream, versioned
from support.free_ports import free_port
from support.waiting import until

from swarmlab.edges.kubernetes import KubernetesError, ListPage, WatchBroken, transport, watch
from swarmlab.edges.kubernetes.errors import describe_request

PODS = "/api/v1/pods"


async def failure_of(client, method="GET", path=PODS):
    with pytest.raises(KubernetesError) as raised:
        await client.request(method, path)
    assert SECRET not in str(raised.value)
    return raised.value


@pytest.mark.parametrize(
    ("method", "path", "words"),
    [
        ("GET", PODS, "list pods"),
        ("GET", "/api/v1/namespaces/shop", "get namespaces shop"),
        ("POST", "/api/v1/namespaces/shop/pods/a/binding", "create pods/binding a in namespace shop"),
        ("PUT", "/apis/a.io/v1/namespaces/shop/leases/b", "update leases.a.io b in namespace shop"),
        ("GET", "/version", "get /version"),
    ],
)
def test_a_request_is_named_as_a_role_names_it(method, path, words):
    assert describe_request(method, path, {}) == words


async def test_a_closed_client_has_no_socket_although_the_server_is_silent(server, connect):
    server.default = never
    client = await connect(server.kubeconfig())
    request = asyncio.ensure_future(client.request("GET", PODS))
    await until(lambda: server.requests)
    [used] = client._transport._session.connector._acquired
    own, servers = used.transport.get_extra_info("socket"), server.requests[0].transport
    servers._ssl_protocol._transport.pause_reading()
    request.cancel()
    await asyncio.wait([request])
    await client.close()
    servers.abort()
    assert own.fileno() == -1


async def test_a_bounded_number_of_requests_is_sent_and_an_urgent_one_passes_them(server, connect):
    go_on = asyncio.Event()

    async def wait(request):
        await go_on.wait()
        return web.Response(body=await request.read())

    server.default = wait
    client = await connect(server.kubeconfig())
    bodies = [b"%d" % number for number in range(3 * transport.MAX_REQUESTS)]
    answers = asyncio.gather(*(client.request("POST", PODS, body) for body in bodies))
    await until(lambda: len(server.requests) >= transport.MAX_REQUESTS)
    server.answers = [web.Response(body=b"urgent")]
    assert await client.request("GET", "/version", is_urgent=True) == b"urgent"
    assert len(server.requests) == transport.MAX_REQUESTS + 1
    go_on.set()
    assert await answers == bodies
    assert len({request.protocol for request in server.requests}) <= transport.MAX_REQUESTS + 1


async def test_a_request_waits_as_long_as_429_says(server, connect):
    server.answers = [refusal(429, headers={"Retry-After": "1"})]
    client = await connect(server.kubeconfig())
    began = time.monotonic()
    assert await client.request("POST", PODS, b"{}") == b"{}"
    assert time.monotonic() - began >= 1
    server.answers = [refusal(429, headers={"Retry-After": "3600"})]
    assert "is overloaded (429)" in str(await failure_of(client))


async def test_a_refused_eviction_is_not_repeated(server, connect):
    causes = [{"reason": "DisruptionBudget", "message": "The budget web needs 3 healthy pods"}]
    server.answers = [refusal(429, "Cannot evict.", {"Retry-After": "0"}, details={"causes": causes})]
    error = await failure_of(await connect(server.kubeconfig()), "POST", "/api/v1/namespaces/a/pods/b/eviction")
    assert (error.status, len(server.requests)) == (429, 1)
    assert "The budget web needs 3 healthy pods" in str(error)


async def cut(request):
    request.transport.abort()
    await never(request)


async def test_a_write_without_an_answer_is_not_repeated(server, connect):
    server.answers = [cut]
    error = await failure_of(await connect(server.kubeconfig()), "POST")
    assert (error.status, error.temporary, len(server.requests)) == (0, True, 1)
    assert "closed the connection" in str(error)


@pytest.mark.parametrize("answer", [never, stream(b"{", never)])
async def test_a_request_has_a_timeout(server, connect, monkeypatch, answer):
    monkeypatch.setattr(transport, "REQUEST_SECONDS", 0.1)
    server.answers = [answer]
    assert "has not answered for 0.1s" in str(await failure_of(await connect(server.kubeconfig())))


async def test_a_server_that_does_not_run_is_named(server, connect):
    address = f"https://127.0.0.1:{free_port()}"
    error = await failure_of(await connect(server.kubeconfig(server=address)))
    assert f"cannot list pods: the API server {address} is not reached (Connection refused); check" in str(error)


@pytest.mark.parametrize("status", [302, 403, 502])
async def test_the_page_of_another_server_is_neither_quoted_nor_followed(server, connect, status):
    server.answers = [web.Response(status=status, text=f"<p>Bearer {SECRET}", headers={"Location": "/login"})]
    error = await failure_of(await connect(server.kubeconfig()))
    assert (error.status, len(server.requests)) == (status, 1)


def summary(item):
    def version(raw):
        return int(json.loads(bytes(raw))["metadata"]["resourceVersion"])

    if isinstance(item, ListPage):
        return [version(raw) for raw in item.items], item.is_first, item.is_last
    if isinstance(item, WatchBroken):
        return item.error.status
    return [(is_gone, version(raw)) for is_gone, raw in item.events]


async def test_a_watch_resumes_silently_after_its_last_event_or_bookmark(server, connect):
    got_first = asyncio.Event()
    split, lost = line("DELETED", versioned(13)), line("ADDED", versioned(14))
    server.answers = [
        listing(10, versioned(1), next_page="more"),
        listing(10, versioned(2)),
        stream(
            line("ADDED", versioned(11)) + line("MODIFIED", versioned(12)) + split[:20],
            lambda _: got_first.wait(),
            split[20:] + lost[:20],
        ),
        stream(line("BOOKMARK", versioned(20))),
        stream(line("ADDED", versioned(21)), never),
    ]
    client = await connect(server.kubeconfig())
    async with aclosing(client.follow(PODS, {"labelSelector": "a=b"})) as items:
        assert summary(await anext(items)) == ([1], True, False)
        assert summary(await anext(items)) == ([2], False, True)
        assert summary(await anext(items)) == [(False, 11), (False, 12)]
        got_first.set()
        assert summary(await anext(items)) == [(True, 13)]
        assert summary(await anext(items)) == [(False, 21)]
    queries = [request.query for request in server.requests]
    assert [each.get("continue") or each.get("resourceVersion") for each in queries] == [None, "more", "10", "13", "20"]
    assert {each["labelSelector"] for each in queries} == {"a=b"}
    assert queries[-1]["allowWatchBookmarks"] == "true"
    assert int(queries[-1]["timeoutSeconds"]) < transport.SILENCE_SECONDS
    await until(lambda: server.requests[-1].transport is None)


async def test_an_expired_watch_or_page_leads_to_a_new_list(server, connect):
    server.answers = [
        listing(10),
        stream(line("ADDED", versioned(11)) + line("ERROR", {"code": 410, "message": "too old"})),
        listing(20, versioned(11), next_page="more"),
        refusal(410),
        listing(30),
    ]
    async with aclosing((await connect(server.kubeconfig())).follow(PODS)) as items:
        seen = [summary(await anext(items)) for _ in range(6)]
    assert seen == [([], True, True), [(False, 11)], 410, ([11], True, False), 410, ([], True, True)]


@pytest.mark.parametrize(
    ("answer", "silence", "cause"),
    [
        (stream(never), 0.1, "cannot watch pods: the API server https://127.0.0.1:"),
        (never, 0.1, "has not answered for 0.1s"),
        (stream(b"<html>\n", never), 100, "is not that of an API server"),
    ],
)
async def test_a_dead_or_foreign_watch_is_reported(server, connect, monkeypatch, answer, silence, cause):
    monkeypatch.setattr(transport, "SILENCE_SECONDS", silence)
    server.answers = [listing(10), answer]
    async with aclosing((await connect(server.kubeconfig())).follow(PODS)) as items:
        await anext(items)
        assert cause in str((await anext(items)).error)


async def test_lists_get_rarer_while_the_watch_fails_and_empty_watches_are_paced(server, connect, monkeypatch):
    pauses, sleep = [], asyncio.sleep

    async def record(seconds):
        pauses.append(seconds)
        await sleep(0)

    server.default = lambda request: refusal(500) if "watch" in request.query else listing(1)
    server.answers = [listing(1), stream()]
    async with aclosing((await connect(server.kubeconfig())).follow(PODS)) as items:
        with monkeypatch.context() as patch:
            patch.setattr(watch.asyncio, "sleep", record)
            patch.setattr(watch, "time", type("StoppedClock", (), {"monotonic": float}))
            for _ in range(15):
                await anext(items)
    assert [pause for pause in pauses if pause] == [1, 0.1, 0.2, 0.4, 0.8, 1.6, 3, 3]
