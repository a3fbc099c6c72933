"""Supplies what ordinary apps expect of CPython and WASI lacks."""

import asyncio
import functools
import getpass
import hashlib
import importlib
import json
import os
import random
import site
import socket
import sys
import sysconfig
import time
import warnings
from typing import Any

from . import db, watching  # noqa: F401 (for the snapshot)
from . import descriptors, disk_space, docker_socket, greenlets, handles, hashes, imports, modes
from . import relocations, sqlite_waits, system, terminal, thread_locals
from .loop import Loop

# Whether the shell has started the program, which then is not the task's first process.
is_from_shell = False


def install() -> None:
    """Runs before the snapshot."""
    sysconfig.get_config_vars()
    vars(hashlib).update(pbkdf2_hmac=hashes.pbkdf2_hmac, scrypt=hashes.scrypt)
    # These define their HTTPS classes only if `ssl` exists.
    importlib.reload(importlib.import_module("http.client"))
    importlib.reload(importlib.import_module("urllib.request"))
    warnings.filterwarnings("ignore", "urllib3 v2 only supports OpenSSL")
    for module in (asyncio, asyncio.events):
        vars(module).update(new_event_loop=Loop)
    vars(asyncio).update(EventLoop=Loop, SelectorEventLoop=Loop)
    setattr(type(vars(asyncio.events)["_get_event_loop_policy"]()), "_loop_factory", Loop)
    sqlite_waits.install()
    system.install()
    modes.install()
    disk_space.install()
    thread_locals.install()
    vars(getpass).update(getpass=terminal.getpass)
    vars(socket).update(gethostname=lambda: os.environ.get("HOSTNAME", "localhost"))
    vars(socket).update(getfqdn=lambda name="": name or socket.gethostname())
    sys.meta_path.append(imports.Standard())
    setattr(sys.modules["socketserver"].BaseServer, "finish_request", finish_request)


def finish_request(self: Any, request: Any, client_address: Any) -> None:
    """A handler of `socketserver` does all its work in `__init__`, where an idle client would pin its thread."""
    kind, arguments, options = self.RequestHandlerClass, (request, client_address, self), {}
    if type(kind) is functools.partial:
        arguments, options, kind = (*kind.args, *arguments), kind.keywords, kind.func
    is_plain = type(kind) is type and getattr(kind, "__new__") is object.__new__
    (functools.partial(greenlets.construct, kind) if is_plain else kind)(*arguments, **options)


@functools.cache
def settings() -> dict[str, Any]:
    """What the build found: the `app` or its `launcher`, and its directory `root`."""
    with open("/deps/skep-app.json") as file:
        return json.load(file)


def home() -> str:
    """The project's directory. A Dockerfile can choose another."""
    return str(settings().get("home", "/app"))


def create_directories() -> None:
    """Stands for the `mkdir` commands of an entry script."""
    for path in filter(None, os.environ.get("SKEP_CREATE_DIRECTORIES", "").split(":")):
        try:
            os.makedirs(path, exist_ok=True)
        except OSError as error:
            print(f"Warning: the entry script's `mkdir` failed: {error}", file=sys.stderr)


@functools.cache
def start() -> None:
    """Runs in each instance, before the app."""
    global is_from_shell
    is_from_shell = "SKEP_WORKING_DIRECTORY" in os.environ
    handles.restore_weakref()
    random.seed()
    modes.start()
    root = os.path.normpath(f"{home()}/{settings()['root']}")
    os.chdir(os.environ.pop("SKEP_WORKING_DIRECTORY", root))
    # Uploads pass through temporary files, and /tmp is small.
    if os.path.isdir("/var/tmp"):
        os.environ.setdefault("TMPDIR", "/var/tmp")
    # As in a container whose user has no entry in /etc/passwd.
    os.environ.setdefault("HOME", "/")
    extra = [path for path in os.environ.get("PYTHONPATH", "").split(":") if path]
    paths = dict.fromkeys(map(os.path.abspath, (".", *extra, root, f"{root}/src", home(), "/deps")))
    sys.path[:] = filter(os.path.isdir, paths)
    sys.path_importer_cache.clear()
    create_directories()
    imports.install()
    relocations.install(home())
    sys.modules["skep"].__path__ = ["/deps/skep"]
    docker_socket.install()
    time.tzset()
    # Runs the packages' `.pth` files, such as the one with which setuptools provides `distutils`.
    site.addsitedir("/deps")
    sys.argv, sys.dont_write_bytecode = ["skep"], True
    # The app's modules take precedence over the standard library's, which are already imported.
    for name in os.listdir():
        module = name.removesuffix(".py")
        if module in sys.stdlib_module_names and (module != name or os.path.exists(f"{name}/__init__.py")):
            sys.modules.pop(module, None)
    streams: list[Any] = [sys.stdout, sys.stderr]
    for stream in streams:
        stream.reconfigure(encoding="utf-8", errors="backslashreplace", line_buffering=True, write_through=False)
        stream.buffer.write = functools.partial(descriptors.write_output, stream.buffer)
