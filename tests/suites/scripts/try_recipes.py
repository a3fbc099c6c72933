"""Builds recipes as a user's project would, and runs their checks in tests/apps/native/packages.

    try_recipes.py list                 prints the recipes' names
    try_recipes.py changed BASE         prints those whose inputs differ from where BASE and HEAD part
    try_recipes.py shipped NAME...      tries the version in a release
    try_recipes.py ranges [NAME...]     also the oldest and the newest version in the range that the index has

SKEP_BIN is the client, and SKEP_HOST a node. `cargo xtask soak recipes` and `cargo xtask test --changed` set both.
"""

from __future__ import annotations

import os
import re
import shutil
import subprocess
import sys
import tempfile
from pathlib import Path

from describe_recipes import APP, INTERPRETER, REPOSITORY, Recipe, recipes_in

# The packages through which a check uses a recipe.
USERS = {"argon2-cffi-bindings": ["argon2-cffi"], "cryptography": ["pyjwt"], "rpds-py": ["jsonschema"]}
# It includes compiling the interpreter on a busy node.
RUN_SECONDS_MAX = 1800


def changed(base: str, recipes: dict[str, Recipe]) -> list[str]:
    def git(*arguments: str) -> bytes:
        return subprocess.run(["git", *arguments], cwd=REPOSITORY, stdout=subprocess.PIPE, check=True).stdout

    commit = git("merge-base", "--end-of-options", base, "HEAD").decode().strip()
    with tempfile.TemporaryDirectory() as root:
        try:
            subprocess.run(["tar", "-xC", root], input=git("archive", commit, INTERPRETER, APP), check=True)
            before = {name: recipe.fingerprint for name, recipe in recipes_in(Path(root)).items()}
        except subprocess.CalledProcessError:
            print(f"The recipes of {base} cannot be read, so all count as changed", file=sys.stderr)
            before = {}
    return [name for name, recipe in recipes.items() if before.get(name) != recipe.fingerprint]


def release(version: str) -> list[int]:
    return [int(part) for part in re.sub(r"(\.0)+$", "", version).split(".")]


def ends(versions: str, published: list[str]) -> list[str]:
    """The oldest and the newest final release in a range."""
    bounds = re.fullmatch(r">=([\d.]+)(?:,<([\d.]+))?", versions)
    if not bounds:
        sys.exit(f"`{versions}` is not a range such as `>=1.2` or `>=1.2,<2`")
    final = [it for it in published if re.fullmatch(r"[\d.]+", it) and release(it) >= release(bounds[1])]
    inside = sorted((it for it in final if not bounds[2] or release(it) < release(bounds[2])), key=release)
    return inside[:1] + inside[-1:]


def published(name: str) -> list[str]:
    """The versions that have a source, and are not yanked."""
    command = [sys.executable, "-m", "pip", "index", "versions", "--no-binary=:all:", "--ignore-requires-python", name]
    done = subprocess.run(command, capture_output=True, text=True)
    if not (found := re.search(r"^Available versions: (.*)", done.stdout, re.M)):
        sys.exit(f"pip cannot list the versions of {name}:\n{done.stderr}")
    return found[1].split(", ")


def skep(*arguments: str, timeout: int | None = None) -> subprocess.CompletedProcess[str]:
    command = [os.environ["SKEP_BIN"], *arguments]
    streams = {"stdin": subprocess.DEVNULL, "stdout": subprocess.PIPE, "stderr": subprocess.STDOUT}
    return subprocess.run(command, **streams, encoding="utf-8", errors="replace", timeout=timeout)


def failure(recipe: Recipe, version: str) -> str | None:
    image = f"recipe-{recipe.source}:{version}"
    with tempfile.TemporaryDirectory() as project:
        shutil.copy(REPOSITORY / APP, project)
        requirements = [f"{recipe.requirement}=={version}", *USERS.get(recipe.source, [])]
        Path(project, "requirements.txt").write_text("\n".join(requirements))
        # This installs the packages again, and still reuses a recipe's result for the same inputs.
        build = skep("build", "--no-cache", "-t", image, project)
    # A recipe that fails, or an edit that misses, only makes a build warn.
    if build.returncode or "WARNING: " in build.stdout:
        return build.stdout
    try:
        run = skep("run", "--rm", image, "python", "app.py", recipe.source, timeout=RUN_SECONDS_MAX)
    except subprocess.TimeoutExpired:
        return f"its check did not end within {RUN_SECONDS_MAX} seconds"
    return None if run.returncode == 0 and "ok" in run.stdout.splitlines() else run.stdout


def try_all(trials: list[tuple[Recipe, str]]) -> None:
    failed = []
    for recipe, version in trials:
        print(f"{recipe.requirement} {version}: ", end="", flush=True)
        reason = failure(recipe, version)
        print("ok" if reason is None else f"FAILED\n{reason}", flush=True)
        failed += [] if reason is None else [f"{recipe.requirement} {version}"]
    if failed:
        sys.exit(f"These do not work: {', '.join(failed)}. Correct the recipe, or narrow its range.")


def main(command: str = "", *arguments: str) -> None:
    recipes = recipes_in()
    if command in ("list", "changed"):
        print(*(changed(arguments[0], recipes) if command == "changed" else recipes))
        return
    if command not in ("shipped", "ranges"):
        sys.exit(__doc__)
    if unknown := [name for name in arguments if name not in recipes]:
        sys.exit(f"{unknown[0]} is not a recipe; name some of {', '.join(recipes)}")
    trials = []
    for recipe in (recipes[name] for name in arguments or recipes):
        others = ends(recipe.versions, published(recipe.requirement)) if command == "ranges" else []
        trials += [(recipe, version) for version in dict.fromkeys([recipe.shipped, *others])]
    try_all(trials)


if __name__ == "__main__":
    main(*sys.argv[1:])
