"""Shows two kinds of files at the paths where a project expects them. WASI has no links between directories.

- The static files that the build has collected are with the dependencies, and appear at `STATIC_ROOT`.
- SQLite databases beside the code are in the directory `SKEP_SQLITE_DIRECTORY`, which is a volume.

Neither applies to a path that is on a volume already.
"""

import builtins
import contextlib
import errno
import functools
import hashlib
import io
import os
import re
import shutil
import sqlite3
import sys
from collections.abc import Callable, Iterator
from typing import Any
from urllib.parse import parse_qsl, quote, unquote

from .posix import fcntl
from .scheduler import Builtin

STATIC = "/deps/skep-static"
VARIABLE = "SKEP_SQLITE_DIRECTORY"
# Beside a database, the hash of the image's files from which it was copied, and then that of the copy if it differs.
ORIGIN = "-origin"
# Beside a database, the transactions that it lacks, and the pages that undo an unfinished one.
LOGS = ("-wal", "-journal")
# An app may open any number of databases. Beyond this many, a warning can be repeated.
WARNED_MAX = 1024
# The path and the query. SQLite ignores a fragment, and refuses any other host.
URI = re.compile(r"file:(?://(?:localhost)?(?=/)|(?!//))([^?#]*)\??([^#]*)")
# The position of `uri` among the arguments that follow the database.
URI_POSITION = 6
PATH_FUNCTIONS = ("access", "listdir", "lstat", "mkdir", "open", "remove", "rmdir", "stat", "unlink", "utime")

# The project's directory.
home = "/app"
# Each is empty if it does not apply.
static_root = volume = ""
# The volumes below `static_root`, such as one for uploads.
mounts: tuple[str, ...] = ()
# The paths in `home` that are, or have been, on the volume.
databases: set[str] = set()
# Another task may have created such a database since this one started.
DATABASE_ENDINGS = (".db", ".db3", ".sqlite", ".sqlite3")
native: dict[str, Any] = {}


def install(project: str) -> None:
    """Runs before the app. Other apps keep the native functions for files."""
    global home, mounts, static_root, volume
    home = project
    with contextlib.suppress(FileNotFoundError), open(f"{STATIC}.root", encoding="utf-8") as file:
        root = file.read()
        static_root = "" if is_writable(root) and not root.startswith(("/tmp/", "/var/tmp/")) else root
        mounts = () if is_writable(root) else tuple(volumes_below(root))
    if volume := os.environ.get(VARIABLE, "").rstrip("/"):
        if not os.path.isabs(volume) or not is_writable(volume):
            raise ValueError(f"{VARIABLE} must be the absolute path of a writable volume, got {volume!r}")
        for directory, _, names in os.walk(volume):
            databases.update(f"{home}{directory.removeprefix(volume)}/{name}" for name in names)
    replacement = Builtin(connect, native.setdefault("connect", sqlite3.connect))
    for module in (sqlite3, sqlite3.dbapi2):
        vars(module).update(connect=replacement)
    if not static_root and not volume:
        return
    native.update(scandir=os.scandir, access=os.access, open_file=io.open)
    for name in PATH_FUNCTIONS:
        function = getattr(os, name)
        setattr(os, name, relocating(function))
        for functions in (os.supports_dir_fd, os.supports_fd, os.supports_follow_symlinks):
            functions.update([getattr(os, name)] if function in functions else [])
    vars(os).update(scandir=Builtin(scandir, os.scandir), rename=renaming(os.rename), replace=renaming(os.replace))
    vars(io).update(open=relocating(io.open))
    vars(builtins).update(open=io.open)


def is_writable(path: str) -> bool:
    """Whether it is on a volume. It need not exist."""
    if is_mounted_file(path):
        return True
    while path != "/" and not os.path.isdir(path):
        path = os.path.dirname(path)
    with contextlib.suppress(OSError):
        os.mkdir(probe := f"{path}/.skep-{os.urandom(8).hex()}")
        os.rmdir(probe)
        return True
    return False


def is_mounted_file(path: str) -> bool:
    """`rmdir` removes no file, and says that a mount point is busy."""
    try:
        if os.path.isfile(path):
            os.rmdir(path)
    except OSError as error:
        return error.errno == errno.EBUSY
    return False


