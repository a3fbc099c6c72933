"""Serves a WSGI app (PEP 3333)."""

import asyncio
import contextlib
import contextvars
import functools
import io
import sys
from typing import Any
from urllib.parse import unquote

import _skep_fibers as fibers
from componentize_py_types import Err
from skep_wit.imports import skep_interpreter_process_0_1_0 as host
from skep_wit.imports import wasi_io_streams_0_2_6 as streams

from . import scheduler
from .exchange import CHUNK_BYTES, Exchange, Headers, encoded

# For reads of a line; larger ones bypass it.
BUFFER_BYTES = 16 * 1024
# More header names than a client usually sends.
NAMES_MAX = 64
END: Any = object()
CONSTANTS: dict[str, Any] = {
    "SCRIPT_NAME": "",
    "SERVER_PROTOCOL": "HTTP/1.1",
    "wsgi.version": (1, 0),
    "wsgi.input_terminated": True,
    "wsgi.multithread": True,
    "wsgi.multiprocess": True,
    "wsgi.run_once": False,
}


class Thread:
    """The owner of thread-local values. It calls the app in a state of its own, which `write()` can suspend."""

    @functools.cached_property
    def state(self) -> int:
        state = fibers.create()
        # asyncio keeps this for each state.
        with contextlib.suppress(RuntimeError):
            fibers.run(state, functools.partial(asyncio.set_event_loop, asyncio.get_event_loop()), False)
        return state


# Requests overlap while they send their responses, so `threading.local` sees each as another thread of a pool.
thread = contextvars.ContextVar("thread", default=Thread())  # noqa: B039 (the first request shares the import's)
idle_threads = [thread.get()]
scheduler.main.owner = thread.get()


def owner_of_locals() -> object:
    return thread.get() if scheduler.current is scheduler.main else scheduler.current


class Body(io.RawIOBase):
    """A request's body, which the host receives as the app reads it."""

    def __init__(self, exchange: Exchange) -> None:
        self.exchange = exchange
        # The stream follows its parent, and must be dropped first.
        self.resources: list[Any] = []
        self.has_failed = False

    def readable(self) -> bool:
        return True

    def readinto(self, buffer: Any) -> int:
        if request := self.exchange.request:
            self.exchange.request = None
            self.resources.append(host.take_body(request))
            self.resources.append(self.resources[0].stream())
        try:
            while self.resources and not self.has_failed:
                if chunk := self.resources[1].blocking_read(min(len(buffer), CHUNK_BYTES)):
                    buffer[: len(chunk)] = chunk
                    return len(chunk)
        except Err as error:
            self.has_failed = not isinstance(error.value, streams.StreamError_Closed)
        if self.has_failed:
            raise ConnectionError("the request's body is incomplete")
        return 0

    def close(self) -> None:
        while self.resources:
            self.resources.pop().__exit__(None, None, None)
        super().close()


class Input(io.BufferedReader):
    def read(self, size: int | None = -1, /) -> bytes:
        """Apps pass the length that the client claims, for which the base class would allocate at once."""
        if size is None or size <= CHUNK_BYTES:
            return super().read(size)
        data = io.BytesIO()
        while (left := size - data.tell()) and (chunk := super().read(min(left, CHUNK_BYTES))):
            data.write(chunk)
        return data.getvalue()


async def serve(app: Any, exchange: Exchange) -> None:
    environ = environment(exchange)
    has_body = "CONTENT_LENGTH" in environ or exchange.method not in ("GET", "HEAD")
    body = environ["wsgi.input"] = Input(Body(exchange), BUFFER_BYTES) if has_body else io.BytesIO()
    thread.set(own := idle_threads.pop() if idle_threads else Thread())
    try:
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
    for name, text in exchange.headers:
        if key := key_of(name):
            environ[key] = environ[key] + ("; " if name == "cookie" else ",") + text if key in environ else text
    return environ


@functools.lru_cache(NAMES_MAX)
def key_of(header: str) -> str | None:
    if "_" in header:  # It could pass for a header that a proxy has set.
        return None
    key = header.upper().replace("-", "_")
    return key if key in ("CONTENT_LENGTH", "CONTENT_TYPE") else f"HTTP_{key}"


def checked(headers: Headers) -> tuple[Headers, str | None]:
    """Returns a copy, and the length that they state. Raises unless each value is a string of Latin-1."""
    copy, length = [], None
    for name, value in headers:
        if not str.isascii(value):
            value.encode("latin-1")
        if str.lower(name) == "content-length":
            length = value
        copy.append((name, value))
    return copy, length


async def respond(app: Any, environ: dict[str, Any], exchange: Exchange) -> None:
    head: list[Any] = []
    pending: list[bytes] = []
    result: list[Any] = []
    failures: list[Exception] = []
    scheduler.main.owner = own = thread.get()
    state, context = own.state, contextvars.copy_context()

    def start_response(status: str, headers: list[tuple[str, str]], exc_info: Any = None) -> Any:
        if exc_info and (exchange.has_started or pending):
            raise exc_info[1]
        if head and not exc_info:
            raise RuntimeError("the WSGI app called start_response() twice; pass exc_info to replace the response")
        head[:] = int(status[:3]), *checked(headers)
        return write

    def write(chunk: bytes) -> None:
        pending.append(chunk)
        # If the app is pinned, the chunk leaves with its next one.
        if chunk and fibers.current() == state and not result:
            fibers.suspend(scheduler.function_of)
        if failures:
            raise failures.pop()

    def call() -> None:
        fibers.enter(context)
        try:
            result.append(app(environ, start_response))
        finally:
            fibers.leave(context)

    async def send(chunk: bytes, is_last: bool = False) -> bool:
        chunk = b"".join([*pending, chunk])
        pending.clear()
        if not exchange.has_started:
            if not head:
                raise RuntimeError("the WSGI app did not call start_response()")
            status, headers, length = head
            if (is_last or length == str(len(chunk))) and exchange.send_whole(status, headers, chunk):
                return True
            exchange.start(status, encoded(headers))
        scheduler.sending.add(own)
        try:
            return await exchange.write(chunk)
        finally:
            scheduler.sending.remove(own)
            scheduler.main.owner = own

    fibers.run(state, call, False)
    while not result:
        try:
            await send(b"")
        except Exception as error:  # For `write` to raise.
            failures.append(error)
        fibers.run(state, scheduler.resume, True)
    chunks = result[0]
    try:
        is_single = type(chunks) is list and len(chunks) == 1
        iterator: Any = context.run(iter, chunks)
        while (chunk := context.run(next, iterator, END)) is not END:
            if (chunk or pending) and not await send(chunk, is_single):
                break
        if pending or not exchange.has_started:
            await send(b"", is_last=True)
        exchange.end()
    finally:
        if hasattr(chunks, "close"):
            context.run(chunks.close)
