"""The life of a program: how many workers it asks for, SIGTERM, and its exit."""

import atexit
import os
import signal
import sys
import time
import traceback

from skep_wit.imports import skep_interpreter_process_0_1_0 as host
from skep_wit.imports import skep_task_lifecycle_0_1_0 as lifecycle
from skep_wit.imports import wasi_cli_exit_0_3_0 as process
from skep_wit.imports import wasi_clocks_monotonic_clock_0_2_6 as clock
from skep_wit.imports import wasi_io_poll_0_2_6 as poll

from . import asgi, calls, compat

U32_MAX = 2**32 - 1
# The clock counts nanoseconds in 64 bits.
WAIT_SECONDS_MAX = 2**32


def become_process(server: asgi.Server | None) -> None:
    """Asks the host to keep this instance for as long as the task runs."""
    settings = compat.settings()
    if not host.keep_running(settings["workers"] or concurrency(), not server, settings["timeout"]):
        return
    calls.spawn(stop(server))
    if server:
        calls.spawn(watch_departures(server))


def concurrency() -> int:
    text = os.environ.get("WEB_CONCURRENCY", "").strip() or "1"
    if not (text.isascii() and text.isdigit() and 0 < int(text) <= U32_MAX):
        raise ValueError(f"WEB_CONCURRENCY must be a number of workers, such as 2, got {text!r}")
    return int(text)


async def watch_departures(server: asgi.Server) -> None:
    while True:
        if disconnect := server.departures.get(await host.departure()):
            disconnect()


async def stop(server: asgi.Server | None) -> None:
    seconds = await host.stopping() / 1e9
    if server:
        task = server.loop.create_task(server.shut_down(seconds))
        task.add_done_callback(lambda task: terminate(0 if task.result() else 1))
    else:
        terminate(0)


def terminate(status: int) -> None:
    try:
        call_handler()
    except SystemExit as error:
        status = status or status_of(error)
    except BaseException:
        traceback.print_exc()
        status = 1
    finish()
    process.exit_with_code(status)


def call_handler() -> None:
    if callable(handler := signal.getsignal(signal.SIGTERM)):
        handler(signal.SIGTERM, None)


def status_of(error: SystemExit) -> int:
    if isinstance(error.code, int):
        return error.code % 256
    if error.code is not None:
        print(error.code, file=sys.stderr)
    return int(error.code is not None)


def finish() -> None:
    """What CPython does before it exits."""
    atexit._run_exitfuncs()
    sys.stdout.flush()
    sys.stderr.flush()


def deliver_sigterm_in_sleep() -> None:
    """Nothing can interrupt a command's code, so its handler runs when it next sleeps."""
    sleep, is_delivered = time.sleep, False

    def interruptible(seconds: float) -> None:
        nonlocal is_delivered
        if is_delivered or not callable(signal.getsignal(signal.SIGTERM)) or not 0 <= seconds < WAIT_SECONDS_MAX:
            return sleep(seconds)
        end = time.monotonic() + seconds
        with lifecycle.subscribe_stop() as stopped, clock.subscribe_duration(int(seconds * 1e9)) as timer:
            is_delivered = 0 in poll.poll([stopped, timer])
        if is_delivered:
            call_handler()
            sleep(max(end - time.monotonic(), 0))

    time.sleep = interruptible  # type: ignore[assignment]
