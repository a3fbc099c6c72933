"""Takes the release's versions of native packages in place of the project's, if those cannot run or the user asks for that.

They are installed over the project's own resolution. uv's overrides would drop a requirement's extras and markers, and
could not raise the pin of a package that the new version needs.
"""

from __future__ import annotations

import contextlib
import os
import re
import sys
import termios
from importlib import metadata
from pathlib import Path
from typing import NoReturn

import indexes
import native
import older
import plan
import sources
import uv_settings
import wheels
from recipes.recipe import Recipe
from tools import PYTHON_VERSION, progress
from wheels import Omitted

# Skep has checked its value: `pinned`, `release`, `ask` if a user can answer, or nothing.
SETTING = "SKEP_NATIVE_VERSIONS"


class Accepted(Exception):
    """The user has accepted the offer. Skep starts again, because the result has another place in its cache."""


def replaceable(deps: Path, omitted: Omitted) -> list[tuple[Recipe, str]]:
    """A package from git, a path or the project's own index may be a fork, so it stays."""
    found = native.needed(deps, omitted)
    return [(it, version) for it, version in found if version not in ("", it.shipped) and (it.source, version) not in sources.OWN]


def worthwhile(deps: Path, omitted: Omitted) -> list[tuple[Recipe, str]]:
    """The replacements that would save a compilation or let a package run. It is empty once the user has chosen."""
    if os.environ.get(SETTING) in ("pinned", "release"):
        return []
    missing = [(it, version) for it, version in replaceable(deps, omitted) if it.must_compile(version)]
    return [(it, version) for it, version in missing if it.entry(it.shipped).exists() or not it.builds(version)]


def offered(deps: Path, omitted: Omitted) -> str:
    pins = [it.parent[::2] if it.parent else (it.source, it.shipped) for it, _ in replaceable(deps, omitted)]
    return ", ".join(map(" ".join, pins))


def advice(deps: Path, omitted: Omitted) -> str:
    return f"{SETTING}=release takes {offered(deps, omitted)} instead"


def offer(deps: Path, omitted: Omitted) -> None:
    if not (found := worthwhile(deps, omitted)):
        return
    if os.environ.get(SETTING) == "defer":
        # Another service's build has the terminal. Skep starts again when this one may ask.
        raise Accepted
    for recipe, version in found:
        progress(plan.obstacle(recipe, version, omitted) or f"To compile: {plan.cost(recipe, version)}")
    if os.environ.get(SETTING) == "ask" and confirms(f"Take the release's {offered(deps, omitted)} instead?"):
        raise Accepted
    progress(f"Keeping the project's versions; {advice(deps, omitted)}")


def confirms(question: str) -> bool:
    try:
        with open("/dev/tty", errors="replace") as terminal:
            # Reading would suspend a job in the background.
            if os.tcgetpgrp(terminal.fileno()) != os.getpgrp():
                return False
            # A line that was typed during an earlier step is not an answer.
            termios.tcflush(terminal, termios.TCIFLUSH)
            print(f"  {question} [y/N] ", end="", file=sys.stderr, flush=True)
            return terminal.readline().strip().lower() in ("y", "yes")
    except (OSError, termios.error):
        return False
    except KeyboardInterrupt:
        # `SystemExit` would make the build try its next manifest.
        os._exit(130)


def is_automatic(recipe: Recipe) -> bool:
    """Whether the release's version replaces one that Skep cannot build, although the user has not asked for that."""
    is_available = not recipe.must_compile(recipe.shipped) or not recipe.missing_tool()
    return os.environ.get(SETTING) not in ("pinned", "release") and is_available


def command_for(installer: list[str | Path], recipes: list[Recipe], before: dict[str, str]) -> tuple[list[str | Path], set[str]]:
    """Also returns the packages that it names."""
    pins = {name: pin for recipe in recipes for name, pin in wheels.shipped_pins(recipe).items() if before.get(name)}
    # The release's versions are newer than any date that an old project needs.
    uv_settings.ENVIRONMENT.pop("UV_EXCLUDE_NEWER", None)
    file = wheels.write("substitutes.txt", "\n".join(f"{name}=={pin}" for name, pin in pins.items()))
    return [*installer, "-r", file, "--python-version", PYTHON_VERSION, *older.PLATFORM], set(pins)


def chosen(installer: list[str | Path], found: list[tuple[Recipe, str]], before: dict[str, str]) -> list[Recipe]:
    if os.environ.get(SETTING) == "release":
        return [recipe for recipe, _ in found]
    if not (unbuildable := [it for it, version in found if not it.builds(version) and is_automatic(it)]):
        return []
    try:
        required = wheels.resolve(command_for(installer, unbuildable, before)[0])
    except wheels.Failure as failure:
        if wheels.NO_FALLBACK.search(str(failure)):
            sys.exit(str(failure))
        # The app may work without those packages, and each gets its warning.
        return []
    # A new version may need that of another native package, as cryptography needs cffi's.
    return [it for it, _ in found if it in unbuildable or it.source in required]


