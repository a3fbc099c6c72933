"""The module `smbus` of i2c-tools. Like its C code, it drops the bits for which a number has no room."""

import errno
import operator
from typing import Any

from skep import names
from skep.buses import i2c


class SMBus:
    _opened: i2c.Bus | None = None

    def __init__(self, bus: int = -1) -> None:
        if bus >= 0:
            self.open(bus)

    def open(self, bus: int) -> None:
        self._opened = i2c.Bus(f"/dev/i2c-{operator.index(bus):d}")

    def close(self) -> None:
        self._opened = None

    @property
    def pec(self) -> bool:
        return bool(self._opened and self._opened.pec)

    @pec.setter
    def pec(self, value: object) -> None:
        self._at(0).pec = bool(value)

    def write_quick(self, address: int, /) -> None:
        self._at(address).smbus(i2c.QUICK, 0, reads=False)

    def read_byte(self, address: int, /) -> int:
        return self._at(address).smbus(i2c.BYTE, 0, reads=True)[0]

    def write_byte(self, address: int, value: int, /) -> None:
        self._at(address).smbus(i2c.BYTE, value, reads=False)

    def read_byte_data(self, address: int, command: int, /) -> int:
        return self._at(address).smbus(i2c.BYTE_DATA, command, reads=True)[0]

    def write_byte_data(self, address: int, command: int, value: int, /) -> None:
        self._at(address).smbus(i2c.BYTE_DATA, command, _word(value)[:1], reads=False)

    def read_word_data(self, address: int, command: int, /) -> int:
        return int.from_bytes(self._at(address).smbus(i2c.WORD_DATA, command, reads=True), "little")

    def write_word_data(self, address: int, command: int, value: int, /) -> None:
        self._at(address).smbus(i2c.WORD_DATA, command, _word(value), reads=False)

    def process_call(self, address: int, command: int, value: int, /) -> None:
        """The package on PyPI also drops the answer."""
        self._at(address).smbus(i2c.PROCESS_CALL, command, _word(value), reads=False)

    def read_block_data(self, address: int, command: int, /) -> list[int]:
        return list(self._at(address).smbus(i2c.BLOCK, command, reads=True))

    def write_block_data(self, address: int, command: int, values: list[int], /) -> None:
        self._at(address).smbus(i2c.BLOCK, command, _block(values), reads=False)

    def block_process_call(self, address: int, command: int, values: list[int], /) -> list[int]:
        return list(self._at(address).smbus(i2c.BLOCK_PROCESS_CALL, command, _block(values), reads=False))

    def read_i2c_block_data(self, address: int, command: int, length: int = i2c.BLOCK_BYTES_MAX, /) -> list[int]:
        return list(self._at(address).smbus(i2c.I2C_BLOCK, command, bytes(length & 0xFF), reads=True))

    def write_i2c_block_data(self, address: int, command: int, values: list[int], /) -> None:
        self._at(address).smbus(i2c.I2C_BLOCK, command, _block(values), reads=False)

    def _at(self, address: int) -> i2c.Bus:
        if not self._opened:
            raise OSError(errno.EBADF, "the bus is not open")
        self._opened.control(i2c.SLAVE, address)
        return self._opened


def _word(value: int) -> bytes:
    return (operator.index(value) & 0xFFFF).to_bytes(2, "little")


def _block(values: Any) -> bytes:
    if not isinstance(values, list):
        raise TypeError(f"a block must be a list of integers, got {values!r}")
    if len(values) > i2c.BLOCK_BYTES_MAX:
        raise OverflowError(f"a block has at most {i2c.BLOCK_BYTES_MAX} bytes, got {len(values)}")
    return bytes(operator.index(value) & 0xFF for value in values)


names.publish(__name__)
