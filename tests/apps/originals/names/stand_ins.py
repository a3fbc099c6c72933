"""Prints the public names of each standard module, of psutil and of MySQLdb, or with `compare` those that CPython lacks."""

import importlib
import json
import re
import sys
import warnings

# These have any name on Skep. The first are programs, and conda-forge's CPython lacks the last two.
UNLISTED = {"antigravity", "ensurepip", "idlelib", "pydoc_data", "test", "this", "turtledemo", "dbm.gnu", "dbm.ndbm"}
# A private module, a name of older versions, and submodules that the original imports later.
KEPT = {"_ios_support", *(f"MySQLdb.{it}" for it in ("escape_string", "connections", "converters", "cursors"))}
# CPython takes these from the C library. Linux has newer TCP options than conda-forge's headers.
CONSTANTS = re.compile(r"_?socket\.TCP_\w+|(os|posix)\.O_(EXEC|SEARCH|TTY_INIT)|[\w.]+\.ENOTCAPABLE")


def on_skep():
    from skep import deferred

    for package in ("MySQLdb", "psutil"):
        importlib.import_module(package)
    for name in sorted({*sys.modules, *deferred.standard}):
        module = importlib.import_module(name)
        if name.partition(".")[0] in sys.stdlib_module_names or name in ("MySQLdb", "psutil"):
            yield name, [it for it in [*dir(module), "no_such_name"] if it[0] != "_" and hasattr(module, it)]


def extras(modules):
    for name, names in modules.items():
        if name in UNLISTED | KEPT:
            continue
        try:
            module = importlib.import_module(name)
        except ImportError:
            yield f"{name} does not exist"
            continue
        further = (f"{name}.{it}" for it in names if not hasattr(module, it))
        yield from (it for it in further if it not in modules and it not in KEPT and not CONSTANTS.fullmatch(it))


warnings.simplefilter("ignore")
print("\n".join(extras(json.load(sys.stdin))) if sys.argv[1:] == ["compare"] else json.dumps(dict(on_skep())))
