"""Gives the dependencies native code that runs on Skep, or the reason why their import fails."""

from __future__ import annotations

import json
import os
import re
import shutil
import sys
from pathlib import Path

import buses
import interpreter
import wheels
from adaptations import LIMITS
from recipes import PYDANTIC_CORE, RECIPES
from recipes.recipe import Recipe
from wheels import UNBUILDABLE, Omitted

# These have a fallback in Python, or belong to a server that Skep replaces.
NATIVE_IS_OPTIONAL = set(
    """aiohttp charset_normalizer frozenlist gpiod greenlet httptools markupsafe msgpack multidict mysql_connector_python
    propcache protobuf pydantic pyyaml rcssmin rjsmin simplejson sqlalchemy tomli tornado uvloop uwsgi watchfiles websockets
    wrapt yarl zope.interface zope_interface""".split()
)
NO_RECIPE = "{} {} has native code, which cannot run on Skep; if the app needs it, use a package in pure Python"


def install(deps: Path, omitted: Omitted) -> list[str]:
    """Writes out/interpreter.wasm if the usual interpreter does not do. Returns the warnings."""
    missing = without_recipe(deps, omitted)
    linked, entries = {}, []
    for recipe, version in needed(deps, omitted):
        reason = direct_reference(recipe, omitted) or obstacle(recipe, version) or compile_failure(recipe, version)
        if reason := reason or unlisted_hash(recipe, version, omitted):
            missing[recipe.package] = reason
            continue
        entries.append(entry := recipe.entry(version))
        add_files(recipe, entry.get(), version, omitted, deps)
        linked.update(dict.fromkeys(recipe.modules, interpreter.library_of(entry)))
    if (imports := buses.imports(deps, omitted)) or entries:
        os.link(interpreter.with_packages(entries, imports), "out/interpreter.wasm")
    # Some modules have a fallback in Python with the same name.
    failing = {name: reason for name, reason in missing.items() if not has_source(deps, name)}
    if linked or failing:
        (deps / "skep-native.json").write_text(json.dumps({"linked": linked, "missing": failing}))
    return list(dict.fromkeys(missing.values()))


def needed(deps: Path, omitted: Omitted) -> list[tuple[Recipe, str]]:
    """The project's recipes, each with its version."""
    versions = {**wheels.installed(deps), **omitted.versions}
    return [(recipe, version) for recipe in RECIPES if (version := recipe.version_among(versions)) is not None]


def without_recipe(deps: Path, omitted: Omitted) -> dict[str, str]:
    """Removes the wheels' native code, and returns the reason for each module that is then missing."""
    missing = remove_native_code(deps)
    for name, module in UNBUILDABLE.items():
        if name in omitted.versions and name not in NATIVE_IS_OPTIONAL:
            missing[module] = NO_RECIPE.format(name, omitted.versions[name])
    return missing


def has_source(deps: Path, module: str) -> bool:
    stem = deps / module.replace(".", "/")
    return Path(f"{stem}.py").exists() or (stem / "__init__.py").exists()


def direct_reference(recipe: Recipe, omitted: Omitted) -> str | None:
    for name in (recipe.source, *recipe.aliases):
        if omitted.versions.get(name) == "":
            rule = "Skep builds its native code only from a published release"
            return if_optional(recipe, f"{name} is required from git, a URL or a path, but {rule}; require a version")
    return None


def obstacle(recipe: Recipe, version: str) -> str | None:
    name, versions, shipped = recipe.parent or (recipe.source, recipe.versions, recipe.shipped)
    if not recipe.builds(version):
        return f"{recipe.source} {version} has native code that Skep cannot build; require `{name}{versions}`"
    if not recipe.must_compile(version) or not (tool := recipe.missing_tool()):
        return None
    reason = f"{recipe.source} {version} has native code, which needs {tool.name} to build; {tool.advice}"
    other = f", or require `{name}=={shipped}`" if recipe.entry(recipe.shipped).exists() else ""
    return if_optional(recipe, f"{reason}, and then `skep build --no-cache`{other}")


def if_optional(recipe: Recipe, reason: str) -> str:
    """An app may not use any other package, and such projects have always deployed."""
    if recipe is PYDANTIC_CORE:
        sys.exit(reason)
    return reason


def compile_failure(recipe: Recipe, version: str) -> str | None:
    """Not every version in a recipe's range has been tried with every release of Rust."""
    try:
        recipe.entry(version).get()
    except SystemExit as failure:
        name, _, shipped = recipe.parent or (recipe.source, "", recipe.shipped)
        # A tool's failure has a status, and any other a message.
        cause = "did not compile" if isinstance(failure.code, int) else f"was not built: {failure.code}"
        other = "" if version == recipe.shipped else f"require `{name}=={shipped}`, or "
        return if_optional(recipe, f"{recipe.source} {version} {cause}; {other}retry with `--no-cache`")
    return None


def unlisted_hash(recipe: Recipe, version: str, omitted: Omitted) -> str | None:
    sha256 = (recipe.entry(version).get() / "source.sha256").read_text()
    if sha256 in omitted.hashes.get(recipe.source, [sha256]):
        return None
    reason = f"Skep builds {recipe.source} {version} from its source, so the project must allow sha256:{sha256}"
    return if_optional(recipe, reason)


def add_files(recipe: Recipe, built: Path, version: str, omitted: Omitted, deps: Path) -> None:
    shutil.copytree(built / "files", deps, dirs_exist_ok=True)
    for path, file in recipe.files.items():
        (deps / path).parent.mkdir(exist_ok=True)
        shutil.copy(file, deps / path)
    for name in (recipe.source, *(alias for alias in recipe.aliases if alias in omitted.versions)):
        directory = deps / f"{name.replace('-', '_')}-{version}.dist-info"
        shutil.copytree(built / "licences", directory / "licenses")
        text = (built / "METADATA").read_text("utf-8")
        (directory / "METADATA").write_text(re.sub(r"^Name: .*", f"Name: {name}", text, count=1, flags=re.M), "utf-8")


def remove_native_code(deps: Path) -> dict[str, str]:
    """Returns the reason for each module of a package that is not known to work without it."""
    reasons = {}
    for record in sorted(deps.glob("*.dist-info/RECORD")):
        files = [Path(line.rsplit(",", 2)[0]) for line in record.read_text("utf-8").splitlines()]
        name, _, version = record.parent.stem.partition("-")
        for file in files:
            if not {".so", ".dylib", ".pyd"} & set(file.suffixes) or file.suffix == ".py":
                continue
            if deps in (deps / file).resolve().parents:
                (deps / file).unlink(missing_ok=True)
            if name.lower() not in NATIVE_IS_OPTIONAL:
                module = ".".join([*file.parts[:-1], file.name.partition(".")[0]]).removesuffix(".__init__")
                reasons[module] = LIMITS.get(name, NO_RECIPE).format(name.replace("_", "-"), version)
    return reasons
