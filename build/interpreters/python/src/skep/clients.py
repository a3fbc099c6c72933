"""Connects `http.client`, urllib3 and httpx to the host's HTTP client.

A connection with a proxy tunnel or its own settings for TLS runs the library's own code, on a socket.
"""

import contextlib
import http.client
import io
import os
import socket
from collections.abc import AsyncIterator, Iterator
from typing import Any

from . import tls
from .outgoing import Request, block, wait

# The node's HTTP client has no counterpart for these options of a connection.
SOCKET_OPTIONS = (
    "_tunnel_host", "assert_fingerprint", "assert_hostname", "ca_cert_data", "cert_file", "server_hostname",
    "source_address", "ssl_maximum_version", "ssl_minimum_version", "ssl_version",
)  # fmt: skip


class Socket:
    """What `http.client` takes for a socket. It carries one request in HTTP/1.1, whose head is sent in one piece."""

    def __init__(self, scheme: str, authority: str, timeout: float | None) -> None:
        self.origin, self.timeout = (scheme, authority), timeout
        self.request: Any = None
        self.unsent = b""

    def settimeout(self, timeout: float | None) -> None:
        self.timeout = timeout

    def sendall(self, data: bytes) -> None:
        self.unsent += data
        if not self.request:
            head, _, self.unsent = self.unsent.partition(b"\r\n\r\n")
            first, *lines = head.split(b"\r\n")
            method, path, _ = first.decode().split(" ")
            headers = [line.split(b": ", 1) for line in lines]
            self.is_chunked = any(name.lower() == b"transfer-encoding" for name, _ in headers)
            self.request = Request(method, *self.origin, path, headers)
        while self.unsent:
            if self.is_chunked:
                line, separator, rest = self.unsent.partition(b"\r\n")
                if not separator or len(rest) < (size := int(line, 16)) + 2:
                    return
                chunk, self.unsent = rest[:size], rest[size + 2 :]
            else:
                chunk, self.unsent = self.unsent, b""
            block(self.request.write(chunk), self.timeout)

    def makefile(self, mode: str) -> io.BufferedReader:
        return io.BufferedReader(Response(self.request, self.timeout))

    def close(self) -> None:
        self.request = None


class Response(io.RawIOBase):
    def __init__(self, request: Request, timeout: float | None) -> None:
        self.request, self.timeout = request, timeout
        self.unread: bytes | None = None

    def readable(self) -> bool:
        return True

    def readinto(self, buffer: Any) -> int:
        if self.unread is None:
            status, headers = block(self.request.response(), self.timeout)
            first = f"HTTP/1.1 {status} {http.client.responses.get(status, '')}".encode()
            self.unread = b"\r\n".join([first, *map(b": ".join, headers), b"connection: close\r\n\r\n"])
        data = self.unread or block(self.request.read(), self.timeout)
        size = min(len(buffer), len(data))
        buffer[:size], self.unread = data[:size], data[size:]
        return size

    def close(self) -> None:
        self.request.close()
        super().close()


def needs_socket(connection: Any) -> bool:
    """Reads the options of both `http.client` and urllib3."""
    option = vars(connection).get
    context, files = option("_context") or option("ssl_context"), [option("ca_certs"), option("ca_cert_dir")]
    if "ssl_context" in vars(connection) and not context and not any(files):
        # urllib3 would load the default authorities when it connects.
        files = [os.environ.get("SSL_CERT_FILE"), os.environ.get("SSL_CERT_DIR")]
    return bool(
        any(option(name) is not None for name in SOCKET_OPTIONS)
        or option("cert_reqs") not in (None, "CERT_REQUIRED", "REQUIRED", tls.CERT_REQUIRED)
        or any(file and not tls.names_node_authorities(file) for file in files)
        or (context and not is_like_node(context))
    )


def is_like_node(context: Any) -> bool:
    return isinstance(context, tls._SSLContext) and context._is_like_node()


def connect(self: Any, own_code: Any, scheme: str, default_port: int) -> None:
    """Replaces the method of the connections of both `http.client` and urllib3."""
    if needs_socket(self):
        return own_code(self)
    host = f"[{self.host}]" if ":" in self.host else self.host.encode("idna").decode()
    authority = host if self.port == default_port else f"{host}:{self.port}"
    timeout = self.timeout if isinstance(self.timeout, int | float) else socket.getdefaulttimeout()
    self.sock = Socket(scheme, authority, timeout)
    self.is_verified = True


def patch_connections(module: Any) -> None:
    plain, secure = module.HTTPConnection.connect, module.HTTPSConnection.connect
    module.HTTPConnection.connect = lambda self: connect(self, plain, "http", 80)
    module.HTTPSConnection.connect = lambda self: connect(self, secure, "https", 443)


def patch_httpx(httpx: Any) -> None:
    @contextlib.contextmanager
    def errors(kind: type[Exception]) -> Iterator[None]:
        try:
            yield
        except OSError as error:
            raise (httpx.ReadTimeout if isinstance(error, TimeoutError) else kind)(str(error)) from error

    class Transfer(httpx.SyncByteStream, httpx.AsyncByteStream):
        def __init__(self, request: Any) -> None:
            url, self.timeout = request.url, request.extensions.get("timeout", {}).get("read")
            if url.scheme not in ("http", "https"):
                raise httpx.UnsupportedProtocol(f"the URL's scheme must be http or https, got {url.scheme!r}")
            target = url.scheme, url.netloc.decode(), url.raw_path.decode()
            self.request = Request(request.method, *target, request.headers.raw)

        def __iter__(self) -> Iterator[bytes]:
            with errors(httpx.ReadError):
                while chunk := block(self.request.read(), self.timeout):
                    yield chunk

        async def __aiter__(self) -> AsyncIterator[bytes]:
            with errors(httpx.ReadError):
                while chunk := await wait(self.request.read(), self.timeout):
                    yield chunk

        def close(self) -> None:
            self.request.close()

        async def aclose(self) -> None:
            self.close()

    own_send, own_send_async = httpx.HTTPTransport.handle_request, httpx.AsyncHTTPTransport.handle_async_request

    def uses_socket(pool: Any, request: Any) -> bool:
        if hasattr(pool, "_proxy_url") or pool._uds or pool._local_address or "sni_hostname" in request.extensions:
            return True
        return request.url.scheme == "https" and not is_like_node(pool._ssl_context)

    def send(transport: Any, request: Any) -> Any:
        if uses_socket(transport._pool, request):
            return own_send(transport, request)
        with errors(httpx.ConnectError):
            transfer = Transfer(request)
            for chunk in request.stream:
                block(transfer.request.write(chunk), transfer.timeout)
            status, headers = block(transfer.request.response(), transfer.timeout)
        return httpx.Response(status, headers=headers, stream=transfer)

    async def send_async(transport: Any, request: Any) -> Any:
        if uses_socket(transport._pool, request):
            return await own_send_async(transport, request)
        with errors(httpx.ConnectError):
            transfer = Transfer(request)
            async for chunk in request.stream:
                await wait(transfer.request.write(chunk), transfer.timeout)
            status, headers = await wait(transfer.request.response(), transfer.timeout)
        return httpx.Response(status, headers=headers, stream=transfer)

    httpx.HTTPTransport.handle_request = send
    httpx.AsyncHTTPTransport.handle_async_request = send_async
