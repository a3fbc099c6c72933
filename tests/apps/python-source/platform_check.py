"""Checks the patched library, Expat and SQLite. It prints a hash that must differ in each task."""

import asyncio
import copy
import encodings
import gc
import hmac
import http.cookies
import operator
import os
import shutil
import socket
import sqlite3
import sys
import unittest
import urllib.request
import wsgiref.headers
from pathlib import Path
from xml.dom import minidom
from xml.etree import ElementTree
from xml.parsers import expat

from skep import relocations, static_files

case = unittest.TestCase()
raises, says = case.assertRaises, case.assertRaisesRegex

raises(http.cookies.CookieError, http.cookies.SimpleCookie({"a": "b"})["a"].__setitem__, "path", "/\nAdded: 1")
raises(ValueError, wsgiref.headers.Headers().__setitem__, "a", "b\nAdded: 1")
raises(ValueError, urllib.request.urlopen, "data:text/plain\nAdded: 1,a")
# These two are loaded before the library is replaced.
assert os.path.expandvars("${" * 100_000) and hasattr(os.path, "_varpattern")
for number in range(1000):
    raises(LookupError, b"a".decode, f"unknown{number}")
assert len(encodings._cache) < 1000
cycle = [operator.methodcaller("upper")]
cycle.append(cycle)
assert cycle[0]("a") == "A"
del cycle
gc.collect()


def heap_end():
    return max(map(id, [bytes(100_000) for _ in range(100)]))


before = heap_end()
assert len({hmac.new(b"key", b"", "sha256").digest() for _ in range(10_000)}) == 1
assert heap_end() < before + 500_000

# An equal string still finds the snapshot's keys.
assert all(getattr(sys, "".join(list(name))) is value for name, value in vars(sys).items())

document = '<!DOCTYPE a [<!ENTITY e "é">]><a xmlns="n" b="&e;"><![CDATA[<]]></a>'.encode("utf-16")
root = ElementTree.fromstring(document)
assert (root.tag, root.attrib, root.text) == ("{n}a", {"b": "é"}, "<")
assert minidom.parseString(document).documentElement.getAttribute("b") == "é"
# Expat refuses an empty version since 2.8.3.
assert expat.version_info >= (2, 8, 3)
says(ElementTree.ParseError, "declaration not well-formed", ElementTree.fromstring, '<?xml version=""?><a/>')


def nested_model(depth):
    return minidom.parseString(f"<!DOCTYPE a [<!ELEMENT a {'(' * depth}b{')' * depth}>]><a/>")


raises(RecursionError, nested_model, 100_000)
assert nested_model(100).doctype.name == "a"
raises(RecursionError, copy.deepcopy, ElementTree.fromstring("<a>" * 200_000 + "</a>" * 200_000))
assert len(list(copy.deepcopy(ElementTree.fromstring("<a>" * 1000 + "</a>" * 1000)).iter())) == 1000


def connect(name="db"):
    return sqlite3.connect(f"/var/tmp/{name}", timeout=0, autocommit=True)


def is_locked(connection, statement):
    with says(sqlite3.OperationalError, "locked"):
        connection.execute(statement)


first, second, writer = connect(), connect(), connect()
assert first.execute("SELECT sqlite_version()").fetchone() == (sqlite3.sqlite_version,)
assert first.execute("SELECT datetime(0, 'unixepoch', 'localtime'), sqrt(4)").fetchone() == ("1970-01-01 00:00:00", 2)
writer.executescript("CREATE VIRTUAL TABLE notes USING fts5(text); INSERT INTO notes VALUES ('bees swarm'), ('ants')")
for reader in (first, second):
    reader.execute("BEGIN")
    assert reader.execute("SELECT text FROM notes('swarm')").fetchall() == [("bees swarm",)]
writer.executescript("BEGIN; INSERT INTO notes VALUES ('wasps')")
assert connect().execute("SELECT count(*) FROM notes").fetchone() == (2,)
is_locked(connect(), "BEGIN IMMEDIATE")
is_locked(writer, "COMMIT")
# A waiting writer keeps out new readers.
is_locked(connect(), "SELECT * FROM notes")
first.execute("COMMIT")
is_locked(writer, "COMMIT")
second.close()
writer.execute("COMMIT")
assert first.execute("SELECT count(*) FROM notes").fetchone() == (3,)

# A copy of an open database in WAL mode, whose last row is only in the log, and one without a log.
source = connect("source")
source.executescript("PRAGMA locking_mode=EXCLUSIVE; PRAGMA journal_mode=WAL")
source.executescript("CREATE TABLE a (b); INSERT INTO a VALUES (1)")
shutil.copy("/var/tmp/source", "/var/tmp/open")
shutil.copy("/var/tmp/source-wal", "/var/tmp/open-wal")
shutil.copy("/var/tmp/source", "/var/tmp/logged")
shutil.copy("/var/tmp/source-wal", "/var/tmp/logged-wal")
source.close()
with open("/var/tmp/source", "r+b") as file:
    os.pwrite(file.fileno(), b"\2\2", 18)
for name in ("open", "source"):
    assert Path("/var/tmp", name).read_bytes()[18:20] == b"\2\2"
    connect(name).execute("INSERT INTO a VALUES (2)")
    assert connect(name).execute("SELECT b FROM a").fetchall() == [(1,), (2,)]
    assert Path("/var/tmp", name).read_bytes()[18:20] == b"\1\1"


