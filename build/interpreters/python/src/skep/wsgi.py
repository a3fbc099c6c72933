"""Serves a WSGI app (PEP 3333)."""

import contextvars
import functools
import io
import sys
import tempfile
import threading
from typing import IO, Any
from urllib.parse import unquote

from .exchange import Exchange

# A larger body goes to a temporary file.
BODY_IN_MEMORY_MAX = 1024 * 1024
# More header names than a client usually sends.
NAMES_MAX = 64
CONSTANTS: dict[str, Any] = {
    "SCRIPT_NAME": "",
    "SERVER_PROTOCOL": "HTTP/1.1",
    "wsgi.version": (1, 0),
    "wsgi.input_terminated": True,
    "wsgi.multithread": True,
    "wsgi.multiprocess": True,
    "wsgi.run_once": False,
}

# Requests overlap while they send their responses, so `threading.local` sees each as another thread of a pool.
thread: contextvars.ContextVar[Any] = contextvars.ContextVar("thread", default=threading.main_thread())
idle_threads: list[Any] = [thread.get()]


class Thread:
    """The owner of thread-local values."""


async def serve(app: Any, exchange: Exchange) -> None:
    environ = environment(exchange)
    body: IO[bytes] = io.BytesIO()
    thread.set(own := idle_threads.pop() if idle_threads else Thread())
    try:
        # Synchronous code cannot wait for a stream of WASI 0.3, so the body is received first.
        if exchange.method not in ("GET", "HEAD") or "CONTENT_LENGTH" in environ or "CONTENT_TYPE" in environ:
            try:
                while chunk := await exchange.read():
                    if isinstance(body, io.BytesIO) and body.tell() > BODY_IN_MEMORY_MAX:
                        chunk, body = body.getvalue() + chunk, tempfile.TemporaryFile()
                    body.write(chunk)
            except ConnectionError as error:
                return await exchange.reply(400, str(error))
            environ["CONTENT_LENGTH"] = str(body.tell())
            body.seek(0)
        environ["wsgi.input"] = body
        await respond(app, environ, exchange)
    finally:
        idle_threads.append(own)
        body.close()


def environment(exchange: Exchange) -> dict[str, Any]:
    environ, path = CONSTANTS.copy(), exchange.path
    environ["REQUEST_METHOD"] = exchange.method
    environ["PATH_INFO"] = path if path.isascii() and "%" not in path else unquote(path.encode(), "latin-1")
    environ["QUERY_STRING"] = exchange.query.encode().decode("latin-1")
    environ["REMOTE_ADDR"] = exchange.client
    environ["SERVER_NAME"] = exchange.server[0]
    environ["SERVER_PORT"] = str(exchange.server[1])
    environ["wsgi.url_scheme"] = exchange.scheme
    environ["wsgi.errors"] = sys.stderr
    for name, value in exchange.headers:
        if key := key_of(name):
            text = value.decode("latin-1")
            environ[key] = environ[key] + ("; " if name == "cookie" else ",") + text if key in environ else text
    return environ


@functools.lru_cache(NAMES_MAX)
def key_of(header: str) -> str | None:
    if "_" in header:  # It could pass for a header that a proxy has set.
        return None
    key = header.upper().replace("-", "_")
    return key if key in ("CONTENT_LENGTH", "CONTENT_TYPE") else f"HTTP_{key}"


async def respond(app: Any, environ: dict[str, Any], exchange: Exchange) -> None:
    head: list[Any] = []
    pending: list[bytes] = []

    def start_response(status: str, headers: list[tuple[str, str]], exc_info: Any = None) -> Any:
        if exc_info and (exchange.has_started or pending):
            raise exc_info[1]
        if head and not exc_info:
            raise RuntimeError("the WSGI app called start_response() twice; pass exc_info to replace the response")
        head[:] = int(status[:3]), [(name, value.strip(" ").encode("latin-1")) for name, value in headers]
        return pending.append

    async def send(chunk: bytes) -> bool:
        chunk = b"".join([*pending, chunk])
        pending.clear()
        if not exchange.has_started:
            if not head:
                raise RuntimeError("the WSGI app did not call start_response()")
            exchange.start(*head)
        return await exchange.write(chunk)

    chunks = app(environ, start_response)
    try:
        for chunk in chunks:
            if (chunk or pending) and not await send(chunk):
                break
        if pending or not exchange.has_started:
            await send(b"")
        exchange.end()
    finally:
        if hasattr(chunks, "close"):
            chunks.close()