def volumes_below(root: str) -> Iterator[str]:
    for directory, children, _ in os.walk(root):
        if is_writable(directory):
            children.clear()
            yield f"{directory}/"


def relocating(function: Callable[..., Any]) -> Any:
    def call(*arguments: Any, **options: Any) -> Any:
        if arguments and options.get("dir_fd") is None:
            return function(locate(arguments[0]), *arguments[1:], **options)
        return function(*arguments, **options)

    return Builtin(call, function)


def renaming(function: Callable[..., Any]) -> Any:
    """Otherwise a file that replaces a database would stay in the task's layer, unused."""

    def call(src: Any, dst: Any, *, src_dir_fd: int | None = None, dst_dir_fd: int | None = None) -> None:
        src, dst = (locate(path) if base is None else path for path, base in ((src, src_dir_fd), (dst, dst_dir_fd)))
        function(src, dst, src_dir_fd=src_dir_fd, dst_dir_fd=dst_dir_fd)

    return Builtin(call, function)


def absolute(path: str) -> str:
    """`abspath` keeps two leading slashes, although they name the same file as one."""
    return "/" + os.path.abspath(path).lstrip("/")


def locate(given: Any) -> Any:
    if not isinstance(given, str | bytes | os.PathLike) or not (text := os.fspath(given)):
        return given
    if isinstance(text, bytes):
        return given if (found := locate(name := os.fsdecode(text))) is name else os.fsencode(found)
    path = absolute(text)
    if static_root and f"{path}/".startswith(f"{static_root}/") and not f"{path}/".startswith(mounts):
        return STATIC + path.removeprefix(static_root)
    if volume and path.startswith(f"{home}/") and (path in databases or path.endswith(DATABASE_ENDINGS)):
        moved = volume + path.removeprefix(home)
        return moved if native["access"](moved, os.F_OK) else given
    return given


class Entry:
    """An entry of a relocated directory, with the path that the caller expects."""

    def __init__(self, entry: os.DirEntry[str], directory: str) -> None:
        self.entry, self.path = entry, os.path.join(directory, entry.name)

    def __getattr__(self, name: str) -> Any:
        return getattr(self.entry, name)

    def __fspath__(self) -> str:
        return self.path


class Entries(contextlib.closing[Any]):
    def __init__(self, entries: Any, directory: str) -> None:
        self.thing, self.directory = entries, directory

    def __enter__(self) -> "Entries":
        return self

    __iter__ = __enter__

    def __next__(self) -> Entry:
        return Entry(next(self.thing), self.directory)

    def close(self) -> None:
        self.thing.close()


def scandir(path: Any = None) -> Any:
    entries = native["scandir"](moved := locate(path))
    return entries if moved is path else Entries(entries, os.fspath(path))


def connect(database: Any, *arguments: Any, **options: Any) -> Any:
    text, written = os.fsdecode(database), ""
    # 0.5.0 overlooked a positional `uri`, and named the file after the whole URI.
    is_uri = options.get("uri") or (any(arguments[URI_POSITION:]) and os.path.abspath(text) not in databases)
    if is_uri and text.startswith("file:"):
        moved, written = move_uri(text)
        database = database if moved == text else moved
    elif text not in ("", ":memory:") and (written := move(text)) != text:
        database = written
    connection = native["connect"](database, *arguments, **options)
    if written:
        warn_if_in_layer(absolute(written))
    return connection


@functools.lru_cache(WARNED_MAX)
def warn_if_in_layer(path: str) -> None:
    # A read-only directory loses nothing, because each write fails.
    with contextlib.suppress(OSError):
        if not is_writable(path):
            os.close(os.open(path, os.O_RDWR))
            ways = f"mount a volume at its directory, set {VARIABLE} to a volume, or open it read-only"
            print(f"Warning: changes to the database {path} are lost when the task ends; {ways}", file=sys.stderr)


