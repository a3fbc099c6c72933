"""Gives a stand-in only the public names that its original has on Linux.

Packages choose their code by asking for a name, such as `ctypes.windll`, and `import *` would copy a stand-in's helpers.
"""

import os
import sys
import types


def read() -> dict[str, str]:
    """Runs before the snapshot. One text for each module takes much less memory than a set."""
    with open(os.path.join(os.path.dirname(__file__), "names.txt")) as file:
        lines = file.read().replace("\n ", " ").splitlines()
    return {module: f"{names} " for module, _, names in (line.partition(":") for line in lines if line[0] != "#")}


ON_LINUX = read()


def may_have(module: str, name: str) -> bool:
    """A module that is not listed may have any name."""
    return name.startswith("_") or module not in ON_LINUX or f" {name} " in ON_LINUX[module]


def publish(module: str, code: types.ModuleType | None = None, older: tuple[str, ...] = ()) -> types.ModuleType:
    """Makes imports of `module` give the names of `code` that the original has, or had in `older` versions.

    By default, `code` is that module itself.
    """
    public, found = types.ModuleType(module), vars(code or sys.modules[module])
    vars(public).update({name: found[name] for name in found if may_have(module, name) or name in older}, __name__=module)
    sys.modules[module] = public
    return public
