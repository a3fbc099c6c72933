"""DB-API 2.0 (PEP 249) for a store's SQLite database, with the exceptions and transactions of `sqlite3`."""

import contextlib
import datetime
import itertools
import re
import sqlite3
from collections.abc import Callable, Iterable, Iterator, Mapping
from sqlite3 import (  # noqa: F401 (PEP 249 requires these names)
    Binary, DatabaseError, DataError, Date, DateFromTicks, Error, IntegrityError, InterfaceError, InternalError,
    NotSupportedError, OperationalError, ProgrammingError, Time, TimeFromTicks, TimestampFromTicks, Warning,
)  # fmt: skip
from typing import Any

from componentize_py_types import Err
from skep_wit.imports import fermyon_spin_sqlite_2_0_0 as host

apilevel, paramstyle, threadsafety = "2.0", "qmark", 1
Timestamp = datetime.datetime
# SQLite's values have types, and its columns do not, so `description` shows those of the first row.
STRING = DATETIME = "TEXT"
NUMBER = ROWID = "NUMERIC"
BINARY = "BLOB"
TYPES = {str: STRING, int: NUMBER, float: NUMBER, bytes: BINARY}

# Literals, quoted names and comments, or else a word or a named parameter.
TOKEN = re.compile(r"""'[^']*'|"[^"]*"|`[^`]*`|\[[^]]*]|--[^\n]*|/\*.*?\*/|([:@$]?\w+)""", re.S)
WRITES = {"INSERT", "UPDATE", "DELETE", "REPLACE"}
ERRORS = {
    "constraint failed": IntegrityError,
    "datatype mismatch": IntegrityError,
    "string or blob too big": DataError,
    "number of parameters": ProgrammingError,
}


class Connection:
    """A write starts a transaction, unless `isolation_level` is None."""

    def __init__(self, database: str = "default", *, isolation_level: str | None = "IMMEDIATE") -> None:
        if not isinstance(database, str):
            raise ProgrammingError(f"the database must be a store's name, such as 'default', got {database!r}")
        self.database, self.isolation_level = database, isolation_level
        self.in_transaction = False
        self.row_factory: Any = None
        self._handle: Any = call_host(database, host.Connection.open, database)

    def cursor(self, factory: Any = None) -> "Cursor":
        self._check_open()
        return (factory or Cursor)(self)

    def execute(self, sql: str, parameters: Any = ()) -> "Cursor":
        return self.cursor().execute(sql, parameters)

    def executemany(self, sql: str, rows: Iterable[Any]) -> "Cursor":
        return self.cursor().executemany(sql, rows)

    def executescript(self, script: str) -> "Cursor":
        return self.cursor().executescript(script)

    def commit(self) -> None:
        self._check_open()
        if self.in_transaction:
            self.execute("COMMIT")

    def rollback(self) -> None:
        self._check_open()
        if self.in_transaction:
            self.in_transaction = False
            try:
                self._call("ROLLBACK")
            except OperationalError:
                # The store may have rolled back already. Closing the connection makes sure.
                self.close()
                self._handle = call_host(self.database, host.Connection.open, self.database)

    def close(self) -> None:
        """Rolls back an open transaction, whatever still refers to the connection or its handle."""
        handle, self._handle, self.in_transaction = self._handle, None, False
        if handle is not None:
            handle.__exit__(None, None, None)

    def __enter__(self) -> "Connection":
        self._check_open()
        return self

    def __exit__(self, kind: Any, *details: Any) -> None:
        try:
            if kind is None:
                self.commit()
        finally:
            self.rollback()

    def _check_open(self) -> None:
        if self._handle is None:
            raise ProgrammingError("the connection is closed")

    def _ask_for_transaction(self) -> None:
        """Only `BEGIN` reveals it. After any failure, a commit must be attempted."""
        self.in_transaction = True
        with contextlib.suppress(Error):
            self._call("BEGIN")
            self._call("ROLLBACK")
            self.in_transaction = False

    def _call(self, sql: str, parameters: Iterable[Any] = ()) -> tuple[list[str], list[tuple[Any, ...]]]:
        values = [encode(value) for value in parameters]
        self._check_open()  # After the adapters, which may have closed it.
        result = call_host(self.database, self._handle.execute, sql.encode().decode(), values)
        return result.columns, [tuple(getattr(cell, "value", None) for cell in row.values) for row in result.rows]


connect = Connection


