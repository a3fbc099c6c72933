"""Runs on the user's machine, with Python 3.9 or later, in a directory with the interpreter's sources.

    build.py interpreter                          writes interpreter.wasm
    build.py dependencies TOOLS PROJECT MANIFEST  writes out/deps, out/warnings.txt and, for pydantic 2,
                                                  out/interpreter.wasm; MANIFEST may be empty
"""

from __future__ import annotations

import contextlib
import os
import re
import shutil
import subprocess
import sys
from pathlib import Path

from stack import limit_stack

COMPONENTIZE = "componentize-py==0.25.1"
PYTHON_VERSION = "3.14"  # The one in componentize-py.
WIT = "spin-sdk==5.0.0"
ZIG = "ziglang==0.14.1"  # SHA-256 is many times slower with 0.15.2.
UV = "uv==0.13.15"
PACKAGING = "packaging==25.0"
LINK = ["-shared", "--experimental-pic", "--unresolved-symbols=import-dynamic", "--strip-debug"]
EXTENSION = ".cpython-314-wasm32-wasi.so"
RUST_TARGET = "wasm32-wasip2"
PYO3_CONFIG = "implementation=CPython\nshared=true\npointer_width=32\nsuppress_build_script_link_lines=true\n"
# For each lock file, the arguments of `uv tool run` that print it as a requirements file.
EXPORTS = {
    "poetry.lock": ["--from", "poetry>=2,<3", "--with", "poetry-plugin-export", "poetry", "export"],
    "pdm.lock": ["--from", "pdm[locked]>=2.20,<3", "pdm", "export", "--prod"],
    "Pipfile.lock": ["--from", "pipenv>=2024", "pipenv", "requirements", "--hash"],
}
# These have a fallback in Python, or belong to a server that Skep replaces.
NATIVE_IS_OPTIONAL = set(
    """charset_normalizer frozenlist greenlet httptools markupsafe msgpack multidict propcache protobuf pydantic pyyaml
    simplejson sqlalchemy tomli uvloop watchfiles websockets wrapt yarl""".split()
)


def build_interpreter() -> None:
    tools = Path("tools").resolve()
    progress(f"Downloading {COMPONENTIZE}, {WIT} and {ZIG}")
    install(tools, COMPONENTIZE, WIT, ZIG)
    progress("Compiling the password hashes")
    zig, caches = tools / "ziglang/zig", ["--cache-dir", "tools/cache", "--global-cache-dir", "tools/cache"]
    run(zig, "build-obj", "hashes.zig", "-target", "wasm32-freestanding", "-fPIC", "-OReleaseFast", "-fstrip", *caches)
    libraries = {path.stem.removeprefix("lib"): path for path in Path("target", RUST_TARGET, "release").glob("*.a")}
    for module, code in {"_skep_hashes": Path("hashes.o"), **libraries}.items():
        run(zig, "wasm-ld", *LINK, f"--export=PyInit_{module}", code, "-o", f"src/{module}{EXTENSION}")
    progress(f"Building Python {PYTHON_VERSION} with its standard library")
    shutil.copytree(tools / "spin_sdk/wit/deps", "wit/deps", dirs_exist_ok=True)
    shutil.copy("world.wit", "wit")
    options = ["-d", "wit", "-w", "interpreter", "--full-names", "--world-module", "skep_wit"]
    for name in ("wasi:http/handler@0.3.0=handler", "wasi:cli/run@0.3.0=run"):
        options += ["--export-interface-name", name]
    componentize(tools, *options, "componentize", "-p", "src", "-o", "interpreter.wasm", "skep_component")
    Path("interpreter.wasm").write_bytes(limit_stack(Path("interpreter.wasm").read_bytes()))
    shutil.rmtree(tools)


