"""The blocking calls of `socket`, which let other threads and SIGTERM's handler run, and a server's addresses."""

import _pyio
import _socket
import errno
import functools
import os
import socket
import types
import weakref
from collections.abc import Callable, Iterator
from typing import Any

from . import scheduler, waits

Native: Any = _socket.socket
resolve = socket.getaddrinfo
# The position of each method's flags among its arguments.
READS = {"recv": 1, "recv_into": 2, "recvfrom": 1, "recvfrom_into": 2, "_accept": 0}
WRITES = {"send": 1, "sendto": 0}

# The C library traps when asked for the address of a socket that could not connect.
connecting: weakref.WeakSet[Any] = weakref.WeakSet()


def attempt(sock: Any, method: Callable[..., Any], *args: Any, **options: Any) -> Any:
    timeout = sock.gettimeout()
    Native.settimeout(sock, 0)
    try:
        return method(sock, *args, **options)
    finally:
        if sock.fileno() >= 0:
            Native.settimeout(sock, timeout)


def complete(sock: Any, name: str, deadline: float, *args: Any, **options: Any) -> Any:
    while True:
        try:
            return attempt(sock, getattr(Native, name), *args, **options)
        except BlockingIOError:
            pass
        if scheduler.now() >= deadline:
            raise TimeoutError("timed out")
        fds = [sock.fileno()]
        scheduler.block(scheduler.Wait(deadline, fds) if name in READS else scheduler.Wait(deadline, (), fds))


def blocking(name: str, flags_at: int) -> Callable[..., Any]:
    native = getattr(Native, name)

    def method(sock: Any, *args: Any, **options: Any) -> Any:
        if name == "sendto" and len(args) > 1:
            check_host(args[-1])
        if scheduler.is_alone() or sock.gettimeout() == 0:
            return native(sock, *args, **options)
        flags = args[flags_at] if 0 < flags_at < len(args) else options.get("flags", 0)
        if flags & socket.MSG_DONTWAIT:
            return native(sock, *args, **options)
        return complete(sock, name, scheduler.deadline_after(sock.gettimeout()), *args, **options)

    method.__name__ = method.__qualname__ = name
    return method


def sendall(sock: Any, data: Any, flags: int = 0, /) -> None:
    if scheduler.is_alone() or sock.gettimeout() == 0:
        return Native.sendall(sock, data, flags)
    deadline = scheduler.deadline_after(sock.gettimeout())
    with memoryview(data) as view, view.cast("B") as source:
        count = complete(sock, "send", deadline, source, flags)
        while count < len(source):
            count += complete(sock, "send", deadline, source[count:], flags)


def connect(sock: Any, address: Any, /) -> None:
    check_host(address)
    connecting.add(sock)
    if scheduler.is_alone() or sock.gettimeout() == 0:
        return Native.connect(sock, address)
    try:
        return attempt(sock, Native.connect, address)
    except BlockingIOError:
        pass
    if not waits.select_files((), [sock], (), sock.gettimeout())[1]:
        raise TimeoutError("timed out")
    if code := sock.getsockopt(socket.SOL_SOCKET, socket.SO_ERROR):
        raise OSError(code, os.strerror(code))


def connect_ex(sock: Any, address: Any, /) -> int:
    try:
        connect(sock, address)
    except socket.gaierror:
        raise
    except OSError as error:
        return error.errno or errno.EAGAIN
    return 0


def getsockname(sock: Any) -> Any:
    if sock in connecting and sock.fileno() >= 0:
        try:
            Native.getpeername(sock)
        except OSError:
            return ("::", 0, 0, 0) if sock.family == socket.AF_INET6 else ("0.0.0.0", 0)
    return Native.getsockname(sock)


def dup(fd: int, /) -> int:
    """For `socket.dup` and `socket.fromfd`, whose new socket asks for its address."""
    for sock in connecting:
        if sock.fileno() == fd:
            Native.getpeername(sock)
    return os.dup(fd)


