"""What descriptors lack on WASI: duplicates, pipes, /dev/null, syncing a directory, and serial ports that `select` can wait for."""

import _pyio
import builtins
import contextlib
import errno
import io
import os
import re
import socket
import stat
import weakref
from collections.abc import Callable
from typing import Any

import _skep_descriptors as table
from componentize_py_types import Err
from skep_wit.imports import wasi_filesystem_preopens_0_2_6 as preopens
from skep_wit.imports import wasi_filesystem_types_0_2_6 as files

from . import appending, modes, sockets, transfers, waits
from .scheduler import Builtin

# As much as the node buffers for a port.
READ_AHEAD_BYTES_MAX = 64 * 1024
# The host's `OPEN_FILES_MAX`.
OPEN_FILES_MAX = 1024
# The devices that every task has. Any other is a serial port.
DEVICES = {f"/dev/{name}" for name in ("null", "zero", "random", "urandom", "stdout", "stderr")}

native_open, native_close, native_open_file, native_sync = os.open, os.close, io.open, os.fsync


class Port:
    def __init__(self, path: str) -> None:
        self.path = path
        # What `termios` has set.
        self.attributes: list[Any] | None = None


ports: dict[int, Port] = {}
# The path that `os.open` last gave each descriptor. WASI cannot tell it, and a lock needs it.
paths: dict[int, Any] = {}
on_close: dict[int, Callable[[int], None]] = {}
# The file objects that `open` has created for existing descriptors, and that close them without `os.close`.
owners: weakref.WeakValueDictionary[int, io.FileIO] = weakref.WeakValueDictionary()
# What a duplicate takes over from its original.
inherited: list[dict[int, Any]] = [ports, paths, waits.unread, waits.read_timeouts]
# The numbers that have had a duplicate, or been one. Native code may have closed them since.
duplicated: set[int] = set()


def open_descriptor(path: Any, flags: int, mode: int = 0o777, *, dir_fd: int | None = None) -> int:
    is_new = flags & os.O_CREAT and modes.is_new(path, dir_fd)
    # Programs leave out `O_RDONLY`, which is 0 on other systems.
    fd = native_open(path, flags if flags & os.O_RDWR else flags | os.O_RDONLY, mode, dir_fd=dir_fd)
    forget(fd)
    paths[fd] = path
    if is_new:
        modes.initialize(fd, mode)
    if dir_fd is not None or flags & os.O_CREAT or not stat.S_ISCHR(os.fstat(fd).st_mode):
        return fd
    if (name := os.path.abspath(os.fsdecode(path))) in DEVICES:
        return fd
    # A port's file can only block, so it is replaced by the port's socket.
    native_close(fd)
    host = re.sub("[^a-z0-9]", "-", os.path.basename(name).lower())
    with socket.create_connection((f"{host}.serial.internal", 1), None) as connection:
        connection.setblocking(not flags & os.O_NONBLOCK)
        forget(fd := connection.detach())
    ports[fd] = Port(name)
    return fd


def close(fd: int) -> None:
    forget(fd)
    native_close(fd)


def dup(fd: int, /) -> int:
    return inherit(fd, table.dup(fd))


def dup_from(fd: int, least: int) -> int:
    """The C library chooses each number, so this takes numbers until it has the lowest free one from `least` on."""
    wanted = next((it for it in range(least, OPEN_FILES_MAX) if not table.identity(it)), -1)
    if wanted < 0:
        raise OSError(errno.EINVAL, f"a descriptor must be from 0 to {OPEN_FILES_MAX - 1}, got {least}")
    with contextlib.ExitStack() as spares:
        while (copy := table.dup(fd)) != wanted:
            spares.callback(native_close, copy)
    return inherit(fd, copy)


def dup2(fd: int, fd2: int, inheritable: bool = True) -> int:
    if not table.identity(fd) or not (table.identity(fd2) or 0 <= fd2 < OPEN_FILES_MAX):
        raise OSError(errno.EBADF, os.strerror(errno.EBADF))
    if not table.identity(fd2):
        return dup_from(fd, fd2)
    if fd != fd2:
        forget(fd2)
        table.renumber(table.dup(fd), fd2)
        inherit(fd, fd2)
    return fd2


def inherit(fd: int, copy: int) -> int:
    forget(copy)
    if fd in ports:
        waits.unread.setdefault(fd, bytearray())
    for values in inherited:
        if fd in values:
            values[copy] = values[fd]
    duplicated.update((fd, copy))
    return copy


def duplicates(fd: int) -> list[int]:
    """The other descriptors of the same open file."""
    own = table.identity(fd) if fd in duplicated else 0
    return [other for other in duplicated if other != fd and table.identity(other) == own] if own else []


def write_output(raw: io.FileIO, data: Any, /) -> int | None:
    """`dup2` can make standard output a pipe, which another thread reads."""
    if (fd := raw.fileno()) in duplicated and waits.would_block(fd):
        return waits.write(fd, data)
    return transfers.write_output(raw, data)


def sync(file: Any) -> None:
    """The C library refuses a directory, whose entries a program syncs after a rename."""
    fd = waits.descriptor(file)
    if fd not in paths or not stat.S_ISDIR((found := os.fstat(fd)).st_mode):
        return native_sync(fd)
    path = os.path.abspath(os.fsdecode(paths[fd]))
    if not os.path.samestat(found, os.stat(path)):
        raise OSError(errno.EINVAL, "os.fsync is supported on Skep only for a directory that has not moved")
    flags = files.PathFlags.SYMLINK_FOLLOW, path[1:] or ".", files.OpenFlags.DIRECTORY, files.DescriptorFlags.READ
    try:
        with preopens.get_directories()[0][0] as root, root.open_at(*flags) as directory:
            directory.sync()
    except Err as error:
        raise OSError(errno.EIO, f"cannot sync the directory: {error.value}", path) from None


