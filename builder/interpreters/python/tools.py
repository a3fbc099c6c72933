"""The tools, which all come from PyPI, and how to run them. `pins` has their hashes, and `pins/renew.py` writes those."""

from __future__ import annotations

import functools
import os
import platform
import re
import subprocess
import sys
from pathlib import Path

COMPONENTIZE = "componentize-py==0.25.1"
PYTHON_VERSION = "3.14"  # The one in componentize-py.
WIT = "spin-sdk==5.0.0"
ZIG = "ziglang==0.14.1"  # SHA-256 is many times slower with 0.15.2.
UV = "uv==0.13.15"
WASMTIME = "wasmtime==51.0.0"
PACKAGING = "packaging==25.0"
ZSTANDARD = "zstandard==0.25.0"
TOMLI = "tomli==2.0.2"  # Later releases have a wheel for each version of Python, and all versions share the cache.
# The programs that read their own lock files. They are pinned with their dependencies.
EXPORTERS = {"poetry": "poetry>=2,<3 poetry-plugin-export", "pdm": "pdm[locked]>=2.20,<3", "pipenv": "pipenv>=2024"}
PINS = Path(__file__).resolve().with_name("pins")
# componentize-py has wheels for these, on macOS and on Linux with this glibc or a later one.
PROCESSORS, GLIBC_MIN = ("aarch64", "arm64", "x86_64"), (2, 28)


def install(target: Path, *requirements: str) -> None:
    """Only wheels, because building a source would download and run tools that are not pinned."""
    if COMPONENTIZE in requirements and (machine := without_wheel(platform.machine(), sys.maxsize, libc())):
        needs = f"64-bit macOS, or 64-bit Linux with glibc {GLIBC_MIN[0]}.{GLIBC_MIN[1]} or later, on x86 or ARM"
        sys.exit(f"{COMPONENTIZE} has no wheel for {machine}; build Python apps on {needs}. Any node can run the image")
    files = [f"--requirement={pinned(requirement)}" for requirement in requirements]
    pip("install", "--no-compile", "--require-hashes", "--only-binary=:all:", "--target", str(target), *files)


def pinned(requirement: str) -> Path:
    file = pin_file(requirement)
    if not file.is_file() or not file.read_text().startswith(f"# {requirement}\n"):
        sys.exit(f"{requirement} has no hashes; run `python3 builder/interpreters/python/pins/renew.py '{requirement}'`")
    return file


def pin_file(requirement: str) -> Path:
    return PINS / (re.split(r"[^\w-]", requirement)[0] + ".txt")


def libc() -> str:
    """Such as `glibc 2.36`. It is empty for musl."""
    try:
        return "macOS" if sys.platform == "darwin" else os.confstr("CS_GNU_LIBC_VERSION") or ""
    except (OSError, ValueError):
        return ""


def without_wheel(processor: str, size_max: int, library: str) -> str | None:
    """Describes a machine for which componentize-py has no wheel."""
    if size_max < 2**32:
        return f"a 32-bit system ({processor})"
    if processor not in PROCESSORS:
        return f"the processor {processor}"
    if library != "macOS" and tuple(map(int, re.findall(r"\d+", library))) < GLIBC_MIN:
        return library or "a system without glibc, such as Alpine"
    return None


def pip(*arguments: str) -> None:
    options = ["--quiet", "--disable-pip-version-check", "--no-deps", "--ignore-requires-python"]
    run(python_with_pip(), "-m", "pip", *arguments, *options, PIP_ROOT_USER_ACTION="ignore")


@functools.cache
def python_with_pip() -> str:
    if output(sys.executable, "-c", "import pip; print(pip.__version__)"):
        return sys.executable
    run(sys.executable, "-m", "venv", "venv")
    return os.path.abspath("venv/bin/python")


def zig(*arguments: str | Path) -> None:
    """It is large, so only a step that compiles downloads it, into its own directory."""
    if not os.path.isdir("zig"):
        progress(f"Downloading {ZIG}")
        install(Path("zig"), ZIG)
    run("zig/ziglang/zig", *arguments)


def componentize(tools: Path, *arguments: str) -> None:
    # An empty environment keeps the machine's own packages out of the component.
    os.makedirs("empty/lib/site-packages", exist_ok=True)
    script = "import componentize_py; componentize_py.script()"
    run(sys.executable, "-c", script, "--quiet", *arguments, PYTHONPATH=str(tools), VIRTUAL_ENV="empty")


def run(*command: str | Path, **variables: str) -> None:
    if status := subprocess.run(command, env={**os.environ, **variables}).returncode:
        sys.exit(status)


def output(*command: str) -> str:
    return subprocess.run(command, capture_output=True, text=True).stdout.strip()


def progress(text: str) -> None:
    print(f"  {text}", file=sys.stderr)


def danger(kind: str, text: str) -> str:
    """A line of warnings.txt that stops the build. Skep's `diagnostics/warnings.rs` declares each `kind`."""
    return f"{kind}\t{' '.join(text.split())}"
