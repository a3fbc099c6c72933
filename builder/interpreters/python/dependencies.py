"""Resolves and installs a project's dependencies."""

from __future__ import annotations

import contextlib
import os
import re
import shutil
import subprocess
import sys
import sysconfig
import venv
from pathlib import Path

import adaptations
import buses
import bytecode
import groups
import indexes
import native
import network
import older
import sources
import substitutes
import uv_settings
import wheels
from cache import download
from indexes import Indexes
from interpreter import TOOLS
from tools import EXPORTERS, PYTHON_VERSION, danger, progress, run
from wheels import NO_FALLBACK

# For each lock file, the module and arguments that print it as a requirements file.
EXPORTS = {
    "poetry.lock": ["poetry", "export", "--with-credentials"],
    "pdm.lock": ["pdm", "export"],
    "Pipfile.lock": ["pipenv", "requirements", "--hash"],
}
TZDATA = "tzdata==2026.6"
# PDM's text for a dependency from git or a directory.
NO_HASH = "Hash is not available"


def build_dependencies(project: Path, manifest: str, fallback: str, imports: list[str]) -> None:
    """`imports` are the removed modules that the project's own code needs."""
    deps = Path("out/deps").resolve()
    try:
        install_either(project, manifest, fallback, deps, imports)
    except substitutes.Accepted:
        Path("accepted").touch()
        return
    shutil.rmtree(deps / "bin", ignore_errors=True)
    if (deps / "django").is_dir():
        shutil.copytree("src/skep/django", deps / "skep/django")
    bytecode.compile_all(deps)


def install_either(project: Path, manifest: str, fallback: str, deps: Path, imports: list[str]) -> None:
    sys.path.insert(0, str(TOOLS.get()))
    try:
        warnings = install(project, manifest, deps, imports)
    except SystemExit as failure:
        if not fallback or NO_FALLBACK.search(str(failure)) or indexes.has_declared_source(project):
            raise
        progress(f"{failure}\n  Installing the Python dependencies in {fallback} instead")
        shutil.rmtree("out", ignore_errors=True)
        warning = danger("unlocked", f"the versions in {manifest} could not be installed, so those of {fallback} are used")
        warnings = [warning, *install(project, fallback, deps, imports)]
    Path("out/warnings.txt").write_text("\n".join(warnings))


def install(project: Path, manifest: str, deps: Path, imports: list[str]) -> list[str]:
    """Returns the warnings."""
    omitted, warnings = resolve_groups(project, manifest, deps, groups.wanted(project)) if manifest else (wheels.Omitted(), [])
    substitutes.offer(deps, omitted)
    adaptations.add_stand_ins(deps)
    add_metadata(deps, omitted)
    warnings += add_buses(deps, omitted) + add_mysqldb(deps, omitted) + supplement(deps, imports) + native.install(deps, omitted)
    return warnings + adaptations.apply(deps) + ignored_settings(project, manifest)


def text_of(file: Path) -> str:
    return file.read_text("utf-8", "replace") if file.exists() else ""


def resolve_groups(project: Path, manifest: str, deps: Path, lines: list[str]) -> tuple[wheels.Omitted, list[str]]:
    """An app works without a Dockerfile's groups for development, whose tools often need Linux. They are left out first."""
    tools = [it for it in lines if it.rpartition(" ")[2] in groups.DEVELOPMENT]
    main, whole = (groups.options(project, manifest, it) for it in ([], lines))
    try:
        return resolve(project, manifest, deps, whole)
    except SystemExit as failure:
        if whole == main or NO_FALLBACK.search(str(failure)):
            raise
        progress(f"{failure}\n  Installing fewer groups and extras instead")
        shutil.rmtree(deps, ignore_errors=True)
    omitted, warnings = resolve_groups(project, manifest, deps, [it for it in lines if tools and it not in tools])
    text = f"{manifest} could be installed only without these: {', '.join(tools or lines)}"
    return omitted, [text if tools else danger("no-extras", text), *warnings]


