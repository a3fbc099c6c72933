"""Finds a project's packages for `skep build --plan`, which may be used on a project that is not trusted.

A build's resolution runs build scripts and exporters' plugins, and sends variables to the project's indexes. This only
reads the manifest, and unpacks wheels from the machine's index. With `--no-build`, uv would fail as a whole on one pin
that has no wheel for the node's Python, so each package is taken by itself, and no choice is revised.
"""

from __future__ import annotations

import json
import os
import re
import sys
from importlib import metadata
from pathlib import Path
from typing import TYPE_CHECKING

import indexes
import older
import plan
import substitutes
import uv_settings
import wheels
from interpreter import TOOLS
from recipes import RECIPES
from tools import PYTHON_VERSION
from wheels import NO_FALLBACK, Omitted

if TYPE_CHECKING:
    from packaging.requirements import Requirement

# An index other than PyPI, in a requirements file or in uv's settings.
OWN_INDEX = re.compile(r"^(-[if]|(--)?((extra-)?index-url|find-links|no-index)|\[\[(tool.uv.)?index)(?!.*//pypi\.(python\.)?org/)", re.M)


def write_plan(project: Path, manifest: str) -> None:
    try:
        Path("out/plan.txt").write_text("\n".join(map("\t".join, rows_of(project, manifest))), "utf-8")
    except (wheels.Failure, ValueError) as failure:
        sys.exit(f"{manifest}: {failure}")


def rows_of(project: Path, manifest: str) -> list[tuple[str, str]]:
    sys.path.insert(0, str(TOOLS.get()))
    uv_settings.configure(indexes.Indexes(), [])
    (deps := Path("out/deps").resolve()).mkdir(parents=True)
    lines = declared(project, manifest)
    files = [project / name for name in ("pyproject.toml", "uv.toml")]
    settings = "\n".join([*lines, *(file.read_text("utf-8", "replace") for file in files if file.is_file())])
    survey = Survey(deps, has_own_index=bool(OWN_INDEX.search(settings)) or indexes.has_declared_source(project))
    while lines:
        lines = [line for wanted in survey.merge(lines) for line in survey.visit(wanted)]
    rows = plan.rows(deps, survey.omitted) + survey.replaced
    if survey.replaced and os.environ.get(substitutes.SETTING) != "release" and substitutes.has_hashes(project / manifest, survey.omitted):
        rows.append(("stops", f"at a replacement outside the hashes, unless {substitutes.SETTING}=release accepts it"))
    if substitutes.worthwhile(deps, survey.omitted):
        rows.append(("alternative", substitutes.advice(deps, survey.omitted)))
    return rows + [("not judged", f"{', '.join(sorted(names))}: {reason}") for reason, names in survey.unknown.items()]


def declared(project: Path, manifest: str) -> list[str]:
    """The manifest as lines of a requirements file. One that only a build can read is given as its path."""
    file = project / manifest
    if manifest == "uv.lock":
        options = ["--frozen", "--offline", "--no-build", "--no-config", "--no-dev", "--no-emit-project"]
        text = wheels.uv([TOOLS.get() / "bin/uv", "export", "--project", project, "--python", sys.executable, *options])
        file = wheels.write("locked.txt", text)
    elif manifest == "Pipfile.lock":
        return [locked({**it, "name": name}) for name, it in json.loads(file.read_bytes()).get("default", {}).items()]
    elif manifest == "pyproject.toml":
        return list(indexes.read_toml(file).get("project", {}).get("dependencies", [f"./{manifest}"]))
    elif file.suffix in (".lock", ".toml"):
        lock = indexes.read_toml(file)
        listed = [it for it in lock.get("package") or lock.get("packages") or [] if not it.get("optional")]
        return [locked(it) for it in listed if {"main", "default"} & set(it.get("groups", [it.get("category", "main")]))]
    elif file.stem == "setup":
        return [f"./{manifest}"]
    return [re.split(r"\s+--hash", line)[0] for _, line in indexes.lines_of(str(file), is_literal=True)]


def locked(package: indexes.Table) -> str:
    if "version" not in package or {"archive", "directory", "git", "path", "source", "url", "vcs"} & set(package):
        return f"{package['name']} @ elsewhere"
    marker = package.get("markers", package.get("marker"))
    marker = marker.get("main") if isinstance(marker, dict) else marker
    return f"{package['name']}=={package['version'].lstrip('=')}" + (f"; {marker}" if marker else "")


