"""Checks the interpreter from inside, and prints "ok". The expected hashes are OpenSSL's."""

import asyncio
import atexit
import contextlib
import contextvars
import datetime
import gc
import hashlib
import json
import marshal
import os
import pathlib
import pickle
import ssl
import sys
import threading
import unicodedata
import unittest
import urllib.error
import urllib.request
import weakref
import zoneinfo

from skep import asgi, db, handles, imports, normalization, wsgi

raises = unittest.TestCase().assertRaises

assert hashlib.pbkdf2_hmac("sha256", b"key", b"salt", 100, 8).hex() == "81d4f4eaff30f67f"
assert hashlib.pbkdf2_hmac("sha512", b"k" * 200, b"", 2, 72)[64:].hex() == "da1db977c208f43e"
assert hashlib.pbkdf2_hmac("SHA3-256", b"key", b"salt", 3, 40)[32:].hex() == "1db6a023af0f9ca8"
assert hashlib.scrypt(b"key", salt=b"salt", n=64, r=8, p=2, dklen=8).hex() == "0ef460669ae95c88"
raises(ValueError, hashlib.scrypt, b"", salt=b"", n=3, r=8, p=1)

assert datetime.datetime(2024, 7, 1, tzinfo=zoneinfo.ZoneInfo("Europe/Paris")).tzname() == "CEST"
assert json.loads("[" * 100 + "]" * 100)
assert asyncio.run(asyncio.sleep(0.01, "slept")) == "slept"
raises(TimeoutError, asyncio.run, asyncio.wait_for(asyncio.Event().wait(), 0.01))

store = db.connect()
store.executescript("DROP TABLE IF EXISTS names; CREATE TABLE names (name UNIQUE, data)")
with store:
    cursor = store.execute("INSERT INTO names VALUES (:name || ':x', :data)", {"data": b"1", "name": "é"})
    assert (cursor.rowcount, cursor.lastrowid) == (1, 1)
with raises(db.IntegrityError), store:
    store.executemany("INSERT INTO names VALUES (?, ?)", [("b", None), ("b", 1.5)])
raises(OverflowError, store.execute, "SELECT ?", [2**63])
store.row_factory = db.Row
assert [dict(row) for row in store.execute("SELECT * FROM names")] == [{"name": "é:x", "data": b"1"}]

store.executescript("BEGIN; INSERT INTO names VALUES ('kept', 1)")
store.commit()
raises(db.IntegrityError, store.execute, "INSERT OR ROLLBACK INTO names VALUES ('kept', 2)")
with contextlib.suppress(db.OperationalError):
    store.execute("INSERT INTO names VALUES ('undone', 3)")
store.rollback()
assert db.connect().execute("SELECT name FROM names WHERE rowid > 1").fetchall() == [("kept",)]


class Unreachable:
    def execute(self, *arguments):
        raise db.OperationalError("the store is unreachable")


# After an outage, a write still starts a transaction.
with contextlib.closing(db.connect()) as patient:
    handle, patient._handle = patient._handle, Unreachable()
    raises(db.OperationalError, patient.executescript, "SELECT 1")
    patient._handle = handle
    patient.execute("INSERT INTO names VALUES ('after an outage', 1)")
    patient.rollback()
assert not store.execute("SELECT * FROM names WHERE name = 'after an outage'").fetchall()

# As in `sqlite3`, releasing the outermost savepoint commits.
with contextlib.closing(db.connect()) as saver:
    for statement in ("SAVEPOINT a", "INSERT INTO names VALUES ('released', 1)", "RELEASE a"):
        saver.execute(statement)
assert store.execute("SELECT data FROM names WHERE name = 'released'").fetchall() == [(1,)]
store.execute("CREATE TRIGGER guard BEFORE DELETE ON names WHEN old.data = 1 BEGIN SELECT RAISE(ABORT, 'no;'); END;")
with raises(db.IntegrityError), store:
    store.execute("DELETE FROM names")
