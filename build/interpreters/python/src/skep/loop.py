"""An asyncio event loop that needs no threads."""

import asyncio
import contextvars
import selectors
import time
from collections.abc import Callable
from typing import Any

# WASI 0.3 cannot wait for the sockets of WASI 0.2, so a server's loop polls them.
POLL_SECONDS = 0.002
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

    def advance(self) -> float | None:
        """Runs what is due, and returns the seconds until it must be called again."""
        for _ in range(ITERATIONS_MAX):
            self.stop()
            self.run_forever()
            if not self._ready:
                break
        if self._ready or self._selector.get_map():
            return POLL_SECONDS
        deadline = min((timer.when() for timer in self._scheduled if not timer.cancelled()), default=None)
        return None if deadline is None else max(deadline - self.time(), 0)

    def run_in_executor(self, executor: Any, func: Callable[..., Any], *args: Any) -> Any:  # type: ignore[override]
        """Calls `func` between tasks. As in a thread, it sees no running loop and may start its own."""
        future = self.create_future()

        def work() -> None:
            if future.cancelled():
                return
            thread, self._thread_id = self._thread_id, None
            asyncio._set_running_loop(None)
            try:
                future.set_result(func(*args))
            except BaseException as error:
                future.set_exception(error)
            finally:
                self._thread_id = thread
                asyncio._set_running_loop(self)

        self.call_soon(work, context=contextvars.copy_context())
        return future

    def _make_self_pipe(self) -> None:
        """No other thread can wake the loop."""

    _close_self_pipe = _write_to_self = _make_self_pipe
