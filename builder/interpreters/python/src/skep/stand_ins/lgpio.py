"""The part of `lgpio` that gpiozero and rpi-lgpio use: single lines, edges, PWM and SPI.

The package's own Python file needs a named pipe, and only wheels for Linux have it. Parameters keep its names.
"""

import contextlib
import dataclasses
import functools
import itertools
import operator
import sys
from collections.abc import Callable
from typing import Any, NoReturn, TypeVar

from skep import names
from skep.buses import U32_MAX, call, describe, granted, host, lines, spi, unsupported

OKAY = OFF = LOW = CLEAR = 0
ON = HIGH = SET = 1
TIMEOUT, GPIO_BUSY = 2, -79
RISING_EDGE, FALLING_EDGE, BOTH_EDGES = 1, 2, 3
SET_ACTIVE_LOW, SET_OPEN_DRAIN, SET_OPEN_SOURCE, SET_PULL_UP, SET_PULL_DOWN, SET_PULL_NONE = (4 << bit for bit in range(6))
# Their names before lgpio 0.2, which gpiozero 1 uses.
SET_BIAS_PULL_UP, SET_BIAS_PULL_DOWN, SET_BIAS_DISABLE = SET_PULL_UP, SET_PULL_DOWN, SET_PULL_NONE
SPI_MODE_0, SPI_MODE_1, SPI_MODE_2, SPI_MODE_3 = range(4)

# The other bits of a line's mode.
_USED, _IS_OUTPUT, _AS_INPUT, _AS_OUTPUT, _AS_ALERT, _IS_INPUT, _EDGES_SHIFT = 1, 2, 0x100, 0x200, 0x400, 0x10000, 17
_BIASES = {0: host.Bias.AS_IS, SET_PULL_UP: host.Bias.PULL_UP, SET_PULL_DOWN: host.Bias.PULL_DOWN, SET_PULL_NONE: host.Bias.DISABLED}
_DRIVES = {0: host.Drive.PUSH_PULL, SET_OPEN_DRAIN: host.Drive.OPEN_DRAIN, SET_OPEN_SOURCE: host.Drive.OPEN_SOURCE}
_EDGES = [(), (lines.RISING,), (lines.FALLING,), (lines.RISING, lines.FALLING)]
# What the functions for pulses return: the room in lgpio's queue.
_ROOM = 9
_Kind = TypeVar("_Kind")


class error(Exception):
    def __init__(self, value: str) -> None:
        self.value = value

    def __str__(self) -> str:
        return repr(self.value)


class _Chip:
    def __init__(self, number: int) -> None:
        self.number, self.path = number, f"/dev/gpiochip{number:d}"
        self.lines: dict[int, lines.Line] = {}
        self.modes: dict[int, int] = {}
        self.debounces: dict[int, int] = {}

    def claim(self, gpio: int, use: int, flags: int = 0, level: object = 0, edges: int = 0) -> lines.Line:
        """As in lgpio, claiming an input or an output again changes nothing."""
        if use == _AS_ALERT or not self.modes.get(gpio, 0) & use:
            bias, drive, is_output = _BIASES.get(flags & sum(_BIASES)), _DRIVES.get(flags & sum(_DRIVES)), use == _AS_OUTPUT
            if bias is None or drive is None:
                raise error(f"the flags {flags:#x} have more than one bias or drive")
            line = self.lines.get(gpio) or lines.Line(self.path, operator.index(gpio), "lg", self.notify)
            events = _EDGES[edges], self.debounces.get(gpio, 0) if edges else 0
            line.configure(lines.Settings(is_output, bool(level), bool(flags & SET_ACTIVE_LOW), bias, drive, *events))
            self.lines[gpio] = line
            self.modes[gpio] = _USED | use | (_IS_OUTPUT if is_output else _IS_INPUT) | flags & 0xFC | edges << _EDGES_SHIFT
        return self.lines[gpio]

    def notify(self, edge: lines.Edge | OSError) -> None:
        if isinstance(edge, OSError):
            return print(f"Warning: cannot watch for edges: {edge.strerror}", file=sys.stderr)
        for found in [it for it in _callbacks if it.device == edge.line.device]:
            found.function(self.number, edge.line.offset, int(edge.is_rising), edge.time_ns)


class callback:
    """As in lgpio, only the line's claim selects the edges."""

    def __init__(self, handle: int, gpio: int, edge: int = RISING_EDGE, func: Any = None) -> None:
        self.device, self.function, self.count = f"{_get(handle, _Chip).path}@{gpio:d}", func or self._add, 0
        _callbacks.append(self)

    def _add(self, *edge: int) -> None:
        self.count += 1

    def cancel(self) -> None:
        with contextlib.suppress(ValueError):
            _callbacks.remove(self)

    def tally(self) -> int:
        return self.count

    def reset_tally(self) -> None:
        self.count = 0


_callbacks: list[callback] = []
_handles: dict[int, object] = {}
_numbers = itertools.count(1)


def __getattr__(name: str) -> NoReturn:
    raise AttributeError(f"lgpio.{name} is not supported on Skep; use gpiod, smbus2 or pyserial")


def _checked(function: Callable[..., Any]) -> Callable[..., Any]:
    """Gives it lgpio's type of error, and the result `OKAY` if it has no other."""

    @functools.wraps(function)
    def run(*arguments: Any, **options: Any) -> Any:
        try:
            return function(*arguments, **options) or OKAY
        except OSError as failure:
            raise error(str(failure.strerror)) from None

    return run


def _keep(value: object) -> int:
    _handles[handle := next(_numbers)] = value
    return handle


def _get(handle: int, kind: type[_Kind]) -> _Kind:
    operator.index(handle)
    if not isinstance(found := _handles.get(handle), kind):
        raise error("unknown handle")
    return found