class Cursor:
    arraysize, rowcount = 1, -1
    description: Any = None
    lastrowid: int | None = None
    _is_closed = False

    def __init__(self, connection: Connection) -> None:
        self.connection, self.row_factory = connection, connection.row_factory
        self._rows: Iterator[Any] = iter(())

    def execute(self, sql: str, parameters: Any = ()) -> "Cursor":
        self._check_open()
        connection = self.connection
        keywords = map(str.upper, words(sql))
        verb = next(keywords, "")
        is_write = verb in WRITES or (verb == "WITH" and not {"INTO", "UPDATE", "DELETE"}.isdisjoint(keywords))
        if isinstance(parameters, Mapping):
            try:
                parameters = [parameters[word[1:]] for word in dict.fromkeys(words(sql)) if word[0] in ":@$"]
            except KeyError as name:
                raise ProgrammingError(f"the parameter {name} has no value") from None
        if (is_write or verb == "SAVEPOINT") and connection.isolation_level is not None:
            if not connection.in_transaction:
                connection.execute(f"BEGIN {connection.isolation_level}")
        self.description, self.rowcount, self._rows = None, -1, iter(())
        try:
            columns, rows = connection._call(sql, parameters)
        except DatabaseError:
            if is_write and connection.in_transaction:  # SQLite may have rolled it back.
                connection._ask_for_transaction()
            raise
        if verb == "RELEASE":
            connection._ask_for_transaction()
        if verb in ("BEGIN", "SAVEPOINT", "COMMIT", "END") or (verb == "ROLLBACK" and "TO" not in keywords):
            connection.in_transaction = verb in ("BEGIN", "SAVEPOINT")
        if is_write:
            _, [(self.rowcount, self.lastrowid)] = connection._call("SELECT changes(), last_insert_rowid()")
        first = itertools.zip_longest(columns, rows[0] if rows else ())
        self.description = tuple((name, TYPES.get(type(value)), *[None] * 5) for name, value in first) or None
        self._rows = iter(rows)
        return self

    def executemany(self, sql: str, rows: Iterable[Any]) -> "Cursor":
        self._check_open()
        self.rowcount = max(sum(self.execute(sql, row).rowcount for row in rows), -1)
        return self

    def executescript(self, script: str) -> "Cursor":
        self._check_open()
        self.connection.commit()
        try:
            self.connection._call(script)
        finally:
            self.connection._ask_for_transaction()
        return self

    def fetchone(self) -> Any:
        return next(self, None)

    def fetchmany(self, size: int | None = None) -> list[Any]:
        return list(itertools.islice(self, self.arraysize if size is None else size))

    def fetchall(self) -> list[Any]:
        return list(self)

    def close(self) -> None:
        self._rows, self._is_closed = iter(()), True

    def setinputsizes(self, *sizes: Any) -> None:
        """SQLite needs no sizes."""

    setoutputsize = setinputsizes

    def __iter__(self) -> "Cursor":
        return self

    def __next__(self) -> Any:
        self._check_open()
        row = next(self._rows)
        factory = Row if self.row_factory is sqlite3.Row else self.row_factory
        return factory(self, row) if factory else row

    def _check_open(self) -> None:
        self.connection._check_open()
        if self._is_closed:
            raise ProgrammingError("the cursor is closed")


class Row(tuple[Any, ...]):
    """A row factory whose columns can also be read by name."""

    _description: Any

    def __new__(cls, cursor: Cursor, values: tuple[Any, ...]) -> "Row":
        row = super().__new__(cls, values)
        row._description = cursor.description
        return row

    def keys(self) -> list[str]:
        return [column[0] for column in self._description]

    def __getitem__(self, key: Any) -> Any:
        if not isinstance(key, str):
            return super().__getitem__(key)
        for name, value in zip(self.keys(), self):
            if name.lower() == key.lower():
                return value
        raise IndexError(f"the row has no column {key!r}")


def words(sql: str) -> Iterator[str]:
    return (token[1] for token in TOKEN.finditer(sql) if token[1])


def encode(value: Any) -> Any:
    """Checks a value too, because one that does not fit its WIT type would trap."""
    if isinstance(value, datetime.date | datetime.time):
        adapter = sqlite3.adapters.get((type(value), sqlite3.PrepareProtocol))
        if adapter is None or getattr(adapter, "__module__", "") == "sqlite3.dbapi2":  # Those are deprecated.
            value = str(value)
    match value := sqlite3.adapt(value, sqlite3.PrepareProtocol, value):
        case None:
            return host.Value_Null()
        case int() if -(2**63) <= value < 2**63:
            return host.Value_Integer(int(value))
        case int():
            raise OverflowError("an SQLite integer must fit in 64 bits")
        case float():
            return host.Value_Real(value)
        case str():
            return host.Value_Text(value.encode().decode())
        case bytes() | bytearray() | memoryview():
            return host.Value_Blob(bytes(value))
    raise ProgrammingError(f"a parameter cannot be of type {type(value).__name__}; use sqlite3.register_adapter()")


def call_host(store: str, function: Callable[..., Any], *arguments: Any) -> Any:
    try:
        return function(*arguments)
    except Err as error:
        # The bindings' frame refers to its own exception. That cycle would keep the callers' frames,
        # and so a connection that the app has dropped, with its lock, until the next collection.
        raise translate(error.with_traceback(None).value, store) from None


def translate(error: Any, store: str) -> Error:
    if isinstance(error, host.Error_Io):
        # The interface gives only SQLite's text.
        return next((kind for text, kind in ERRORS.items() if text in error.value), OperationalError)(error.value)
    if isinstance(error, host.Error_DatabaseFull):
        return OperationalError(f"store {store!r} is full; delete data or raise its size")
    if isinstance(error, host.Error_InvalidConnection):
        return OperationalError(f"the connection to store {store!r} is lost; connect again")
    return OperationalError(f"this service cannot open store {store!r}; use 'default', or add it to its stores")
