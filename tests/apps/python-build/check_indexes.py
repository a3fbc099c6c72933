"""Checks from which index the build's scripts take each package, and prints "ok". It needs no compiler and no node."""

import scripts

import functools
import os
import re
import subprocess
import sys

import cases
import dependencies
import downloads
import indexes
import network
import recipes
import sources

ADDRESSES = cases.serve(scripts.ROOT)
USUAL, read_settings = dict(os.environ), network.pip_settings.__wrapped__
# pip takes half a second to start.
settings_for = functools.cache(lambda key: read_settings())


def install(case):
    """Returns the origins and the warnings, or the failure."""
    directory, manifest = scripts.ROOT / case.name.replace(" ", "-"), next(iter(case.files))
    os.environ.clear()
    os.environ.update(USUAL)
    project, plain, variables = cases.lay_out(case, directory, ADDRESSES)
    if manifest == "uv.lock":
        subprocess.run([scripts.TOOLS / "bin/uv", "lock", "-q", "-p", sys.executable], cwd=project, env=plain, check=True)
    os.environ.clear()
    os.environ.update(variables)
    key = str([it for it in (*case.variables.items(), *case.files.items()) if "pip" in it[0].lower()])
    network.pip_settings = lambda: settings_for(key)
    indexes.of_machine.cache_clear()
    sources.OWN.clear()
    try:
        _, warnings = dependencies.resolve_groups(project, manifest, directory / "deps", [])
    except SystemExit as failure:
        return "" if re.search("No solution found|Multiple `--index-url`|run `pdm lock`", str(failure)) else "an error", [str(failure)]
    return cases.origins(directory / "deps"), warnings


# Arguments name the cases to run.
chosen = [case for case in cases.CASES + cases.UV_LOCKS if case.name in sys.argv[1:] or not sys.argv[1:]]
assert {case.name for case in chosen} >= set(sys.argv[1:]), "a case is unknown"
faults = [(case.name, found) for case in chosen if (found := install(case))[0] != case.expected]
assert not faults, "\n".join(map(str, faults))

# A native package is built from the source in the project's index, and no other project gets the result.
entries = set()
for text, expected in [("", "mirror"), ("-i SECRET", "own"), ("--extra-index-url OWN", "own"), ("--no-index\n-f OWN/regex/", "own")]:
    assert install(cases.Case(f"source {len(text)}", "", cases.requirements(f"{text}\nregex==2026.1.1")))[1] == []
    assert downloads.unpack(downloads.sdist("regex", "2026.1.1", None)).name == expected, text
    entries.add((expected, recipes.REGEX.entry("2026.1.1").name))
assert len(entries) == len({name for _, name in entries}) == 2, entries
[warning] = install(cases.Case("no source", "", cases.requirements("-i SECRET\nmsgspec==0.22.0")))[1]
assert "msgspec 0.22.0 is built from its public source" in warning and "word" not in warning, warning

# A package gets the version that the project's own Python would choose.
for minor, expected in [("", "modern-2"), ("9", "modern-1"), ("10", "modern-2")]:
    variables = {"PIP_INDEX_URL": "MIRROR", "SKEP_DECLARED_PYTHON": minor}
    assert install(cases.Case(f"python{minor}", "", cases.requirements("modern"), variables))[0] == "modern:mirror"
    assert (scripts.ROOT / f"python{minor}/deps/{expected}.dist-info").is_dir(), minor

# PyPI comes last, also where it is an extra index.
os.environ.update(PIP_INDEX_URL=ADDRESSES["OWN"], PIP_EXTRA_INDEX_URL=indexes.PYPI)
network.pip_settings = read_settings
indexes.of_machine.cache_clear()
assert [it["url"] for it in indexes.search_order(indexes.Indexes())] == [ADDRESSES["OWN"], indexes.PYPI]

URL = 'url = "https://index.example/simple"'
for name, toml, expected in [
    ("pyproject.toml", f'[[tool.poetry.source]]\nname = "a"\n{URL}', True),
    ("pyproject.toml", f'[tool.pdm]\nsource = [\n  # Ours\n  {{name = "a", {URL}}}]', True),
    ("pyproject.toml", f'[tool.coverage.run]\nsource = ["a"]\n[[tool.uv.index]]\n{URL}', False),
    ("Pipfile", f'[[source]]\nurl = "https://pypi.org/simple"\n# {URL}', False),
    ("Pipfile", f'[[source]]\nurl = "https://pypi.org/simple"\n[[ source ]]\n{URL}', True),
]:
    (scripts.WORK / name).write_text(toml)
    assert indexes.has_declared_source(scripts.WORK) == expected, toml
print("ok")
