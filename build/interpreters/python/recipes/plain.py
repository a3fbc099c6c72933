"""The packages whose source has all of their C."""

from __future__ import annotations

import shutil
from pathlib import Path

import downloads
from compilers import c, recursion
from compilers.builtins import BUILTINS
from tools import run

from .cffi import GENERATORS, generator
from .recipe import Recipe


def compile_asyncpg(source: Path, version: str, out: Path) -> list[Path]:
    package = source / "asyncpg"
    # It takes the functions for byte order from endian.h only on systems that it knows.
    return c.objects(sorted(package.glob("**/*.c")), f"-I{package}/pgproto", f"-I{package}/protocol", "-D__linux__")


def with_libbrotli(module: Path, library: Path) -> list[Path]:
    sources = [file for part in ("common", "dec", "enc") for file in sorted((library / part).glob("*.c"))]
    return c.objects([module, *sources], f"-I{library}/include", level="-O2")


def compile_brotli(source: Path, version: str, out: Path) -> list[Path]:
    shutil.copy(source / "python/brotli.py", out / "files")
    return with_libbrotli(source / "python/_brotli.c", source / "c")


def compile_brotlicffi(source: Path, version: str, out: Path) -> list[Path]:
    script = "import runpy, sys; runpy.run_path(sys.argv[1])['ffi'].emit_c_code(sys.argv[2])"
    run(generator(), "-c", script, source / "src/brotlicffi/_build.py", source / "module.c")
    downloads.keep_licences(source / "libbrotli", "libbrotli", out)
    return with_libbrotli(source / "module.c", source / "libbrotli/c")


def compile_msgspec(source: Path, version: str, out: Path) -> list[Path]:
    downloads.keep_notices([source / f"src/msgspec/{name}.h" for name in ("atof", "itoa", "ryu")], "msgspec", out)
    core = source / "src/msgspec/_core.c"
    recursion.add_frames(core, '"Python.h"')
    return c.objects([core], level="-O2")


def compile_regex(source: Path, version: str, out: Path) -> list[Path]:
    return c.objects(sorted(source.glob("src/*.c")))


ASYNCPG = Recipe(
    source="asyncpg",
    versions=">=0.31,<0.33",
    shipped="0.32.0",
    sha256="45e64e56714d888330b884aad1dfb363d0bf43fb343e3d1a8968525f3bade478",
    package="asyncpg",
    directory="asyncpg",
    modules=["asyncpg.pgproto.pgproto", "asyncpg.protocol.protocol", "asyncpg.protocol.record"],
    compile=compile_asyncpg,
    inputs=c.INPUTS,
)
BROTLI = Recipe(
    source="brotli",
    versions=">=1.1,<2",
    shipped="1.2.1",
    sha256="02b2f7b5a83485efe448a44ddf7983def05c3bb1dcf917d4f7154070260e13de",
    package="brotli",
    directory="",
    modules=["_brotli"],
    compile=compile_brotli,
    inputs=[with_libbrotli, *c.INPUTS],
)
BROTLICFFI = Recipe(
    source="brotlicffi",
    versions=">=1.1,<2",
    shipped="1.2.1.0",
    sha256="5d0b89e959f643aab4c58c15c06e1e87b6f6605e5e88c3c1c28f5ce1c58c4e5f",
    package="brotlicffi",
    directory="src/brotlicffi",
    modules=["brotlicffi._brotlicffi"],
    compile=compile_brotlicffi,
    inputs=[with_libbrotli, generator, GENERATORS, *c.INPUTS],
)
MSGSPEC = Recipe(
    source="msgspec",
    versions=">=0.20,<1",
    shipped="0.23.0",
    sha256="a0d57d3ca7734542eb6861e72d974ab051e6cf73ea6b01b263f77170593362be",
    package="msgspec",
    directory="src/msgspec",
    modules=["msgspec._core"],
    compile=compile_msgspec,
    inputs=[*recursion.INPUTS, *c.INPUTS],
    libraries=[BUILTINS],
)
REGEX = Recipe(
    source="regex",
    versions=">=2025.11.3",
    shipped="2026.12.31",
    sha256="b6ff5c559a38a51b30680c00c267e80c79ab358ab81efb012ed6f58d4ae6e8a4",
    package="regex",
    directory="regex",
    modules=["regex._regex"],
    compile=compile_regex,
    inputs=c.INPUTS,
)
