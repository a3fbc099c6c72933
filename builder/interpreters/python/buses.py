"""Connects the packages for I2C, GPIO and SPI to the node's devices.

Only a project that has one gets `skep.buses`, and an interpreter that imports `skep:bus`. That import would keep any
other app from the nodes of Skep 0.5.0.
"""

from __future__ import annotations

import shutil
from pathlib import Path

import adaptations
import wheels
from wheels import Omitted

IMPORT = "skep:bus/devices@0.1.0"
# RPi.GPIO writes to the processor's registers. This package has the same functions, and calls lgpio.
RPI_LGPIO = "rpi-lgpio==0.6"
# Each top-level module of src/skep/stand_ins, and the packages that need it.
MODULES = {"lgpio": {"gpiozero", "lgpio", "rpi-gpio", "rpi-lgpio"}, "smbus": {"smbus"}, "spidev": {"spidev"}}
PACKAGES = {"gpiod", "smbus2"}.union(*MODULES.values())
# These are in pure Python, so the build would not otherwise name them.
UNSUPPORTED = ("adafruit-blinka", "adafruit-pureio", "python-periphery", "smbus3")


def imports(deps: Path, omitted: Omitted) -> list[str]:
    return [] if PACKAGES.isdisjoint([*wheels.installed(deps), *omitted.versions]) else [IMPORT]


def install(deps: Path, omitted: Omitted) -> None:
    if not imports(deps, omitted):
        return
    shutil.copytree("src/skep/buses", deps / "skep/buses")
    (deps / "skep-buses.pth").write_text("import skep.buses.files; skep.buses.files.install()\n")
    names = {*wheels.installed(deps), *omitted.versions}
    for module, users in MODULES.items():
        if users & names:
            shutil.copy(f"src/skep/stand_ins/{module}.py", deps)


def obstacles(deps: Path) -> list[str]:
    rule, installed = "needs ctypes to reach a bus, which is not supported on Skep", wheels.installed(deps)
    found = [f"{name} {rule}; use smbus2, spidev, gpiozero or gpiod" for name in UNSUPPORTED if name in installed]
    return found + [f"gpiod {it} {rule}; require `gpiod>=2`" for it in adaptations.versions_before((2,), "gpiod", deps)]
