"""The component's exports. This module runs at build time, and the memory that it leaves is the snapshot."""

import gc
import importlib
import pkgutil
import sys
import warnings
from typing import Any

from skep_wit import exports

from skep import command, compat, handles, server

# These need a terminal or a display, serve only development, or act when imported.
OMITTED = {"__main__", "_pyrepl", "antigravity", "curses", "ensurepip", "idlelib", "pydoc_data"}
OMITTED |= {"test", "this", "tkinter", "turtle", "turtledemo", "venv"}
# A gap of several pages is worth using.
GAP_BYTES_MIN = 16 * 1024


class Handler(exports.Handler):
    async def handle(self, request: Any) -> None:
        await server.handle(request)


class Run(exports.Run):
    async def run(self) -> None:
        command.run()


def preload(name: str) -> None:
    """Imports a module and its submodules. The standard library's files do not exist at run time."""
    if name.rpartition(".")[2] in OMITTED:
        return
    try:
        module = importlib.import_module(name)
    except (ImportError, AttributeError):  # Not available on WASI.
        return
    for child in pkgutil.iter_modules(getattr(module, "__path__", [])):
        preload(f"{name}.{child.name}")


def fill_gaps() -> object:
    """Occupies the heap's small gaps. An instance would copy a shared page for each one that it used."""
    end = max(map(id, gc.get_objects()))
    large_gaps: Any = (None, bytes(GAP_BYTES_MIN))
    while id(large_gaps[1]) < end:
        large_gaps = large_gaps, bytes(GAP_BYTES_MIN)
    filling: Any = None
    while id(filling) < end:
        filling = (filling,)
    return filling


with warnings.catch_warnings(action="ignore"):
    for standard in sorted(sys.stdlib_module_names):
        preload(standard)
compat.install()
handles.install()
# A collection would write to the snapshot's pages, which instances share.
gc.collect()
FILLING = fill_gaps()
gc.freeze()
