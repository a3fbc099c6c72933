"""Says what a build does about the native code of the resolved dependencies, before it compiles any."""

from __future__ import annotations

from pathlib import Path

import interpreter
import native
from recipes.recipe import Recipe
from wheels import Omitted

# Measured figures, which docs/python-reference.md gives too. Each includes the recipe's libraries.
COMPILE_SECONDS = {"cffi": 8, "pillow": 100, "psycopg2": 30}
# That of the costliest recipe, for those that have no figure of their own.
COMPILE_TIME_MAX = "up to 8 CPU minutes"
LINK_TIME = "half a minute"


def rows(deps: Path, omitted: Omitted) -> list[tuple[str, str]]:
    """Each has a subject and a value. Like a build, this removes the wheels' native code from `deps`."""
    found, entries = [], []
    for recipe, version in native.needed(deps, omitted):
        if reason := obstacle(recipe, version, omitted):
            found.append(("cannot run", reason))
            continue
        entries.append(entry := recipe.entry(version))
        if entry.exists():
            origin = "from the release" if entry.is_shipped() else "compiled earlier"
            found.append(("native", f"{recipe.source} {version}, {origin}"))
        else:
            found.append(("compile", cost(recipe, version)))
    if entries and not interpreter.entry_with(entries).exists():
        found.append(("link", f"an interpreter with these packages: {LINK_TIME}"))
    return found + [("cannot run", reason) for reason in dict.fromkeys(native.without_recipe(deps, omitted).values())]


def obstacle(recipe: Recipe, version: str, omitted: Omitted) -> str | None:
    try:
        reason = native.direct_reference(recipe, omitted) or native.obstacle(recipe, version)
        return reason or (native.unlisted_hash(recipe, version, omitted) if recipe.entry(version).exists() else None)
    except SystemExit as failure:
        return str(failure)


def cost(recipe: Recipe, version: str) -> str:
    tools = ", ".join(["Zig", *(tool.name for tool in recipe.needs)])
    seconds = COMPILE_SECONDS.get(recipe.source)
    time = f"about {seconds} CPU seconds" if seconds else COMPILE_TIME_MAX
    return f"{recipe.source} {version}: {time}, with {tools}"
