"""Applies each edit of adaptations.py to the real package, and prints "ok".

With the argument `ends`, it takes the oldest and the newest release of each edit's range instead of a fixed one.
"""

import scripts

import ast
import io
import re
import shutil
import sys
import zipfile

import adaptations
import indexes
import network
import sources
from cache import Entry
from packaging.requirements import Requirement
from packaging.version import Version

# Each is in the ranges of all its package's edits.
PINNED = {"django": "3.0.14", "eventlet": "0.41.4", "greenlet": "3.5.6", "psycopg": "3.3.11", "pymongo": "4.20.3"}
PINNED |= {"gunicorn": "27.0.1", "sqlalchemy": "2.0.29", "sympy": "1.14.0", "urllib3": "2.8.1", "watchfiles": "1.3.0"}
PINNED |= {"celery": "5.2.7", "gpiozero": "2.0.1", "ifaddr": "0.2.0", "passlib": "1.7.4", "rpi-lgpio": "0.6", "smbus2": "0.6.1"}
PINNED |= {"httpcore": "0.17.3", "mysql-connector-python": "9.1.0"}


def wheels_of(name):
    files = [file for file in sources.files_of(name, indexes.public()) if file.name().endswith(".whl")]
    versions = {Version(file.name().split("-")[1]): file for file in files}
    return {version: file for version, file in versions.items() if not version.is_prerelease}


def unpacked(name, version, path):
    """A new directory with that file and the metadata of a release."""

    def keep(out):
        (out / "wheel.zip").write_bytes(network.fetch(wheels_of(name)[version].url))

    wheel = zipfile.ZipFile(io.BytesIO((Entry(f"wheel-{name}-{version}", [], keep).get() / "wheel.zip").read_bytes()))
    shutil.rmtree(deps := scripts.ROOT / "deps", ignore_errors=True)
    wheel.extractall(deps, [it for it in wheel.namelist() if it == path or it.endswith(".dist-info/METADATA")])
    return deps


for edit in adaptations.EDITS:
    package = Requirement(edit.needed_by)
    versions = [Version(PINNED[package.name])]
    assert versions[0] in package.specifier, f"{edit.needed_by} does not include the pinned {versions[0]}"
    if sys.argv[1:] == ["ends"]:
        released = sorted(package.specifier.filter(wheels_of(package.name)))
        versions = [released[0], released[-1]]
    for version in versions:
        print(package.name, version, edit.path, file=sys.stderr)
        deps = unpacked(package.name, version, edit.path)
        before = (deps / edit.path).read_text("utf-8")
        assert (warnings := adaptations.apply_edit(edit, deps)) == [*filter(None, [edit.warning])], warnings
        after = ast.dump(ast.parse((deps / edit.path).read_text("utf-8")))
        assert after != ast.dump(ast.parse(before)), f"the edit of {edit.path} changes no code"
        # A later release may move the code.
        (deps / edit.path).unlink()
        [warning] = adaptations.apply_edit(edit, deps)
        assert re.match(rf"{package.name} {version}\S* .*{edit.path}", warning), warning

# A version that does not need an edit gets no warning.
assert adaptations.apply_edit(edit._replace(needed_by=f"{package.name}<1"), deps) == []
print("ok")
