"""Server of the event `streams` of `bench requests --hosts`: a websocket, server-sent events and a long poll."""

import asyncio
import os

from aiohttp import web


async def echo(request: web.Request) -> web.WebSocketResponse:
    """Return each message."""
    socket = web.WebSocketResponse()
    await socket.prepare(request)
    async for message in socket:
        await socket.send_bytes(message.data)
    return socket


async def send_events(request: web.Request) -> web.StreamResponse:
    """Send `count` numbered events, one each second."""
    response = web.StreamResponse(headers={"Content-Type": "text/event-stream"})
    await response.prepare(request)
    for number in range(int(request.query["count"])):
        await response.write(f"data: {number}\n\n".encode())
        await asyncio.sleep(1.0)
    return response


async def answer_late(request: web.Request) -> web.Response:
    """Answer after `seconds` of silence."""
    await asyncio.sleep(float(request.query["seconds"]))
    return web.Response(text="ok")


if __name__ == "__main__":
    application = web.Application()
    application.add_routes([web.get("/echo", echo), web.get("/events", send_events), web.get("/poll", answer_late)])
    web.run_app(application, port=int(os.environ["PORT"]), print=None)
