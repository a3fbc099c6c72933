"""The groups and extras that a Dockerfile installs with uv, Poetry, PDM or Pipenv, as options of each tool."""

from __future__ import annotations

from pathlib import Path

from indexes import Table, read_toml

# Each line is `group NAME`, `extra NAME`, `default-groups`, `all-groups` or `all-extras`.
FILE = "Dockerfile.groups.txt"
# The last words of the lines that select only a developer's tools.
DEVELOPMENT = {"all-groups", "default-groups", "dev", "development", "doc", "docs", "lint", "test", "testing", "tests", "typing"}
# Prints the requirements of a Poetry project without a lock file. Its build backend would also need the README.
POETRY_REQUIREMENTS = """
from pathlib import Path
from poetry.core.factory import Factory

package = Factory().create_poetry(Path.cwd()).package
words = sys.argv[1:]
values = lambda option: {value for name, value in zip(words, words[1:]) if name == option}
for group in {"main", *values("--with")}:
    for it in package.dependency_group(group).dependencies if package.has_dependency_group(group) else []:
        if not it.is_optional() or "--all-extras" in words or values("--extras") & set(it.in_extras):
            print(it.to_pep_508(with_extras=False))
"""


def wanted(project: Path) -> list[str]:
    file = project / FILE
    return file.read_text("utf-8").splitlines() if file.exists() else []


def is_plain_poetry(project: Path, manifest: str) -> bool:
    """Whether a Dockerfile has Poetry install a manifest that only Poetry can read."""
    if manifest != "pyproject.toml" or not (project / FILE).exists():
        return False
    return "poetry" in read_toml(project / manifest).get("tool", {})


def options(project: Path, manifest: str, lines: list[str]) -> list[str]:
    """For the tool that reads `manifest`. Without `lines`, they select the main dependencies."""
    groups, extras = ([it.split()[1] for it in lines if it.startswith(f"{kind} ")] for kind in ("group", "extra"))
    every, has_default = [f"--{it}" for it in lines if it == "all-extras"], "default-groups" in lines
    pyproject = read_toml(project / "pyproject.toml") if lines else {}
    if manifest == "poetry.lock" or is_plain_poetry(project, manifest):
        groups += [name for name, is_optional in poetry_groups(pyproject) if "all-groups" in lines or (has_default and not is_optional)]
        return [*every, *each("--with", groups), *each("--extras", extras)]
    declared = list(pyproject.get("dependency-groups", {}))
    groups += declared if "all-groups" in lines else []
    if manifest == "uv.lock":
        return [*every, *([] if has_default else ["--no-dev"]), *each("--group", groups), *each("--extra", extras)]
    if manifest == "pdm.lock":
        return [*([] if has_default else ["--prod"]), *each("--group", groups + extras)]
    if manifest == "Pipfile.lock":
        return ["--dev"] if has_default else []
    groups += ["dev"] if has_default and "dev" in declared else []
    return [*every, *each("--group", groups), *each("--extra", extras)] if manifest == "pyproject.toml" else []


def poetry_groups(pyproject: Table) -> list[tuple[str, bool]]:
    """Each has whether it is optional."""
    poetry = pyproject.get("tool", {}).get("poetry", {})
    names = [*poetry.get("group", {}), *pyproject.get("dependency-groups", {}), *(["dev"] if "dev-dependencies" in poetry else [])]
    return [(name, poetry.get("group", {}).get(name, {}).get("optional", False)) for name in names]


def each(option: str, values: list[str]) -> list[str]:
    return [word for value in dict.fromkeys(values) for word in (option, value)]
