"""Says what a build does about the native code of the resolved dependencies, before it compiles any."""

from __future__ import annotations

from pathlib import Path

import adaptations
import buses
import interpreter
import native
import prebuilt
from compilers import toolchain
from recipes.recipe import RUST, Recipe
from wheels import Omitted

# The CPU seconds of each recipe's shipped version on a 2.0 GHz Xeon, with its libraries.
MEASURED = {
    **{"cffi": 8, "lz4": 9, "mmh3": 3, "nh3": 110, "orjson": 30, "pillow": 100, "psycopg2": 30, "pynacl": 25},
    **{"ujson": 15, "uuid-utils": 50, "xxhash": 3, "zstandard": 30},
}
ESTIMATED = {
    **{"argon2-cffi-bindings": 5, "asyncpg": 40, "bcrypt": 60, "brotli": 30, "brotlicffi": 30, "cryptography": 420},
    **{"jiter": 90, "lxml": 180, "msgspec": 20, "numpy": 480, "psycopg-c": 60, "pydantic-core": 420, "regex": 15},
    "rpds-py": 60,
}
RUST_LIBRARY_SECONDS = 110
ZIG_MEGABYTES = 80
LINK_TIME = "half a minute"


def rows(deps: Path, omitted: Omitted) -> list[tuple[str, str]]:
    """Each has a subject and a value. Like a build, this removes the wheels' native code from `deps`."""
    found, entries, compiled = [], [], []
    for recipe, version in native.needed(deps, omitted):
        if reason := obstacle(recipe, version, omitted):
            found.append(("cannot run", reason))
            continue
        entries.append(entry := recipe.entry(version))
        if entry.exists():
            origin = "from the release" if entry.is_shipped() else "compiled earlier"
            found.append(("native", f"{recipe.source} {version}, {origin}"))
        elif wheel := prebuilt.wheel_of(entry):
            found.append(("download", f"{recipe.source} {version}: {wheel.describe()}"))
        else:
            compiled.append(recipe)
            found.append(("compile", cost(recipe, version)))
    found += compilers(compiled)
    if imports := buses.imports(deps, omitted):
        found.append(("native", "I2C, GPIO and SPI, from the node"))
    if "mysqlclient" in omitted.versions:
        found.append(("replaced", adaptations.MYSQLCLIENT))
    found += [("cannot run", reason) for reason in buses.obstacles(deps)]
    if (entries or imports) and not interpreter.entry_with(entries, imports).exists():
        found.append(("link", f"an interpreter with these packages: {LINK_TIME}"))
    return found + [("cannot run", reason) for reason in dict.fromkeys(native.without_recipe(deps, omitted).values())]


def compilers(compiled: list[Recipe]) -> list[tuple[str, str]]:
    found = [("download", f"Zig: about {ZIG_MEGABYTES} MB, unless pip has cached it")] if compiled else []
    if any(RUST in recipe.needs for recipe in compiled) and toolchain.uses_download():
        if not toolchain.COMPILER.exists():
            found.append(("download", f"Rust {toolchain.VERSION}: {toolchain.DOWNLOAD_MEGABYTES} MB from conda-forge"))
        if not toolchain.LIBRARY.exists():
            found.append(("compile", f"Rust's standard library: about {cpu_time(RUST_LIBRARY_SECONDS)}"))
    return found


def obstacle(recipe: Recipe, version: str, omitted: Omitted) -> str | None:
    try:
        reason = native.direct_reference(recipe, omitted) or native.obstacle(recipe, version)
        return reason or (native.unlisted_hash(recipe, version, omitted) if recipe.entry(version).exists() else None)
    except SystemExit as failure:
        return str(failure)


def cost(recipe: Recipe, version: str) -> str:
    tools = ", ".join(["Zig", *(tool.name for tool in recipe.needs)])
    kind, seconds = ("about", MEASURED) if recipe.source in MEASURED else ("an estimated", ESTIMATED)
    return f"{recipe.source} {version}: {kind} {cpu_time(seconds[recipe.source])}, with {tools}"


def cpu_time(seconds: int) -> str:
    return f"{seconds} CPU seconds" if seconds < 120 else f"{round(seconds / 60)} CPU minutes"
