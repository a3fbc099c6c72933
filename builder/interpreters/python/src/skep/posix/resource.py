"""A task's limits, and what it has used."""

import collections
import errno
import os
from typing import Any

from .. import descriptors, usage

error = OSError
RLIM_INFINITY = -1
RLIMIT_CPU, RLIMIT_FSIZE, RLIMIT_DATA, RLIMIT_STACK, RLIMIT_CORE = range(5)
RLIMIT_RSS, RLIMIT_NPROC, RLIMIT_NOFILE, RLIMIT_MEMLOCK, RLIMIT_AS = range(5, 10)
RLIMIT_OFILE = RLIMIT_NOFILE
RUSAGE_CHILDREN, RUSAGE_SELF, RUSAGE_THREAD = range(-1, 2)
LIMITS = {RLIMIT_CPU: RLIM_INFINITY, RLIMIT_STACK: 1 << 20, RLIMIT_CORE: 0, RLIMIT_NPROC: 0, RLIMIT_MEMLOCK: 0}
LIMITS |= {RLIMIT_FSIZE: RLIM_INFINITY, RLIMIT_NOFILE: descriptors.OPEN_FILES_MAX}
FIELDS = "utime stime maxrss ixrss idrss isrss minflt majflt nswap inblock oublock msgsnd msgrcv nsignals nvcsw nivcsw"
COUNTERS = {"minflt": "minor_faults", "majflt": "major_faults", "nvcsw": "voluntary_switches", "nivcsw": "involuntary_switches"}
COUNTERS |= {"inblock": "blocks_read", "oublock": "blocks_written"}
struct_rusage = collections.namedtuple("struct_rusage", [f"ru_{name}" for name in FIELDS.split()])  # type: ignore[misc]


def getpagesize() -> int:
    return usage.PAGESIZE


def getrlimit(resource: int, /) -> tuple[int, int]:
    if resource in (RLIMIT_AS, RLIMIT_DATA, RLIMIT_RSS):
        return (usage.read("resource.getrlimit")["limit_bytes"],) * 2
    if resource not in LIMITS:
        raise ValueError(f"resource must be one of the constants RLIMIT_*, got {resource!r}")
    return LIMITS[resource], LIMITS[resource]


def setrlimit(resource: int, limits: tuple[int, int], /) -> None:
    if tuple(limits) != getrlimit(resource):
        raise ValueError("resource.setrlimit is not supported on Skep; set the service's resources")


def prlimit(pid: int, resource: int, limits: tuple[int, int] | None = None, /) -> tuple[int, int]:
    if pid not in (0, os.getpid()):
        raise ProcessLookupError(errno.ESRCH, os.strerror(errno.ESRCH))
    if limits is not None:
        setrlimit(resource, limits)
    return getrlimit(resource)


def getrusage(who: int, /) -> struct_rusage:
    """As on Linux, a field that the system does not count is zero."""
    if who not in (RUSAGE_CHILDREN, RUSAGE_SELF, RUSAGE_THREAD):
        raise ValueError(f"who must be RUSAGE_SELF, RUSAGE_THREAD or RUSAGE_CHILDREN, got {who!r}")
    none = struct_rusage._make((0.0, 0.0, *[0] * 14))
    if who == RUSAGE_CHILDREN:
        return none
    used = usage.read("resource.getrusage")
    # The node does not know the threads, so each gets its share by CPU time.
    share = usage.thread_time_ns() / max(usage.charged_nanos, 1) if who == RUSAGE_THREAD else 1
    fields: dict[str, Any] = {f"ru_{field}": int(used[name] * share) for field, name in COUNTERS.items()}
    fields.update(ru_utime=used["user_nanos"] * share / 1e9, ru_stime=used["system_nanos"] * share / 1e9)
    fields.update(ru_maxrss=used["instance_bytes"] // 1024)
    return none._replace(**fields)