def move_uri(uri: str) -> tuple[str, str]:
    """Returns the URI to open, and the path of its file if that can be written."""
    # 0.5.0 took a host or a fragment for part of the path. A database that it created stays in use.
    name, _, parameters = uri.removeprefix("file:").removeprefix("//").partition("?")
    if not volume or not native["access"](locate(unquote(name)), os.F_OK):
        if not (parts := URI.match(uri)):
            return uri, ""
        name, parameters = parts.groups()
    name, query = unquote(name, errors="surrogateescape"), dict(parse_qsl(parameters.partition("#")[0]))
    if name in ("", ":memory:") or query.get("mode") == "memory" or query.get("vfs") == "memdb":
        return uri, ""
    is_read = query.get("mode") == "ro" or query.get("immutable", "").lower() in ("1", "on", "true", "yes")
    written = "" if is_read else move(name)
    return f"file:{quote(os.fsencode(written or locate(name)))}?{parameters}" if volume else uri, written


def move(name: str) -> str:
    path = absolute(name)
    if not volume or not path.startswith(f"{home}/") or not is_moved(path):
        return name
    return volume + path.removeprefix(home)


@functools.cache
def is_moved(path: str) -> bool:
    if is_writable(path):
        return False
    moved = volume + path.removeprefix(home)
    os.makedirs(os.path.dirname(moved), exist_ok=True)
    if native["access"](path, os.F_OK):
        copy_from_image(path, moved)
    databases.add(path)
    return True


def copy_from_image(path: str, moved: str) -> None:
    """A database that the project ships replaces the volume's copy for as long as the app has not changed that."""
    logs = [log for log in LOGS if has_content(path + log)]
    shipped = "+".join(digest(path + suffix) for suffix in ("", *logs))
    with open(moved + ORIGIN, "a+") as record, contextlib.ExitStack() as held:
        fcntl.flock(record, fcntl.LOCK_EX)
        record.seek(0)
        origin, *copies = record.read().split(" ")
        if os.path.exists(moved):
            if origin == shipped:
                return
            unchanged = (origin, shipped, *copies)
            # The first comparison spares a database that is in use the lock.
            if digest(moved) not in unchanged or locked_digest(moved, held) not in unchanged:
                print(f"Warning: the image's {path} is not used, because the app has written to {moved}", file=sys.stderr)
                return
        copied = write_draft(path, logs, draft := f"{moved}-draft")
        # After a crash, either file counts as unchanged.
        record.write(f" {copied}")
        record.flush()
        remove_logs(moved)
        os.replace(draft, moved)
        record.truncate(0)
        record.write(shipped if copied == shipped else f"{shipped} {copied}")
        record.flush()


def locked_digest(path: str, held: contextlib.ExitStack) -> str:
    """Keeps other connections out until `held` closes, so that none commits between the digest and the replacement."""
    connection = held.enter_context(contextlib.closing(native["connect"](path, isolation_level=None)))
    try:
        # A journal file would outlast the replacement, and be applied to the new database.
        connection.execute("PRAGMA journal_mode=MEMORY")
        connection.execute("BEGIN EXCLUSIVE")
    except sqlite3.DatabaseError as error:
        # No connection can write to such a file.
        if error.sqlite_errorcode not in (sqlite3.SQLITE_NOTADB, sqlite3.SQLITE_CORRUPT):
            raise
    return digest(path)


def write_draft(path: str, logs: list[str], draft: str) -> str:
    """Copies a database into one file, and returns the digest of that."""
    remove_logs(draft)
    for suffix in ("", *logs):
        with native["open_file"](path + suffix, "rb") as source, open(draft + suffix, "wb") as target:
            shutil.copyfileobj(source, target)
            target.flush()
            os.fsync(target.fileno())
    if logs:
        # The first read applies them.
        with contextlib.closing(native["connect"](draft)) as connection:
            connection.execute("PRAGMA schema_version").fetchall()
        remove_logs(draft)
        shutil.rmtree(f"{draft}-locks", ignore_errors=True)
    return digest(draft)


def has_content(path: str) -> bool:
    with contextlib.suppress(FileNotFoundError), native["open_file"](path, "rb") as file:
        return bool(file.read(1))
    return False


def remove_logs(path: str) -> None:
    for log in LOGS:
        with contextlib.suppress(FileNotFoundError):
            os.unlink(path + log)


def digest(path: str) -> str:
    with native["open_file"](path, "rb") as file:
        return hashlib.file_digest(file, "sha256").hexdigest()
