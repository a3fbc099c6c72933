"""Checks that projects share their packages' bytecode, and that the cache never changes it. Prints "ok"."""

import scripts

import marshal
import os
import shutil
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from unittest import mock

import bytecode
import sandbox

# Any version of the interpreter can run the step.
bytecode.INTERPRETER.symlink_to(max(scripts.CACHE.glob("python-*/interpreter.wasm"), key=os.path.getmtime))
bytecode.PART_BYTES = 100
# Both wheels install into one directory. Their code has the same texts, which an instance would share.
SHOP = {"corp/shop.py": "SIGN = 'a b'\n" * 10, "corp/till.py": "class Till:\n    total: int\n", "corp/old.py": "print 1\n"}
BLOG = {"corp/blog.py": "SIGN, total = 'a b', 'Till'\n"}
WHEELS = {"shop": SHOP, "blog": BLOG}
compiled, run_each = [], sandbox.run_each


def spy(component, script, runs, variables):
    compiled.extend(name[6:] for run in runs for name in marshal.loads((run["/app"] / "sources").read_bytes()))
    return run_each(component, script, runs, variables)


def build(wheels, edits=None, sandbox_runs=spy):
    """Returns the files that were compiled, and the code of each file."""
    deps = scripts.ROOT / "deps"
    for leftover in (deps, "drafts/bytecode"):
        shutil.rmtree(leftover, ignore_errors=True)
    files = {f"{name}-1.dist-info/RECORD": "".join(f"{path},,\n" for path in wheel) for name, wheel in wheels.items()}
    for contents in (files, *wheels.values(), edits or {}):
        for path, text in contents.items():
            (deps / path).parent.mkdir(parents=True, exist_ok=True)
            (deps / path).write_text(text)
    compiled.clear()
    with mock.patch.object(sandbox, "run_each", sandbox_runs):
        bytecode.compile_all(deps)
    archive, index = (deps / "skep-bytecode").read_bytes(), marshal.loads((deps / "skep-bytecode.index").read_bytes())
    return {*compiled}, [(name[6:], archive[offset : offset + size]) for name, (size, offset) in index.items()]


first, cold = build(WHEELS)
assert first == {*SHOP, *BLOG} and [name for name, _ in cold] == ["corp/blog.py", "corp/shop.py", "corp/till.py"]
assert build(WHEELS) == (set(), cold)
assert build({"shop": SHOP}) == (set(), cold[1:])

# A cut file, another part's file and a changed byte. Their new code has the same bytes.
cut, swapped, changed = entries = sorted(bytecode.CACHE.iterdir())
swapped.write_bytes(cut.read_bytes())
cut.write_bytes(cut.read_bytes()[:-1])
changed.write_bytes(changed.read_bytes().replace(b"corp", b"crop"))
assert build(WHEELS) == (first, cold)

# Without the other package, and on one core, the bytes are also the same.
shutil.rmtree(bytecode.CACHE)
if hasattr(os, "sched_setaffinity"):
    os.sched_setaffinity(0, [min(os.sched_getaffinity(0))])
assert build({"shop": SHOP}) == ({*SHOP}, cold[1:])

# An adaptation changes only its part. Only unused parts expire.
build(WHEELS)
for entry in entries:
    os.utime(entry, (0, 0))
edited, code = build(WHEELS, {"corp/blog.py": "SIGN = 'adapted'\n"})
assert edited == {*BLOG} and b"adapted" in code[0][1] and code[1:] == cold[1:]
assert sum(entry.exists() for entry in entries) == 2

# A project for an older Python has other code.
older, code = build(WHEELS, {"skep/older/eager.py": Path("src/skep/older/eager.py").read_text()})
assert older > first and dict(code)["corp/till.py"] != dict(cold)["corp/till.py"]

try:
    build(WHEELS, {"corp/blog.py": "new = 1\n"}, lambda *arguments: "out of memory")
    raise AssertionError("it succeeded")
except SystemExit as stop:
    assert "out of memory" in str(stop)

# A build with a warm cache does not wait for another's compiler.
with ThreadPoolExecutor() as pool, bytecode.locked(bytecode.CACHE, "bytecode"):
    assert pool.submit(build, {"shop": SHOP}).result(timeout=120) == (set(), cold[1:])
print("ok")
