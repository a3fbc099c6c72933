"""Threads that wait for each other's locks in SQLite."""

import asyncio
import concurrent.futures as futures
import contextlib
import sqlite3
import tempfile
import threading
import time

ADD = "INSERT INTO notes VALUES (?)"


@contextlib.contextmanager
def connections(count, **options):
    with tempfile.TemporaryDirectory() as directory, contextlib.ExitStack() as stack:
        options = {"check_same_thread": False, "timeout": 20} | options
        opened = [sqlite3.connect(f"{directory}/db", **options) for _ in range(count)]
        for connection in opened:
            stack.callback(connection.close)
        opened[0].execute("CREATE TABLE notes (number)")
        yield opened


def notes(connection):
    return sorted(number for (number,) in connection.execute("SELECT number FROM notes"))


async def writers():
    async def add(connection, number):
        await asyncio.to_thread(connection.execute, ADD, (number,))
        await asyncio.to_thread(connection.commit)

    with connections(3) as opened:
        await asyncio.gather(*map(add, opened, range(3)))
        return notes(opened[0])


def behind(lock, work, **options):
    """The main thread ends its transaction only after `work` has begun in another."""

    def probe():
        with connections(2, **options) as (holder, waiter), futures.ThreadPoolExecutor() as pool:
            holder.executescript(lock)
            job = pool.submit(work, waiter)
            time.sleep(0.05)
            holder.commit()
            return job.result(), waiter.in_transaction, notes(waiter)

    return probe


def in_block(connection):
    with connection:
        connection.execute(ADD, (1,))


def backed_up(connection):
    with contextlib.closing(sqlite3.connect(":memory:")) as copy:
        connection.backup(copy)
        return notes(copy)


def refused(first, second, **options):
    """The code of the error, and whether it took at least the timeout."""

    def probe():
        with connections(2, **options) as (holder, waiter), futures.ThreadPoolExecutor() as pool:
            waiter.executescript(first)
            holder.execute(ADD, (1,))
            start = time.monotonic()
            error = pool.submit(waiter.execute, second).exception()
            return str(error), time.monotonic() - start >= options["timeout"] - 0.01

    return probe


def read_slowly(connection):
    connection.executescript(READ)
    time.sleep(0.05)
    connection.commit()


def reader_before_a_late_commit():
    with connections(2, isolation_level=None) as (writer, reader), futures.ThreadPoolExecutor() as pool:
        cursor = writer.execute(RETURNING, (1,))
        job = pool.submit(read_slowly, reader)
        time.sleep(0.02)
        cursor.close()
        job.result()
        return notes(reader)


def overlapping_readers():
    def keep_reading(connection):
        while not done.is_set():
            read_slowly(connection)

    done = threading.Event()
    with connections(3, isolation_level=None) as (writer, *readers), futures.ThreadPoolExecutor() as pool:
        try:
            for reader in readers:
                pool.submit(keep_reading, reader)
                time.sleep(0.025)
            writer.execute(ADD, (1,))
            writer.execute(RETURNING, (2,)).fetchall()
        finally:
            done.set()
        return notes(writer)


def write_blob(connection):
    with connection.blobopen("notes", "number", 1) as blob:
        blob.write(b"b")


def update_each(connection):
    for (number,) in connection.execute("SELECT number FROM notes"):
        connection.execute("UPDATE notes SET number = -number WHERE number = ? RETURNING 1", (number,)).fetchall()


def alone(work, lock=""):
    """`work` runs outside a transaction, behind a reader."""
    return behind(f"{lock}; {READ}", lambda it: work(it) and None, isolation_level=None)


RETURNING = f"{ADD} RETURNING number"
WRITE, READ = "BEGIN EXCLUSIVE; INSERT INTO notes VALUES (0)", "BEGIN; SELECT * FROM notes"
SCRIPT = """CREATE TEMP TABLE once (a); -- Not repeated;
    CREATE TRIGGER twice AFTER INSERT ON notes WHEN new.number = 1 BEGIN INSERT INTO notes VALUES (length(';;')); END;
    BEGIN; INSERT INTO notes VALUES (1); COMMIT; BEGIN; INSERT INTO notes VALUES (3)"""

def name_given_to_a_factory():
    with tempfile.TemporaryDirectory() as directory:
        return type(sqlite3.connect(f"{directory}/db".encode(), factory=lambda name, **_: name)).__name__


PROBES = {
    "the name that a connection's factory gets": name_given_to_a_factory,
    "SQLite's writers on an event loop": lambda: asyncio.run(writers()),
    "SQLite's reader behind a writer": behind(WRITE, notes),
    "SQLite's commit behind a reader": behind(READ, lambda it: it.execute(ADD, (1,)).connection.commit()),
    "SQLite's block behind a reader": behind(READ, in_block),
    "SQLite's autocommit": behind(READ, lambda it: it.execute(ADD, (1,)).rowcount, isolation_level=None),
    "SQLite's returned row": behind(READ, lambda it: it.execute(RETURNING, (1,)).fetchall(), isolation_level=None),
    "SQLite's dropped cursor": alone(lambda it: it.execute(RETURNING, (1,))),
    "SQLite's reused cursor": alone(lambda it: it.execute(RETURNING, (1,)).execute("SELECT 1")),
    "SQLite's discarded row": alone(lambda it: it.executemany(RETURNING, [(1,)])),
    "SQLite's blob behind a reader": alone(write_blob, "INSERT INTO notes VALUES (x'61')"),
    "SQLite's writes during a read": alone(update_each, "INSERT INTO notes VALUES (1), (2)"),
    "SQLite's reader before a late commit": reader_before_a_late_commit,
    "SQLite's writer among overlapping readers": overlapping_readers,
    "SQLite's rows behind a writer": behind(WRITE, lambda it: it.executemany(ADD, zip(range(1, 4))).rowcount),
    "SQLite's script behind a reader": behind(READ, lambda it: it.executescript(SCRIPT).fetchall()),
    "SQLite's backup behind a writer": behind(WRITE, backed_up),
    "SQLite's timeout": refused("", "BEGIN IMMEDIATE", timeout=0.2),
    "SQLite's deadlock": refused(READ, "DELETE FROM notes", timeout=20),
}