def resolve(project: Path, manifest: str, deps: Path, options: list[str]) -> tuple[wheels.Omitted, list[str]]:
    """Also returns the warnings. `options` select groups and extras."""
    base: list[str | Path] = [TOOLS.get() / "bin/uv", "--quiet", "--directory", project]
    installer = [*base, "pip", "install", "--python", sys.executable, "--link-mode=copy", "--target", deps, "--no-editable"]
    locked, warnings = Path("drafts/locked.txt").resolve(), []
    if manifest == "uv.lock":
        run(*base, "export", "--frozen", *options, "--no-emit-project", "--no-editable", "-o", locked)
    elif manifest in EXPORTS:
        try:
            exported = export(project, [*EXPORTS[manifest], *options])
        except SystemExit as failure:
            if manifest != "pdm.lock" or NO_HASH not in str(failure):
                raise
            exported = export(project, [*EXPORTS[manifest], *options, "--no-hashes"])
            warnings.append(f"the hashes in {manifest} are not checked, because a dependency from git or a directory has none")
        locked.write_text(for_node(exported), "utf-8")
    is_locked = manifest.endswith(".lock")
    requirements: list[str | Path] = [locked] if is_locked else [manifest, *options]
    if groups.is_plain_poetry(project, manifest):
        locked.write_text(export(project, ["poetry", *options], groups.POETRY_REQUIREMENTS), "utf-8")
        requirements = [locked]
    own = indexes.of_project(project, manifest, locked if is_locked else None)
    own.bound = {requirement: url for requirement, url in own.bound.items() if older.applies(requirement)}
    announce(own)
    while True:
        uv_settings.configure(own, wheels.WITHOUT_DEPENDENCIES)
        # pylock.toml has the address of each file.
        files = ["-r", *requirements, *([] if manifest == "pylock.toml" else uv_settings.bindings(own))]
        # A lock for an older Python lacks what replaces a removed module. One with overrides does not resolve.
        commands = [[*installer, *files], *([[*installer, "--no-deps", *files]] if manifest in EXPORTS else [])]
        declared = [] if is_locked or manifest == "pylock.toml" else older.with_declared_versions(commands[0])
        omitted = install_manifest(*declared, *commands)
        # uv binds only names to an index, and those of indirect dependencies are known only now.
        if not own.excluded or not indexes.bind_excluded(own, [*wheels.installed(deps), *omitted.versions]):
            break
        shutil.rmtree(deps)
    return omitted, warnings + choose_sources(own, deps, omitted) + substitutes.apply(installer, deps, omitted, project / manifest)


def announce(own: Indexes) -> None:
    if order := indexes.search_order(own) if own.main or own.extra else []:
        shown = dict.fromkeys(network.without_credentials(it["url"]) for it in order)
        progress(f"Taking packages from {', then '.join(shown)}")


def choose_sources(own: Indexes, deps: Path, omitted: wheels.Omitted) -> list[str]:
    """Of the packages whose native code is built. Returns the warnings."""
    warnings = []
    for recipe, version in native.needed(deps, omitted):
        if recipe.builds(version):
            names = [recipe.source, *(name for name in recipe.aliases if name in omitted.versions)]
            warnings.append(sources.choose_own(own, names, version))
    return [danger("public-source", it) for it in warnings if it]


def add_metadata(deps: Path, omitted: wheels.Omitted) -> None:
    """Of the packages that stand-ins replace."""
    for name, spelling in wheels.REPLACED.items():
        if name in omitted.versions:
            version = omitted.versions[name] or "0"
            (directory := deps / f"{spelling}-{version}.dist-info").mkdir()
            (directory / "METADATA").write_text(f"Metadata-Version: 2.1\nName: {spelling}\nVersion: {version}\n")


def add_mysqldb(deps: Path, omitted: wheels.Omitted) -> list[str]:
    """Returns the warning."""
    if "mysqlclient" not in omitted.versions:
        return []
    # The project may choose its own version.
    if "pymysql" not in wheels.installed(deps):
        add(adaptations.PYMYSQL, deps)
    shutil.copy("src/skep/stand_ins/mysqlclient.py", deps / "MySQLdb.py")
    return [adaptations.MYSQLCLIENT]


def add_buses(deps: Path, omitted: wheels.Omitted) -> list[str]:
    """Returns the warnings."""
    buses.install(deps, omitted)
    if "rpi-gpio" not in omitted.versions or "rpi-lgpio" in wheels.installed(deps):
        return buses.obstacles(deps)
    add(buses.RPI_LGPIO, deps)
    replaced = "RPi.GPIO is replaced with rpi-lgpio, whose `bouncetime` reports an edge only once the level has lasted that long"
    return [replaced, *buses.obstacles(deps)]


def supplement(deps: Path, imports: list[str]) -> list[str]:
    """Adds what the packages need only on this interpreter. Returns the warnings."""
    # The project may choose its own version.
    if not (deps / "tzdata").exists():
        add(TZDATA, deps)
    for module, package in adaptations.removed_modules(deps, imports).items():
        importer = "the project" if module in imports else "a dependency"
        progress(f"Adding {package.split()[0]}, because {importer} imports `{module}`, which Python no longer has")
        # The app may never reach that import.
        if not try_to_add(package, deps):
            progress(f"{package.split()[0]} could not be added, so importing `{module}` will fail")
    for old in adaptations.versions_before(adaptations.TYPING_MIN, "typing_extensions", deps):
        advice = "it is replaced with" if try_to_add(adaptations.TYPING, deps) else "require"
        return [f"typing-extensions {old} does not work on Python {PYTHON_VERSION}; {advice} `{adaptations.TYPING}`"]
    return []


