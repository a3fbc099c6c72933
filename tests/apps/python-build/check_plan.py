"""Checks the plan for native packages and the replacement of their pins, and prints "ok". It compiles nothing."""

import scripts

import hashlib
import os
import pty
import select
import shutil
import tarfile
import zipfile
from pathlib import Path

import cache
import dependencies
import indexes
import network
import substitutes
import survey
from packaging.requirements import Requirement
from recipes import MSGSPEC, PSYCOPG

PROJECT = scripts.ROOT / "project"
PROJECT.mkdir()
os.environ.update(PIP_NO_INDEX="1", PIP_FIND_LINKS=str(PROJECT))
network.pip_settings.cache_clear()
indexes.of_machine.cache_clear()


def wheel(name: str, version: str, needs: str = "", suffix: str = "py") -> str:
    """Returns its line in a lock file."""
    info, path = f"{name}-{version}.dist-info", PROJECT / f"{name}-{version}-py3-none-any.whl"
    metadata = f"Metadata-Version: 2.1\nName: {name}\nVersion: {version}\n" + (needs and f"Requires-Dist: {needs}\n")
    files = {f"{name}.{suffix}": version, f"{info}/METADATA": metadata}
    files[f"{info}/WHEEL"] = "Wheel-Version: 1.0\nRoot-Is-Purelib: true\nTag: py3-none-any\n"
    files[f"{info}/RECORD"] = "".join(f"{file},,\n" for file in [*files, f"{info}/RECORD"])
    with zipfile.ZipFile(path, "w") as archive:
        for file, text in files.items():
            archive.writestr(file, text)
    return f"{name}=={version} --hash=sha256:{hashlib.sha256(path.read_bytes()).hexdigest()}"


def plan(setting: str) -> str:
    os.environ[substitutes.SETTING] = setting
    shutil.rmtree("out", ignore_errors=True)
    survey.write_plan(PROJECT, "requirements.txt")
    return Path("out/plan.txt").read_text()


def install(manifest: str = "requirements.txt", *lines: str) -> str:
    shutil.rmtree("out")
    return "\n".join(dependencies.resolve_groups(PROJECT, manifest, Path("out/deps").resolve(), list(lines))[1])


def expect(text: str, *parts: str) -> None:
    assert all(part in text for part in parts), text


pins = [wheel("msgspec", "0.20.99"), wheel("psycopg", "3.0"), wheel("helper", "1"), wheel("fast", "1", "msgspec<0.21", "so")]
(PROJECT / "requirements.txt").write_text("\n".join(pins))
for release in [("msgspec", MSGSPEC.shipped), ("psycopg", PSYCOPG.shipped, "helper>=2"), ("helper", "2"), ("fast", "2")]:
    wheel(*release)
(shipped := cache.SHARE / MSGSPEC.entry(MSGSPEC.shipped).name).mkdir(parents=True)
(shipped / "source.sha256").write_text(MSGSPEC.sha256)

text = plan("pinned")
expect(text, "compile\tmsgspec 0.20.99: ", "with Zig", "cannot run\tpsycopg-c 3.0 ", "cannot run\tfast 1 ")
assert not install() and Path("out/deps/psycopg.py").read_text() == "3.0"

# Nothing outside the project's hashes is installed unasked, not even from another manifest.
expect(plan(""), "replaced\tpsycopg==3.0", "stops\t")
try:
    raise AssertionError(install())
except SystemExit as refusal:
    expect(str(refusal), "cannot build psycopg-c 3.0", "require `psycopg", "=release", "=pinned")
    assert dependencies.NO_FALLBACK.search(str(refusal)) and Path("out/deps/psycopg.py").read_text() == "3.0"
assert "stops" not in plan("release")
expect(install(), f"psycopg {PSYCOPG.shipped} replaces 3.0")

# Without hashes or a setting, only the pin that cannot run is replaced.
(PROJECT / "requirements.txt").write_text("\n".join(pin.split()[0] for pin in pins))
expect(plan(""), "compile\tmsgspec 0.20.99: ", "replaced\tpsycopg==3.0", "alternative\t")
expect(text := install(), f"requirements.txt:2: psycopg {PSYCOPG.shipped} replaces 3.0, whose", "=pinned", ":3: helper 2 replaces 1")
assert "msgspec" not in text and Path("out/deps/psycopg.py").read_text() == PSYCOPG.shipped
for wanted, is_allowed in {"a>=2.8,<2.9": False, "a~=2.9.1": True, "a==2.9.*": True, "a==2.9.2": False, "a<3": True, "a": True}.items():
    assert survey.allows_any(Requirement(wanted), ">=2.9.3,<2.10") == is_allowed, wanted

expect(plan("release"), f"native\tmsgspec {MSGSPEC.shipped}, from the release", "replaced\tpsycopg==3.0")
expect(install(), f"msgspec {MSGSPEC.shipped} replaces 0.20.99", "helper 2 replaces 1", "fast 1 requires `msgspec<0.21`")
assert Path("out/deps/psycopg.py").read_text() == PSYCOPG.shipped

# The pin stays if the index lacks what its replacement needs.
(PROJECT / "helper-2-py3-none-any.whl").unlink()
plan("")
assert not install() and Path("out/deps/psycopg.py").read_text() == "3.0"

# A plan runs no build script, of the project or of a dependency.
(source := PROJECT / "local").mkdir()
(source / "pyproject.toml").write_text("[build-system]\nrequires = []\nbuild-backend = 'backend'\nbackend-path = ['.']")
(source / "backend.py").write_text(f"open({str(PROJECT / 'ran')!r}, 'w')")
with tarfile.open(PROJECT / "plain-1.tar.gz", "w:gz") as packed:
    packed.add(source, "plain-1")
(PROJECT / "requirements.txt").write_text("./local\nplain\nfast==1")
expect(plan(""), "not judged\t./local: ", "not judged\tplain: ", "compile\tmsgspec 0.20.99")
assert not (PROJECT / "ran").exists()

# Only the groups for development are left out without stopping the build.
lists = "[project.optional-dependencies]\nlogin = ['helper']\ngone = ['absent']\n[dependency-groups]\ndev = ['absent']"
(PROJECT / "pyproject.toml").write_text(f"[project]\nname = 'shop'\nversion = '1'\ndependencies = []\n{lists}")
assert install("pyproject.toml", "extra login", "default-groups") == "pyproject.toml could be installed only without these: default-groups"
assert Path("out/deps/helper.py").exists()
expect(install("pyproject.toml", "extra gone", "default-groups"), "no-extras\tpyproject.toml could be installed only without these: extra gone")

# Only a line that follows the question answers it.
for early, answer, is_accepted in ((b"\n", b"y\n", True), (b"y\n", b"\n", False)):
    child, terminal = pty.fork()
    if not child:
        select.select([0], [], [])
        os._exit(10 + substitutes.confirms("Replace?"))
    os.write(terminal, early)
    while os.read(terminal, 1) != b"]":
        pass
    os.write(terminal, answer)
    assert os.waitstatus_to_exitcode(os.waitpid(child, 0)[1]) == 10 + is_accepted, early
print("ok")
