"""The module `mmap`. WebAssembly cannot map a file, so each method reads or writes the file itself.

A buffer, as for `re` or NumPy, needs a copy in memory. That is read again whenever a buffer is taken. Its changes are
written when a buffer is released, and by `flush` and `close`. It stays in place, because NumPy keeps its address.
"""

import atexit
import errno
import operator
import os
import stat
import sys
import time
import weakref
from collections.abc import Buffer, Iterator
from typing import Any, NoReturn, Self

from .. import file_locks, usage

error = OSError
ACCESS_DEFAULT, ACCESS_READ, ACCESS_WRITE, ACCESS_COPY = range(4)
PROT_READ, PROT_WRITE, PROT_EXEC = 1, 2, 4
MAP_SHARED, MAP_PRIVATE, MAP_ANON, MAP_ANONYMOUS, MAP_POPULATE = 1, 2, 0x20, 0x20, 0x8000
MAP_DENYWRITE, MAP_EXECUTABLE, MAP_NORESERVE, MAP_STACK = 0x800, 0x1000, 0x4000, 0x20000
MADV_NORMAL, MADV_RANDOM, MADV_SEQUENTIAL, MADV_WILLNEED = range(4)
PAGESIZE = ALLOCATIONGRANULARITY = usage.PAGESIZE

_CHUNK_BYTES = 64 * 1024
# A file that changed more recently can change again and keep its time.
_SETTLED_NANOS = 2 * 10**9


class _Region:
    """A part of a file, memory of its own, or both."""

    fd = -1
    memory: bytearray | None = None
    # What the file had when `memory` was read. Only a region that writes to its file needs it.
    original: bytearray | None = None
    version: object = None

    def __init__(self, offset: int, size: int, access: int) -> None:
        self.offset, self.size, self.writes = offset, size, access in (ACCESS_DEFAULT, ACCESS_WRITE)
        self.is_private = access == ACCESS_COPY

    def attach(self, fd: int) -> None:
        raw = file_locks.raw_file(None, fd)
        try:
            is_allowed = not raw or (raw.readable() and (raw.writable() or not self.writes))
            os.pread(fd, 1, 0)
            if self.writes:
                os.pwrite(fd, b"", 0)
        except OSError:
            is_allowed = False
        if not is_allowed:
            raise PermissionError(errno.EACCES, "mmap needs a file that is open for its access, such as in the mode r+b")
        self.fd = os.dup(fd)
        if self.is_private:
            self.load()

    def has_file(self) -> bool:
        return self.fd >= 0

    def is_shared(self) -> bool:
        return not self.is_private and self.has_file()

    def read_file(self, start: int, end: int) -> bytes:
        if len(data := os.pread(self.fd, end - start, self.offset + start)) < end - start:
            raise OSError(errno.EIO, "the file has become shorter than its mmap")
        return data

    def write_file(self, start: int, data: bytes) -> None:
        done = 0
        while done < len(data):
            done += os.pwrite(self.fd, data[done:], self.offset + start + done)

    def read(self, start: int, end: int) -> bytes:
        if self.memory is not None and not self.is_shared():
            return bytes(memoryview(self.memory)[start:end])
        self.store(start, end)
        return self.remember(start, self.read_file(start, end))

    def write(self, start: int, data: bytes) -> None:
        if self.is_shared():
            self.write_file(start, data)
        self.remember(start, data)

    def remember(self, start: int, data: bytes) -> bytes:
        for copy in filter(None, (self.memory, self.original)):
            memoryview(copy)[start : start + len(data)] = data
        return data

    def load(self) -> bytearray:
        if self.memory is None:
            self.memory, self.original = bytearray(self.size), bytearray(self.size) if self.writes else None
        elif not self.is_shared():
            return self.memory
        found, now = os.fstat(self.fd), time.time_ns()
        if (version := (found.st_mtime_ns, found.st_ctime_ns, found.st_size)) != self.version:
            self.store(0, self.size)
            for start, end in _chunks(0, self.size):
                self.remember(start, self.read_file(start, end))
            self.version = version if now - found.st_mtime_ns > _SETTLED_NANOS else None
        return self.memory

    def store(self, first: int, last: int) -> None:
        """Writes what has changed through a buffer, and keeps the bytes that others have written meanwhile."""
        if self.memory is None or self.original is None:
            return
        for start, end in _chunks(first, last):
            new, old = self.memory[start:end], self.original[start:end]
            if new != old and self.has_file():
                if (present := self.read_file(start, end)) != old:
                    new = bytearray(theirs if own == was else own for own, was, theirs in zip(new, old, present))
                self.write(start, bytes(new))

    def resize(self, size: int) -> None:
        self.store(0, self.size)
        if self.has_file():
            os.ftruncate(self.fd, self.offset + size)
        for copy in filter(None, (self.memory, self.original)):
            copy[size:] = bytes(max(size - self.size, 0))
        self.size, self.version = size, None

    def close(self) -> None:
        try:
            self.store(0, self.size)
        finally:
            fd, self.fd, self.memory, self.original = self.fd, -1, None, None
            if fd >= 0:
                os.close(fd)

    __del__ = close