store.execute("DROP TRIGGER guard -- ; a comment")
raises(db.ProgrammingError, store.execute, "SELECT 1; DELETE FROM names")
raises(db.NotSupportedError, store.create_function, "f", 0, int)
raises(db.ProgrammingError, store.execute, "SELECT :name", {})
raises(db.ProgrammingError, db.connect, 1)
raises(db.ProgrammingError, store.execute, "SELECT ?, ?", {"a", "b"})
store.set_trace_callback((traced := []).append)
store.execute("SELECT ?2, '?', ?, ?1", ["it's", b"1", None])
assert traced == ["SELECT x'31', '?', NULL, 'it''s'"]
cursor = store.execute("SELECT 'a', 1.5")
assert [column[1] for column in cursor.description] == [db.STRING, db.NUMBER]
cursor.close()
raises(db.ProgrammingError, cursor.fetchall)
raises(db.ProgrammingError, cursor.execute, "SELECT 1")
cursor = store.execute("SELECT 1")
store.close()
store.close()
for operation in (store.commit, store.rollback, store.cursor, store.__enter__, cursor.fetchone):
    raises(db.ProgrammingError, operation)
raises(db.ProgrammingError, cursor.executemany, "SELECT ?", [])


def leave_transaction(closes):
    """Returns what an app may keep of a closed connection: its cursor, and an error with its frames."""
    connection = db.connect()
    cursor = connection.execute("INSERT INTO names VALUES ('abandoned', 1)")
    try:
        connection.execute("INSERT INTO names VALUES ('kept', 1)")
    except db.IntegrityError as error:
        if closes:
            connection.close()
            return cursor, error


# Neither a closed nor a dropped connection keeps its lock or its rows until a collection.
gc.disable()
for closes in (True, False):
    remains = leave_transaction(closes)
    with contextlib.closing(db.connect()) as writer:
        assert writer.execute("DELETE FROM names WHERE name = 'abandoned'").rowcount == 0
gc.enable()

assert asgi.adapt(lambda environ, start_response: []) is None
for app in (lambda scope, receive, send: scope + send, lambda scope: lambda receive, send: scope + send):
    assert asgi.adapt(app)(1, 2, 3) == 4

raises(FileNotFoundError, ssl.create_default_context, cafile="/app/cacert.pem")
# A request that never left is reported as such.
with raises(urllib.error.URLError) as refused:
    urllib.request.urlopen("http://127.0.0.1:1/")
assert isinstance(refused.exception.reason, ConnectionRefusedError)

marked = "a\u0301\u0316\u0f73\ufb01\u1100\u1161\u0344" * 50 + "\u0301\u0316\u0f73" * 300
for form in normalization.DECOMPOSITIONS:
    assert unicodedata.normalize(form, marked) == normalization.native(form, marked)
# In quadratic time, this would take hours.
assert unicodedata.normalize("NFD", "\u0301\u0316" * 200_000) == "\u0316" * 200_000 + "\u0301" * 200_000

assert pathlib.Path("~/packages").expanduser() == pathlib.Path("/packages")
os.fsync(directory := os.open("/tmp", 0))
os.close(directory)

local, other_request = threading.local(), contextvars.Context()
local.user = "ann"
other_request.run(wsgi.thread.set, wsgi.Thread())
assert not other_request.run(hasattr, local, "user") and local.user == "ann"


class Tally(threading.local):
    def __init__(self, count: int) -> None:
        self.count = count


tally = Tally(1)
tally.count += 1
assert (other_request.run(vars, tally), tally.count) == ({"count": 1}, 2)
raises(AttributeError, setattr, tally, "__dict__", {})

closed = []
handles.Finalizer(None, closed.append, "freed")
handles.Finalizer(None, closed.append, "given to the host").detach()
weakref.finalize(handles, closed.append, "still alive")
assert closed == ["freed"]

# Only the archive has the first module, and only the directory has the second.
code, imports.ARCHIVE = marshal.dumps(compile("place = __file__", "", "exec")), "/tmp/bytecode"
pathlib.Path("/tmp/bytecode").write_bytes(b"other" + code)
pathlib.Path("/tmp/bytecode.index").write_bytes(marshal.dumps({"/deps/tzdata/zoneinfo/Asia/x.py": (len(code), 5)}))
imports.install()
assert __import__("tzdata.zoneinfo.Asia.x").zoneinfo.Asia.x.place == "/deps/tzdata/zoneinfo/Asia/x.py"
assert __import__("tzdata.zoneinfo.America.Indiana")


class Record:
    """pickle looks for it in `__main__`."""


assert __file__ == "/app/check.py" and sys.argv[0] == ("/app/check.py" if __spec__ else "check.py")
atexit.register(lambda: pickle.dumps(Record()) and print("ok"))
