"""Compiles the dependencies for `skep.imports`. It runs in componentize-py, which has the right version of Python."""

import marshal
import os
import sys
import warnings
from pathlib import Path

warnings.simplefilter("ignore")
[deps] = [Path(path, "deps") for path in sys.path if os.path.isdir(f"{path}/deps")]
index = {}
with open(deps / "skep-bytecode", "wb") as archive:
    for file in sorted(deps.rglob("*.py")):
        name = f"/deps/{file.relative_to(deps)}"
        try:
            code = marshal.dumps(compile(file.read_bytes(), name, "exec", dont_inherit=True))
        except Exception:  # It fails again if the app imports it.
            continue
        index[name] = len(code), archive.tell()
        archive.write(code)
(deps / "skep-bytecode.index").write_bytes(marshal.dumps(index))
