"""The module `spidev`, with its types of errors."""

import errno
import importlib.metadata
import operator
import os
from collections.abc import Buffer, Iterable
from typing import Any, NoReturn, Self

from skep import names
from skep.buses import U32_MAX, spi, unsupported

__version__ = importlib.metadata.version("spidev")
# The size of the kernel's buffer, by default.
_BLOCK_BYTES_MAX = 4096


def _setting(name: str, kind: type[int], least: int, most: int) -> property:
    def change(self: "SpiDev", value: Any) -> None:
        if not isinstance(value, kind) or not least <= value <= most:
            raise TypeError(f"the SPI setting {name} must be of type {kind.__name__}, from {least} to {most}, got {value!r}")
        self._device().configure(**{name: kind(value)})

    return property(lambda self: getattr(self._opened.settings, name) if self._opened else kind(), change)


def _always_off(name: str) -> property:
    def change(self: "SpiDev", value: object) -> None:
        if value:
            raise unsupported(f"SpiDev.{name}")

    return property(lambda self: False, change)


class SpiDev:
    _opened: spi.Device | None = None
    mode = _setting("mode", int, 0, 3)
    max_speed_hz = _setting("speed_hz", int, 0, U32_MAX)
    bits_per_word = _setting("bits_per_word", int, 8, 32)
    lsbfirst = _setting("lsb_first", bool, False, True)
    # With these, a task could disturb the other devices on the bus.
    cshigh, loop, no_cs, read0, threewire = map(_always_off, ("cshigh", "loop", "no_cs", "read0", "threewire"))

    def __init__(self, bus: int = -1, client: int = -1) -> None:
        if bus >= 0:
            self.open(bus, client)

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *error: object) -> None:
        self.close()

    def open(self, bus: int, device: int) -> None:
        self.open_path(f"/dev/spidev{operator.index(bus):d}.{operator.index(device):d}")

    def open_path(self, path: Any) -> None:
        self._opened = spi.Device(os.fsdecode(path))

    def close(self) -> None:
        self._opened = None

    def fileno(self) -> NoReturn:
        raise unsupported("SpiDev.fileno")

    def readbytes(self, count: int, /) -> list[int]:
        return list(self._device().transfer(bytes(min(max(count, 1), _BLOCK_BYTES_MAX))))

    def writebytes(self, values: Iterable[int], /) -> None:
        self._device().transfer(_block(values))

    def writebytes2(self, values: Any, /) -> None:
        self._in_blocks(bytes(memoryview(values)) if isinstance(values, Buffer) else _bytes(values))

    def xfer(self, values: Iterable[int], /, *options: int) -> Any:
        """The answer also replaces the items of a list."""
        answer = self._device().transfer(_block(values), *options)
        if type(values) is list:
            values[:] = answer
            return values
        return tuple(answer) if isinstance(values, tuple) else list(answer)

    xfer2 = xfer

    def xfer3(self, values: Iterable[int], /, *options: int) -> tuple[int, ...]:
        return tuple(self._in_blocks(_bytes(values), *options))

    def _in_blocks(self, data: bytes, *options: int) -> bytes:
        starts = range(0, len(data), _BLOCK_BYTES_MAX)
        return b"".join([self._device().transfer(data[at : at + _BLOCK_BYTES_MAX], *options) for at in starts])

    def _device(self) -> spi.Device:
        if not self._opened:
            raise OSError(errno.EBADF, "the SPI device is not open")
        return self._opened


def _bytes(values: Iterable[int]) -> bytes:
    if not (data := bytes([value & 0xFF for value in values])):
        raise TypeError("an SPI transfer needs at least one byte")
    return data


def _block(values: Iterable[int]) -> bytes:
    if len(data := _bytes(values)) > _BLOCK_BYTES_MAX:
        raise OverflowError(f"an SPI transfer has at most {_BLOCK_BYTES_MAX} bytes, got {len(data)}; use xfer3 or writebytes2")
    return data


names.publish(__name__)
