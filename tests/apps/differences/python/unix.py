"""Local time, locks, descriptors and users."""

import datetime
import fcntl
import os
import pickle
import pwd
import resource
import socket
import tempfile
import termios
import time

from library import with_file

# In Berlin: winter, the last second before summer, summer, and both passes of the repeated hour.
MOMENTS = (1_768_000_000, 1_774_745_999, 1_782_900_000.5, 1_792_888_200, 1_792_891_800)
# The skipped hour, the repeated one, and a day of summer.
WALL_TIMES = ((2026, 3, 29, 2, 30, 0), (2026, 10, 25, 2, 30, 0), (2026, 7, 1, 12, 0, 0))


def in_zone(name, work):
    def probe():
        os.environ["TZ"] = name
        time.tzset()
        try:
            return work()
        finally:
            os.environ["TZ"] = "UTC"
            time.tzset()

    return probe


def from_seconds():
    def forms(seconds):
        fields, moment = time.localtime(seconds), datetime.datetime.fromtimestamp(seconds)
        texts = time.strftime("%H %Z %z %%z", fields), time.ctime(seconds), str(datetime.date.fromtimestamp(seconds))
        return tuple(fields), time.mktime(fields), texts, moment, moment.timestamp(), moment.astimezone()

    return [forms(seconds) for seconds in MOMENTS], time.tzname, time.timezone, time.altzone, time.daylight


def from_wall_times():
    moments = [datetime.datetime(*fields, fold=fold) for fields in WALL_TIMES for fold in (0, 1)]
    overflowing = [time.mktime((2026, 6, 31, 12, 0, 0, 0, 0, is_summer)) for is_summer in (-1, 0, 1)]
    return [moment.timestamp() for moment in moments], moments[-1].astimezone(datetime.timezone.utc), overflowing


def present():
    ahead = datetime.datetime.now() - datetime.datetime.now(datetime.timezone.utc).replace(tzinfo=None)
    return round(ahead.total_seconds() / 60), time.strftime("%z"), type(datetime.datetime.today()).__name__


def is_free(file, operation):
    with open(file) as other:
        try:
            fcntl.flock(other.fileno(), operation | fcntl.LOCK_NB)
        except BlockingIOError:
            return False
    return True


def locked(file):
    seen = []
    for operation in (fcntl.LOCK_SH, fcntl.LOCK_EX):
        with open(file) as held:
            fcntl.flock(held, operation)
            seen += [is_free(file, fcntl.LOCK_SH), is_free(file, fcntl.LOCK_EX)]
    fd = os.open(file, os.O_RDWR)
    fcntl.flock(fd, fcntl.LOCK_EX)
    seen.append(is_free(file, fcntl.LOCK_SH))
    os.close(fd)
    return seen, is_free(file, fcntl.LOCK_EX), os.listdir(file.parent)


def locked_until_closed(file):
    """The hidden entries of a lock would keep other workers out."""
    fd = os.open(file, os.O_RDWR)
    fcntl.flock(fd, fcntl.LOCK_EX)
    os.fdopen(fd, closefd=False).close()
    with os.fdopen(fd, "r+"):
        was_free = is_free(file, fcntl.LOCK_EX)
    return was_free, os.listdir(file.parent), is_free(file, fcntl.LOCK_EX)


def locked_and_renamed(file):
    with open(file) as held:
        fcntl.flock(held, fcntl.LOCK_EX)
        renamed = file.rename(file.with_name("b"))
        file.write_text("another file")
        seen = is_free(renamed, fcntl.LOCK_EX), is_free(file, fcntl.LOCK_EX)
    return seen, is_free(renamed, fcntl.LOCK_EX), sorted(os.listdir(file.parent))


def range_locked(file):
    with open(file, "w") as held:
        fcntl.lockf(held, fcntl.LOCK_EX, 1)


def empty_pipe():
    reader, _ = os.pipe()
    fcntl.fcntl(reader, fcntl.F_SETFL, fcntl.fcntl(reader, fcntl.F_GETFL) | os.O_NONBLOCK)
    return os.read(reader, 1)


def null():
    with open(os.devnull, "w") as sink, open(os.devnull, "rb") as source:
        return sink.write("é"), source.read()


def refused():
    with socket.socket() as listener:
        listener.bind(("127.0.0.1", 0))
        address = listener.getsockname()
    with socket.socket() as client:
        return client.connect_ex(address) != 0, bool(repr(client)), len(client.getsockname())


class Holder:
    sleep, clock, opener = time.sleep, time.localtime, open


PROBES = {
    "local times": in_zone("Europe/Berlin", from_seconds),
    "local times in the south": in_zone("Australia/Lord_Howe", from_seconds),
    "local times by a rule": in_zone("CET-1CEST,M3.5.0,M10.5.0/3", from_seconds),
    "local times by a rule without dates": in_zone("CET-1CEST", lambda: time.localtime(1782900000).tm_hour),
    "local times in UTC": in_zone("UTC", from_seconds),
    "wall times": in_zone("Europe/Berlin", from_wall_times),
    "the local present": in_zone("Asia/Kolkata", present),
    "functions as attributes": lambda: (Holder().sleep(0), Holder().clock(0)[0], Holder().opener(os.devnull).close()),
    "pickled names": lambda: [pickle.loads(pickle.dumps(it)) == it for it in (time.sleep, open, datetime.date.today)],
    "flock": with_file(locked),
    "flock before os.fdopen": with_file(locked_until_closed),
    "flock before a rename": with_file(locked_and_renamed),
    "fsync of a directory": lambda: os.fsync(os.open(tempfile.mkdtemp(), os.O_RDONLY)),
    "fcntl.lockf": with_file(range_locked),
    "a pipe that does not block": empty_pipe,
    "reading and writing /dev/null": null,
    "os.open": lambda: os.close(os.open(os.devnull, os.O_RDONLY)),
    "a refused socket's address": refused,
    "a host name that is not text": lambda: socket.getaddrinfo(b"\xff", 1, flags=socket.AI_NUMERICHOST),
    "termios on a pipe": lambda: termios.tcgetattr(os.pipe()[0]),
    "an unknown user": lambda: pwd.getpwnam("no such user"),
    "pwd.getpwall": lambda: bool(pwd.getpwall()),
    "resource.getrlimit": lambda: len(resource.getrlimit(resource.RLIMIT_NOFILE)),
    "resource.setrlimit": lambda: resource.setrlimit(resource.RLIMIT_NOFILE, (200, 200)),
}
