"""I2C, GPIO and SPI on `skep:bus/devices`. The build's buses.py adds this package to the dependencies."""

import errno
import functools
from collections.abc import Callable
from typing import Any

from componentize_py_types import Err
from skep_wit.imports import skep_bus_devices_0_1_0 as host

# A Raspberry Pi's error for an address that does not answer. WASI has no such number.
EREMOTEIO = 121
ERRORS = {
    host.ErrorCode.DENIED: errno.EACCES,
    host.ErrorCode.ABSENT: errno.ENODEV,
    host.ErrorCode.NO_ACKNOWLEDGE: EREMOTEIO,
    host.ErrorCode.BUSY: errno.EBUSY,
    host.ErrorCode.UNSUPPORTED: errno.ENOTSUP,
    host.ErrorCode.INVALID: errno.EINVAL,
    host.ErrorCode.TIMEOUT: errno.ETIMEDOUT,
    host.ErrorCode.IO: errno.EIO,
}
U32_MAX = 2**32 - 1


def call(function: Callable[..., Any], *arguments: Any) -> Any:
    """The caller checks each argument's type and range, because the bindings trap on a wrong one."""
    try:
        return function(*arguments)
    except Err as error:
        raise OSError(ERRORS[error.value.code], error.value.message) from None


def unsupported(feature: str) -> OSError:
    return OSError(errno.ENOTSUP, f"{feature} is not supported on Skep")


@functools.cache
def granted(kind: Any = None) -> dict[str, list[str]]:
    """The task's devices, by the path of their bus or chip."""
    found: dict[str, list[str]] = {}
    for device, own in host.granted():
        if kind in (None, own):
            found.setdefault(device.partition("@")[0], []).append(device)
    return found


def describe(path: str, kind: Any) -> Any:
    """Fails as opening the file would on Linux."""
    example = path + {host.Kind.I2C: "@ADDRESS", host.Kind.GPIO: "@LINE"}.get(kind, "")
    failure = OSError(errno.ENOENT, f"the task has no such device; add {example} to the service's `devices`", path)
    for device in granted(kind).get(path, []):
        try:
            return call(host.describe, device)
        except OSError as error:
            failure = OSError(errno.ENOENT, error.strerror, path) if error.errno == errno.ENODEV else error
    raise failure
