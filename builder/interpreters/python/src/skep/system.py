"""The parts of `os` and `locale` for which WASI's C library makes up a result, and processes."""

import _locale
import _thread
import concurrent.futures
import errno
import locale
import multiprocessing.process
import operator
import os
import re
import signal
import subprocess
from collections.abc import Callable
from typing import Any, NoReturn

from skep_wit.imports.wasi_cli_exit_0_3_0 import exit_with_code

from . import names, process_locks

# A task has one user and one group, which own all its files.
OWNER = 0
# By default, these have no effect on a running process, and those suspend it.
HARMLESS = {signal.SIGCHLD, signal.SIGCONT, signal.SIGURG, signal.SIGWINCH}
SUSPENDING = {signal.SIGSTOP, signal.SIGTSTP, signal.SIGTTIN, signal.SIGTTOU}
set_any_locale = _locale.setlocale


def refusal(name: str, hint: str) -> Callable[..., NoReturn]:
    def refuse(*args: Any, **options: Any) -> NoReturn:
        raise NotImplementedError(f"{name} is not supported on Skep; {hint}")

    return refuse


def start_process(process: Any, args: Any, *more: Any, **options: Any) -> NoReturn:
    """Programs that only try a command expect an OSError."""
    raise OSError(errno.ENOTSUP, f"subprocess is not supported on Skep, so {args!r} cannot run")


def setlocale(category: int, name: str | None = None) -> str:
    """The C library accepts any name, and goes on as in the C locale."""
    if name and not re.fullmatch(r"((LC_\w+=)?(C|POSIX)(\.UTF-?8)?(;|$))+", name, re.I):
        raise locale.Error(f"locale.setlocale with {name} is not supported on Skep; use a package such as Babel")
    return set_any_locale(category, name)


def chown(path: Any, uid: int, gid: int, **options: Any) -> None:
    os.stat(path, **options)
    become("chown")(uid, gid)


def become(name: str) -> Callable[..., None]:
    def check(*ids: int) -> None:
        if not {*ids} <= {OWNER, -1}:
            raise PermissionError(errno.EPERM, f"os.{name} to an ID other than {OWNER} is not supported on Skep")

    return check


def kill(pid: int, number: int, /) -> None:
    """A worker sees no process but itself."""
    if operator.index(pid) not in (0, os.getpid()):
        raise ProcessLookupError(errno.ESRCH, os.strerror(errno.ESRCH))
    if not 0 <= operator.index(number) < signal.NSIG:
        raise OSError(errno.EINVAL, os.strerror(errno.EINVAL))
    handler = signal.getsignal(number) if number else signal.SIG_IGN
    if callable(handler):
        _thread.interrupt_main(signal.Signals(number))
    elif handler != signal.SIG_IGN and number not in HARMLESS:
        if number in SUSPENDING:
            raise OSError(errno.ENOTSUP, "os.kill cannot suspend a task on Skep")
        exit_with_code(128 + number)


def register_at_fork(*, before: Any = None, after_in_child: Any = None, after_in_parent: Any = None) -> None:
    """A task never forks, so it never calls them."""


def without_terminal(*args: Any) -> NoReturn:
    raise OSError(errno.ENOTTY, os.strerror(errno.ENOTTY))


def install() -> None:
    hint = "add replicas or another service"
    setattr(subprocess.Popen, "__init__", start_process)
    setattr(multiprocessing.process.BaseProcess, "start", refusal("multiprocessing", hint))
    setattr(concurrent.futures.ProcessPoolExecutor, "__init__", refusal("ProcessPoolExecutor", hint))
    vars(os).update(_exit=lambda status: exit_with_code(status % 256))
    for name in ("uid", "euid", "gid", "egid"):
        vars(os).update({f"get{name}": lambda: OWNER, f"set{name}": become(f"set{name}")})
    vars(os).update(chown=chown, fchown=chown, getgroups=lambda: [OWNER])
    # As for a container's first process, the parent is outside.
    vars(os).update(kill=kill, getppid=lambda: 0, register_at_fork=register_at_fork)
    vars(os).update(getlogin=without_terminal, get_terminal_size=without_terminal)
    setattr(multiprocessing, "synchronize", names.publish("multiprocessing.synchronize", process_locks))
    vars(_locale).update(setlocale=setlocale)
    vars(locale).update(_setlocale=setlocale)
