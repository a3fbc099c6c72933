"""The part of `psutil` for which the node has figures. The task is both the only process and the whole machine."""

import contextlib
import functools
import importlib.metadata
import os
import shutil
import threading
import time
from collections import namedtuple
from os import getloadavg  # noqa: F401
from typing import Any, NoReturn

from skep import deferred, names, usage

# The package's own exceptions and constants.
_common = importlib.import_module("psutil._common")
globals().update({name: it for name, it in vars(_common).items() if name[0].isupper()})
__version__ = importlib.metadata.version("psutil")
version_info = tuple(int(part) for part in __version__.split(".") if part.isdigit())
__getattr__ = functools.partial(deferred.member, "psutil")

# `pickle` must find these types, and they are not public.
pcputimes = namedtuple("pcputimes", "user system children_user children_system", module="psutil._common")
pmem = namedtuple("pmem", "rss vms", module="psutil._common")
sdiskusage = namedtuple("sdiskusage", "total used free percent", module="psutil._common")
svmem = namedtuple("svmem", "total available percent used free", module="psutil._common")
vars(_common).update({kind.__name__: kind for kind in (pcputimes, pmem, sdiskusage, svmem)})


class Process:
    # The time and the CPU time at the last call of `cpu_percent`.
    _last: tuple[float, float] | None = None

    def __init__(self, pid: int | None = None) -> None:
        if pid is not None and not pid_exists(pid):
            raise _common.NoSuchProcess(pid)
        self.pid = os.getpid()

    def __getattr__(self, name: str) -> NoReturn:
        raise AttributeError(f"psutil.Process.{name} is not supported on Skep")

    def oneshot(self) -> contextlib.nullcontext[None]:
        return contextlib.nullcontext()

    def is_running(self) -> bool:
        return True

    def children(self, recursive: bool = False) -> list["Process"]:
        return []

    def num_threads(self) -> int:
        return threading.active_count()

    def cpu_times(self) -> pcputimes:
        return pcputimes(*os.times()[:4])

    def cpu_percent(self, interval: float | None = None) -> float:
        """As in psutil, the first call without an interval only starts the measurement."""
        if interval:
            self.cpu_percent()
            time.sleep(interval)
        last, now = self._last, (time.monotonic(), time.process_time())
        self._last = now
        return round(100 * (now[1] - last[1]) / (now[0] - last[0]), 1) if last and now[0] > last[0] else 0.0

    def memory_info(self) -> pmem:
        size = usage.read("psutil")["instance_bytes"]
        return pmem(size, size)

    def memory_percent(self, memtype: str = "rss") -> float:
        return 100 * getattr(self.memory_info(), memtype) / virtual_memory().total


_task = Process()


def pids() -> list[int]:
    return [os.getpid()]


def pid_exists(pid: int) -> bool:
    return pid in pids()


def cpu_count(logical: bool = True) -> int | None:
    return os.cpu_count()


def cpu_percent(interval: float | None = None, percpu: bool = False) -> Any:
    percent = _task.cpu_percent(interval)
    return [percent] if percpu else percent


def disk_usage(path: str) -> sdiskusage:
    total, used, free = shutil.disk_usage(path)
    return sdiskusage(total, used, free, round(100 * used / max(used + free, 1), 1))


def virtual_memory() -> svmem:
    figures = usage.read("psutil")
    total, free = figures["limit_bytes"], figures["free_bytes"]
    return svmem(total, free, round(100 * (total - free) / total, 1), total - free, free)


names.publish(__name__)
