"""Compiles one part for bytecode.py. It runs in the sandbox, which has the right version of Python."""

import functools
import gc
import json
import marshal
import warnings
from pathlib import Path

warnings.simplefilter("ignore")
gc.disable()
compile_module = functools.partial(compile, mode="exec", dont_inherit=True)
if Path("eager.py").exists():
    compile_module = __import__("eager").compile_module
archive, index = bytearray(), {}
for name, source in marshal.loads(Path("sources").read_bytes()).items():
    try:
        code = marshal.dumps(compile_module(source, name))
    except Exception:  # It fails again if the app imports it.
        continue
    index[name] = len(code), len(archive)
    archive += code
Path("draft").write_bytes(json.dumps(index).encode() + b"\n" + archive)
Path("draft").rename("result")