# A file that is appended to can be read from any position.
for mode, buffering in (("a+", -1), ("a+b", -1), ("ab+", 0)):
    Path("/var/tmp/log").write_text("one\n" * 50_000)
    line = b"two\n" if "b" in mode else "two\n"
    with open("/var/tmp/log", mode, buffering) as log:
        assert (log.tell(), log.seek(0), len(log.readline()), log.tell(), len(log.read())) == (200_000, 0, 4, 4, 199_996)
        log.seek(0)
        log.write(line)
        log.flush()
        log.seek(200_000)
        assert (log.read(), log.seek(8), log.truncate(), log.seek(0), len(log.read())) == (line, 8, 8, 0, 8)


def ship(name):
    """Does what a new task does with a database in its image, and returns the rows of the copy."""
    relocations.copy_from_image(f"/var/tmp/{name}", "/var/tmp/copy")
    return connect("copy").execute("SELECT b FROM a").fetchall()


relocations.native.update(access=os.access, open_file=open)
assert ship("logged") == [(1,)]
older, without_journal = connect("copy"), connect("copy")
without_journal.execute("PRAGMA journal_mode=OFF")
assert ship("source") == [(1,), (2,)]
for connection in (older, without_journal):
    says(sqlite3.OperationalError, "readonly", connection.execute, "INSERT INTO a VALUES (3)")

# A copy in the middle of a transaction that has outgrown the cache.
unfinished = connect("unfinished")
unfinished.executescript("CREATE TABLE a (b); INSERT INTO a VALUES (4); PRAGMA cache_size=1")
unfinished.executescript("BEGIN; UPDATE a SET b = 5; CREATE TABLE c AS SELECT zeroblob(500000)")
for suffix in ("", "-journal"):
    shutil.copy(f"/var/tmp/unfinished{suffix}", f"/var/tmp/hot{suffix}")
assert ship("hot") == [(4,)]
connect("copy").execute("INSERT INTO a VALUES (6)")
assert ship("source") == [(4,), (6,)]

relocations.volume = "/var/tmp"
os.makedirs("/var/tmp/localhost/app")
for earlier in ("localhost/app/old.db", "old#1.db"):
    connect(earlier).execute("CREATE TABLE a (b)")
for uri, expected in (
    ("file:/app/a%20b.db", "/var/tmp/a b.db"),
    ("file:///app/a%20b.db?mode=ro", "/var/tmp/a b.db"),
    ("file://localhost/app/c.db#?mode=memory", "/var/tmp/c.db"),
    ("file:/app/d.db?journal_mode=memory", "/var/tmp/d.db"),
    ("file://localhost/var/tmp/e.db#f", "/var/tmp/e.db"),
    ("file:/app/f.db?mode=memory", ""),
    ("file://localhost/app/old.db", "/var/tmp/localhost/app/old.db"),
    ("file:/var/tmp/old#1.db", "/var/tmp/old#1.db"),
):
    assert sqlite3.connect(uri, uri=True).execute("PRAGMA database_list").fetchone()[2] == expected, uri
positional = sqlite3.connect("file:/app/h.db", 5, 0, "", True, sqlite3.Connection, 128, True)
assert positional.execute("PRAGMA database_list").fetchone()[2] == "/var/tmp/h.db"
says(sqlite3.OperationalError, "authority", sqlite3.connect, "file://app/g.db", uri=True)
relocations.volume = ""


async def listens_on(host):
    async with await asyncio.start_server(print, host, 0) as server:
        return server.sockets[0].getsockname()[0]


# A server without a host listens on every address, and a client without one connects to the loopback.
assert asyncio.run(listens_on(None)) == "0.0.0.0" and asyncio.run(listens_on("::")) == "::"
for family, address in ((socket.AF_INET, "0.0.0.0"), (socket.AF_INET6, "::")):
    with socket.create_server(("", 0), family=family) as listener:
        assert listener.getsockname()[0] == address
        socket.create_connection(listener.getsockname()[:2]).close()
assert socket.getaddrinfo(None, 80, socket.AF_INET)[0][4] == ("127.0.0.1", 80)


def get(path, **headers):
    head = []
    environ = {"PATH_INFO": path, "REQUEST_METHOD": "GET", **headers}
    body = static_files.around(lambda *arguments: [b"app"])(environ, lambda status, fields: head.extend(fields))
    return b"".join(body), dict(head)


os.makedirs("/tmp/assets")
for name in ("assets/a.css", "private"):
    Path("/tmp", name).write_text("file")
os.symlink("../private", "/tmp/assets/link")
os.environ[static_files.VARIABLE] = '[["static-map", "/s=/tmp/assets"], ["route", "^/s/ addheader:Added: 1"]]'
body, headers = get("/s/a.css")
assert (body, headers["Content-Type"], headers["Added"]) == (b"file", "text/css", "1")
assert get("/s/a.css", HTTP_IF_MODIFIED_SINCE=headers["Last-Modified"])[0] == b""
assert {get(path)[0] for path in ("/s", "/s/missing", "/sa.css", "/s//a.css", "/s/../private", "/s/link")} == {b"app"}
sent, scope = asyncio.Queue(), {"type": "http", "method": "GET", "path": "/s/a.css", "headers": []}
asyncio.run(static_files.around_asgi(None)(scope, None, sent.put))
assert (sent.get_nowait()["status"], sent.get_nowait()["body"]) == (200, b"file")

print(sqlite3.sqlite_version, hash("a key from a client"))
