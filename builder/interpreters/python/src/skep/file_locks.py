"""Locks that exclude other workers and tasks, and that end with their holder.

WASI has no locks. But while an instance has the directory `NAME.lock` beside an empty file `NAME`, the host holds a
`flock` on that file (runtime/src/host/files/database_locks.rs). So each locked file gets such a pair, as long as any
descriptor of this instance has a lock on it. Shared locks are therefore shared only within the instance.

The pair is in the file's directory, and is named after its inode, so that it still applies after a rename. The host
derives that number from the device and the real inode, without a key, so all tasks of a node see the same.
"""

import contextlib
import errno
import gc
import io
import os
from typing import Any

from . import descriptors, transfers, waits
from .appending import Appending

RETRY_SECONDS = 0.01


class Lock:
    def __init__(self, marker: str | None) -> None:
        # A serial port needs none, because one task has it at a time.
        self.marker = marker
        # Whether each descriptor's lock is shared.
        self.holders: dict[int, bool] = {}


# By a file's inode or a port's path.
locks: dict[int | str, Lock] = {}


def acquire(file: Any, *, is_shared: bool, is_blocking: bool) -> None:
    fd = holder(waits.descriptor(file))
    os.fstat(fd)
    port = descriptors.ports.get(fd)
    raw = None if port else raw_file(file, fd)
    path = port.path if port else path_of(fd, raw)
    while not try_lock(path, fd, is_shared=is_shared):
        # As on Linux, so that two holders of a shared lock cannot wait for each other.
        release(fd)
        if not is_blocking:
            raise BlockingIOError(errno.EAGAIN, os.strerror(errno.EAGAIN))
        waits.sleep(RETRY_SECONDS)
    hold_until_closed(fd, raw)


def holder(fd: int) -> int:
    """Duplicates have one lock, under the number of one of them."""
    return next((it for it in descriptors.duplicates(fd) for lock in locks.values() if it in lock.holders), fd)


def hold_until_closed(fd: int, raw: io.FileIO | None) -> None:
    descriptors.on_close[fd] = hand_over
    if raw:
        descriptors.watch(raw)


def hand_over(fd: int) -> None:
    """A lock lasts until the last duplicate is closed."""
    for heir in descriptors.duplicates(fd)[:1]:
        for lock in locks.values():
            if fd in lock.holders and locks.get(key_of(heir)) is lock:
                lock.holders[heir] = lock.holders[fd]
                hold_until_closed(heir, raw_file(None, heir))
    release(fd)


def release(fd: int) -> None:
    for key, lock in list(locks.items()):
        if lock.holders.pop(fd, None) is not None and not lock.holders:
            del locks[key]
            if lock.marker:
                with contextlib.suppress(FileNotFoundError):
                    os.unlink(lock.marker)
                with contextlib.suppress(FileNotFoundError):
                    os.rmdir(f"{lock.marker}.lock")


def try_lock(path: str, fd: int, *, is_shared: bool) -> bool:
    key = key_of(fd)
    # A file object that `open` did not create may close its descriptor without notice.
    for other in list(locks[key].holders if key in locks else ()):
        with contextlib.suppress(OSError):
            if key_of(other) == key:
                continue
        release(other)
    if key not in locks:
        marker = None if fd in descriptors.ports else f"{os.path.dirname(path)}/.{key:x}.flock"
        if marker and not claim(marker):
            return False
        locks[key] = Lock(marker)
    holders = locks[key].holders
    if any(not (is_shared and shares) for other, shares in holders.items() if other != fd):
        return False
    holders[fd] = is_shared
    return True


def key_of(fd: int) -> int | str:
    return descriptors.ports[fd].path if fd in descriptors.ports else os.fstat(fd).st_ino


def claim(marker: str) -> bool:
    while True:
        with io.FileIO(marker, "a") as file:
            try:
                os.mkdir(f"{marker}.lock")
            except FileExistsError:
                return False
            except FileNotFoundError:
                continue
            # The previous holder may have removed the marker in between.
            if is_file(file.fileno(), marker):
                return True
        with contextlib.suppress(FileNotFoundError):
            os.rmdir(f"{marker}.lock")


def raw_file(file: Any, fd: int) -> io.FileIO | None:
    """The object that will close `fd`, if there is one."""
    for raw in (descriptors.owners.get(fd), descriptors.raw_of(file)):
        if isinstance(raw, io.FileIO) and not raw.closed and raw.fileno() == fd:
            return raw
    # A descriptor from `os.open` usually has none, so the old objects are not searched for it.
    for generation in range(2 if is_file(fd, descriptors.paths.get(fd)) else 3):
        for found in gc.get_objects(generation):
            if type(found) in (io.FileIO, transfers.FileIO, Appending) and not found.closed and found.fileno() == fd:
                return found
    return None


def path_of(fd: int, raw: io.FileIO | None) -> str:
    paths: list[Any] = [raw and raw.name, descriptors.paths.get(fd)]
    paths += [getattr(raw_file(None, other), "name", None) for other in descriptors.duplicates(fd)]
    for path in paths:
        if is_file(fd, path):
            return os.path.realpath(os.fsdecode(path))
    raise OSError(errno.ENOLCK, "fcntl.flock is supported on Skep only for a file that has the path it was opened by")


def is_file(fd: int, path: Any) -> bool:
    try:
        return isinstance(path, str | bytes | os.PathLike) and os.path.samestat(os.fstat(fd), os.stat(path))
    except OSError:
        return False