_exported: weakref.WeakSet[_Region] = weakref.WeakSet()


class mmap:
    __module__ = "mmap"
    __region: _Region | None
    __access: int
    __tracks: bool
    __position = __buffers = 0

    def __new__(
        cls,
        fileno: int,
        length: int,
        flags: int = MAP_SHARED,
        prot: int = PROT_READ | PROT_WRITE,
        access: int = ACCESS_DEFAULT,
        offset: int = 0,
        *,
        trackfd: bool = True,
    ) -> Self:
        fileno, length, offset = map(operator.index, (fileno, length, offset))
        if not 0 <= length <= sys.maxsize or offset < 0:
            raise OverflowError(f"mmap's length {length} or offset {offset} is negative or too large")
        access = _access_of(flags, prot, access)
        sys.audit("mmap.__new__", fileno, length, access, offset)
        is_anonymous = fileno == -1 or flags & MAP_ANONYMOUS
        region = _Region(offset, length if is_anonymous else _length_in(fileno, length, offset), access)
        if not region.size or offset % PAGESIZE:
            raise OSError(errno.EINVAL, f"mmap needs a length, and an offset that is a multiple of {PAGESIZE}")
        if is_anonymous:
            region.memory = bytearray(length)
        else:
            region.attach(fileno)
        self = super().__new__(cls)
        self.__region, self.__access, self.__tracks = region, access, trackfd
        return self

    def __open(self) -> _Region:
        if not self.__region:
            raise ValueError("mmap closed or invalid")
        return self.__region

    def __writable(self) -> _Region:
        if self.__open() and self.__access == ACCESS_READ:
            raise TypeError("mmap can't modify a readonly memory map.")
        return self.__open()

    def __within(self, start: int, count: int) -> tuple[int, int]:
        start, count = operator.index(start), operator.index(count)
        if not 0 <= start <= start + count <= len(self):
            raise ValueError(f"{count} bytes at {start} are out of range in an mmap of {len(self)}")
        return start, start + count

    @property
    def closed(self) -> bool:
        return not self.__region

    def close(self) -> None:
        if self.__buffers:
            raise BufferError("cannot close an mmap while a buffer of it exists")
        region, self.__region = self.__region, None
        if region:
            region.close()

    def __enter__(self) -> Self:
        self.__open()
        return self

    def __exit__(self, *failure: object) -> None:
        self.close()

    def __reduce__(self) -> NoReturn:
        raise TypeError("cannot pickle 'mmap.mmap' object")

    def __buffer__(self, flags: int, /) -> memoryview:
        view = memoryview(self.__open().load())
        # The lowest flag asks for a writable buffer.
        if self.__access == ACCESS_READ and flags & 1:
            raise BufferError("Object is not writable.")
        _exported.add(self.__open())
        self.__buffers += 1
        return view.toreadonly() if self.__access == ACCESS_READ else view

    def __release_buffer__(self, view: memoryview, /) -> None:
        self.__buffers -= 1
        self.__open().store(0, len(self))

    def __len__(self) -> int:
        return self.__open().size

    def __iter__(self) -> Iterator[bytes]:
        return (byte.to_bytes() for start, end in _chunks(0, len(self)) for byte in self[start:end])

    def __getitem__(self, key: Any) -> Any:
        start, end, step = _span(places := range(len(self))[key])
        data = self.__open().read(start, end)
        return data[::step] if isinstance(places, range) else data[0]

    def __setitem__(self, key: Any, value: Any) -> None:
        start, end, step = _span(places := range(self.__writable().size)[key])
        data = bytes(memoryview(value) if isinstance(places, range) else [value])
        if len(data) != len(range(start, end, abs(step))):
            raise IndexError("mmap slice assignment is wrong size")
        if step != 1:
            whole = bytearray(self[start:end])
            whole[::step] = data
            data = bytes(whole)
        self.__open().write(start, data)

    def read(self, n: int | None = None, /) -> bytes:
        count = -1 if n is None else operator.index(n)
        data = self[self.__position : None if count < 0 else self.__position + count]
        self.__position += len(data)
        return data

    def read_byte(self) -> int:
        self.__within(self.__position, 1)
        return self.read(1)[0]

    def readline(self) -> bytes:
        end = self.find(b"\n")
        return self.read(None if end < 0 else end + 1 - self.__position)

    def write(self, data: Buffer, /) -> int:
        region, data = self.__writable(), bytes(memoryview(data))
        start, end = self.__within(self.__position, len(data))
        region.write(start, data)
        self.__position = end
        return len(data)

    def write_byte(self, byte: int, /) -> None:
        self.write(operator.index(byte).to_bytes())

    def move(self, dest: int, src: int, count: int, /) -> None:
        self.__writable()
        self[slice(*self.__within(dest, count))] = self[slice(*self.__within(src, count))]

    def find(self, sub: Buffer, start: int | None = None, end: int | None = None, /) -> int:
        return self.__search(bytes(memoryview(sub)), start, end, 1)

    def rfind(self, sub: Buffer, start: int | None = None, end: int | None = None, /) -> int:
        return self.__search(bytes(memoryview(sub)), start, end, -1)

    def __search(self, sub: bytes, start: int | None, end: int | None, direction: int) -> int:
        first, last, _ = slice(self.__position if start is None else start, end).indices(len(self))
        # A line is usually short.
        step = PAGESIZE if sub == b"\n" else _CHUNK_BYTES // 2
        for at in range(first, last + 1, step)[::direction]:
            part = self[at : min(at + step + len(sub), last)]
            if (found := part.find(sub) if direction > 0 else part.rfind(sub)) >= 0:
                return at + found
        return -1

    def seekable(self) -> bool:
        return True

    def seek(self, pos: int, whence: int = os.SEEK_SET, /) -> int:
        origins = {os.SEEK_SET: 0, os.SEEK_CUR: self.__position, os.SEEK_END: len(self)}
        if whence not in origins:
            raise ValueError(f"whence must be SEEK_SET, SEEK_CUR or SEEK_END, got {whence}")
        self.__position = self.__within(origins[whence] + operator.index(pos), 0)[0]
        return self.__position

    def tell(self) -> int:
        self.__open()
        return self.__position

    def size(self) -> int:
        region = self.__open()
        return os.fstat(region.fd if self.__tracks and region.has_file() else -1).st_size

    def resize(self, newsize: int, /) -> None:
        size, region = operator.index(newsize), self.__open()
        if self.__buffers:
            raise BufferError("cannot resize an mmap while a buffer of it exists")
        if not self.__tracks or size <= 0:
            raise ValueError(f"resizing an mmap needs trackfd and a positive size, got {size}")
        if not region.writes:
            raise TypeError("mmap can't resize a readonly or copy-on-write memory map.")
        region.resize(size)

    def flush(self, offset: int = 0, size: int | None = None, /) -> None:
        start, end = self.__within(offset, len(self) if size is None else size)
        if (region := self.__open()).writes and region.has_file():
            region.store(start, end)
            os.fsync(region.fd)

    def madvise(self, option: int, start: int = 0, length: int = 0, /) -> None:
        """Takes the options that are only hints."""
        self.__within(start, 1)
        if option not in range(MADV_WILLNEED + 1):
            raise OSError(errno.EINVAL, f"mmap.madvise with the option {option} is not supported on Skep")