def add(requirement: str, deps: Path) -> None:
    """Like a tool, it comes from the machine's index, because the project's may lack it."""
    files = download(name := indexes.name_of(requirement), requirement).get()
    for replaced in deps.glob(f"{name.replace('-', '_')}-*.dist-info"):
        shutil.rmtree(replaced)
        shutil.rmtree(deps / name, ignore_errors=True)
    shutil.copytree(files, deps, dirs_exist_ok=True)


def try_to_add(requirement: str, deps: Path) -> bool:
    with contextlib.suppress(SystemExit):
        add(requirement, deps)
        return True
    return False


def export(project: Path, arguments: list[str], code: str = "") -> str:
    """`code` runs with the tool's packages, in place of the tool."""
    name, python = arguments[0], Path("drafts/exporter/bin/python").absolute()
    exporter = download(name, EXPORTERS[name], python=sysconfig.get_config_var("EXT_SUFFIX")).get()
    # An empty environment keeps the machine's own packages and plugins out.
    venv.create(python.parents[1], symlinks=True)
    # Otherwise Poetry and PDM would create an environment for the project, or note one in it.
    variables = {"POETRY_VIRTUALENVS_CREATE": "false", "PDM_PYTHON": sys.executable, "PDM_CHECK_UPDATE": "false"}
    # With `-m`, a module of the project could take the place of the exporter's.
    start = f"import runpy, sys; sys.path[0] = {str(exporter)!r}\n"
    start += code or f"runpy.run_module({name!r}, {{}}, '__main__', True)"
    command = [str(python), "-c", start, *arguments[1:]]
    exported = subprocess.run(command, cwd=project, env={**os.environ, **variables}, capture_output=True, encoding="utf-8")
    if exported.returncode:
        sys.exit(exported.stderr + exported.stdout)
    return exported.stdout


def for_node(requirements: str) -> str:
    """Poetry puts the project's range of Python into each marker. If that ends before the node's version, or begins
    after the first release of that, for which uv evaluates markers, this takes the packages of the newest version in it."""
    from packaging.markers import Marker

    entry = re.compile(r"^((?:-e )?\w[^;\n]*);(.*?)((?:--hash.*)?)$", re.M)
    requirements = requirements.replace("\\\n", "")
    markers = [Marker(marker) for _, marker, _ in entry.findall(requirements) if "python_" in marker]
    if len(markers) < len(re.findall(r"^(?:-e )?\w", requirements, re.M)):
        return requirements
    newest = int(PYTHON_VERSION.partition(".")[2])
    named = [(int(minor), int(patch)) for minor, patch in re.findall(r'"3\.(\d+)\.(\d+)"', requirements)]
    latest = [(minor, 99) for minor in range(older.OLDEST_MINOR, newest + 1)]
    for minor, patch in sorted({*named, *latest}, reverse=True):
        environment = {**older.LINUX, "python_version": f"3.{minor}", "python_full_version": f"3.{minor}.{patch}"}
        if minor <= newest and any(marker.evaluate(environment) for marker in markers):
            first = {**environment, "python_full_version": f"{PYTHON_VERSION}.0"}
            if (minor, patch) == latest[-1] and all(it.evaluate(first) == it.evaluate(environment) for it in markers):
                break
            return entry.sub(lambda it: f"{it[1]} {it[3]}" if Marker(it[2]).evaluate(environment) else "", requirements)
    return requirements


def install_manifest(*commands: list[str | Path]) -> wheels.Omitted:
    """Runs the first command that succeeds."""
    failures = []
    for command in commands:
        try:
            return wheels.install([*command, "--python-version", PYTHON_VERSION, *older.PLATFORM], older.install_each)
        except wheels.Failure as failure:
            failures.append(str(failure))
    sys.exit(failures[-1])


def ignored_settings(project: Path, manifest: str) -> list[str]:
    from packaging.specifiers import InvalidSpecifier, SpecifierSet

    warnings = []
    has_markers = manifest and b"python_" in (project / manifest).read_bytes()
    if has_markers and len(list(Path("out/deps").glob("*.dist-info"))) == 1:
        warnings.append(f"{manifest} has no package for Python {PYTHON_VERSION}; check its `python_version` markers")
    text = text_of(project / "pyproject.toml")
    for wanted in re.findall(r"""^requires-python\s*=\s*["'](.*?)["']""", text, re.M):
        with contextlib.suppress(InvalidSpecifier):
            if PYTHON_VERSION not in SpecifierSet(wanted):
                warnings.append(f"requires-python is `{wanted}`, but the app runs on Python {PYTHON_VERSION}")
    return warnings
