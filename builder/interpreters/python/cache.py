"""Keeps the results of builds under names that follow from their inputs.

All versions of the interpreter share them, in the directory `recipes` beside their own. Each result has its own lock,
so a build waits only for what it needs. A release ships some of them, in `work/share`.
"""

from __future__ import annotations

import contextlib
import fcntl
import hashlib
import inspect
import os
import shutil
from collections.abc import Callable, Iterable, Iterator
from pathlib import Path

from tools import install, pinned, progress

# The directory of this version of the interpreter. Every step runs below it.
HOME = next(path for path in Path.cwd().parents if (path / "lock").is_file() and (path / "cache").is_dir())
RECIPES = HOME.with_name("recipes")
SHARE = HOME / "work/share"


class Entry:
    """A directory that `build` fills. An input is a text, a file or directory, a function, or another entry."""

    def __init__(
        self, name: str, inputs: Iterable[object], build: Callable[[Path], None], directory: Path = RECIPES
    ) -> None:
        digest = hashlib.sha256(b"\0".join(map(content, inputs))).hexdigest()
        self.name, self.build, self.directory = f"{name}-{digest[:16]}", build, directory

    def is_shipped(self) -> bool:
        return (SHARE / self.name).is_dir()

    def exists(self) -> bool:
        return self.is_shipped() or (self.directory / self.name).is_dir()

    def get(self) -> Path:
        if self.is_shipped():
            return SHARE / self.name
        path = self.directory / self.name
        if not path.is_dir():
            with locked(path, self.name.rpartition("-")[0]):
                if not path.is_dir():
                    self.create(path)
        return path

    def create(self, path: Path) -> None:
        # This step's own directory is removed after a failure, and no other build's tools write to it.
        draft = Path("drafts", self.name).resolve()
        shutil.rmtree(draft, ignore_errors=True)
        draft.mkdir(parents=True)
        self.build(draft)
        os.sync()
        draft.rename(path)

    def ship(self) -> None:
        if not self.is_shipped():
            draft = shutil.copytree(self.get(), Path("drafts", f"shipped-{self.name}"))
            SHARE.mkdir(exist_ok=True)
            os.sync()
            draft.rename(SHARE / self.name)


@contextlib.contextmanager
def locked(path: Path, subject: str) -> Iterator[None]:
    path.parent.mkdir(parents=True, exist_ok=True)
    with open(f"{path}.lock", "a") as lock:
        try:
            fcntl.flock(lock, fcntl.LOCK_EX | fcntl.LOCK_NB)
        except BlockingIOError:
            progress(f"Waiting for another build of {subject}")
            fcntl.flock(lock, fcntl.LOCK_EX)
        yield


def download(name: str, *requirements: str, python: str = "") -> Entry:
    """Pinned packages. With `python`, each version of Python has its own."""

    def build(out: Path) -> None:
        progress(f"Downloading {', '.join(requirements)}")
        install(out, *requirements)

    return Entry(name, [python, *map(pinned, requirements)], build)


def content(value: object) -> bytes:
    if isinstance(value, Entry):
        return value.name.encode()
    if isinstance(value, Path):
        files = sorted(file for file in value.iterdir() if file.is_file()) if value.is_dir() else [value]
        return b"\0".join(file.read_bytes() for file in files)
    return (inspect.getsource(value) if callable(value) else str(value)).encode()
