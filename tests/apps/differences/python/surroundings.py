"""Usage, compression, mapped files, devices and modules that cannot work."""

import bz2
import contextlib
import gc
import hashlib
import importlib
import lzma
import mmap
import os
import re
import resource
import shutil
import signal
import socket
import struct
import sys
import tarfile
import tempfile
import threading
import time
import zipfile

from library import with_file

TEXT = b"".join(b"line %d\n" % number for number in range(15_000))
# These act when imported, are not on Linux, or are packages of their own in Debian.
UNTRIED = r"_.*|antigravity|this|msilib|msvcrt|nt|win.*|distutils|ensurepip|idlelib|lib2to3|nis|ossaudiodev|t(kinter|urtle).*"


def counts_only_work(clock):
    def probe():
        start = clock()
        time.sleep(0.2)
        asleep, started = clock() - start, time.monotonic()
        while clock() - start < asleep + 0.02 and time.monotonic() - started < 60:
            pass
        return asleep < 0.1, clock() - start >= 0.02

    return probe


def time_of_threads():
    def work():
        while time.thread_time() < 0.1:
            pass

    start = time.thread_time()
    (worker := threading.Thread(target=work)).start()
    worker.join()
    return time.thread_time() - start < 0.1


def memory():
    held = b"a" * (40 << 20)
    total = os.sysconf("SC_PHYS_PAGES") * resource.getpagesize()
    return len(held) < resource.getrusage(resource.RUSAGE_SELF).ru_maxrss * 1024 < total


def disk_space():
    with tempfile.NamedTemporaryFile() as file:
        file.write(bytes(1 << 20))
        file.flush()
        found, (total, used, free) = os.fstatvfs(file.fileno()), shutil.disk_usage(file.name)
    return found.f_blocks * found.f_frsize == total, 1 << 20 <= used <= total - free, found.f_flag & os.ST_RDONLY


def in_pieces(decompressor, data):
    parts = [decompressor.decompress(data[:9], 0), decompressor.decompress(bytearray(data[9:] + b"rest"), 5)]
    while not decompressor.eof and not decompressor.needs_input:
        parts.append(decompressor.decompress(b"", 70_000))
    return b"".join(parts) == TEXT, [*map(len, parts)], decompressor.unused_data, hashlib.md5(data).hexdigest()


def filtered():
    chain = [{"id": lzma.FILTER_DELTA, "dist": 2}, {"id": lzma.FILTER_X86}, {"id": lzma.FILTER_LZMA2, "preset": 0, "lc": 1}]
    return in_pieces(lzma.LZMADecompressor(lzma.FORMAT_RAW, filters=chain), lzma.compress(TEXT, lzma.FORMAT_RAW, filters=chain))


def archives(file):
    with zipfile.ZipFile(file.with_name("z"), "w") as archive:
        for method in (zipfile.ZIP_BZIP2, zipfile.ZIP_LZMA):
            archive.write(file, str(method), method)
        zipped = [(archive.read(it), it.external_attr >> 16 & 0o600) for it in archive.infolist()]
    with tarfile.open(shutil.make_archive(str(file), "bztar", file.parent, "a")) as archive:
        return zipped, archive.extractfile("a").read(), archive.getmember("a").mode & 0o600


def mapping(file, mode="r+b", **options):
    with open(file, mode) as opened:
        return mmap.mmap(opened.fileno(), 0, **options)


def shared(file):
    with mapping(file) as first, mapping(file, "rb", access=mmap.ACCESS_READ) as second:
        first[0] = ord("x")
        struct.pack_into("c", first, 1, b"\n")
        seen = [file.read_bytes(), second.readline(), re.findall(b"[a-z]", second), second.rfind(b"c"), second[::-2]]
        with memoryview(first) as view, open(file, "r+b", 0) as other:
            view[2] = ord("y")
            other.write(b"z")
        first.resize(5)
        first.move(3, 0, 2)
        return seen, bytes(second), file.read_bytes()


def private(file):
    with mapping(file, "rb", access=mmap.ACCESS_COPY) as copy, mmap.mmap(-1, 2) as anonymous:
        return copy.write(b"x"), copy[:], file.read_bytes(), anonymous.write(b"y"), anonymous[:]


def unlinked():
    with tempfile.TemporaryFile(buffering=0) as file:
        file.write(TEXT)
        (mapped := mmap.mmap(file.fileno(), 0, offset=65536)).write(b"new")
        written = os.pread(file.fileno(), 5, 65536)
    return written, mapped[:5], mapped.find(b"14999")


def live_buffer(file):
    with mapping(file) as mapped, memoryview(mapped) as view:
        view[0] = ord("x")
        return file.read_bytes()


