"""The buses' files in /dev, which the node does not create, and the file with the board's revision."""

import builtins
import contextlib
import errno
import fcntl
import functools
import io
import os
import pathlib
import stat
import sys
from collections.abc import Callable, Iterator
from typing import Any

from .. import deferred, descriptors, waits
from ..scheduler import Builtin
from . import EREMOTEIO, call, counters, granted, host, i2c, structures, unsupported

PREFIXES = ("/dev/i2c", "/dev/gpiochip", "/dev/spidev")
REVISION = "/proc/device-tree/system/linux,revision"
PI_4B = 0xC03111

opened: dict[int, i2c.Bus | counters.Counter] = {}


class File(descriptors.Stream):
    def readinto(self, buffer: Any) -> int:
        data = os.read(self.fileno(), len(buffer))
        buffer[: len(data)] = data
        return len(data)

    def write(self, data: Any) -> int:
        return os.write(self.fileno(), data)


class Entry(pathlib.Path):
    """It has the methods of `os.DirEntry`, which only native code can create."""

    path = property(str)


class Entries(contextlib.AbstractContextManager["Entries"]):
    def __init__(self, directory: str) -> None:
        self.entries = (Entry(directory, name) for name in os.listdir(directory))
        self.close = self.entries.close

    def __iter__(self) -> Iterator[Entry]:
        return self

    def __next__(self) -> Entry:
        return next(self.entries)

    def __exit__(self, *error: object) -> None:
        self.close()


def text_of(path: Any) -> str:
    return os.fsdecode(path).rstrip("/") if isinstance(path, str | bytes | os.PathLike) else ""


def is_bus(path: Any) -> bool:
    return text_of(path).startswith(PREFIXES)


def is_granted(path: Any) -> bool:
    return is_bus(path) and text_of(path) in granted()


def is_dev(path: Any) -> bool:
    return text_of(path) == "/dev" and not isinstance(path, bytes)


def open_descriptor(path: Any, *arguments: Any, **options: Any) -> int:
    if not text_of(path).startswith("/dev/i2c"):
        raise unsupported(f"opening {text_of(path)} without gpiod, lgpio or spidev")
    bus = i2c.Bus(text_of(path))
    # It reserves the number. Native code can neither read nor write it.
    return register(os.open("/", os.O_RDONLY), bus)


def eventfd(initval: int, flags: int = 0) -> int:
    counter = counters.Counter(initval, flags)
    return register(counter.fd, counter)


def eventfd_read(fd: Any) -> int:
    return int.from_bytes(os.read(waits.descriptor(fd), 8), "little")


def eventfd_write(fd: Any, value: int) -> None:
    os.write(waits.descriptor(fd), value.to_bytes(8, "little"))


def register(fd: int, file: i2c.Bus | counters.Counter) -> int:
    opened[fd] = file
    return fd


def open_file(path: Any, mode: str = "r", buffering: int = -1, *arguments: Any, **options: Any) -> File:
    if buffering or "b" not in mode:
        raise unsupported(f"opening {text_of(path)} without a binary mode and `buffering=0`")
    return File(open_descriptor(path), mode, closes=True)


def control(file: Any, request: int, argument: Any = 0, mutate_flag: bool = True, /) -> int:
    return opened[waits.descriptor(file)].control(request, argument)


def status(path: Any, **options: Any) -> os.stat_result:
    return os.stat_result((stat.S_IFCHR | 0o660, [*granted()].index(text_of(path)) + 1, 0, 1, 0, 0, 0, 0, 0, 0))


@functools.cache
def revision() -> bytes:
    """gpiozero and RPi.GPIO take the header's layout from it, and do not load without it."""
    for device, _ in host.granted():
        with contextlib.suppress(OSError):
            if found := call(host.describe, device).board_revision:
                return found.to_bytes(4)
    print("Warning: the node's devices report no Raspberry Pi, so pins have the names of a Pi 4 Model B", file=sys.stderr)
    return PI_4B.to_bytes(4)


def divert(module: Any, name: str, applies: Callable[[Any], bool], replacement: Callable[..., Any]) -> None:
    """Replaces a function for the calls to whose first argument `applies` agrees."""
    native = getattr(module, name)

    def choose(*arguments: Any, **options: Any) -> Any:
        return (replacement if arguments and applies(arguments[0]) else native)(*arguments, **options)

    setattr(module, name, Builtin(choose, native))
    for functions in (os.supports_dir_fd, os.supports_fd, os.supports_follow_symlinks):
        functions.update([getattr(module, name)] if native in functions else [])


def install() -> None:
    """It does not call the host, because it also runs in the build's sandbox."""
    list_natively, member = os.listdir, deferred.member
    descriptors.inherited.append(opened)
    divert(os, "open", is_bus, open_descriptor)
    divert(os, "read", opened.__contains__, lambda fd, count: opened[fd].read(count))
    divert(os, "write", opened.__contains__, lambda fd, data: opened[fd].write(data))
    divert(fcntl, "ioctl", lambda file: waits.descriptor(file) in opened, control)
    divert(os, "stat", is_granted, status)
    divert(os, "lstat", is_granted, status)
    divert(os, "access", is_granted, lambda path, mode, **options: not mode & os.X_OK)
    divert(os, "listdir", is_dev, lambda path: [*list_natively(path), *map(os.path.basename, filter(is_bus, granted()))])
    divert(os, "scandir", is_dev, Entries)
    divert(io, "open", is_bus, open_file)
    divert(io, "open", lambda path: text_of(path) == REVISION, lambda *arguments, **options: io.BytesIO(revision()))
    vars(builtins).update(open=io.open)
    vars(os).update(counters.FLAGS, eventfd=eventfd, eventfd_read=eventfd_read, eventfd_write=eventfd_write)
    vars(errno).update(EREMOTEIO=EREMOTEIO, errorcode={**errno.errorcode, EREMOTEIO: "EREMOTEIO"})
    # Scripts give a register's value its sign with a type such as `c_short`.
    divert(deferred, "member", "ctypes".__eq__, lambda parent, name: structures.INTEGERS.get(name) or member(parent, name))
