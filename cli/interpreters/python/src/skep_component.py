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


with warnings.catch_warnings(action="ignore"):
    for standard in sorted(sys.stdlib_module_names):
        preload(standard)
compat.install()
handles.install()
# A collection would write to the snapshot's pages, which instances share.
gc.collect()
gc.freeze()
