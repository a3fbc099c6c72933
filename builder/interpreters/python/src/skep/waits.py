"""The blocking calls of `time`, `select` and `os`, which let other threads and SIGTERM's handler run."""

import _io
import io
import math
import operator
import os
import sched
import select
import selectors
import signal
import stat
import sys
import time
from collections.abc import Callable, Iterable, Sequence
from typing import Any

from . import scheduler, transfers
from .scheduler import Builtin

# What a pipe takes without blocking once it is writable.
PIPE_BUF = 4096

native_poll, native_read, native_write = select.poll, os.read, os.write
# Input that `descriptors` has read ahead in order to count it.
unread: dict[int, bytearray] = {}
# The seconds after which a blocking read of a serial port returns nothing.
read_timeouts: dict[int, float] = {}


def sleep(seconds: float, /) -> None:
    if scheduler.is_alone() or not 0 <= seconds < math.inf:
        return scheduler.native_sleep(seconds)
    scheduler.pause(seconds)


def descriptor(file: Any) -> int:
    return operator.index(file) if hasattr(file, "__index__") else file.fileno()


def retry(attempt: Callable[[], Any], readers: Sequence[int], writers: Sequence[int], seconds: float | None) -> Any:
    """Repeats `attempt` until its result is true, or the time is over."""
    deadline = scheduler.deadline_after(seconds)
    if result := attempt():
        return result
    while True:
        scheduler.block(scheduler.Wait(deadline, readers, writers))
        if (result := attempt()) or scheduler.now() >= deadline:
            return result


def select_files(rlist: Iterable[Any], wlist: Iterable[Any], xlist: Iterable[Any], timeout: Any = None, /) -> Any:
    if (scheduler.is_alone() and not unread) or (timeout is not None and not timeout >= 0):
        return scheduler.native_select(rlist, wlist, xlist, timeout)
    rlist, wlist, xlist = list(rlist), list(wlist), list(xlist)

    def attempt() -> Any:
        found = scheduler.native_select(rlist, wlist, xlist, 0) if rlist or wlist or xlist else ([], [], [])
        if unread:
            found[0].extend(file for file in rlist if unread.get(descriptor(file)) and file not in found[0])
        return any(found) and found

    return retry(attempt, [*map(descriptor, rlist)], [*map(descriptor, wlist)], timeout) or ([], [], [])


class Poll:
    def __init__(self) -> None:
        self._native = native_poll()
        self._masks: dict[int, int] = {}

    def register(self, fd: Any, eventmask: int = select.POLLIN | select.POLLOUT, /) -> None:
        self._native.register(fd, eventmask)
        self._masks[descriptor(fd)] = eventmask

    def modify(self, fd: Any, eventmask: int, /) -> None:
        self._native.modify(fd, eventmask)
        self._masks[descriptor(fd)] = eventmask

    def unregister(self, fd: Any, /) -> None:
        self._native.unregister(fd)
        del self._masks[descriptor(fd)]

    def poll(self, timeout: float | None = None, /) -> list[tuple[int, int]]:
        if scheduler.is_alone() and not unread and self._masks:
            return self._native.poll(timeout)
        readers = [fd for fd, mask in self._masks.items() if mask & select.POLLIN]
        writers = [fd for fd, mask in self._masks.items() if mask & select.POLLOUT]

        def attempt() -> list[tuple[int, int]]:
            events = dict(self._native.poll(0) if self._masks else ())
            events.update((fd, events.get(fd, 0) | select.POLLIN) for fd in readers if unread.get(fd))
            return list(events.items())

        return retry(attempt, readers, writers, None if timeout is None or timeout < 0 else timeout / 1000)


def is_readable(fd: int) -> bool:
    """A loop that asks must let the other threads run."""
    if not scheduler.is_alone():
        scheduler.pause()
    return bool(scheduler.native_select([fd], (), (), 0)[0])


def would_block(fd: int) -> bool:
    """Whether a call on `fd` could keep other threads waiting."""
    return not scheduler.is_alone() and (is_stream(fd) or is_input(fd)) and os.get_blocking(fd)


def is_input(fd: int) -> bool:
    """Whether it is standard input, under any number."""
    return not os.fstat(fd).st_mode and not transfers.is_file(fd)


def is_stream(fd: int) -> bool:
    return stat.S_ISSOCK(os.fstat(fd).st_mode)


def read(fd: int, length: int, /) -> bytes:
    if ahead := unread.get(fd):
        data = bytes(ahead[:length])
        del ahead[:length]
        return data
    if fd in read_timeouts and os.get_blocking(fd) and not select_files([fd], (), (), read_timeouts[fd])[0]:
        return b""
    if length > 0 and would_block(fd):
        select_files([fd], (), ())
    return transfers.read_all(fd, length, lambda left, _: native_read(fd, left))


def write(fd: int, data: Any, /) -> int:
    if not would_block(fd):
        return transfers.move_all(fd, data, lambda part, _: native_write(fd, part))
    with memoryview(data) as view, view.cast("B") as source:
        count = 0
        while count < len(source):
            select_files((), [fd], ())
            # A blocking write also waits until its bytes are read.
            os.set_blocking(fd, False)
            try:
                count += native_write(fd, source[count:])
            finally:
                os.set_blocking(fd, True)
    return count


class Input(io.FileIO):
    """Standard input, below its buffer."""

    def readinto(self, buffer: Any) -> Any:
        if would_block(self.fileno()):
            select_files([self], (), ())
        return super().readinto(buffer)

    # These call `readinto`, which the base class's do not.
    read: Any = _io._RawIOBase.read
    readall: Any = _io._RawIOBase.readall


def replace_stdin() -> None:
    raw = Input(0, closefd=False)
    raw.name = "<stdin>"
    stream = io.TextIOWrapper(io.BufferedReader(raw), "utf-8", sys.stdin.errors, newline="\n")
    setattr(stream, "mode", "r")
    vars(sys).update(stdin=stream, __stdin__=stream)


def pause() -> None:
    """`signal.pause`"""
    wait = scheduler.Wait()
    scheduler.until_signal.append(wait)
    try:
        scheduler.block(wait)
    finally:
        scheduler.until_signal.remove(wait)


def install() -> None:
    vars(time).update(sleep=Builtin(sleep, time.sleep))
    vars(select).update(select=Builtin(select_files, select.select), poll=Poll, PIPE_BUF=PIPE_BUF)
    vars(os).update(read=Builtin(read, os.read), write=Builtin(write, os.write))
    vars(signal).update(pause=pause)
    setattr(selectors.SelectSelector, "_select", select.select)
    setattr(selectors.PollSelector, "_selector_cls", Poll)
    # These are the defaults of parameters.
    init: Any = sched.scheduler.__init__
    init.__defaults__ = time.monotonic, time.sleep
