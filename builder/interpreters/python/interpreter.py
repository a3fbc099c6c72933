"""Builds the component. It cannot load code later, so each set of native packages has its own."""

from __future__ import annotations

import json
import shutil
from collections.abc import Sequence
from pathlib import Path

from cache import HOME, Entry, download
from compilers import linker
from cpython import COMPILED_VERSION, CPYTHON, LIBRARY_VERSION
from recipes.compression import COMPRESSION
from recipes.expat import EXPAT
from recipes.sqlite import SQLITE
from redirect import redirect
from stack import CUSTOM, edit_libpython, encode, limit_stack
from tools import COMPONENTIZE, PACKAGING, PYTHON_VERSION, UV, WIT, componentize, progress, zig

EXTENSION = ".cpython-314-wasm32-wasi.so"
# Where the interpreter finds the directory `native`: componentize-py numbers the directories that it is given.
NATIVE = "/1"


def zig_module(name: str, *more: str) -> Entry:
    """The extension module `_skep_NAME`, from NAME.zig and the files that it imports."""

    def build(out: Path) -> None:
        options = ["-target", "wasm32-freestanding", "-fPIC", "-OReleaseFast", "-fstrip", f"-femit-bin=drafts/{name}.o"]
        zig("build-obj", f"{name}.zig", *options, "--cache-dir", "drafts/cache", "--global-cache-dir", "drafts/cache")
        linker.link([Path(f"drafts/{name}.o")], [f"_skep_{name}"], out)

    return Entry(name, [*map(Path, (f"{name}.zig", "extension.zig", *more)), build, *linker.INPUTS], build)


TOOLS = download("tools", COMPONENTIZE, PACKAGING, UV, WIT)
BUILT_IN = {
    "_skep_compression": COMPRESSION,
    "_skep_descriptors": zig_module("descriptors"),
    "_skep_expat": EXPAT,
    "_skep_fibers": zig_module("fibers"),
    "_skep_hashes": zig_module("hashes", "string_hash.zig"),
    "_skep_pages": zig_module("pages"),
    "_skep_sqlite": SQLITE,
}
# All that linking an interpreter needs besides the tools.
PARTS = [CPYTHON, *BUILT_IN.values()]


def entry_with(packages: Sequence[Entry], imports: Sequence[str]) -> Entry:
    """`imports` are the host's interfaces that it needs besides those of world.wit."""
    return Entry("interpreter", [*packages, *imports], lambda out: build_interpreter(packages, imports, out), HOME / "cache")


def with_packages(packages: Sequence[Entry], imports: Sequence[str]) -> Path:
    return entry_with(packages, imports).get() / "interpreter.wasm"


def library_of(package: Entry) -> str:
    return f"{NATIVE}/{package.name}{EXTENSION}"


def build_interpreter(packages: Sequence[Entry], imports: Sequence[str], out: Path) -> None:
    tools, component = TOOLS.get(), out / "interpreter.wasm"
    Path("native").mkdir()
    for name, entry in {**BUILT_IN, **{package.name: package for package in packages}}.items():
        shutil.copy(entry.get() / "module.so", f"native/{name}{EXTENSION}")
    names = ", ".join([*(package.name.rpartition("-")[0] for package in packages), *imports])
    progress(f"Building Python {PYTHON_VERSION} with {names or 'its standard library'}")
    shutil.copytree(tools / "spin_sdk/wit/deps", "wit/deps", dirs_exist_ok=True)
    added = "".join(f"  import {name};\n" for name in imports)
    Path("wit/world.wit").write_text(Path("world.wit").read_text().replace("  export ", f"{added}  export ", 1))
    options = ["-d", "wit", "-w", "interpreter", "--full-names", "--world-module", "skep_wit"]
    for name in ("wasi:http/handler@0.3.0=handler", "wasi:cli/run@0.3.0=run", "skep:interpreter/snapshot@0.1.0=snapshot"):
        options += ["--export-interface-name", name]
    paths = ["-p", "src", "-p", "native", "-p", str(CPYTHON.get() / "library")]
    componentize(tools, *options, "componentize", *paths, "-o", str(component), "skep_component")
    functions = json.loads(Path("native/functions.json").read_text())
    code = edit_libpython(limit_stack(component.read_bytes()), lambda module: redirect(module, functions))
    component.write_bytes(code[:8] + description() + code[8:])
    shutil.rmtree("native")


def description() -> bytes:
    """The section that `skep image ls` reads."""
    name, text = b"skep-interpreter", f"Python {COMPILED_VERSION} (library {LIBRARY_VERSION})".encode()
    content = bytes([len(name)]) + name + text
    return bytes([CUSTOM]) + encode(len(content)) + content