def build_dependencies(tools: Path, project: Path, manifest: str) -> None:
    deps = Path("out/deps").resolve()
    if not tools.exists():
        install(Path("tools"), COMPONENTIZE, UV, PACKAGING)
        os.sync()
        os.rename("tools", tools)
    sys.path.insert(0, str(tools))
    resolve(tools / "bin/uv", project, manifest, deps)
    native = remove_native_code(deps)
    if version := native.pop("pydantic-core", None):
        interpreter = tools.with_name(f"pydantic-core-{version}.wasm")
        if not interpreter.exists():
            build_pydantic_core(version)
            build_interpreter()
            os.sync()
            os.rename("interpreter.wasm", interpreter)
        os.link(interpreter, "out/interpreter.wasm")
    warning = "{} {} has native code, which cannot run on Skep; if the app needs it, use a package in pure Python"
    warnings = [warning.format(*package) for package in native.items()] + ignored_settings(project, manifest)
    Path("out/warnings.txt").write_text("\n".join(warnings))
    shutil.rmtree(deps / "bin", ignore_errors=True)
    if (deps / "django").is_dir():
        shutil.copytree("src/skep/django", deps / "skep/django")
    if any(path.relative_to(deps).parts[0] != "tzdata" for path in deps.rglob("*.py")):
        progress("Compiling the dependencies to bytecode")
        Path("empty.wit").write_text("package skep:bytecode; world empty {}")
        paths = ["-p", "bytecode", "-p", "out"]
        componentize(tools, "-d", "empty.wit", "componentize", *paths, "-o", "unused.wasm", "skep_bytecode")


def build_pydantic_core(version: str) -> None:
    """Leaves a static library for `build_interpreter`, because a component cannot load code later."""
    libraries = shutil.which("rustc") and output("rustc", "--print", "target-libdir", "--target", RUST_TARGET)
    if not libraries or not os.path.isdir(libraries):
        sys.exit(
            f"pydantic-core {version} has native code, which needs Rust to build; install Rust and run "
            f"`rustup target add {RUST_TARGET}`, or require `pydantic<2` and `fastapi==0.115.*`"
        )
    progress(f"Compiling pydantic-core {version}, which takes several minutes, once")
    pip("download", "--no-binary", "pydantic-core", f"pydantic-core=={version}")
    source, config = f"pydantic_core-{version}", Path("pyo3.txt").resolve()
    run("tar", "-xzf", f"{source}.tar.gz")
    config.write_text(f"version={PYTHON_VERSION}\n{PYO3_CONFIG}")
    run(
        *["cargo", "rustc", "--locked", "--lib", "--release", "--crate-type", "staticlib", "--target", RUST_TARGET],
        *["--manifest-path", f"{source}/Cargo.toml", "--target-dir", "target"],
        CARGO_PROFILE_RELEASE_CODEGEN_UNITS="4",
        CARGO_PROFILE_RELEASE_LTO="off",
        CARGO_PROFILE_RELEASE_OPT_LEVEL="s",
        PYO3_CONFIG_FILE=str(config),
        RUSTFLAGS="-C relocation-model=pic",
    )


def resolve(uv: Path, project: Path, manifest: str, deps: Path) -> None:
    os.environ.setdefault("UV_SYSTEM_CERTS", "1")
    index = os.environ.get("PIP_INDEX_URL") or output(sys.executable, "-m", "pip", "config", "get", "global.index-url")
    if index:
        os.environ.setdefault("UV_DEFAULT_INDEX", index)
    base: list[str | Path] = [uv, "--quiet", "--directory", project]
    installer = [*base, "pip", "install", "--python", sys.executable, "--link-mode=copy", "--target", deps]
    locked = Path("locked.txt").resolve()
    if manifest == "uv.lock":
        run(*base, "export", "--frozen", "--no-dev", "--no-emit-project", "--no-editable", "-o", locked)
        install_manifest([*installer, "-r", locked], PYTHON_VERSION)
    elif manifest in EXPORTS:
        locked.write_text(export([*base, "tool", "run", "--python", sys.executable, *EXPORTS[manifest]]), "utf-8")
        install_manifest([*installer, "--no-editable", "--no-deps", "-r", locked], locked_python(locked))
    elif manifest:
        install_manifest([*installer, "--no-editable", "-r", manifest], PYTHON_VERSION)
    # The manifest may pin it, or require hashes.
    if not (deps / "tzdata").exists():
        run(*installer, "tzdata")


def export(command: list[str | Path]) -> str:
    # Otherwise Poetry and PDM would create an environment for the project, or note one in it.
    variables = {"POETRY_VIRTUALENVS_CREATE": "false", "PDM_PYTHON": sys.executable, "PDM_CHECK_UPDATE": "false"}
    exported = subprocess.run(command, env={**os.environ, **variables}, capture_output=True, encoding="utf-8")
    if exported.returncode:
        sys.exit(exported.stderr + exported.stdout)
    return exported.stdout


