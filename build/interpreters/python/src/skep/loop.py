"""An asyncio event loop that needs no threads."""

import asyncio
import contextvars
import selectors
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from typing import Any

# WASI 0.3 cannot wait for the sockets of WASI 0.2, so a server's loop polls them.
POLL_SECONDS = 0.002
# The period grows to this while nothing happens, so that an idle connection costs little.
POLL_SECONDS_MAX = 0.05
# Tasks that never wait must not starve the host's events.
ITERATIONS_MAX = 100


class Selector(selectors.SelectSelector):
    def select(self, timeout: float | None = None) -> Any:
        if self.get_map():
            return super().select(timeout)
        if timeout != 0:
            time.sleep(3600 if timeout is None else timeout)
        return []


class Loop(asyncio.selector_events.BaseSelectorEventLoop):
    """Blocks under `asyncio.run`. A server calls `advance` instead."""

    _ready: Any
    _scheduled: Any
    _selector: Selector
    _thread_id: int | None

    def __init__(self) -> None:
        super().__init__(Selector())
        self.last_active = self.time()

    def advance(self) -> float | None:
        """Runs what is due, and returns the seconds until it must be called again."""
        for _ in range(ITERATIONS_MAX):
            if self._ready:
                self.last_active = self.time()
            self.stop()
            self.run_forever()
            if not self._ready:
                break
        if self._ready:
            return POLL_SECONDS
        # The first timer may be a cancelled one, which only causes an early call.
        delays = [max(timer.when() - self.time(), 0) for timer in self._scheduled[:1]]
        if self._selector.get_map():
            delays.append(min(POLL_SECONDS + (self.time() - self.last_active) / 20, POLL_SECONDS_MAX))
        return min(delays, default=None)

    def run_in_executor(self, executor: Any, func: Callable[..., Any], *args: Any) -> Any:  # type: ignore[override]
        """Calls `func` between tasks. As in a thread, it sees no running loop and may start its own."""
        future = self.create_future()
        # A pool may have an initializer. Other executors, such as asgiref's, would wait for another thread.
        is_pool = isinstance(executor, ThreadPoolExecutor)

        def work() -> None:
            if future.cancelled():
                return
            thread, self._thread_id = self._thread_id, None
            asyncio._set_running_loop(None)
            try:
                future.set_result(executor.submit(func, *args).result() if is_pool else func(*args))
            except BaseException as error:
                future.set_exception(error)
            finally:
                self._thread_id = thread
                asyncio._set_running_loop(self)

        self.call_soon(work, context=contextvars.copy_context())
        return future

    async def _make_subprocess_transport(self, *args: Any, **options: Any) -> None:
        raise NotImplementedError(
            "asyncio.create_subprocess_exec and create_subprocess_shell are not supported on Skep"
        )

    def _make_self_pipe(self) -> None:
        """No other thread can wake the loop."""

    _close_self_pipe = _write_to_self = _make_self_pipe
