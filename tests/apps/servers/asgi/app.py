"""A chat server that keeps its state in memory. node/server.js has the same routes."""

import asyncio
import contextlib
import time
from typing import Any

count = 0
clients = set()
jobs = []


async def lifespan(receive, send):
    await receive()
    asyncio.get_running_loop().call_later(0.1, print, "timer ran")
    await send({"type": "lifespan.startup.complete"})
    await receive()
    print(f"shutdown with {count}")
    await send({"type": "lifespan.shutdown.complete"})


async def chat(scope, receive, send):
    await receive()
    if scope["path"] != "/chat":
        return await send({"type": "websocket.close"})
    await send({"type": "websocket.accept"})
    await send({"type": "websocket.send", "text": scope["scheme"]})
    clients.add(send)
    while (message := await receive())["type"] == "websocket.receive":
        for client in list(clients):
            with contextlib.suppress(OSError):
                await client(message | {"type": "websocket.send"})
    clients.remove(send)
    print(f"closed with {message['code']}")


async def job():
    while True:
        await asyncio.sleep(0)


async def text_for(path, receive):
    global count
    if path == "/count":
        time.sleep(0.02)
        count += 1
    elif path == "/begin-job":
        jobs.append(asyncio.create_task(job()))
        return "begun"
    elif path == "/end-job":
        jobs.pop().cancel()
        return "ended"
    elif path == "/wait":
        print("waiting")
        while (await receive())["type"] != "http.disconnect":
            pass
        print("client left")
    elif path == "/slow":
        print("slow began")
        await asyncio.sleep(1.5)
        print("slow ended")
        return "slow"
    elif path == "/throw":
        raise ValueError("on purpose")
    while path == "/spin":
        pass
    return str(count)


async def echo(length: bytes, receive: Any, send: Any) -> None:
    message = await receive()
    await send({"type": "http.response.start", "status": 200, "headers": [(b"content-length", length)]})
    await send({"type": "http.response.body", "body": message["body"], "more_body": True})
    await send({"type": "http.response.body"})
    print(f"more_body was {message['more_body']}, and then came {(await receive())['type']}")


async def app(scope, receive, send):
    if scope["type"] == "lifespan":
        return await lifespan(receive, send)
    if scope["type"] == "websocket":
        return await chat(scope, receive, send)
    if scope["path"] == "/echo":
        return await echo(scope["query_string"], receive, send)
    text = await text_for(scope["path"], receive)
    await send({"type": "http.response.start", "status": 200, "headers": []})
    await send({"type": "http.response.body", "body": text.encode()})
