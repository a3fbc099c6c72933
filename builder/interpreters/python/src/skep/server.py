"""Loads the app at an instance's first request, and passes requests to it."""

import ast
import asyncio
import gc
import importlib.util
import itertools
import os
import pkgutil
import sys
import traceback
from typing import Any

from . import asgi, calls, compat, launch, life, static_files, wsgi
from .exchange import Exchange
from .loop import Loop

LOAD_PATH = "/.well-known/skep/load"
# Skep never turns on Flask's debug mode, which a file for development may ask for.
DEBUG_VARIABLES = ("FLASK_DEBUG", "FLASK_ENV")

app: Any = None


async def handle(request: Any) -> None:
    global app
    exchange = Exchange(request)
    is_load = app is None and exchange.path == LOAD_PATH
    try:
        if app is None:
            app = load()
            life.become_process(app if type(app) is asgi.Server else None)
        if type(app) is asgi.Server:
            app.accept(exchange, is_load=is_load)
        elif is_load:
            await exchange.reply(200, "")
        else:
            await wsgi.serve(app, exchange)
    except BaseException as error:
        print_error(error, is_loading=app is None)
        reason = " ".join(f"{type(error).__name__}: {error}".split())
        await exchange.reply(500, reason if is_load else "Internal Server Error")


def print_error(error: BaseException, *, is_loading: bool) -> None:
    """Prints a traceback. That of an import leaves out the frames that only lead to the app's code."""
    report = traceback.TracebackException.from_exception(error)
    if is_loading:
        frames = [frame for frame in report.stack if not frame.filename.startswith("<frozen importlib")]
        places = (f"{compat.home()}/", "/deps/")
        own = list(itertools.dropwhile(lambda frame: not frame.filename.startswith(places), frames))
        if own or isinstance(error, (SyntaxError, ImportError)):
            report.stack = traceback.StackSummary.from_list(own)
    report.print()


def resolve(entry: str) -> Any:
    """Imports `MODULE:NAME`, and calls it if literal arguments follow."""
    name, _, arguments = entry.partition("(")
    found = pkgutil.resolve_name(name)
    if not arguments:
        return found
    call: Any = ast.parse(f"factory({arguments}", mode="eval").body
    try:
        positional = [ast.literal_eval(value) for value in call.args]
        named = {keyword.arg: ast.literal_eval(keyword.value) for keyword in call.keywords}
    except ValueError:
        raise ValueError(f"the arguments in {entry} must be literals, such as 'production'") from None
    return found(*positional, **named)


def load_flasks_env_files() -> None:
    """Does what `flask run` does before it imports the app. A variable that is set already wins."""
    is_wanted = os.environ.get("FLASK_SKIP_DOTENV", "").lower() in ("", "0", "false", "no")
    if not is_wanted or compat.settings().get("skips_env_files") or not importlib.util.find_spec("flask"):
        return
    try:
        from dotenv import dotenv_values, find_dotenv
    except ImportError:
        return
    paths = filter(None, (find_dotenv(name, usecwd=True) for name in (".flaskenv", ".env")))
    values = {name: value for path in paths for name, value in dotenv_values(path).items()}
    for name, value in values.items():
        if value is not None and name not in DEBUG_VARIABLES:
            os.environ.setdefault(name, value)


def load() -> Any:
    compat.start()
    entry, launcher = compat.settings()["app"], compat.settings()["launcher"]
    if not entry and not launcher:
        raise LookupError("the image has no WSGI or ASGI app; set a command, or the build target MODULE:NAME")
    # Only a server loads such a module, so Django's settings may rely on an argument. A script could misread it.
    if not launcher and entry.partition(":")[0].endswith((".wsgi", ".asgi")):
        sys.argv.append(entry)
    loop = Loop()
    asyncio.set_event_loop(loop)
    gc.disable()
    try:
        if launcher:
            entry = launch.app_of(launcher, entry)
            asyncio.set_event_loop(loop := Loop())
        else:
            load_flasks_env_files()
        loaded = resolve(entry) if isinstance(entry, str) else entry
    finally:
        gc.freeze()
        gc.enable()
    if not callable(loaded):
        raise TypeError(f"{entry} is not a WSGI or ASGI app; set the build target to MODULE:NAME")
    if (asynchronous := asgi.adapt(loaded)) is None:
        return static_files.around(static_files.of_runserver(loaded, "StaticFilesHandler"))
    calls.loop = loop
    asynchronous = static_files.of_runserver(asynchronous, "ASGIStaticFilesHandler")
    return asgi.Server(static_files.around_asgi(asynchronous), loop)
