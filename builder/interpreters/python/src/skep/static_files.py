"""Serves files before an app, as Django's `runserver` and uWSGI's `static-map`, `check-static` and `addheader` do."""

import email.utils
import importlib
import json
import mimetypes
import os
import re
from collections.abc import Iterator
from typing import Any

from . import compat

# `builder/src/plan/dockerfile/supervisor.rs` sets it.
VARIABLE = "SKEP_UWSGI_STATIC"
CHUNK_BYTES = 64 << 10


def of_runserver(app: Any, handler: str) -> Any:
    """Adds the `handler` with which Django's `runserver` serves the apps' static files, if that is the command."""
    if not (when := compat.settings().get("static_files")):
        return app
    settings = importlib.import_module("django.conf").settings
    is_installed = importlib.import_module("django.apps").apps.is_installed("django.contrib.staticfiles")
    if not is_installed or not settings.STATIC_URL or not (settings.DEBUG or when == "always"):
        return app
    return getattr(importlib.import_module("django.contrib.staticfiles.handlers"), handler)(app)


def around(app: Any) -> Any:
    if not (settings := json.loads(os.environ.get(VARIABLE, "[]"))):
        return app
    pairs = [value.split("=", 1) if key == "static-map" else ["/", value] for key, value in settings if key != "route"]
    mounts = [(prefix.rstrip("/"), os.path.realpath(root)) for prefix, root in pairs]
    routes = [value.split(" addheader:", 1) for key, value in settings if key == "route"]
    rules = [(re.compile(pattern.strip()), tuple(map(str.strip, header.split(":", 1)))) for pattern, header in routes]

    def serve(environ: dict[str, Any], start_response: Any) -> Any:
        path = environ["PATH_INFO"]
        added = [header for pattern, header in rules if pattern.search(path)]

        def start(status: str, headers: Any, *failure: Any, **options: Any) -> Any:
            return start_response(status, [*headers, *added], *failure, **options)

        file = environ["REQUEST_METHOD"] in ("GET", "HEAD") and find(path.encode("latin-1").decode(errors="replace"), mounts)
        return send(file, environ, start) if file else app(environ, start)

    return serve


def around_asgi(app: Any) -> Any:
    """For the files of a proxy that the override file replaces."""
    if not os.environ.get(VARIABLE):
        return app
    files = around(lambda environ, start: [])

    async def serve(scope: dict[str, Any], receive: Any, emit: Any) -> None:
        head: list[Any] = []
        if scope["type"] == "http":
            environ = {"PATH_INFO": scope["path"].encode().decode("latin-1"), "REQUEST_METHOD": scope["method"]}
            environ["HTTP_IF_MODIFIED_SINCE"] = dict(scope["headers"]).get(b"if-modified-since", b"").decode("latin-1")
            body = files(environ, lambda *parts: head.extend(parts))
        if not head:
            await app(scope, receive, emit)
            return
        headers = [(name.lower().encode(), value.encode()) for name, value in head[1]]
        await emit({"type": "http.response.start", "status": int(head[0][:3]), "headers": headers})
        for chunk in body:
            await emit({"type": "http.response.body", "body": chunk, "more_body": True})
        await emit({"type": "http.response.body"})

    return serve


def find(path: str, mounts: list[tuple[str, str]]) -> str | None:
    """Each file has one path, so that no other spelling avoids its headers. A link cannot leave its directory."""
    if "\0" in path or {"", ".", ".."} & {*path.split("/")[1:]}:
        return None
    for prefix, root in mounts:
        if f"{path}/".startswith(f"{prefix}/") and os.path.isfile(file := root + path.removeprefix(prefix)):
            if f"{os.path.realpath(file)}/".startswith(f"{root}/"):
                return file
    return None


def send(file: str, environ: dict[str, Any], start: Any) -> Any:
    found = os.stat(file)
    headers = [("Last-Modified", modified := email.utils.formatdate(found.st_mtime, usegmt=True))]
    if environ.get("HTTP_IF_MODIFIED_SINCE") == modified:
        start("304 Not Modified", headers)
        return []
    kind, encoding = mimetypes.guess_type(file)
    headers.append(("Content-Type", kind if kind and not encoding else "application/octet-stream"))
    start("200 OK", [*headers, ("Content-Length", str(found.st_size))])
    return [] if environ["REQUEST_METHOD"] == "HEAD" else chunks(file)


def chunks(path: str) -> Iterator[bytes]:
    with open(path, "rb") as file:
        while chunk := file.read(CHUNK_BYTES):
            yield chunk
