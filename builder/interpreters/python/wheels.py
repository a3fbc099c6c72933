"""Runs uv so that it compiles nothing for this machine, and leaves out the packages that have a recipe."""

from __future__ import annotations

import json
import re
import subprocess
from collections.abc import Callable
from dataclasses import dataclass, field
from importlib import metadata
from pathlib import Path

import indexes
import uv_settings
from cache import RECIPES as CACHE
from recipes import RECIPES
from recipes.recipe import Recipe
from tools import progress

# These have only a source, whose build script fails without a real compiler. Each has its module.
UNBUILDABLE = {"uwsgi": "uwsgi"}
# Stand-ins replace these, whose sources need the headers of Linux or MySQL. Each has the name in its metadata.
REPLACED = {"lgpio": "lgpio", "mysqlclient": "mysqlclient", "rpi-gpio": "RPi.GPIO", "smbus": "smbus", "spidev": "spidev"}
# uv does not install these.
OMITTED = [*UNBUILDABLE, *REPLACED, *(name for recipe in RECIPES for name in (recipe.source, *recipe.aliases))]
# Asking these for their dependencies would run that script. They have none.
WITHOUT_DEPENDENCIES = ["psycopg2", *UNBUILDABLE, *REPLACED]
# uv gives only a text. After these, other versions would hide a changed file or a passing fault.
NO_FALLBACK = re.compile("Hash mismatch|hashes do not cover|Failed to fetch|Request failed")
# It only creates the output, so the package's Python files are installed, and its native code is then found missing.
COMPILER = """#!/bin/sh
while [ $# -gt 1 ]; do
  if [ "$1" = -o ]; then : >"$2"; fi
  shift
done
"""


class Failure(Exception):
    """It has uv's message."""


@dataclass
class Omitted:
    # The version of each package that the project needs and uv has not installed. It is empty for a package from
    # git, a URL or a path.
    versions: dict[str, str] = field(default_factory=dict)
    # The hashes that the project allows for a package, if it lists any.
    hashes: dict[str, list[str]] = field(default_factory=dict)


def install(command: list[str | Path], install_each: Callable[[list[str | Path], Path], None]) -> Omitted:
    """`command` is `uv pip install` with the project's requirements. `install_each` replaces it if a wheel is missing."""
    versions = resolve(command)
    for recipe in RECIPES:
        if found := prefer_shipped(recipe, command, versions):
            command, versions = found
    omitted = {name: versions[name] for name in OMITTED if name in versions}
    if omitted:
        omitted.update((name, "") for name in direct_references(command) if name in omitted)
    excluded = write("omitted.txt", "\n".join(omitted))
    try:
        # With `--only-binary`, uv would choose other versions.
        uv([*command, "--excludes", excluded], **without_compilers())
    except Failure:
        install_each(command, excluded)
    install_rest(command, {name: version for name, version in versions.items() if name not in omitted})
    return Omitted(omitted, allowed_hashes(command))


def install_rest(command: list[str | Path], versions: dict[str, str]) -> None:
    """With a package, uv also leaves out those that only it requires."""
    target = command.index("--target") + 1
    present = installed(Path(command[target]))
    if rest := [f"{name}=={version}" for name, version in versions.items() if version and name not in present]:
        platform = command[command.index("--python-version") :]
        uv([*command[: target + 1], "--no-deps", *platform, *rest], **without_compilers())


def installed(deps: Path) -> dict[str, str]:
    """The version of each package. A distribution has no `name` in Python 3.9."""
    found = [(it.metadata["Name"], it.version) for it in metadata.distributions(path=[str(deps)])]
    return {indexes.normalized(name): version for name, version in found if name}


def resolve(command: list[str | Path]) -> dict[str, str]:
    changes = json.loads(uv([*command, "--dry-run", "--output-format=json"]))["changes"]
    return {change["name"]: change.get("version") or "" for change in changes if change["action"] != "uninstalled"}


def direct_references(command: list[str | Path]) -> list[str]:
    """The packages that come from no index. uv's JSON does not show a package's origin, but its text does."""
    listed = run_uv([*(word for word in command if word != "--quiet"), "--dry-run", "--color=never"]).stderr
    return re.findall(r"^ \+ ([\w-]+)(?: @ |==\S+ \(from )", listed, re.M)


def shipped_pins(recipe: Recipe) -> dict[str, str]:
    pins = {name: recipe.shipped for name in (recipe.source, *recipe.aliases)}
    pins.update([recipe.parent[::2]] if recipe.parent else [])
    return pins


def prefer_shipped(
    recipe: Recipe, command: list[str | Path], versions: dict[str, str]
) -> tuple[list[str | Path], dict[str, str]] | None:
    """Takes the version that needs no compiler, or that is known to work, if no other package changes for it."""
    pins = shipped_pins(recipe)
    version = recipe.version_among(versions)
    if not version or version == recipe.shipped:
        return None
    if recipe.builds(version) and not recipe.entry(recipe.shipped).is_shipped():
        return None
    text = "\n".join(f"{name}=={pin}" for name, pin in pins.items())
    command = [*command, "--constraints", write(f"{recipe.source}.txt", text)]
    try:
        preferred = resolve(command)
    except Failure:
        return None
    if any(name not in pins and versions.get(name, other) != other for name, other in preferred.items()):
        return None
    progress(f"Taking {recipe.source} {recipe.shipped}, which Skep has, instead of {version}; pin it to choose")
    return command, preferred


def allowed_hashes(command: list[str | Path]) -> dict[str, list[str]]:
    manifest = Path(command[command.index("--directory") + 1], command[command.index("-r") + 1])
    hashes: dict[str, list[str]] = {}
    # A package may have an entry for each of several markers.
    for _, line in indexes.lines_of(str(manifest)):
        if re.match(r"\w.*--hash", line):
            hashes.setdefault(indexes.name_of(line), []).extend(re.findall(r"sha256:(\w+)", line))
    return hashes


def without_compilers() -> dict[str, str]:
    compiler = write("compiler", COMPILER)
    compiler.chmod(0o755)
    return {**dict.fromkeys(("CC", "CXX", "LDSHARED", "LDCXXSHARED"), str(compiler)), "RUSTC_WRAPPER": "false"}


def uv(command: list[str | Path], **variables: str) -> str:
    return run_uv(command, **variables).stdout


def run_uv(command: list[str | Path], **variables: str) -> subprocess.CompletedProcess[str]:
    # A wheel that was built without a compiler must not reach the user's other projects.
    variables["UV_CACHE_DIR"] = str(CACHE / "uv")
    result = subprocess.run(command, env={**uv_settings.ENVIRONMENT, **variables}, capture_output=True, encoding="utf-8")
    if result.returncode:
        # uv quotes a setting that it cannot read.
        raise Failure(re.sub(r"://[^/\s]*@", "://****@", result.stderr))
    return result


def write(name: str, text: str) -> Path:
    path = Path("drafts", name).resolve()
    path.parent.mkdir(exist_ok=True)
    path.write_text(text)
    return path