def _access_of(flags: int, prot: int, access: int) -> int:
    if access not in range(ACCESS_COPY + 1):
        raise ValueError(f"access must be one of the constants ACCESS_*, got {access}")
    if access and (flags, prot) != (MAP_SHARED, PROT_READ | PROT_WRITE):
        raise ValueError("mmap takes either access, or flags and prot")
    if not prot & PROT_WRITE:
        return ACCESS_READ
    return access if flags & MAP_SHARED else ACCESS_COPY


def _length_in(fd: int, length: int, offset: int) -> int:
    if not stat.S_ISREG((found := os.fstat(fd)).st_mode):
        raise OSError(errno.ENODEV, "mmap is supported on Skep only for regular files")
    if not length and not found.st_size:
        raise ValueError("cannot mmap an empty file")
    if offset + (length or 1) > found.st_size:
        raise ValueError(f"mmap's length {length} and offset {offset} exceed the file's size {found.st_size}")
    if (length := length or found.st_size - offset) > sys.maxsize:
        raise ValueError(f"an mmap has at most {sys.maxsize} bytes, got {length}; pass a length")
    return length


def _span(places: int | range) -> tuple[int, int, int]:
    """The lowest place, the end after the highest, and the step."""
    if isinstance(places, int):
        return places, places + 1, 1
    return (min(places[0], places[-1]), max(places[0], places[-1]) + 1, places.step) if places else (0, 0, 1)


def _chunks(start: int, end: int) -> Iterator[tuple[int, int]]:
    return ((at, min(at + _CHUNK_BYTES, end)) for at in range(start, end, _CHUNK_BYTES))


@atexit.register
def _store_all() -> None:
    for region in list(_exported):
        region.store(0, region.size)
