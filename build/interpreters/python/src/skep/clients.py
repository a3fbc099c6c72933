"""Connects `http.client`, urllib3 and httpx to the host's HTTP client."""

import contextlib
import http.client
import io
import socket
from collections.abc import AsyncIterator, Iterator
from typing import Any

from . import tls
from .outgoing import Request, block, wait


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


def connect(self: Any, scheme: str, default_port: int) -> None:
    """Replaces the method of the connections of both `http.client` and urllib3."""
    option = vars(self).get
    if option("_tunnel_host") or option("cert_file") or option("assert_fingerprint"):
        raise tls.SSLError("proxy tunnels, client certificates and pinned certificates are not supported on Skep")
    tls.SSLContext().load_verify_locations(option("ca_certs"), option("ca_cert_dir"), option("ca_cert_data"))
    host = f"[{self.host}]" if ":" in self.host else self.host.encode("idna").decode()
    authority = host if self.port == default_port else f"{host}:{self.port}"
    timeout = self.timeout if isinstance(self.timeout, int | float) else socket.getdefaulttimeout()
    self.sock = Socket(scheme, authority, timeout)
    self.is_verified = True


def patch_connections(module: Any) -> None:
    module.HTTPConnection.connect = lambda self: connect(self, "http", 80)
    module.HTTPSConnection.connect = lambda self: connect(self, "https", 443)


def patch_httpx(httpx: Any) -> None:
    @contextlib.contextmanager
    def errors(kind: type[Exception]) -> Iterator[None]:
        try:
            yield
        except OSError as error:
            raise (httpx.ReadTimeout if isinstance(error, TimeoutError) else kind)(str(error)) from error

    class Transfer(httpx.SyncByteStream, httpx.AsyncByteStream):
        def __init__(self, transport: Any, request: Any) -> None:
            url, self.timeout = request.url, request.extensions.get("timeout", {}).get("read")
            if url.scheme not in ("http", "https"):
                raise httpx.UnsupportedProtocol(f"the URL's scheme must be http or https, got {url.scheme!r}")
            if hasattr(transport._pool, "_proxy_url"):
                raise httpx.ProxyError("proxies are not supported on Skep")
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

    def send(transport: Any, request: Any) -> Any:
        with errors(httpx.ConnectError):
            transfer = Transfer(transport, request)
            for chunk in request.stream:
                block(transfer.request.write(chunk), transfer.timeout)
            status, headers = block(transfer.request.response(), transfer.timeout)
        return httpx.Response(status, headers=headers, stream=transfer)

    async def send_async(transport: Any, request: Any) -> Any:
        with errors(httpx.ConnectError):
            transfer = Transfer(transport, request)
            async for chunk in request.stream:
                await wait(transfer.request.write(chunk), transfer.timeout)
            status, headers = await wait(transfer.request.response(), transfer.timeout)
        return httpx.Response(status, headers=headers, stream=transfer)

    httpx.HTTPTransport.handle_request = send
    httpx.AsyncHTTPTransport.handle_async_request = send_async
