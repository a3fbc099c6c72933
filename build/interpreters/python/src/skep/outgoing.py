"""Outgoing HTTP through the host. Each step yields what it waits for, so it runs with or without asyncio."""

import asyncio
import time
import weakref
from collections.abc import Generator, Iterable
from typing import Any

from componentize_py_types import Err
from skep_wit.imports import wasi_clocks_monotonic_clock_0_2_6 as clock
from skep_wit.imports import wasi_http_outgoing_handler_0_2_6 as handler
from skep_wit.imports import wasi_http_types_0_2_6 as http
from skep_wit.imports import wasi_io_poll_0_2_6 as poll
from skep_wit.imports import wasi_io_streams_0_2_6 as streams

from .exchange import CHUNK_BYTES, HOP_BY_HOP

# The latency that polling may add to a slow response.
POLL_SECONDS_MAX = 0.02

Step = Generator[Any, None, Any]


class Request:
    """Call `write` for each chunk, then `response`, then `read` until it returns nothing."""

    def __init__(self, method: str, scheme: str, authority: str, path: str, headers: Iterable[Any]) -> None:
        self.origin = f"{scheme}://{authority}"
        # Parents come before their children, which must be dropped first.
        self.resources: list[Any] = []
        self.close = weakref.finalize(self, drop, self.resources)
        try:
            fields = [(name.decode(), value) for name, value in headers if name.decode().lower() not in HOP_BY_HOP]
            request = http.OutgoingRequest(http.Fields.from_list(fields))
            request.set_method(http.Method_Other(method))
            request.set_scheme(http.Scheme_Https() if scheme == "https" else http.Scheme_Http())
            request.set_authority(authority)
            request.set_path_with_query(path)
            self.resources.append(request.body())
            self.resources.append(self.resources[-1].write())
            self.resources.insert(0, handler.handle(request, None))
        except Err as error:
            raise self.failure(error.value) from None

    def write(self, chunk: bytes) -> Step:
        stream, rest = self.resources[-1], memoryview(chunk)
        try:
            while rest:
                if room := stream.check_write():
                    stream.write(bytes(rest[:room]))
                    rest = rest[room:]
                else:
                    yield stream
        except Err:
            return  # The response says why the server stopped reading.

    def response(self) -> Step:
        """Returns the status and the headers."""
        self.resources.pop().__exit__(None, None, None)
        try:
            http.OutgoingBody.finish(self.resources.pop(), None)
        except Err:
            pass  # As in `write`.
        while (result := self.resources[0].get()) is None:
            yield self.resources[0]
        if isinstance(result.value, Err):
            raise self.failure(result.value.value)
        response = result.value.value
        body = response.consume()
        self.resources += [response, body, body.stream()]
        with response.headers() as fields:
            return response.status(), [(name.encode(), value) for name, value in fields.entries()]

    def read(self) -> Step:
        try:
            while not (chunk := self.resources[-1].read(CHUNK_BYTES)):
                yield self.resources[-1]
        except Err as error:
            if isinstance(error.value, streams.StreamError_Closed):
                return b""
            raise ConnectionError(f"the response from {self.origin} is incomplete") from None
        return chunk

    def failure(self, code: Any) -> OSError:
        self.close()
        if isinstance(code, http.ErrorCode_HttpRequestDenied):
            return PermissionError(f"requests to {self.origin} are denied; add it to the service's egress")
        kind = TimeoutError if type(code).__name__.endswith("Timeout") else ConnectionError
        return kind(f"the request to {self.origin} failed: {str(code).removeprefix('ErrorCode_')}")


def drop(resources: list[Any]) -> None:
    while resources:
        resources.pop().__exit__(None, None, None)


def block(step: Step, timeout: float | None) -> Any:
    try:
        while True:
            with next(step).subscribe() as ready:
                if timeout is None:
                    ready.block()
                    continue
                with clock.subscribe_duration(int(timeout * 1e9)) as timer:
                    if 0 not in poll.poll([ready, timer]):
                        raise TimeoutError("timed out")
    except StopIteration as stop:
        return stop.value


async def wait(step: Step, timeout: float | None) -> Any:
    start = time.monotonic()
    try:
        while True:
            with next(step).subscribe() as ready:
                if ready.ready():
                    continue
            waited = time.monotonic() - start
            if timeout is not None and waited > timeout:
                raise TimeoutError("timed out")
            await asyncio.sleep(min(0.001 + waited / 10, POLL_SECONDS_MAX))
    except StopIteration as stop:
        return stop.value
