"""Compiles the native code of a release. `cargo xtask release --wheels` sets the variables."""

from __future__ import annotations

import datetime
import json
import math
import os
import re
import shutil
import sys
import time
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import downloads
import indexes
import interpreter
import network
import prebuilt
from cache import Entry
from recipes import CFFI, CRYPTOGRAPHY, PILLOW, PSYCOPG2, PYDANTIC_CORE, RECIPES
from recipes.recipe import Recipe
from tools import progress

# Pins, the word `recent` and its limit `minutes=N`, with commas between them.
SELECTION = "SKEP_RELEASE_WHEELS"
DIRECTORY = "SKEP_RELEASE_WHEELS_DIRECTORY"
LIMIT = "minutes="
MOST_PINNED = [CFFI, CRYPTOGRAPHY, PILLOW, PSYCOPG2, PYDANTIC_CORE]
RECENT = datetime.timedelta(days=2 * 365)


def ship() -> None:
    """Fills `share`, so that the shipped versions need no compiler, and writes the selected wheels."""
    for recipe in RECIPES:
        if tool := recipe.missing_tool():
            sys.exit(f"the packages that a release ships need {tool.name}; {tool.advice}")
    sys.path.insert(0, str(interpreter.TOOLS.get()))
    words = os.environ.get(SELECTION, "").replace(",", " ").split()
    limits = {word: int(word[len(LIMIT) :]) for word in words if re.fullmatch(rf"{LIMIT}\d+", word)}
    deadline = time.monotonic() + 60 * min(limits.values(), default=math.inf)
    named = [pinned(word) for word in words if word != "recent" and word not in limits]
    others = newest_first([(it, recent(it)) for it in MOST_PINNED if "recent" in words])
    # An earlier run may have had another selection.
    prebuilt.LIST.unlink(missing_ok=True)
    for entry in [*interpreter.PARTS, *(recipe.entry(recipe.shipped) for recipe in RECIPES)]:
        entry.ship()
    if words:
        prebuilt.publish([*named, *compiled(others, deadline)], Path(os.environ[DIRECTORY]), os.environ[prebuilt.URL])


def pinned(word: str) -> Entry:
    name, _, version = word.partition("==")
    for recipe in RECIPES:
        if indexes.normalized(name) in (recipe.source, *recipe.aliases) and is_final(version) and recipe.builds(version):
            return recipe.entry(version)
    sys.exit(f"`{word}` is not a version that a recipe builds; give `recent`, `minutes=N`, or a pin such as `psycopg2==2.9.9`")


def is_final(version: str) -> bool:
    return bool(re.fullmatch(r"\d+(\.\d+)*", version))


def recent(recipe: Recipe) -> list[str]:
    name = recipe.parent[0] if recipe.parent else recipe.source
    # An index's own pages have no dates.
    releases = json.loads(network.fetch(f"https://pypi.org/pypi/{name}/json"))["releases"]
    versions = current_since(releases, datetime.datetime.now(datetime.timezone.utc).date() - RECENT)
    if recipe.parent:
        # No project can use a version that no release of the parent requires.
        texts = [(downloads.unpack(downloads.sdist(name, it, None)) / "PKG-INFO").read_text("utf-8") for it in versions]
        versions = re.findall(rf"(?m)^Requires-Dist: {recipe.source.replace('-', '[-_]')}==(\S+)", "\n".join(texts))
    return [it for it in dict.fromkeys(versions) if it != recipe.shipped and recipe.builds(it)]


def current_since(releases: dict[str, list[dict[str, Any]]], start: datetime.date) -> list[str]:
    """The final releases since `start`, and the last one before it, which a project would have pinned on that day."""
    files = [(version, file) for version, listed in releases.items() if is_final(version) for file in listed]
    dated = sorted((file["upload_time"], it) for it, file in files if file["packagetype"] == "sdist" and not file["yanked"])
    earlier = sum(uploaded < start.isoformat() for uploaded, _ in dated)
    return [version for _, version in dated[max(earlier - 1, 0) :]]


def newest_first(versions: list[tuple[Recipe, list[str]]]) -> list[tuple[Recipe, str]]:
    """The packages take turns, so that a deadline leaves out only the oldest versions of each."""
    aged = [(age, recipe, version) for recipe, own in versions for age, version in enumerate(reversed(own))]
    return [(recipe, version) for _, recipe, version in sorted(aged, key=lambda it: it[0])]


def compiled(versions: list[tuple[Recipe, str]], deadline: float) -> Iterator[Entry]:
    """Not every version in a range has been tried, and one that fails must not hold up the release."""
    for recipe, version in versions:
        if time.monotonic() >= deadline:
            progress(f"WARNING: the release has no wheel of {recipe.source} {version}: the time limit has passed")
            continue
        try:
            recipe.entry(version).get()
        except SystemExit as failure:
            cause = "it did not compile" if isinstance(failure.code, int) else failure.code
            progress(f"WARNING: the release has no wheel of {recipe.source} {version}: {cause}")
        else:
            yield recipe.entry(version)
        # The compilers' files for all versions would fill the disk.
        shutil.rmtree("drafts")
        os.mkdir("drafts")
