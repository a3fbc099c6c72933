"""Uses what older versions of Python had, and prints "ok". It also runs on CPython from 3.7 on, which is the reference.

The argument is the minor version to expect. It defaults to that of the interpreter.
"""

import ast
import asyncio
import base64
import collections
import configparser
import dataclasses
import enum
import gettext
import hmac
import html.parser
import http.client
import importlib
import inspect
import io
import json
import locale
import logging
import pkgutil
import random
import re
import smtplib
import socket
import sqlite3
import ssl
import sys
import threading
import time
import traceback
import types
import typing
import unittest

MINOR = int(sys.argv[1]) if sys.argv[1:] else sys.version_info[1]


def until(minor):
    return lambda probe: MINOR <= minor and probe()


def complete(awaitable):
    return asyncio.get_event_loop().run_until_complete(awaitable)


@until(13)
def annotations():
    class Model(metaclass=lambda name, bases, names: names):
        """Text"""

        items: list = 1
        __secret: "Model"
        if MINOR:
            taken: int
        else:
            skipped: int

        def list(self):
            local: str  # noqa: F842

        class Inner:
            own: bytes

    assert Model["__annotations__"] == {"items": list, "_Model__secret": "Model", "taken": int}
    assert (Model["__doc__"], Model["items"], Model["Inner"]().__annotations__) == ("Text", 1, {"own": bytes})

    class Pair(typing.NamedTuple):
        left: int
        right: int = 2

    @dataclasses.dataclass
    class Point:
        x: int

    assert (Pair(1), Point(3).x) == ((1, 2), 3)


@until(13)
def removed_in_14():
    class Visitor(ast.NodeVisitor):
        def visit_Str(self, node):
            return node.s

    assert Visitor().visit(ast.Str(s="a")) == "a" and ast.Num(2).n == 2
    assert [isinstance(it, ast.Num) for it in ast.parse("1, True, 'a'").body[0].value.elts] == [True, False, False]
    assert pkgutil.get_loader("json") is json.__loader__ and pkgutil.find_loader("absent") is None
    assert complete(asyncio.sleep(0, 1)) == 1 and sqlite3.version == "2.6.0"


@until(12)
def removed_in_13():
    from typing.io import TextIO

    assert TextIO is typing.TextIO
    logging._acquireLock()
    logging._releaseLock()


@until(11)
def removed_in_12():
    class Finder:
        def find_module(self, name, path):
            return self if name == "invented" else None

        def load_module(self, name):
            return sys.modules.setdefault(name, types.ModuleType(name))

    sys.meta_path.append(Finder())
    assert __import__("invented").__name__ == "invented"
    assert typing.ForwardRef("T")._evaluate({"T": int}, None, *[set()][: MINOR > 8]) is int
    parser = configparser.SafeConfigParser()
    parser.readfp(io.StringIO("[a]"))
    unittest.TestCase().assertEquals(parser.sections(), ["a"])
    assert locale.format("%d", 3) == "3" and random.randint(1e3, 1e3) == 1000
    assert smtplib.SMTP_SSL(local_hostname="a", keyfile=None, certfile=None).context.verify_mode == ssl.CERT_NONE
    assert http.client.HTTPSConnection("a", key_file=None, cert_file=None)._context.check_hostname
    with ssl.wrap_socket(socket.socket(), cert_reqs=ssl.CERT_REQUIRED) as wrapped:
        assert (wrapped.context.verify_mode, wrapped.context.check_hostname) == (ssl.CERT_REQUIRED, False)
    if sys.version_info >= (3, 8):
        groups = importlib.import_module("importlib.metadata").entry_points()
        assert groups.get("absent", 1) == 1 and all(it.group == name for name in groups.keys() for it in groups[name])


@until(10)
def removed_in_11():
    def function(a, b: int = 1, *, c="x", **d) -> str:
        pass

    @asyncio.coroutine
    def generator():
        return (yield from asyncio.sleep(0, 1)) + (yield from asyncio.coroutine(lambda: 2)())

    assert [it.result() for it in complete(asyncio.wait([generator()]))[0]] == [3]
    assert inspect.formatargspec(*inspect.getfullargspec(function)) == "(a, b: int=1, *, c='x', **d) -> str"
    assert inspect.getargspec(lambda a=1, **b: 0) == (["a"], None, "b", (1,))
    assert inspect.Parameter("not", inspect.Parameter.KEYWORD_ONLY).name == "not"
    assert f"{enum.Enum('A', {'B': 'b'}, type=str).B} {enum.Enum('A', 'B').B}" == "b A.B"
    gettext.translation("absent", fallback=True, codeset="utf-8").set_output_charset("utf-8")
    assert re.match("a(?i).(?s)", "A\n") and random.sample({1}, 1) == [1]


@until(9)
def removed_in_10():
    loop = asyncio.get_event_loop()
    assert complete(asyncio.gather(asyncio.sleep(0, 1, loop=loop), asyncio.Lock(loop=loop).acquire(), loop=loop)) == [1, True]
    assert traceback.format_exception(etype=OSError, value=OSError("a"), tb=None) == ["OSError: a\n"]
    assert isinstance({}, collections.Mapping)


@until(8)
def removed_in_9():
    assert base64.decodestring(base64.encodestring(b"a")) == b"a" and json.loads("1", encoding="utf-8") == 1
    assert html.parser.HTMLParser().unescape("&lt;") == "<" and threading.current_thread().isAlive()


@until(7)
def removed_in_8():
    assert hmac.new(b"a").name == "hmac-md5" and time.clock() > 0


print("ok")
