"""Serves a WSGI app (PEP 3333)."""

import contextvars
import io
import sys
import tempfile
import threading
from typing import IO, Any
from urllib.parse import unquote

from .exchange import Exchange

# A larger body goes to a temporary file.
BODY_IN_MEMORY_MAX = 1024 * 1024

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
    environ: dict[str, Any] = {
        "REQUEST_METHOD": exchange.method,
        "SCRIPT_NAME": "",
        "PATH_INFO": unquote(exchange.path.encode(), "latin-1"),
        "QUERY_STRING": exchange.query.encode().decode("latin-1"),
        "REMOTE_ADDR": exchange.client,
        "SERVER_NAME": exchange.server[0],
        "SERVER_PORT": str(exchange.server[1]),
        "SERVER_PROTOCOL": "HTTP/1.1",
        "wsgi.version": (1, 0),
        "wsgi.url_scheme": exchange.scheme,
        "wsgi.errors": sys.stderr,
        "wsgi.input_terminated": True,
        "wsgi.multithread": True,
        "wsgi.multiprocess": True,
        "wsgi.run_once": False,
    }
    for name, value in exchange.headers:
        if "_" in name:  # It could pass for a header that a proxy has set.
            continue
        key, text = name.upper().replace("-", "_"), value.decode("latin-1")
        if key not in ("CONTENT_LENGTH", "CONTENT_TYPE"):
            key = f"HTTP_{key}"
        environ[key] = environ[key] + ("; " if name == "cookie" else ",") + text if key in environ else text
    return environ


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
