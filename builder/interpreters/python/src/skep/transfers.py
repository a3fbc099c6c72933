"""Reads and writes of any size. The host moves 64 KiB in one call, and programs expect a file to give or take all."""

import io
import os
import stat
from collections.abc import Callable
from typing import Any

import _skep_descriptors

# `READ_MAX` and `WRITE_MAX` in runtime/src/host/files.
CALL_BYTES_MAX = 64 * 1024

native_pread, native_pwrite = os.pread, os.pwrite


def is_file(fd: int) -> bool:
    """Another call for a socket, a port or standard input could wait."""
    mode = os.fstat(fd).st_mode
    # Only the standard streams have no type.
    return stat.S_ISREG(mode) or (not mode and bool(_skep_descriptors.flags(fd) & os.O_WRONLY))


def read_all(fd: int, length: int, read: Callable[[int, int], Any]) -> Any:
    """`read` takes the number of bytes that are left, and that are done."""
    data = read(length, 0)
    if not data or len(data) >= length or not is_file(fd):
        return data
    whole = io.BytesIO()
    while data and whole.write(data) and (done := whole.tell()) < length:
        data = read(min(length - done, CALL_BYTES_MAX), done)
    return whole.getvalue()


def move_all(fd: int, buffer: Any, move: Callable[[Any, int], Any]) -> Any:
    """`move` writes or fills a part of the buffer, and also takes the number of bytes that are done."""
    if memoryview(buffer).nbytes <= CALL_BYTES_MAX or not is_file(fd):
        return move(buffer, 0)
    with memoryview(buffer) as view, view.cast("B") as whole:
        done = 0
        while done < len(whole) and (count := move(whole[done : done + CALL_BYTES_MAX], done)):
            done += count
    return done


def pread(fd: int, length: int, offset: int, /) -> bytes:
    return read_all(fd, length, lambda left, done: native_pread(fd, left, offset + done))


def pwrite(fd: int, data: Any, offset: int, /) -> int:
    return move_all(fd, data, lambda part, done: native_pwrite(fd, part, offset + done))


def write_output(raw: io.FileIO, data: Any, /) -> int | None:
    """`write` of standard output and error. They have no buffer, and a text stream ignores a short write."""
    done = io.FileIO.write(raw, data)
    if done and done < memoryview(data).nbytes:
        with memoryview(data) as view, view.cast("B") as whole:
            while done < len(whole) and (count := io.FileIO.write(raw, whole[done:])):
                done += count
    return done


class FileIO(io.FileIO):
    """For `open` without buffering. A buffer repeats the calls itself."""

    def read(self, size: int | None = -1, /) -> bytes:
        return read_all(self.fileno(), -1 if size is None else size, lambda left, _: io.FileIO.read(self, left))

    def readinto(self, buffer: Any, /) -> Any:
        return move_all(self.fileno(), buffer, lambda part, _: io.FileIO.readinto(self, part))

    def write(self, data: Any, /) -> int:
        return move_all(self.fileno(), data, lambda part, _: io.FileIO.write(self, part))
