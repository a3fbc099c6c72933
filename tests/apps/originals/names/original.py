"""Compares the interpreter's list of names with the modules of this Python on Linux, and prints "ok".

    original.py [--renew] [MODULE...]

Without modules, it takes the listed ones that are not for a bus. `--renew` writes their names to the list.
"""

import importlib
import pkgutil
import sys
import textwrap
from pathlib import Path

LIST = Path(__file__).resolve().parents[4] / "builder/interpreters/python/src/skep/names.txt"
# They have no packages for Skep's version of Python, so the comparison of the buses names them.
BUSES = ("lgpio", "smbus", "spidev")


def names_of(name):
    module = importlib.import_module(name)
    children = [child.name for child in pkgutil.iter_modules(getattr(module, "__path__", []))]
    return sorted({it for it in [*dir(module), *children] if not it.startswith("_")})


header, *lines = LIST.read_text().replace("\n ", " ").splitlines()
listed = {module: names.split() for module, _, names in (line.partition(":") for line in lines)}
chosen = [word for word in sys.argv[1:] if word != "--renew"] or [it for it in listed if it not in BUSES]
found = {module: names_of(module) for module in chosen}
if "--renew" in sys.argv:
    entries = (" ".join([f"{module}:", *names]) for module, names in sorted({**listed, **found}.items()))
    LIST.write_text("\n".join([header, *(textwrap.fill(it, 160, subsequent_indent="    ") for it in entries), ""]))
elif differences := {it: sorted({*names} ^ {*listed[it]}) for it, names in found.items() if names != listed[it]}:
    sys.exit(f"these names differ from the list: {differences}")
print("ok")