def locked_python(requirements: Path) -> str:
    """The newest version of Python that the markers allow. Poetry puts the project's range into each one."""
    from packaging.markers import Marker

    markers = re.findall(r"^\w[^;\n]*;(.*?)(?:\\|--hash.*)?$", requirements.read_text("utf-8"), re.M)
    markers = [marker for marker in markers if "python_" in marker]
    if len(markers) < len(re.findall(r"^\w", requirements.read_text("utf-8"), re.M)):
        return PYTHON_VERSION
    for minor in range(int(PYTHON_VERSION.partition(".")[2]), 7, -1):
        environment = {"python_version": f"3.{minor}", "python_full_version": f"3.{minor}.99"}
        if any(Marker(marker).evaluate(environment) for marker in markers):
            return f"3.{minor}" if f"3.{minor}" == PYTHON_VERSION else f"3.{minor}.99"
    return PYTHON_VERSION


def install_manifest(command: list[str | Path], python: str) -> None:
    target = ["--python-version", python, "--python-platform", "x86_64-manylinux_2_28"]
    first = subprocess.run([*command, *target], stderr=subprocess.PIPE, text=True)
    # An older release has wheels only for older versions of Python. Its Python files are the same.
    if first.returncode and subprocess.run(command, stderr=subprocess.DEVNULL).returncode:
        sys.exit(first.stderr)


def ignored_settings(project: Path, manifest: str) -> list[str]:
    from packaging.specifiers import InvalidSpecifier, SpecifierSet

    warnings = []
    has_markers = manifest and b"python_" in (project / manifest).read_bytes()
    if has_markers and len(list(Path("out/deps").glob("*.dist-info"))) == 1:
        warnings.append(f"{manifest} has no package for Python {PYTHON_VERSION}; check its `python_version` markers")
    metadata = project / "pyproject.toml"
    text = metadata.read_text("utf-8", "replace") if metadata.exists() else ""
    for wanted in re.findall(r"""^requires-python\s*=\s*["'](.*?)["']""", text, re.M):
        with contextlib.suppress(InvalidSpecifier):
            if PYTHON_VERSION not in SpecifierSet(wanted):
                warnings.append(f"requires-python is `{wanted}`, but the app runs on Python {PYTHON_VERSION}")
    return warnings


def remove_native_code(deps: Path) -> dict[str, str]:
    """Returns the versions of the packages that are not known to work without it."""
    packages = {}
    for record in sorted(deps.glob("*.dist-info/RECORD")):
        files = [deps / line.rsplit(",", 2)[0] for line in record.read_text("utf-8").splitlines()]
        native = [file for file in files if {".so", ".dylib", ".pyd"} & set(file.suffixes) and file.suffix != ".py"]
        for file in native:
            if deps in file.resolve().parents:
                file.unlink(missing_ok=True)
        name, _, version = record.parent.stem.partition("-")
        if native and name.lower() not in NATIVE_IS_OPTIONAL:
            packages[name.replace("_", "-")] = version
    return packages


def install(target: Path, *packages: str) -> None:
    pip("install", "--no-compile", "--target", str(target), *packages)


def pip(*arguments: str) -> None:
    python = sys.executable
    if not output(python, "-m", "pip", "--version"):
        run(python, "-m", "venv", "venv")
        python = "venv/bin/python"
    options = ["--quiet", "--disable-pip-version-check", "--no-deps", "--ignore-requires-python"]
    run(python, "-m", "pip", *arguments, *options, PIP_ROOT_USER_ACTION="ignore")


def componentize(tools: Path, *arguments: str) -> None:
    # An empty environment keeps the machine's own packages out of the component.
    os.makedirs("empty/lib/site-packages", exist_ok=True)
    script = "import componentize_py; componentize_py.script()"
    run(sys.executable, "-c", script, "--quiet", *arguments, PYTHONPATH=str(tools), VIRTUAL_ENV="empty")


def run(*command: str | Path, **variables: str) -> None:
    if status := subprocess.run(command, env={**os.environ, **variables}).returncode:
        sys.exit(status)


def output(*command: str) -> str:
    return subprocess.run(command, capture_output=True, text=True).stdout.strip()


def progress(text: str) -> None:
    print(f"  {text}", file=sys.stderr)


if __name__ == "__main__":
    if sys.argv[1] == "interpreter":
        build_interpreter()
    else:
        build_dependencies(Path(sys.argv[2]), Path(sys.argv[3]), sys.argv[4])