def has_hashes(manifest: Path, omitted: Omitted) -> bool:
    """uv reads the hashes of a `pylock.toml` itself, and a plan has not collected any."""
    text = manifest.read_text("utf-8", "replace") if manifest.is_file() else ""
    return bool(omitted.hashes or re.search(r"sha256(:| = )", text))


def require_consent(deps: Path, omitted: Omitted, recipes: list[Recipe], manifest: Path) -> NoReturn:
    """Hashes say that only those files may be installed, so the user decides about a replacement."""
    if os.environ.get(SETTING) == "defer":
        raise Accepted
    pins = ", ".join(f"{it.source} {version}" for it, version in replaceable(deps, omitted) if it in recipes and not it.builds(version))
    problem = f"{manifest.name}: Skep cannot build {pins}, and the project's hashes do not cover a replacement"
    if os.environ.get(SETTING) == "ask" and confirms(f"{problem}. Take the release's {offered(deps, omitted)} instead?"):
        raise Accepted
    wanted = ", ".join(f"`{name}{runnable(it, name)}`" for it in recipes for name in [it.parent[0] if it.parent else it.source])
    sys.exit(f"{problem}; require {wanted}, or accept {offered(deps, omitted)} with {SETTING}=release, or keep the pin with {SETTING}=pinned")


def apply(installer: list[str | Path], deps: Path, omitted: Omitted, manifest: Path) -> list[str]:
    """`installer` is `uv pip install` without requirements. Updates `omitted`, and returns a warning for each change."""
    before = {**wheels.installed(deps), **omitted.versions}
    if not (recipes := chosen(installer, replaceable(deps, omitted), before)):
        return []
    if os.environ.get(SETTING) != "release" and has_hashes(manifest, omitted):
        require_consent(deps, omitted, recipes, manifest)
    command, pins = command_for(installer, recipes, before)
    try:
        added = wheels.install(command, older.install_each)
    except wheels.Failure as failure:
        sys.exit(f"{failure}the release's {', '.join(sorted(pins))} cannot be installed; set {SETTING}=pinned")
    for name, version in added.versions.items():
        if name in pins or name not in before:
            omitted.versions[name] = version
    for recipe in recipes:
        # The recipe has the hash of that source.
        omitted.hashes.pop(recipe.source, None)
    after = {**wheels.installed(deps), **omitted.versions}
    changed = {name: version for name, version in sorted(after.items()) if before.get(name, version) != version}
    warnings = [replacement(name, before[name], version, recipes, manifest) for name, version in changed.items()]
    return warnings + conflicts(deps, changed)


def runnable(recipe: Recipe, name: str) -> str:
    """The versions of one of its packages that Skep builds."""
    return recipe.parent[1] if recipe.parent and name == recipe.parent[0] else recipe.versions


def replacement(name: str, old: str, new: str, recipes: list[Recipe], manifest: Path) -> str:
    from packaging.specifiers import SpecifierSet

    change = f"{name} {new} replaces {old}"
    if os.environ.get(SETTING) == "release":
        return f"{change}, because of {SETTING}=release"
    named = re.compile(rf"""(name = |\s*)["']?{name.replace("-", "[-_.]")}(?![\w.-])""", re.I)
    lines = enumerate(manifest.read_text("utf-8", "replace").splitlines(), 1)
    place = next((f"{manifest.name}:{number}" for number, line in lines if named.match(line)), manifest.name)
    versions = next((runnable(it, name) for it in recipes if name in wheels.shipped_pins(it)), "")
    if SpecifierSet(versions).contains(old, prereleases=True):
        return f"{place}: {change}, because another replacement requires it"
    fix = f"require `{name}{versions}`, or keep the pin with {SETTING}=pinned"
    return f"{place}: {change}, whose native code Skep cannot build, so the app may behave differently; {fix}"


def conflicts(deps: Path, changed: dict[str, str]) -> list[str]:
    from packaging.requirements import InvalidRequirement, Requirement

    found = []
    for package in metadata.distributions(path=[str(deps)]):
        for text in package.requires or []:
            with contextlib.suppress(InvalidRequirement):
                wanted, version = Requirement(text), changed.get(indexes.name_of(text))
                if version and version not in wanted.specifier and older.applies(text):
                    user = f"{package.metadata['Name']} {package.version}"
                    found.append(f"{user} requires `{wanted.name}{wanted.specifier}`, and may not work with {version}")
    return sorted(found)