class Survey:
    def __init__(self, deps: Path, *, has_own_index: bool) -> None:
        self.deps, self.has_own_index, self.omitted = deps, has_own_index, Omitted()
        # The extras of each package whose requirements have been listed.
        self.seen: dict[str, set[str]] = {}
        # The packages that cannot be judged, by the reason.
        self.unknown: dict[str, set[str]] = {}
        self.replaced: list[tuple[str, str]] = []

    def skip(self, name: str, reason: str) -> None:
        self.unknown.setdefault(reason, set()).add(name)

    def merge(self, lines: list[str]) -> list[Requirement]:
        from packaging.requirements import InvalidRequirement, Requirement

        found: dict[str, Requirement] = {}
        for line in lines:
            try:
                wanted = Requirement(line)
            except InvalidRequirement:
                if re.match(r"[^-]|-[cer]|--(constraint|editable|requirement)", line):
                    # An address may have credentials.
                    self.skip(re.sub(r"\S*://.*/|\?.*", "", line), "only a build reads that")
                continue
            wanted.name = indexes.normalized(wanted.name)
            if older.applies(f";{wanted.marker or ''}"):
                first = found.setdefault(wanted.name, wanted)
                first.specifier &= wanted.specifier
                first.extras |= wanted.extras
        return list(found.values())

    def visit(self, wanted: Requirement) -> list[str]:
        """Returns its own requirements, unless they have been listed."""
        if wanted.name not in self.seen:
            self.take(wanted)
        extras = {"", *wanted.extras} - self.seen.setdefault(wanted.name, set())
        self.seen[wanted.name] |= extras
        packages = metadata.distributions(name=wanted.name, path=[str(self.directory(wanted.name))])
        needs = [line for package in packages for line in package.requires or []]
        return [line.partition(";")[0] for line in needs if any(older.applies(line, extra) for extra in extras)]

    def directory(self, name: str) -> Path:
        """A wheel that a build leaves out is needed only for its metadata."""
        return self.deps.with_name(f"omitted-{name}") if name in wheels.OMITTED else self.deps

    def take(self, wanted: Requirement) -> None:
        name, version = wanted.name, "" if wanted.url else self.version_of(wanted)
        reason = "not from an index" if wanted.url else "the project has its own index" if self.has_own_index else ""
        if not reason and name not in wheels.WITHOUT_DEPENDENCIES:
            requirement = f"{name}=={version}" if version else f"{name}{wanted.specifier}"
            reason = "" if unpack(requirement, self.directory(name)) else "the index has no wheel"
        if name in wheels.OMITTED:
            version = version or wheels.installed(self.directory(name)).get(name, "")
            if version or wanted.url or name in wheels.UNBUILDABLE or name in wheels.REPLACED:
                self.omitted.versions[name] = version
            else:
                self.skip(name, reason or "only a build chooses the version")
        elif reason:
            self.skip(name, reason)

    def version_of(self, wanted: Requirement) -> str:
        """Empty for the newest that is allowed."""
        for recipe in RECIPES:
            if shipped := wheels.shipped_pins(recipe).get(wanted.name):
                # pydantic 1 does not use the recipe.
                is_used = wanted.name != "pydantic" or not re.search(r"(==|~=|<=?)1\b|<2(\.0)*(,|$)", str(wanted.specifier))
                is_needed = not allows_any(wanted, substitutes.runnable(recipe, wanted.name)) and substitutes.is_automatic(recipe)
                is_asked = is_used and (is_needed or os.environ.get(substitutes.SETTING) == "release")
                if is_asked and shipped not in wanted.specifier:
                    self.replaced.append(("replaced", f"{wanted.name}{wanted.specifier}, by {shipped}"))
                if is_asked or (shipped in wanted.specifier and recipe.entry(recipe.shipped).is_shipped()):
                    return shipped
        return next((it.version for it in wanted.specifier if it.operator == "==" and "*" not in it.version), "")


def allows_any(wanted: Requirement, versions: str) -> bool:
    """Two ranges overlap if one has the other's lower end."""
    from packaging.specifiers import SpecifierSet

    known = SpecifierSet(versions)
    own = [it.version.removesuffix(".*") for it in wanted.specifier if it.operator in ("==", "~=", ">=", ">")]
    return any(it in known for it in own) or any(it.version in wanted.specifier for it in known if it.operator == ">=")


def unpack(requirement: str, target: Path) -> bool:
    command: list[str | Path] = [TOOLS.get() / "bin/uv", "pip", "install", "--python", sys.executable, "--target", target]
    for minor in range(int(PYTHON_VERSION.partition(".")[2]), older.OLDEST_MINOR - 1, -1):
        try:
            wheels.uv([*command, "--no-build", "--no-deps", *older.PLATFORM, f"--python-version=3.{minor}", requirement])
            return True
        except wheels.Failure as failure:
            if NO_FALLBACK.search(str(failure)):
                raise
    return False
