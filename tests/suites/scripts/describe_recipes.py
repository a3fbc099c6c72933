"""Reads the recipes of native Python packages from a copy of the repository's files.

Importing them needs a directory like that of a build, so `recipes_in` runs this file there.
"""

from __future__ import annotations

import ast
import hashlib
import json
import shutil
import subprocess
import sys
import tempfile
from dataclasses import dataclass
from pathlib import Path

REPOSITORY = Path(__file__).resolve().parents[3]
INTERPRETER = "builder/interpreters/python"
APP = "tests/apps/native/packages/app.py"


@dataclass
class Recipe:
    source: str
    # What a project requires, its other names, the versions that work and the one in a release.
    requirement: str
    aliases: list[str]
    versions: str
    shipped: str
    needs: list[str]
    note: str
    has_check: bool
    # Differs if the recipe's result or its check can.
    fingerprint: str


def recipes_in(root: Path = REPOSITORY) -> dict[str, Recipe]:
    with tempfile.TemporaryDirectory() as home:
        Path(home, "lock").touch()
        Path(home, "cache").mkdir()
        work = shutil.copytree(root / INTERPRETER, Path(home, "work"))
        command = [sys.executable, "-B", str(Path(__file__).resolve()), str(root / APP)]
        text = subprocess.run(command, cwd=work, stdout=subprocess.PIPE, check=True).stdout
    return {fields["source"]: Recipe(**fields) for fields in json.loads(text)}


def describe(app: Path) -> list[Recipe]:
    sys.path.insert(0, ".")
    import adaptations
    import recipes

    functions = [node for node in ast.parse(app.read_text("utf-8")).body if isinstance(node, ast.FunctionDef)]
    checks = {function.name: ast.dump(function) for function in functions}
    described = []
    for it in recipes.RECIPES:
        requirement, versions, shipped = it.parent or (it.source, it.versions, it.shipped)
        check = checks.get(f"check_{it.source.replace('-', '_')}")
        files = {path: file.read_bytes() for path, file in it.files.items()}
        edits = [edit for edit in adaptations.EDITS if f"'{requirement}/" in repr(edit)]
        inputs = [it.entry(it.shipped).name, it.versions, it.parent, it.aliases, it.implied_by, edits, files, check]
        described.append(
            Recipe(
                source=it.source,
                requirement=requirement,
                aliases=[] if it.parent else list(it.aliases),
                versions=versions,
                shipped=shipped,
                needs=[tool.name for tool in it.needs],
                note=getattr(it, "note", ""),
                has_check=check is not None,
                fingerprint=hashlib.sha256(repr(inputs).encode()).hexdigest(),
            )
        )
    return described


if __name__ == "__main__":
    print(json.dumps([vars(recipe) for recipe in describe(Path(sys.argv[1]))]))
