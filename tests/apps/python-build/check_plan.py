"""Checks the plan for native packages and the replacement of their pins, and prints "ok". It compiles nothing."""

import scripts

import hashlib
import os
import shutil
import zipfile
from pathlib import Path

import cache
import dependencies
import substitutes
from recipes import MSGSPEC, PSYCOPG

PROJECT = scripts.ROOT / "project"
PROJECT.mkdir()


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
    dependencies.plan_dependencies(PROJECT, "requirements.txt", "")
    return Path("out/plan.txt").read_text() + Path("out/warnings.txt").read_text()


def expect(text: str, *parts: str) -> None:
    assert all(part in text for part in parts), text


pins = [wheel("msgspec", "0.20.99"), wheel("psycopg", "3.0"), wheel("helper", "1"), wheel("fast", "1", "msgspec<0.21", "so")]
(PROJECT / "requirements.txt").write_text("\n".join(["--no-index", "-f .", *pins]))
for release in [("msgspec", MSGSPEC.shipped), ("psycopg", PSYCOPG.shipped, "helper>=2"), ("helper", "2"), ("fast", "2")]:
    wheel(*release)
(shipped := cache.SHARE / MSGSPEC.entry(MSGSPEC.shipped).name).mkdir(parents=True)
(shipped / "source.sha256").write_text(MSGSPEC.sha256)

text = plan("")
expect(text, "compile\tmsgspec 0.20.99: ", "with Zig", "cannot run\tpsycopg-c 3.0 ", "cannot run\tfast 1 ", "alternative\t")
assert "replaces" not in text and Path("out/deps/psycopg.py").read_text() == "3.0", text

text = plan("release")
expect(text, f"native\tmsgspec {MSGSPEC.shipped}, from the release", "helper 2 replaces 1", "fast 1 requires `msgspec<0.21`")
assert "alternative" not in text and Path("out/deps/psycopg.py").read_text() == PSYCOPG.shipped, text
print("ok")
