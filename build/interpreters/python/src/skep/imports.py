"""Imports the dependencies from the one file of bytecode that `skep_bytecode` writes.

Each file operation waits for a thread of the host. Python's own import makes about ten for a module, and this one.
"""

import contextlib
import importlib.machinery as machinery
import importlib.util
import marshal
import os
import sys
from typing import Any

ARCHIVE = "/deps/skep-bytecode"

archive: int
# The size and the offset of each source file's code.
index: dict[str, tuple[int, int]] = {}


def install() -> None:
    global archive
    # An app without dependencies has none.
    with contextlib.suppress(FileNotFoundError), open(f"{ARCHIVE}.index", "rb") as file:
        archive = os.open(ARCHIVE, os.O_RDONLY)
        index.update(marshal.loads(file.read()))
        sys.path_hooks.insert(0, Finder)


class Loader(machinery.SourceFileLoader):
    def get_code(self, fullname: str) -> Any:
        if self.path not in index:
            return super().get_code(fullname)
        size, offset = index[self.path]
        data = b""
        while len(data) < size and (part := os.pread(archive, size - len(data), offset + len(data))):
            data += part
        return marshal.loads(data)


class Finder(machinery.FileFinder):
    def __init__(self, path: str) -> None:
        if not f"{path}/".startswith("/deps/") or not (f"{path}/__init__.py" in index or os.path.isdir(path)):
            raise ImportError("not a directory of the dependencies", path=path)
        super().__init__(path, (Loader, [".py"]), (machinery.SourcelessFileLoader, [".pyc"]))

    def find_spec(self, fullname: str, target: Any = None) -> Any:
        stem = f"{self.path}/{fullname.rpartition('.')[2]}"
        for file in (f"{stem}/__init__.py", f"{stem}.py"):
            if file in index:
                return importlib.util.spec_from_file_location(fullname, file, loader=Loader(fullname, file))
        return super().find_spec(fullname, target)
