"""`os.dup`, `os.dup2` and what builds on them."""

import contextlib
import errno
import fcntl
import mmap
import os
import socket
import sys
import tempfile
import threading

from library import with_file
from unix import is_free


@contextlib.contextmanager
def redirected(fd, target):
    saved = os.dup(target)
    os.dup2(fd, target)
    try:
        yield saved
    finally:
        os.dup2(saved, target)
        os.close(saved)


def shared_position(file):
    with open(file, "rb", 0) as first:
        copy = os.dup(first.fileno())
        seen = [first.read(1), os.read(copy, 1), first.tell()]
    with os.fdopen(os.dup(copy), "rb") as last:
        os.close(copy)
        return seen, last.read()


def captured():
    with tempfile.TemporaryFile(buffering=0) as file, redirected(file.fileno(), 1):
        print("printed", flush=True)
        os.write(1, b"written\n")
        with os.fdopen(os.dup(1), "w") as copy:
            copy.write("copied")
        file.seek(0)
        return file.read()


def through_a_copy(mode):
    """The line counts as a probe of its own."""
    with os.fdopen(os.dup(1), mode) as copy:
        return copy.write(f"a line in the mode {mode}\twritten\n")


def piped():
    """The text is longer than a pipe's buffer."""
    (reader, writer), parts = os.pipe(), []
    thread = threading.Thread(target=drain, args=(reader, parts))
    thread.start()
    with redirected(writer, 1):
        os.close(writer)
        print("a" * 8_000_000, flush=True)
    thread.join()
    return sum(map(len, parts))


def drain(fd, parts):
    while part := os.read(fd, 65536):
        parts.append(part)
    os.close(fd)


def silenced():
    with open(os.devnull, "w") as sink, open(os.devnull) as source:
        with redirected(sink.fileno(), 1), redirected(source.fileno(), 0):
            print("stray", flush=True)
            return sys.stdin.read()


def chosen_numbers(file):
    with open(file, "rb", 0) as opened:
        fd = opened.fileno()
        copies = [os.dup2(fd, 190), fcntl.fcntl(fd, fcntl.F_DUPFD, 190), fcntl.fcntl(fd, fcntl.F_DUPFD_CLOEXEC, 190)]
        seen = copies, os.dup2(fd, fd) == fd, [os.read(copy, 1) for copy in copies], os.dup(fd) < 190
    for copy in copies:
        os.close(copy)
    return seen


def refusals():
    seen = []
    for call, *numbers in [(os.dup, 900), (os.dup, -1), (os.dup2, 900, 1), (os.dup2, 900, 900), (os.dup2, 1, -1)]:
        try:
            call(*numbers)
        except OSError as error:
            seen.append(error.errno == errno.EBADF)
    return seen


def sockets():
    with socket.socket() as unbound, unbound.dup() as listener:
        listener.bind(("127.0.0.1", 0))
        unbound.listen()
        unbound.close()
        with socket.create_connection(listener.getsockname(), 600) as client, listener.accept()[0] as server:
            with client.dup() as copy, socket.fromfd(client.fileno(), client.family, client.type) as other:
                client.close()
                copy.sendall(b"a")
                other.sendall(b"b")
                timeout = copy.gettimeout()
            return timeout, server.makefile("rb").read()


def refused_socket():
    with socket.socket() as listener:
        listener.bind(("127.0.0.1", 0))
        address = listener.getsockname()
    with socket.socket() as client, contextlib.suppress(OSError):
        client.connect_ex(address)
        client.dup().close()


def shared_lock(file):
    with open(file) as first:
        copy = os.dup(first.fileno())
        fcntl.flock(copy, fcntl.LOCK_EX)
        fcntl.flock(first, fcntl.LOCK_EX | fcntl.LOCK_NB)
        fcntl.flock(first, fcntl.LOCK_UN)
        seen = [is_free(file, fcntl.LOCK_EX)]
        fcntl.flock(first, fcntl.LOCK_EX)
    with os.fdopen(copy):
        seen.append(is_free(file, fcntl.LOCK_EX))
    return seen, os.listdir(file.parent), is_free(file, fcntl.LOCK_EX)


def mapped_after_a_rename(file):
    with open(file, "a+b") as opened:
        renamed = file.rename(file.with_name("b"))
        mapped = mmap.mmap(opened.fileno(), 0)
    with mapped:
        mapped[0] = ord("x")
    return renamed.read_bytes()


PROBES = {
    "a duplicate's position": with_file(shared_position),
    "captured output": captured,
    "a copy of standard output": lambda: [through_a_copy(mode) for mode in "wa"],
    "output into a pipe": piped,
    "output into /dev/null": silenced,
    "a duplicate's number": with_file(chosen_numbers),
    "duplicates of closed descriptors": refusals,
    "duplicated sockets": sockets,
    "a refused socket's duplicate": refused_socket,
    "a duplicate's lock": with_file(shared_lock),
    "a mapping of a renamed file": with_file(mapped_after_a_rename),
}
