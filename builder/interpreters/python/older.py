"""Installs a resolution for the node's Python although some of its releases have no wheel for that version.

Such a release's Python files are the same in its wheel for an older version, and its native code is removed anyway.
"""

from __future__ import annotations

import contextlib
import os
import re
import sys
from pathlib import Path

import uv_settings
import wheels
from recipes import RECIPES
from tools import PYTHON_VERSION, progress

# Wheels for Linux have the most packages, and a marker for Linux usually means "on the server".
PLATFORM = ["--python-platform", "x86_64-manylinux_2_28"]
# The markers of that platform that a lock file may have.
LINUX = {"os_name": "posix", "platform_machine": "x86_64", "platform_system": "Linux", "sys_platform": "linux"}
OLDEST_MINOR = 8
# Skep sets it to the minor version of Python that the project declares, if that is an older one.
DECLARED = "SKEP_DECLARED_PYTHON"
# The old versions of these do not run on the node's Python, or have outdated data.
CURRENT = ["certifi", "greenlet", "pip", "pytz", "setuptools", "six", "typing-extensions", "tzdata", "wheel"]


def with_declared_versions(command: list[str | Path]) -> list[list[str | Path]]:
    """`uv pip install` with the versions that the project's own Python would choose, if it declares one."""
    if not (minor := os.environ.get(DECLARED)):
        return []
    start = command.index("pip")
    inputs = [word for word in command[command.index("-r") :] if word != "-r"]
    options = ["--python", sys.executable, "--python-version", f"3.{minor}", *PLATFORM, "--no-annotate", "--no-header"]
    try:
        text = wheels.uv([*command[: start + 1], "compile", *options, *inputs], **wheels.without_compilers())
    except wheels.Failure:
        progress(f"The dependencies do not resolve for Python 3.{minor}; taking the versions for {PYTHON_VERSION}")
        return []
    # Native code needs a version that its recipe builds.
    free = {*CURRENT, *wheels.OMITTED, *(recipe.parent[0] for recipe in RECIPES if recipe.parent)}
    pins = [f"{name}=={version}" for name, version in re.findall(r"^([\w-]+)==(\S+)", text, re.M) if name not in free]
    return [[*command, "--constraints", wheels.write("declared.txt", "\n".join(pins))]]


def applies(requirement: str, extra: str = "") -> bool:
    """Whether its marker holds on a node."""
    from packaging.markers import Marker

    marker = requirement.partition(";")[2]
    node = {**LINUX, "python_version": PYTHON_VERSION, "python_full_version": f"{PYTHON_VERSION}.0"}
    return not marker or Marker(marker).evaluate({**node, "extra": extra})


def install_each(command: list[str | Path], omitted: Path) -> None:
    """`command` is `uv pip install` for the node's Python. `omitted` lists the packages to leave out."""
    start, manifest = command.index("pip"), command.index("-r")
    installer = [*command[: command.index("--target") + 2], "--no-deps", "--no-editable", *PLATFORM]
    options: list[str | Path] = ["--python", sys.executable, "--excludes", omitted, "--no-annotate", "--no-header"]
    options += [word for word in command[start:manifest] if word == "--no-deps"]
    project = Path(command[command.index("--directory") + 1], "pyproject.toml")
    # Such an index counts only for the packages that name it.
    has_explicit = project.is_file() and re.search(r"\bexplicit\s*=\s*true", project.read_text("utf-8", "replace"))
    if has_explicit or uv_settings.BOUND in command:
        options.append("--emit-index-annotation")
    inputs = [word for word in command[manifest:] if word != "-r"]
    text = wheels.uv([*command[: start + 1], "compile", *options, *inputs], **wheels.without_compilers())
    lines = [line.replace("# from ", "--index-url ").strip() for line in text.splitlines()]
    hashes = wheels.allowed_hashes(command)
    for line, following in zip(lines, [*lines[1:], ""]):
        if line and not line.startswith("--"):
            allowed = [f" --hash=sha256:{value}" for value in hashes.get(re.split(r"[^\w-]", line)[0], [])]
            index = ["--index", following.split()[1]] if following.startswith("--index-url ") else []
            requirements = wheels.write("one.txt", line + "".join(allowed))
            install_one([*installer, *index, "-r", requirements])


def install_one(command: list[str | Path]) -> None:
    for minor in range(int(PYTHON_VERSION.partition(".")[2]), OLDEST_MINOR - 1, -1):
        with contextlib.suppress(wheels.Failure):
            wheels.uv([*command, "--python-version", f"3.{minor}", "--only-binary", ":all:"])
            return
    try:
        wheels.uv([*command, "--python-version", PYTHON_VERSION], **wheels.without_compilers())
    except wheels.Failure:
        # A source with native code gives a wheel for this machine.
        wheels.uv([word for word in command if word not in PLATFORM], **wheels.without_compilers())
