"""Probes of SQLite in read-only directories. javascript/volumes.cjs has the same, with the same outcomes.

The arguments are a directory, and the same directory mounted read-only. A third makes this one of several tasks.
"""

import json
import os
import shutil
import sqlite3
import sys
import threading
import time

WRITABLE, PROTECTED, *ROLE = sys.argv[1:]
ROWS = """CREATE TABLE orders (note); WITH RECURSIVE n(i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n WHERE i < 1000)
    INSERT INTO orders SELECT zeroblob(100) FROM n"""
SPILL = "PRAGMA cache_size = 2; BEGIN IMMEDIATE; UPDATE orders SET note = 'unfinished'"
COUNT, UNFINISHED = "SELECT count(*) FROM orders", "SELECT count(*) FROM orders WHERE note = 'unfinished'"
ADD = "INSERT INTO orders VALUES (1)"


def writer(name, script="", timeout=0):
    connection = sqlite3.connect(f"{WRITABLE}/{name}", timeout=timeout, isolation_level=None)
    connection.executescript(script)
    return connection


def reader(name, directory=PROTECTED, timeout=0):
    return sqlite3.connect(f"file:{directory}/{name}?mode=ro", uri=True, timeout=timeout, isolation_level=None)


def outcome(connect, script):
    """The first value of the last statement, or SQLite's primary code."""
    try:
        connection = connect if isinstance(connect, sqlite3.Connection) else connect()
        rows = [connection.execute(statement).fetchall() for statement in script.split(";")][-1]
        return rows[0][0] if rows else "ok"
    except sqlite3.Error as error:
        return f"error {error.sqlite_errorcode & 255}"


def copy(name, target, *suffixes):
    for suffix in ("", *suffixes):
        shutil.copy(f"{WRITABLE}/{name}{suffix}", f"{WRITABLE}/{target}{suffix}")


def commits():
    one, two = writer("commits", ROWS), reader("commits")
    steps = [(two, COUNT), (one, ADD), (two, COUNT), (one, f"BEGIN; {ADD}"), (two, COUNT)]
    steps += [(one, "COMMIT"), (two, COUNT), (two, ADD)]
    return [outcome(*step) for step in steps]


def spills():
    one, two = writer("spills", f"{ROWS}; {SPILL}"), reader("spills")
    return [outcome(*step) for step in [(two, UNFINISHED), (one, "ROLLBACK"), (two, UNFINISHED)]]


def readers():
    one, two, three = writer("readers", ROWS), reader("readers"), reader("readers")
    steps = [(two, f"BEGIN; {COUNT}"), (three, f"BEGIN; {COUNT}"), (one, f"BEGIN; {ADD}"), (two, "COMMIT")]
    steps += [(one, "COMMIT"), (two, COUNT), (three, "COMMIT"), (one, "COMMIT"), (two, COUNT)]
    return [outcome(*step) for step in steps]


def hot_journal():
    crashed = writer("crashed", f"{ROWS}; {SPILL}")
    copy("crashed", "hot", "-journal")
    crashed.close()
    two = reader("hot")
    return [outcome(*step) for step in [(two, UNFINISHED), (writer("hot"), UNFINISHED), (two, UNFINISHED)]]


def log():
    logging = writer("logging", f"PRAGMA locking_mode = EXCLUSIVE; PRAGMA journal_mode = WAL; {ROWS}")
    copy("logging", "logged", "-wal")
    logging.close()
    return outcome(lambda: reader("logged"), COUNT)


def wanted_log():
    one, two = writer("wanted", f"PRAGMA journal_mode = WAL; {ROWS}"), reader("wanted")
    return [outcome(*step) for step in [(two, COUNT), (one, ADD), (two, COUNT)]]


def left_in_wal_mode():
    writer("left", ROWS).close()
    with open(f"{WRITABLE}/left", "r+b") as file:
        file.seek(18)
        file.write(b"\2\2")
    return outcome(lambda: reader("left"), COUNT)


def first_writer():
    writer("original", ROWS).close()
    copy("original", "copy")
    one, two = writer("copy"), reader("copy")
    steps = [(two, f"BEGIN; {COUNT}"), (one, "BEGIN IMMEDIATE"), (two, "COMMIT"), (one, ADD)]
    return [outcome(*step) for step in steps]


def image():
    here = os.path.dirname(os.path.abspath(__file__))
    return [outcome(reader(name, here), UNFINISHED) for name in ("shipped.bin", "unfinished.bin")]


def write():
    """Beside another thread. Every second row is committed only as its cursor begins the next statement."""
    threading.Thread(target=threading.Event().wait, daemon=True).start()
    one, seen = writer("shared", timeout=300), set()
    for _ in range(2):
        seen.add(outcome(one, f"{SPILL}; ROLLBACK; {ADD}"))
        one.execute(f"{ADD} RETURNING note").execute("SELECT 1").fetchall()
    return sorted(seen)


def read():
    """Until two writers have ended. If one has lost a row, that shows after the limit."""
    two, seen, limit = reader("shared", timeout=300), set(), time.monotonic() + 120
    while outcome(two, COUNT) in range(1000, 1008) and time.monotonic() < limit:
        seen.add(outcome(two, f"BEGIN; {UNFINISHED}"))
        # So that the readers' transactions overlap.
        time.sleep(0.02)
        two.rollback()
    return [sorted(seen | {0}, key=str), outcome(two, COUNT)]


PROBES = {
    "commits": commits,
    "a transaction beyond the cache": spills,
    "readers before a commit": readers,
    "a hot journal": hot_journal,
    "a log": log,
    "a writer that asks for a log": wanted_log,
    "journal_mode=WAL": left_in_wal_mode,
    "BEGIN IMMEDIATE": first_writer,
    "the image": image,
}
ROLES = {"create": lambda: outcome(writer("shared", ROWS), COUNT), "write": write, "read": read}

for name, probe in ({" ".join(ROLE): ROLES[ROLE[0]]} if ROLE else PROBES).items():
    # One write, because the roles share their output.
    sys.stdout.write(f"{name}\t{json.dumps(probe(), separators=(',', ':'))}\n")
