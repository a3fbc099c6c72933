"""Compiles the dependencies into the one file of bytecode that `skep.imports` reads.

Each package compiles in one or more parts. The bytes of a file's code depend on what its instance has compiled before, so
each part gets a new instance. Its result then follows from its inputs alone, whatever the machine or the other packages,
and projects share it through the cache.
"""

from __future__ import annotations

import contextlib
import csv
import hashlib
import json
import marshal
import os
import shutil
import sys
import time
from collections.abc import Iterator
from pathlib import Path

import sandbox
from cache import HOME, locked
from tools import progress

CACHE, INTERPRETER, STEP = HOME / "cache/bytecode", HOME / "interpreter.wasm", "skep_bytecode.py"
# Enough source to outweigh the start of an instance. A large package still occupies several cores.
PART_BYTES = 512 << 10
# As for the packages of a Dockerfile's stages.
UNUSED_SECONDS_MAX = 14 * 24 * 3600
# Every version of Python reads and writes it alike.
MARSHAL_VERSION = 2
DIGEST_BYTES = hashlib.sha256().digest_size


class Part:
    """A directory with `sources`, in which the step or the cache puts `result`."""

    def __init__(self, sources: dict[str, bytes], eager: Path, compiler: bytes) -> None:
        # In one file, because each file operation in the sandbox waits for a thread.
        packed = marshal.dumps(sources, MARSHAL_VERSION)
        name, self.size = hashlib.sha256(compiler + packed).hexdigest(), len(packed)
        self.directory, self.cached = Path("drafts/bytecode", name), CACHE / name
        self.result = self.directory / "result"
        self.directory.mkdir(parents=True)
        (self.directory / "sources").write_bytes(packed)
        (self.directory / "skep-app.json").write_text('{"root": ""}')
        if eager.exists():
            shutil.copy(eager, self.directory)

    def digest(self, result: bytes) -> bytes:
        return hashlib.sha256(self.cached.name.encode() + result).digest()

    def restore(self) -> bool:
        """The digest reveals a file that is damaged or half written, so reading needs no lock, and writing no sync."""
        try:
            stored = self.cached.read_bytes()
            os.utime(self.cached)
        except OSError:
            return False
        digest, result = stored[:DIGEST_BYTES], stored[DIGEST_BYTES:]
        if is_intact := digest == self.digest(result):
            self.result.write_bytes(result)
        return is_intact

    def store(self) -> None:
        result = self.result.read_bytes()
        self.cached.write_bytes(self.digest(result) + result)


def compile_all(deps: Path) -> None:
    names = sorted(str(path.relative_to(deps)) for path in deps.rglob("*.py") if path.is_file())
    if all(name.startswith("tzdata/") for name in names):
        return
    eager = deps / "skep/older/eager.py"
    tools = [INTERPRETER, Path("steps", STEP), *([eager] if eager.exists() else [])]
    compiler = b"".join(hashlib.sha256(file.read_bytes()).digest() for file in tools)
    parts = [Part(sources, eager, compiler) for package in by_package(deps, names) for sources in split(deps, package)]
    if missing := [part for part in parts if not part.restore()]:
        # One build occupies all cores, and the next often has the same packages.
        with locked(CACHE, "bytecode"):
            compile_parts([part for part in missing if not part.restore()])
    index = {}
    with open(deps / "skep-bytecode", "wb") as archive:
        for part in parts:
            places, _, code = part.result.read_bytes().partition(b"\n")
            index.update({name: (size, archive.tell() + offset) for name, (size, offset) in json.loads(places).items()})
            archive.write(code)
    (deps / "skep-bytecode.index").write_bytes(marshal.dumps(index, MARSHAL_VERSION))
    shutil.rmtree("drafts/bytecode")


def by_package(deps: Path, names: list[str]) -> list[list[str]]:
    """A file that no wheel lists, as from a recipe, belongs to its top directory."""
    owners = {}
    for record in sorted(deps.glob("*.dist-info/RECORD")):
        rows = csv.reader(record.read_text("utf-8", "replace").splitlines())
        owners.update({row[0]: record.parent.name for row in rows if row})
    packages: dict[str, list[str]] = {}
    for name in names:
        packages.setdefault(owners.get(name, name.partition("/")[0]), []).append(name)
    return list(packages.values())


def split(deps: Path, names: list[str]) -> Iterator[dict[str, bytes]]:
    """The sources are those after Skep's adaptations."""
    sources, size = {}, 0
    for name in names:
        sources[f"/deps/{name}"] = source = (deps / name).read_bytes()
        size += len(source)
        if size >= PART_BYTES or name == names[-1]:
            yield sources
            sources, size = {}, 0


def compile_parts(parts: list[Part]) -> None:
    if not parts:
        return
    progress("Compiling the dependencies to bytecode")
    CACHE.mkdir(exist_ok=True)
    remove_unused()
    # With the largest first, the cores finish together.
    directories = [part.directory for part in sorted(parts, key=lambda part: -part.size)]
    output = sandbox.run_each(INTERPRETER, STEP, [{"/app": it, "/deps": it} for it in directories], {})
    finished = [part for part in parts if part.result.exists()]
    for part in finished:
        part.store()
    if finished != parts:
        sys.exit(f"the dependencies were not compiled: {output}")


def remove_unused() -> None:
    for file in CACHE.iterdir():
        # What remains only takes space.
        with contextlib.suppress(OSError):
            if time.time() - file.stat().st_mtime > UNUSED_SECONDS_MAX:
                file.unlink()