def forget(fd: int) -> None:
    for values in (*inherited, owners):
        values.pop(fd, None)
    if action := on_close.pop(fd, None):
        action(fd)


def raw_of(file: Any) -> Any:
    buffer = getattr(file, "buffer", file)
    return getattr(buffer, "raw", buffer)


def watch(raw: io.FileIO) -> None:
    """Makes its `close` run the descriptor's action in `on_close`."""
    fd, own = raw.fileno(), weakref.ref(raw)

    def close_file() -> None:
        if ((found := own()) is None or not found.closed) and (action := on_close.pop(fd, None)):
            action(fd)
        if found:
            io.FileIO.close(found)

    if raw.closefd:
        setattr(raw, "close", close_file)


def read_ahead(fd: int) -> bytearray:
    """Receives what has arrived at a port. WASI cannot count it in another way."""
    ahead = waits.unread.setdefault(fd, bytearray())
    while (room := READ_AHEAD_BYTES_MAX - len(ahead)) and waits.is_readable(fd):
        if not (data := waits.native_read(fd, room)):
            raise OSError(errno.EIO, f"{ports[fd].path} is disconnected")
        ahead += data
    return ahead


def pipe() -> tuple[int, int]:
    reader, writer = socket.socketpair()
    for end in (reader, writer):
        end.setblocking(True)
        forget(end.fileno())
    return reader.detach(), writer.detach()


class Null(_pyio.RawIOBase):
    name, fd, closes = os.devnull, -1, True

    def __init__(self, mode: str) -> None:
        self.mode = mode

    def fileno(self) -> int:
        if self.fd < 0 and not self.closed:
            self.fd = os.open(os.devnull, os.O_RDWR)
        return self.fd

    def close(self) -> None:
        if self.closes and self.fd >= 0 and not self.closed:
            close(self.fd)
        super().close()

    def readable(self) -> bool:
        return "r" in self.mode or "+" in self.mode

    def writable(self) -> bool:
        return "r" not in self.mode or "+" in self.mode

    def seekable(self) -> bool:
        return True

    def seek(self, offset: int, whence: int = 0) -> int:
        return 0

    def readinto(self, buffer: Any) -> int:
        return 0

    def write(self, data: Any) -> int:
        return memoryview(data).nbytes


class Stream(Null):
    """A pipe, a socket or a port as a file. Native code would block the other threads."""

    def __init__(self, fd: int, mode: str, *, closes: bool) -> None:
        self.name, self.fd, self.mode, self.closes = fd, fd, mode, closes  # type: ignore[assignment]

    def seekable(self) -> bool:
        return False

    def readinto(self, buffer: Any) -> Any:
        try:
            data = waits.read(self.fileno(), len(buffer))
        except BlockingIOError:
            return None
        buffer[: len(data)] = data
        return len(data)

    def write(self, data: Any) -> Any:
        try:
            return waits.write(self.fileno(), data)
        except BlockingIOError:
            return None


def open_file(
    file: Any,
    mode: str = "r",
    buffering: int = -1,
    encoding: str | None = None,
    errors: str | None = None,
    newline: str | None = None,
    closefd: bool = True,
    opener: Any = None,
) -> Any:
    raw: Any
    if type(file) is int and file > 2 and waits.is_stream(file):
        raw = Stream(file, mode, closes=closefd)
    elif is_null(file):
        raw = Null(mode)
    else:
        options = buffering, encoding, errors, newline
        # Appending seeks, which a standard stream refuses with an error that CPython does not expect.
        if type(file) is int and file >= 0 and isinstance(mode, str) and not os.fstat(file).st_mode:
            mode = mode.replace("a", "w")
        is_new = isinstance(mode, str) and "r" not in mode and not opener and modes.is_new(file)
        if appending.applies(mode, *options):
            opened = appending.layer(appending.Appending(file, closefd, opener), mode, *options)
        elif options == (0, None, None, None) and isinstance(mode, str) and mode.count("b") == 1:
            opened = transfers.FileIO(file if hasattr(file, "__index__") else os.fspath(file), mode, closefd, opener)
        else:
            opened = native_open_file(file, mode, *options, closefd, opener)
        if is_new:
            modes.initialize(opened.fileno(), 0o666)
        if closefd and (opener or isinstance(file, int)):
            owners[opened.fileno()] = raw = raw_of(opened)
            if opened.fileno() in on_close:
                watch(raw)
        return opened
    if not buffering:
        return raw
    layers = sockets.LAYERS
    if "+" in mode:
        buffer = layers.BufferedRWPair(raw, raw)
    else:
        buffer = layers.BufferedReader(raw) if "r" in mode else layers.BufferedWriter(raw)
    return buffer if "b" in mode else layers.TextIOWrapper(buffer, encoding, errors, newline, buffering == 1)


def is_null(path: Any) -> bool:
    return isinstance(path, str | bytes | os.PathLike) and os.fspath(path) in ("/dev/null", b"/dev/null")


def install() -> None:
    vars(os).update(open=Builtin(open_descriptor, os.open), close=Builtin(close, os.close), pipe=pipe)
    vars(os).update(fsync=Builtin(sync, os.fsync), dup=Builtin(dup, os.dup), dup2=dup2)
    vars(os).update(pread=Builtin(transfers.pread, os.pread), pwrite=Builtin(transfers.pwrite, os.pwrite))
    os.supports_dir_fd.add(os.open)
    opener = Builtin(open_file, builtins.open)
    # Pickle looks for it there.
    opener.__module__ = "io"
    for module in (builtins, io):
        vars(module).update(open=opener)
