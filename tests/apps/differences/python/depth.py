"""Deep recursion, in Python and in the interpreter's own code."""

import ast
import copy
import functools
import json
import marshal
import pickle
import re
import sqlite3
import sys
import traceback
import types
import xml.etree.ElementTree as tree

DEEP = 100_000


def nested(wrap, value=0, levels=DEEP):
    for _ in range(levels):
        value = wrap(value)
    return value


def lists():
    return nested(lambda it: [it])


def dicts():
    return nested(lambda it: {"a": it})


def survives(work):
    """A version of Python may manage any depth, or raise an error that the program can catch."""

    def probe():
        try:
            work()
        except (RecursionError, MemoryError, SyntaxError):
            pass
        return "survived"

    return probe


def compiles(source):
    return survives(lambda: compile(source, "<probe>", "exec"))


def endless():
    return 1 + endless()


def line_of_endless():
    try:
        endless()
    except RecursionError as error:
        return traceback.extract_tb(error.__traceback__)[-1].line


def with_high_limit(work):
    limit = sys.getrecursionlimit()
    sys.setrecursionlimit(1_000_000)
    try:
        return work()
    finally:
        sys.setrecursionlimit(limit)


def on_skep_with_high_limit(work):
    """Before 3.12, CPython itself would crash."""
    return survives(lambda: with_high_limit(work) if sys.version_info >= (3, 12) else work())


def plain(levels):
    return levels and 1 + plain(levels - 1)


@functools.cache
def cached(levels):
    return levels and 1 + cached(levels - 1)


class Node:
    def __init__(self, child=None):
        self.child = child


class Endless:
    def __repr__(self):
        return repr(self)

    def __getattr__(self, name):
        return getattr(self, name)

    def __call__(self):
        return self()

    def __lt__(self, other):
        return sorted([self, other])


def generate():
    yield from generate()


def query_at_the_limit(connection):
    try:
        return list(map(query_at_the_limit, [connection]))
    except RecursionError:
        return connection.execute("SELECT printf('%f', 1.5) WHERE 1 IN (SELECT 1)").fetchall()


def chained(cause):
    error = ValueError()
    error.__cause__ = cause
    return error


PROBES = {
    "endless recursion": endless,
    "the line of endless recursion": line_of_endless,
    "50,000 nested calls": lambda: with_high_limit(lambda: plain(50_000)),
    "450 nested calls through a cache": lambda: cached(450),
    "recursion through a cache": on_skep_with_high_limit(lambda: cached(DEEP)),
    "recursion through repr": on_skep_with_high_limit(lambda: repr(Endless())),
    "recursion through getattr": on_skep_with_high_limit(lambda: Endless().a),
    "recursion through a call": on_skep_with_high_limit(Endless()),
    "recursion through sorted": survives(lambda: Endless() < Endless()),
    "recursion through a generator": on_skep_with_high_limit(lambda: next(generate())),
    "SQLite at the limit": on_skep_with_high_limit(lambda: query_at_the_limit(sqlite3.connect(":memory:"))),
    "JSON with 900 levels": lambda: len(json.dumps(json.loads("[" * 900 + "]" * 900))),
    "repr with 900 levels": lambda: len(repr(nested(lambda it: [it], levels=900))),
    "deep json.loads": lambda: json.loads("[" * 10 * DEEP),
    "deep json.loads of objects": lambda: json.loads('{"a":' * 10 * DEEP),
    "deep json.dumps": survives(lambda: json.dumps(dicts())),
    "deep repr": survives(lambda: repr(lists())),
    "deep str": survives(lambda: str(dicts())),
    "deep comparison": survives(lambda: lists() == lists()),
    "deep comparison of dicts": survives(lambda: dicts() == dicts()),
    "deep pickle": survives(lambda: pickle.dumps(lists())),
    "deep pickle of objects": survives(lambda: pickle.dumps(nested(Node))),
    "deep deepcopy": lambda: copy.deepcopy(lists()),
    "deep marshal": lambda: marshal.dumps(lists()),
    "deep isinstance": survives(lambda: isinstance(1, nested(lambda it: (it,), str))),
    "deep hash": lambda: type(hash(nested(lambda it: (it,), levels=20_000))),
    "deep regular expression": lambda: re.compile("(" * DEEP + ")" * DEEP),
    "long backtracking": lambda: re.match("(a|b)*c", "ab" * DEEP),
    "deep XML": survives(lambda: tree.tostring(tree.fromstring("<a>" * DEEP + "</a>" * DEEP))),
    "deep parentheses": compiles("(" * DEEP + ")" * DEEP),
    "deep operators": compiles("-" * DEEP + "1"),
    "deep lambdas": compiles("lambda:" * DEEP + "1"),
    "a long sum": compiles("a+" * DEEP + "1"),
    "long attributes": compiles("a." * DEEP + "a"),
    "deep ast.parse": survives(lambda: ast.parse("a+" * DEEP + "1")),
    "deep literal_eval": survives(lambda: ast.literal_eval("[" * DEEP + "]" * DEEP)),
    "freeing a linked list": lambda: type(nested(Node)).__name__,
    "freeing namespaces": lambda: type(nested(lambda it: types.SimpleNamespace(it=it))).__name__,
    "freeing closures": lambda: type(nested(lambda it: lambda: it)).__name__,
    "freeing exceptions": lambda: type(nested(chained, None)).__name__,
}
