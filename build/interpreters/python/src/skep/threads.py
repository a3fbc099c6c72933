"""Locks and thread pools for a program with one thread. WASI's own locks return at once instead of waiting."""

import _thread
import concurrent.futures
import concurrent.futures.thread
import contextvars
import queue
import threading
import time
import warnings
from collections.abc import Callable
from typing import Any, NoReturn


class Lock:
    """No other thread can release it, so a wait lasts for its whole timeout."""

    __slots__ = ("__weakref__", "_is_locked")

    def __init__(self) -> None:
        self._is_locked = False

    def acquire(self, blocking: bool = True, timeout: float = -1) -> bool:
        if timeout != -1 and not blocking:
            raise ValueError("can't specify a timeout for a non-blocking call")
        if timeout != -1 and timeout < 0:
            raise ValueError("timeout value must be a non-negative number")
        if not self._is_locked:
            self._is_locked = True
            return True
        if blocking and timeout == -1:
            raise RuntimeError(
                "this wait for a lock, event or queue would never end, because other threads are not supported on "
                "Skep; pass a timeout, or use asyncio"
            )
        if blocking:
            time.sleep(timeout)
        return False

    __enter__ = acquire

    def release(self) -> None:
        if not self._is_locked:
            raise RuntimeError("release unlocked lock")
        self._is_locked = False

    def __exit__(self, *details: object) -> None:
        self.release()

    def locked(self) -> bool:
        return self._is_locked

    def __reduce__(self) -> NoReturn:
        raise TypeError("cannot pickle '_thread.lock' object")


def start(thread: threading.Thread) -> NoReturn:
    message = f"threading.Thread.start is not supported on Skep, so {thread.name} cannot run; use asyncio or a cron job"
    # Libraries take the error for the interpreter's shutdown, and carry on without their thread.
    warnings.warn(message, RuntimeWarning, stacklevel=2)
    raise RuntimeError(message)


def submit(executor: Any, function: Callable[..., Any], /, *args: Any, **options: Any) -> Any:
    """A thread pool runs each job at once."""
    if executor._broken:
        raise concurrent.futures.thread.BrokenThreadPool(executor._broken)
    if executor._shutdown:
        raise RuntimeError("cannot schedule new futures after shutdown")
    future: concurrent.futures.Future[Any] = concurrent.futures.Future()
    if "_worker" not in vars(executor):
        executor._worker = executor._create_worker_context()
        try:
            executor._worker.initialize()
        except Exception as error:
            executor._broken = f"the thread pool's initializer failed: {error!r}"
            future.set_exception(concurrent.futures.thread.BrokenThreadPool(executor._broken))
            return future
    try:
        future.set_result(contextvars.Context().run(function, *args, **options))
    except Exception as error:
        future.set_exception(error)
    return future


def patch_sentry(module: Any) -> None:
    """Sentry's SDK sends each event at once, instead of queueing it for a thread."""

    def send(worker: Any, job: Callable[[], None]) -> bool:
        job()
        return True

    module.BackgroundWorker.submit = send


def install() -> None:
    vars(_thread).update(allocate_lock=Lock, LockType=Lock)
    vars(threading).update(Lock=Lock, _allocate_lock=Lock)
    vars(queue).update(SimpleQueue=vars(queue)["_PySimpleQueue"])
    setattr(threading.Thread, "start", start)
    setattr(concurrent.futures.ThreadPoolExecutor, "submit", submit)