def large_calls(file):
    with open(file, "w+b", 0) as raw:
        fd = raw.fileno()
        written = raw.write(TEXT), os.write(fd, TEXT), os.pwrite(fd, TEXT, raw.tell()), raw.seek(0)
        read = raw.read(len(TEXT)), os.read(fd, len(TEXT)), os.pread(fd, 1 << 20, raw.tell())
        return written, {*read} == {TEXT}, raw.readinto(bytearray(1 << 20))


def devices():
    with open(os.open("/dev/urandom", os.O_RDONLY), "rb") as source, open("/dev/stdout", "a") as log:
        return len(source.read(9)), log.write("a line in /dev/stdout\tarrives\n")


def every_module():
    for name in sys.stdlib_module_names:
        if not re.fullmatch(UNTRIED, name):
            importlib.import_module(name)


def unused_imports():
    import ctypes.util
    from multiprocessing import sharedctypes

    class Pair(ctypes.Structure):
        _fields_ = [("both", ctypes.c_int * 2)]

    return Pair.__name__, sharedctypes.__name__


def import_with_fallback():
    with contextlib.suppress(ImportError):
        return unused_imports()


def foreign_names():
    """Those of Windows, and the helpers of Skep's stand-ins."""
    import ctypes.util
    import fcntl
    import termios

    wanted = [(ctypes, "CDLL windll WinDLL"), (ctypes.util, "find_library find_msvcrt"), (fcntl, "flock os")]
    wanted += [(termios, "B9600 sys"), (resource, "getrusage usage"), (lzma, "FORMAT_XZ struct"), (mmap, "PAGESIZE time")]
    return [name for module, names in wanted for name in names.split() if hasattr(module, name)]


def own_signals():
    seen = []
    before = signal.signal(signal.SIGUSR1, lambda number, frame: seen.append(int(number)))
    for number in (0, signal.SIGWINCH, signal.SIGUSR1):
        os.kill(os.getpid(), number)
    signal.signal(signal.SIGUSR1, before)
    return seen


def invalid_host():
    """The empty label keeps CPython from asking a name server."""
    host, failures = b"..\xff", 0
    with socket.socket(type=socket.SOCK_DGRAM) as sock:
        for call in (sock.bind, sock.connect, lambda to: sock.sendto(b"", to), lambda to: socket.gethostbyname(to[0])):
            try:
                call((host, 1))
            except socket.gaierror:
                failures += 1
    return failures


PROBES = {
    "os.kill": own_signals,
    "os.kill of another process": lambda: os.kill(2**30, 0),
    "a host name that is not UTF-8": invalid_host,
    "resource.prlimit": lambda: resource.prlimit(0, resource.RLIMIT_OFILE) == resource.getrlimit(resource.RLIMIT_NOFILE),
    "time.process_time": counts_only_work(time.process_time),
    "os.times": counts_only_work(lambda: sum(os.times()[:4])),
    "resource.getrusage": counts_only_work(lambda: sum(resource.getrusage(resource.RUSAGE_SELF)[:2])),
    "time.thread_time": time_of_threads,
    "time.get_clock_info": lambda: time.get_clock_info("thread_time").monotonic,
    "gc.is_tracked": lambda: gc.is_tracked(gc),
    "os.fstatvfs": disk_space,
    "os.statvfs of a missing file": lambda: os.statvfs("/missing"),
    "the memory in use": memory,
    "bz2": lambda: in_pieces(bz2.BZ2Decompressor(), bz2.compress(TEXT)),
    "bz2 with other data": lambda: bz2.decompress(TEXT),
    "bz2 with cut data": lambda: bz2.decompress(bz2.compress(b"abc")[:-3]),
    "lzma": lambda: in_pieces(lzma.LZMADecompressor(), lzma.compress(TEXT, preset=1)),
    "lzma with filters": filtered,
    "lzma with other data": lambda: lzma.decompress(TEXT),
    "lzma with a limit": lambda: lzma.decompress(lzma.compress(b"a", lzma.FORMAT_ALONE, preset=0), memlimit=1024),
    "compressed archives": with_file(archives),
    "a shared mapping": with_file(shared),
    "private mappings": with_file(private),
    "a mapping without a path": unlinked,
    "a mapping of a file that is open for reading": with_file(lambda file: mapping(file, "rb")),
    "a write beyond a mapping": with_file(lambda file: mapping(file).write(b"abcd")),
    "mmap": with_file(live_buffer),
    "large reads and writes": with_file(large_calls),
    "devices": devices,
    "printing more than the host takes in one call": lambda: "a" * 200_000,
    "importing every module": every_module,
    "imports without a use": unused_imports,
    "names that Linux lacks": foreign_names,
    "a submodule that Linux lacks": lambda: importlib.import_module("ctypes.win32").__name__,
    "import": import_with_fallback,
    "ctypes": lambda: importlib.import_module("ctypes").c_int(1).value,
    "curses": lambda: importlib.import_module("curses.ascii").isalpha("a"),
    "syslog": lambda: importlib.import_module("syslog").LOG_MASK(1),
}