def _within(name: str, value: Any, least: float, most: float) -> Any:
    if not least <= value <= most:
        raise error(f"{name} must be between {least} and {most}, got {value}")
    return value


@_checked
def gpiochip_open(gpiochip: int) -> int:
    chip = _Chip(gpiochip)
    # gpiozero opens a chip even if the program uses only SPI.
    if granted(host.Kind.GPIO):
        describe(chip.path, host.Kind.GPIO)
    return _keep(chip)


@_checked
def gpiochip_close(handle: int) -> None:
    for line in _get(handle, _Chip).lines.values():
        line.release()
    del _handles[handle]


@_checked
def gpio_get_chip_info(handle: int) -> list[Any]:
    found = describe(path := _get(handle, _Chip).path, host.Kind.GPIO)
    return [OKAY, found.chip_lines, path.removeprefix("/dev/"), found.chip_label]


@_checked
def gpio_get_mode(handle: int, gpio: int) -> int:
    """rpi-lgpio asks for every line. One that the task lacks is in use, and neither an input nor an output."""
    if gpio in (chip := _get(handle, _Chip)).modes:
        return chip.modes[gpio]
    if (device := f"{chip.path}@{gpio:d}") not in granted().get(chip.path, []):
        return _USED
    return (_IS_OUTPUT if call(host.describe, device).is_output else _IS_INPUT) | (device in lines.requested)


@_checked
def gpio_claim_input(handle: int, gpio: int, lFlags: int = 0) -> None:
    _get(handle, _Chip).claim(gpio, _AS_INPUT, lFlags)


@_checked
def gpio_claim_output(handle: int, gpio: int, level: int = 0, lFlags: int = 0) -> None:
    _get(handle, _Chip).claim(gpio, _AS_OUTPUT, lFlags, level)


@_checked
def gpio_claim_alert(handle: int, gpio: int, eFlags: int, lFlags: int = 0, notify_handle: None = None) -> None:
    _get(handle, _Chip).claim(gpio, _AS_ALERT, lFlags, edges=eFlags & BOTH_EDGES)


@_checked
def gpio_free(handle: int, gpio: int) -> None:
    if not (chip := _get(handle, _Chip)).modes.pop(gpio, 0):
        raise error("GPIO not allocated")
    chip.lines.pop(gpio).release()


@_checked
def gpio_read(handle: int, gpio: int) -> int:
    chip = _get(handle, _Chip)
    return int((chip.lines.get(gpio) or chip.claim(gpio, _AS_INPUT)).get())


@_checked
def gpio_write(handle: int, gpio: int, level: int) -> None:
    _get(handle, _Chip).claim(gpio, _AS_OUTPUT, level=operator.index(level)).set(level)


@_checked
def gpio_set_debounce_micros(handle: int, gpio: int, debounce_micros: int) -> None:
    chip = _get(handle, _Chip)
    chip.debounces[gpio] = _within("debounce_micros", operator.index(debounce_micros), 0, 5_000_000)
    if (line := chip.lines.get(gpio)) and line.settings.edges:
        line.configure(dataclasses.replace(line.settings, debounce_us=chip.debounces[gpio]))


@_checked
def tx_pulse(handle: int, gpio: int, pulse_on: int, pulse_off: int, pulse_offset: int = 0, pulse_cycles: int = 0) -> int:
    if pulse_offset or pulse_cycles:
        raise unsupported("lgpio's pulse_offset or pulse_cycles")
    times = [_within("a pulse's length", operator.index(it), 0, U32_MAX) for it in (pulse_on, pulse_off)]
    _get(handle, _Chip).claim(gpio, _AS_OUTPUT).pulse(*times)
    return _ROOM if any(times) else OKAY


def tx_pwm(handle: int, gpio: int, pwm_frequency: float, pwm_duty_cycle: float, *more: int, **options: int) -> int:
    period = round(1e6 / _within("pwm_frequency", pwm_frequency, 0.1, 10_000)) if pwm_frequency else 0
    on = round(period * _within("pwm_duty_cycle", pwm_duty_cycle, 0, 100) / 100)
    return tx_pulse(handle, gpio, on, period - on, *more, **options)


def tx_servo(handle: int, gpio: int, pulse_width: int, servo_frequency: int = 50, *more: int, **options: int) -> int:
    period = round(1e6 / _within("servo_frequency", servo_frequency, 40, 500))
    off = period - _within("pulse_width", pulse_width, 500, 2500) if pulse_width else 0
    return tx_pulse(handle, gpio, pulse_width, off, *more, **options)


@_checked
def spi_open(spi_device: int, spi_channel: int, baud: int, spi_flags: int = 0) -> int:
    device = spi.Device(f"/dev/spidev{spi_device:d}.{spi_channel:d}")
    device.configure(mode=operator.index(spi_flags) & 3, speed_hz=operator.index(baud) & U32_MAX, bits_per_word=8)
    return _keep(device)


@_checked
def spi_close(handle: int) -> None:
    _get(handle, spi.Device)
    del _handles[handle]


@_checked
def spi_xfer(handle: int, data: Any) -> list[Any]:
    count = _within("a transfer's length", len(data), 1, 65536)
    answer = _get(handle, spi.Device).transfer(data.encode("latin-1") if isinstance(data, str) else bytes(data))
    return [count, bytearray(answer)]


def spi_read(handle: int, count: int) -> list[Any]:
    return spi_xfer(handle, bytes(count))


def spi_write(handle: int, data: Any) -> int:
    return spi_xfer(handle, data)[0]


names.publish(__name__, older=("SET_BIAS_PULL_UP", "SET_BIAS_PULL_DOWN", "SET_BIAS_DISABLE"))
