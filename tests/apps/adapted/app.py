"""Uses packages that expect an older Python, or greenlets, and prints "ok"."""

import asyncio
import contextvars
import copy
import imghdr
import pathlib
import pickle
import queue
import tempfile
import unittest
import warnings
from distutils.version import LooseVersion
from typing import Optional

import feedparser
import greenlet
import grpc
import httpcore
import prometheus_client
import psutil
import typing_extensions
import uvloop
import watchfiles
from django.template import Context
from django.test import runner
from sqlalchemy import ForeignKey, func, select
from sqlalchemy.exc import IntegrityError
from sqlalchemy.ext.asyncio import async_sessionmaker, create_async_engine
from sqlalchemy.orm import DeclarativeBase, Mapped, mapped_column, relationship, selectinload
from sqlalchemy.pool import AsyncAdaptedQueuePool
from sqlalchemy.util import await_only, greenlet_spawn
from watchdog.events import FileSystemEventHandler
from watchdog.observers import Observer

raises = unittest.TestCase().assertRaises
variable = contextvars.ContextVar("variable")


def app(environ, start_response):
    raise NotImplementedError("this image only runs commands")


class Table(DeclarativeBase):
    pass


class Hive(Table):
    __tablename__ = "hives"
    id: Mapped[int] = mapped_column(primary_key=True)
    name: Mapped[Optional[str]]
    bees: Mapped[list["Bee"]] = relationship()


class Bee(Table):
    __tablename__ = "bees"
    id: Mapped[int] = mapped_column(primary_key=True)
    hive: Mapped[int] = mapped_column(ForeignKey("hives.id"))


def check_deferred_imports():
    with unittest.TestCase().assertRaisesRegex(ImportError, "ctypes.c_int is not supported"):
        runner.ctypes.c_int(0)
    raises(ImportError, bool, runner.ctypes.cdll.libc)
    raises(ImportError, __import__, "ctypes")


def check_metrics():
    prometheus_client.Counter("visits", "Visits").inc()
    assert b"visits_total 1.0" in prometheus_client.generate_latest()


def check_stand_ins():
    """Until the last two checks, it also passes with the originals."""
    assert [code.value[0] for code in (grpc.StatusCode.NOT_FOUND, grpc.StatusCode.UNAUTHENTICATED)] == [5, 16]
    assert grpc.Compression.Gzip == 2 and issubclass(grpc.aio.UsageError, grpc.aio.BaseError)
    assert uvloop.run(asyncio.sleep(0.001, "slept")) == "slept"
    process, held = psutil.Process(), b"a" * (20 << 20)
    assert len(held) < process.memory_info().rss < psutil.virtual_memory().total
    assert sum(process.cpu_times()) > 0 and process.cpu_percent() == 0 and not process.children()
    assert pickle.loads(pickle.dumps(memory := psutil.virtual_memory())) == memory
    assert hasattr(psutil, "boot_time") and not hasattr(psutil, "win_service_iter") and not hasattr(psutil, "usage")
    with raises(psutil.NoSuchProcess):
        psutil.Process(2**30)
    with raises(NotImplementedError):
        grpc.insecure_channel("127.0.0.1:1")
    with raises(ImportError):
        psutil.disk_partitions()
    assert psutil.disk_usage("/tmp").free > 0


def check_watchers():
    file, events = pathlib.Path(tempfile.mkdtemp(), "new"), queue.Queue()
    handler, observer = FileSystemEventHandler(), Observer(timeout=0.05)
    handler.on_created = events.put
    observer.schedule(handler, str(file.parent))
    observer.start()
    changes = watchfiles.watch(file.parent, rust_timeout=1, yield_on_timeout=True)
    assert next(changes) == set()
    file.write_text("a")
    assert events.get(timeout=600).src_path == str(file)
    observer.stop()
    assert next(filter(None, changes)) == {(watchfiles.Change.added, str(file))}
    file.write_text("ab")
    assert next(filter(None, changes)) == {(watchfiles.Change.modified, str(file))}


def check_older_packages():
    assert typing_extensions.ParamSpec("P", default=[int]).has_default()
    assert copy.copy(Context({"name": "ann"}))["name"] == "ann"
    assert feedparser.parse("<rss><channel><title>Bees</title></channel></rss>").feed.title == "Bees"
    assert LooseVersion("1.10") > LooseVersion("1.9")
    assert httpcore.URL("http://a:81/").port == 81 and httpcore.URL.__module__ == "httpcore"
    # No dependency imports this one.
    assert imghdr.what(None, b"GIF89a") == "gif"


def check_greenlets():
    def double(value):
        while True:
            value = main.switch(value * 2)

    main, child = greenlet.getcurrent(), greenlet.greenlet(double)
    assert not child and child.switch(1) == 2 and child.switch(4) == 8 and child
    raises(NotImplementedError, greenlet.greenlet(child.switch).switch, 1)
    raises(KeyError, child.throw, KeyError)
    assert child.dead and not child and greenlet.getcurrent() is main
    raises(NotImplementedError, greenlet.greenlet(lambda: list(map(main.switch, [1]))).switch)


async def check_sqlalchemy():
    pool = {"poolclass": AsyncAdaptedQueuePool, "pool_size": 2, "max_overflow": 0, "pool_timeout": 600}
    engine = create_async_engine("sqlite+aiosqlite:////tmp/bees.db", connect_args={"timeout": 600}, **pool)
    sessions = async_sessionmaker(engine)
    async with engine.begin() as connection:
        await connection.run_sync(Table.metadata.create_all)
        await connection.run_sync(lambda _: variable.set("inside"))
    assert variable.get() == "inside"
    async with sessions.begin() as session:
        session.add_all(Hive(id=number, bees=[Bee()]) for number in range(40))

    async def count_bees(number):
        # The second query is made inside `list`, where a greenlet is pinned.
        async with sessions() as session:
            hive = await session.get(Hive, number, options=[selectinload(Hive.bees)])
            return hive.id, len(hive.bees)

    assert await asyncio.gather(*map(count_bees, range(40))) == [(number, 1) for number in range(40)]
    async with sessions() as session:
        session.add(Hive(id=0))
        with raises(IntegrityError):
            await session.commit()
    async with sessions() as first, sessions() as second, sessions() as third:
        await asyncio.gather(first.connection(), second.connection())
        with raises(TimeoutError):
            await asyncio.wait_for(third.connection(), 0.01)
        assert await first.scalar(select(func.count(Bee.id))) == 40
    await engine.dispose()
    with raises(TimeoutError):
        async with asyncio.timeout(0.01):
            await greenlet_spawn(list, map(await_only, [asyncio.Event().wait()]))


if __name__ == "__main__":
    warnings.simplefilter("ignore", DeprecationWarning)
    check_older_packages()
    check_deferred_imports()
    check_metrics()
    check_stand_ins()
    check_watchers()
    check_greenlets()
    asyncio.run(check_sqlalchemy())
    print("ok")
