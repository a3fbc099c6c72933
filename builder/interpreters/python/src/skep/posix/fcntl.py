"""File locks, and the controls that apply to sockets and serial ports."""

import errno
import os
import struct
from typing import Any

from .. import descriptors, file_locks, waits
from . import termios

F_DUPFD, F_GETFD, F_SETFD, F_GETFL, F_SETFL, F_GETLK, F_SETLK, F_SETLKW = range(8)
F_DUPFD_CLOEXEC, FD_CLOEXEC = 1030, 1
LOCK_SH, LOCK_EX, LOCK_NB, LOCK_UN = 1, 2, 4, 8


def fcntl(fd: Any, cmd: int, arg: Any = 0, /) -> int:
    fd = waits.descriptor(fd)
    if cmd in (F_DUPFD, F_DUPFD_CLOEXEC):
        return descriptors.dup_from(fd, arg)
    if cmd == F_GETFL:
        return 0 if os.get_blocking(fd) else os.O_NONBLOCK
    if cmd == F_GETFD:
        return 0 if os.get_inheritable(fd) else FD_CLOEXEC
    if cmd == F_SETFL and not arg & ~(os.O_NONBLOCK | os.O_ACCMODE):
        os.set_blocking(fd, not arg & os.O_NONBLOCK)
    elif cmd == F_SETFD:
        os.fstat(fd)  # No process can inherit it.
    else:
        raise OSError(errno.EINVAL, f"fcntl.fcntl with the command {cmd} and {arg!r} is not supported on Skep")
    return 0


def ioctl(fd: Any, request: int, arg: Any = 0, mutate_flag: bool = True, /) -> Any:
    fd = waits.descriptor(fd)
    if request == termios.FIONBIO:
        os.set_blocking(fd, not any(bytes(arg)))
        return 0
    if request != termios.FIONREAD or fd not in descriptors.ports:
        # As for a pseudo-terminal, which has no control lines either.
        raise OSError(errno.ENOTTY, f"fcntl.ioctl with the request {request:#x} is not supported on Skep")
    count = struct.pack("i", len(descriptors.read_ahead(fd)))
    with memoryview(arg) as view:
        if view.readonly or not mutate_flag:
            return count + bytes(view)[len(count) :]
        view.cast("B")[: len(count)] = count
    return 0


def flock(fd: Any, operation: int, /) -> None:
    mode = operation & ~LOCK_NB
    if mode == LOCK_UN:
        return file_locks.release(file_locks.holder(waits.descriptor(fd)))
    if mode not in (LOCK_SH, LOCK_EX):
        raise OSError(errno.EINVAL, f"a lock's operation must be LOCK_SH, LOCK_EX or LOCK_UN, got {operation}")
    file_locks.acquire(fd, is_shared=mode == LOCK_SH, is_blocking=not operation & LOCK_NB)


def lockf(fd: Any, cmd: int, len: int = 0, start: int = 0, whence: int = 0, /) -> None:
    if len or start or whence:
        raise OSError(errno.ENOLCK, "fcntl.lockf for a part of a file is not supported on Skep; lock the whole file")
    # These locks belong to a process, so they never exclude its own.
    flock(fd, cmd & ~LOCK_EX | LOCK_SH if cmd & LOCK_EX else cmd)