def wildcard(family: int) -> str:
    """What a server means by no host. The C library would take the loopback, which no client can reach."""
    return "::" if family == socket.AF_INET6 else "0.0.0.0"


def bind(sock: Any, address: Any, /) -> None:
    if isinstance(address, tuple) and address and address[0] in ("", b""):
        address = (wildcard(sock.family), *address[1:])
    check_host(address)
    Native.bind(sock, address)


def check_host(address: Any) -> None:
    """The node would stop the instance for a name that is not UTF-8."""
    host = address[0] if isinstance(address, tuple) and address else address
    if isinstance(host, bytes | bytearray) and not host.isascii():
        raise socket.gaierror(socket.EAI_NONAME, f"a host name in bytes must be ASCII, got {host!r}")


def look_up(native: Callable[[Any], Any], host: Any, /) -> Any:
    check_host(host)
    wants_all = native.__name__ == "gethostbyname_ex"
    try:
        if not wants_all:
            return native(host)
        # The C library's function is a stub.
        addresses = [found[4][0] for found in getaddrinfo(host or "0.0.0.0", None, socket.AF_INET, socket.SOCK_STREAM)]
    except socket.gaierror:
        # A container's own name always resolves, also during its build.
        if host != socket.gethostname() or native.__name__ == "gethostbyaddr":
            raise
        addresses = ["127.0.0.1"]
    return (host, [], addresses) if wants_all else addresses[0]


def getaddrinfo(host: Any, port: Any, family: int = 0, type: int = 0, proto: int = 0, flags: int = 0) -> Any:
    check_host(host)
    if host is None and flags & socket.AI_PASSIVE:
        host = wildcard(family)
    return resolve(host, port, family, type, proto, flags)


def setsockopt(sock: Any, *args: Any) -> None:
    """Servers set this option for IPv6. WASI lacks it, because its sockets always behave so."""
    if sock.family != socket.AF_INET6 or args != (socket.IPPROTO_IPV6, socket.IPV6_V6ONLY, 1):
        Native.setsockopt(sock, *args)


class Raw(_pyio.RawIOBase):
    """`socket.SocketIO` without its native base class."""

    def __init__(self, sock: Any, mode: Any) -> None:
        own = self.own = socket.SocketIO(sock, mode)
        for name in ("readinto", "write", "readable", "writable", "fileno", "name", "mode"):
            setattr(self, name, getattr(own, name))

    def close(self) -> None:
        super().close()
        self.own.close()


def with_lines(base: type) -> type:
    """A loop over an iterator pins a thread, unless that is a generator."""

    def lines(file: Any) -> Iterator[Any]:
        while line := file.readline():
            yield line

    return type(base.__name__, (base,), {"__iter__": lines})


# The native buffers would pin a thread, so threads get the slower ones in Python.
LAYERS = types.SimpleNamespace(**vars(_pyio))
for layer in ("BufferedReader", "BufferedRWPair", "TextIOWrapper"):
    setattr(LAYERS, layer, with_lines(getattr(_pyio, layer)))


def install() -> None:
    for name, flags_at in (READS | WRITES).items():
        setattr(socket.socket, name, blocking(name, flags_at))
    for function in (sendall, connect, connect_ex, getsockname, bind, setsockopt):
        setattr(socket.socket, function.__name__, function)
    vars(socket).update(getaddrinfo=getaddrinfo, dup=dup)
    for lookup in (socket.gethostbyname, socket.gethostbyname_ex, socket.gethostbyaddr):
        setattr(socket, lookup.__name__, scheduler.Builtin(functools.partial(look_up, lookup), lookup))
    names = vars(socket) | {"SocketIO": Raw, "io": LAYERS}
    native: Any = socket.socket.makefile
    for_threads = types.FunctionType(native.__code__, names, None, native.__defaults__, None, native.__kwdefaults__)

    def makefile(sock: Any, *args: Any, **options: Any) -> Any:
        return (native if scheduler.current is scheduler.main else for_threads)(sock, *args, **options)

    setattr(socket.socket, "makefile", makefile)
