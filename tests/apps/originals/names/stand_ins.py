"""Prints the public names of each standard module, of psutil and of MySQLdb, or with `compare` those that CPython lacks."""

import importlib
import json
import sys
import warnings

# These have any name on Skep. The first are programs, and conda-forge's CPython lacks the last two.
UNLISTED = {"antigravity", "ensurepip", "idlelib", "pydoc_data", "test", "this", "turtledemo", "dbm.gnu", "dbm.ndbm"}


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
        if name in UNLISTED:
            continue
        try:
            module = importlib.import_module(name)
        except ImportError:
            yield f"{name} does not exist"
            continue
        yield from (f"{name}.{it}" for it in names if not hasattr(module, it) and f"{name}.{it}" not in modules)


warnings.simplefilter("ignore")
print("\n".join(extras(json.load(sys.stdin))) if sys.argv[1:] == ["compare"] else json.dumps(dict(on_skep())))
