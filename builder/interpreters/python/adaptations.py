"""Adapts installed packages that expect an older Python, native code, or a native stack that they can switch."""

from __future__ import annotations

import os
import re
import shutil
from importlib import metadata
from pathlib import Path
from typing import NamedTuple

import wheels
from older import DECLARED
from tools import PYTHON_VERSION

# The packages that continue modules which Python 3.12 and 3.13 removed. The last two came with every virtual environment.
# `builder/src/plan/python.rs` has the same names.
REMOVED = {
    "asynchat": "standard-asynchat==3.13.0 standard-asyncore==3.13.0",
    "asyncore": "pyasyncore==1.0.4",
    "cgi": "legacy-cgi==2.6.4",
    "imghdr": "standard-imghdr==3.13.0",
    "imp": "zombie-imp==0.0.4",
    "pipes": "standard-pipes==3.13.0",
    "telnetlib": "standard-telnetlib==3.13.0",
    "distutils": "setuptools==80.9.0",
    "pkg_resources": "setuptools==80.9.0",
}
# An import that is not indented has no fallback.
IMPORT = re.compile(rb"\n(?:import|from) (%b)\b" % "|".join(REMOVED).encode())
NOT_IMPORTED = {"test", "tests", "testing", "setup.py", "_distutils_hack", "setuptools"}
# The packages of `skep.deferred`. PyCryptodome, under both its names, loads its native code with ctypes.
DEFERRED = ["Crypto", "Cryptodome"]
# Its older versions cannot create a `TypeVar` or `ParamSpec` since Python 3.13.
TYPING_MIN, TYPING = (4, 12), "typing-extensions==4.15.0"
PYMYSQL = "pymysql==1.2.4"
MYSQLCLIENT = "mysqlclient is replaced with PyMySQL, which reads large results more slowly and has no `MySQLdb._mysql`"
DJANGO_MIN = (5, 2, 8)
# For a project that declares none: a package, its version, and the newest Python for its earlier versions.
WRITTEN_FOR: list[tuple[str, tuple[int, ...], int]] = [("celery", (5, 3), 11), ("django", (2, 2), 7), ("django", (3, 2), 9)]
WRITTEN_FOR += [("flask", (2, 3), 11), ("jinja2", (2, 11), 9), ("pydantic", (2,), 11), ("werkzeug", (3,), 11)]
# For a file of src/skep/stand_ins, its place in the package of that name. buses.py and dependencies.py install the others.
STAND_INS = {"gpiod": "gpiod/_ext.py", "grpcio": "grpc/_cython/cygrpc.py", "psutil": "psutil/__init__.py", "uvloop": "uvloop/loop.py"}
# The warnings of the packages that work only in part, for their name and version.
LIMITS = {
    "grpcio": '{} {} loads on Skep, but makes no connections; give a client of Google Cloud `transport="rest"`',
    "psutil": "{} {} reports only the task's CPU time, memory and disk space on Skep; its other functions raise an error",
}


class Edit(NamedTuple):
    """A replacement in an installed file. It is tried in every version, and must match in those of `needed_by`."""

    # A package and its versions. Only a release that corrects the fault ends the range.
    needed_by: str
    path: str
    pattern: str
    text: str
    # For a change that the user can notice.
    warning: str = ""


def unavailable(feature: str) -> tuple[str, str]:
    return r"(?s).+", f'raise ImportError("{feature} is not supported on Skep")\n'


CONSTRUCT = '__import__("skep.greenlets").greenlets.construct'
EDITS = [
    # Since Python 3.14, `copy` returns a `super` object itself.
    Edit(
        "django>=2.2,<5.2",
        "django/template/context.py",
        r"duplicate = copy\(super\(\)\)",
        "duplicate = object.__new__(type(self)); vars(duplicate).update(vars(self))",
    ),
    # The next three are for a release's native packages in place of older pins. psycopg2 2.9 passes a `timedelta`.
    Edit("django>=1.11,<3.1", "django/db/backends/postgresql/utils.py", r"if offset != 0:", "if offset:"),
    # bcrypt 4.1 has no `__about__`, and bcrypt 5 refuses the bytes that earlier versions ignored.
    Edit("passlib>=1.7", "passlib/handlers/bcrypt.py", r"_bcrypt\.__about__\.", "_bcrypt."),
    Edit("passlib>=1.7", "passlib/handlers/bcrypt.py", r"\b_bcrypt\.hashpw\(secret,", "_bcrypt.hashpw(secret[:72],"),
    # Since Python 3.13, every class has these attributes, and since 3.14, `Union` is a class.
    Edit(
        "sqlalchemy>=2,<2.0.30",
        "sqlalchemy/util/langhelpers.py",
        r"remaining = set\(cls\.__dict__\)",
        r'\g<0>.difference({"__firstlineno__", "__static_attributes__"})',
    ),
    Edit(
        "sqlalchemy>=2,<2.0.31",
        "sqlalchemy/util/langhelpers.py",
        r"in dict_\.items\(\):\s+if isinstance\(v, int\)",
        r'\g<0> and k[:2] != "__"',
    ),
    Edit("sqlalchemy>=2,<2.0.37", "sqlalchemy/util/typing.py", r"cast\(Any, Union\)\.__getitem__\(types\)", "Union[types]"),
    # It sets `__module__` on all its exports, and since Python 3.14, a union refuses that.
    Edit("httpcore>=0.17.3,<1.0.8", "httpcore/__init__.py", r'(__name\.startswith\()"__"', r'\1("__", "SOCKET_OPTION")'),
    Edit("greenlet>=1", "greenlet/__init__.py", r"(?s).*?\n(__version__ = .*?\n).*", r"from skep.greenlets import *\n\1"),
    Edit("eventlet>=0.25", "eventlet/__init__.py", *unavailable("eventlet")),
    # Code that is written for processes may not be safe in threads.
    Edit(
        "celery>=4.4",
        "celery/concurrency/__init__.py",
        r"\.prefork:TaskPool",
        ".solo:TaskPool",
        "Celery cannot fork on Skep, so a worker uses the `solo` pool: one job at a time, with no time limits; add replicas",
    ),
    Edit("celery>=4.4", "celery/beat.py", r"\n    ensure_multiprocessing\(\)", r"\n    raise NotImplementedError"),
    # It refuses pickle for user 0, but that is a task's only user, and has no privileges.
    Edit("celery>=4.4", "celery/platforms.py", r"def check_privileges\(.*\n", r"\g<0>    return\n"),
    # An app that embeds it imports this class.
    Edit("gunicorn>=20", "gunicorn/sock.py", r"FAMILY = socket\.AF_UNIX", "FAMILY = None"),
    # That number is `AF_UNIX` on Linux, and `AF_INET` on WASI.
    Edit("mysql-connector-python>=8.2", "mysql/connector/network.py", r"self\.sock\.family == 1\b", "False"),
    # These clients use `ssl` instead. pyOpenSSL can be imported, but its connections need callbacks.
    Edit("pymongo>=3.11", "pymongo/pyopenssl_context.py", *unavailable("TLS with pyOpenSSL")),
    Edit("urllib3>=1.21", "urllib3/contrib/pyopenssl.py", *unavailable("TLS with pyOpenSSL")),
    # These wait for a free connection, which would pin a greenlet inside `__init__`.
    Edit(
        "sqlalchemy>=1.4",
        "sqlalchemy/engine/base.py",
        r"return self\._connection_cls\(self",
        rf"return {CONSTRUCT}(self._connection_cls, self",
    ),
    Edit(
        "sqlalchemy>=1.4",
        "sqlalchemy/pool/base.py",
        r"return _ConnectionRecord\(self",
        rf"return {CONSTRUCT}(_ConnectionRecord, self",
    ),
    # Only its implementation in Python needs ctypes, to find libpq.
    Edit(
        "psycopg>=3.2.2",
        "psycopg/pq/misc.py",
        r"(?s)import ctypes.util(.*def find_libpq\w+.*?:\n)",
        r"\1    import ctypes.util\n",
    ),
    # Its wait in Python lets other threads and SIGTERM's handler run, and that in C does not.
    Edit("psycopg>=3.2.2", "psycopg/waiting.py", r"\nelif _psycopg and ", r"\nelif False and "),
    # It loads the C library while it is imported. NiceGUI needs it only for a greeting.
    Edit(
        "ifaddr>=0.1.7",
        "ifaddr/__init__.py",
        r"from ifaddr\._posix import get_adapters",
        'get_adapters = __import__("skep.deferred").deferred.Missing("ifaddr.get_adapters")',
    ),
    Edit("smbus2>=0.4.1", "smbus2/smbus2.py", r"\nfrom ctypes import", r"\nfrom skep.buses.structures import"),
    # A closed pin would float until the task ends. One that is released goes to its safe level.
    Edit(
        "gpiozero>=2",
        "gpiozero/pins/lgpio.py",
        r"self\._number, lgpio\.SET_\w+\)(?=\s+def _get_function)",
        r"\g<0>; lgpio.gpio_free(self.factory._handle, self._number)",
    ),
    # A loop that asks must let the thread run that delivers the edges.
    Edit(
        "rpi-lgpio>=0.4",
        "RPi/GPIO/__init__.py",
        r"( +)return _alerts\[.*\.detected\n",
        r'\1__import__("skep").scheduler.pause_if_polling()\n\g<0>',
    ),
    Edit("sympy>=1.13", "sympy/external/gmpy.py", r"sizeof\(c_long\)", '__import__("struct").calcsize("l")'),
    Edit("watchfiles>=0.18", "watchfiles/main.py", r"from \._rust_notify import", "from skep.watching import"),
    Edit(
        "watchfiles>=0.18",
        "watchfiles/version.py",
        r"from \._rust_notify import __version__",
        '__version__ = __import__("importlib.metadata").metadata.version("watchfiles")',
    ),
]


def apply(deps: Path) -> list[str]:
    """Returns the warnings."""
    warnings = restore_older(deps) + [warning for edit in EDITS for warning in apply_edit(edit, deps)]
    defer_imports(deps)
    warning = "Django {} does not support Python {}; Skep corrects its templates, but other parts can fail; require `{}`"
    wanted = f"django>={'.'.join(map(str, DJANGO_MIN))}"
    return warnings + [warning.format(it, PYTHON_VERSION, wanted) for it in versions_before(DJANGO_MIN, "django", deps)]


def restore_older(deps: Path) -> list[str]:
    """Installs `skep.older` if the project needs it, and returns the warning."""
    found = [(minor, f"{name} {it}") for name, end, minor in WRITTEN_FOR for it in versions_before(end, name, deps)]
    if declared := os.environ.get(DECLARED):
        found = [(int(declared), "the project")]
    if not found:
        return []
    minor, subject = min(found)
    shutil.copytree("src/skep/older", deps / "skep/older")
    # These files run in the order of their names.
    (deps / "0-skep.pth").write_text(f"import skep.older; skep.older.install({minor})\n")
    return [f"{subject} is for Python 3.{minor}, and runs on {PYTHON_VERSION} with the common features of 3.{minor} restored"]


def add_stand_ins(deps: Path) -> None:
    for name, path in STAND_INS.items():
        if (deps / path).with_name("__init__.py").exists():
            shutil.copy(f"src/skep/stand_ins/{name}.py", deps / path)


def apply_edit(edit: Edit, deps: Path) -> list[str]:
    """Returns its warning, or another if the installed version needs the edit, and it does not match."""
    from packaging.requirements import Requirement

    file = deps / edit.path
    text, count = re.subn(edit.pattern, edit.text, file.read_text("utf-8") if file.is_file() else "")
    if count:
        file.write_text(text, "utf-8")
        return [edit.warning] if edit.warning else []
    package = Requirement(edit.needed_by)
    return [
        f"{package.name} {found.version} may fail on Skep, because Skep's correction of {edit.path} does not fit "
        "that version; require another one, or upgrade Skep"
        for found in metadata.distributions(name=package.name, path=[str(deps)])
        if package.specifier.contains(found.version, prereleases=True)
    ]


def versions_before(minimum: tuple[int, ...], name: str, deps: Path) -> list[str]:
    from packaging.version import Version

    versions = [found.version for found in metadata.distributions(name=name, path=[str(deps)])]
    return [version for version in versions if Version(version).release < minimum]


def defer_imports(deps: Path) -> None:
    """Only those without a fallback: they are not indented, or are the fallback themselves."""
    names = "|".join(name for name in DEFERRED if (deps / name).is_dir()).encode()
    if not names:
        return
    members = re.compile(rb"\nfrom (%b)(?:\.\w+)* import(?! \*)" % names)
    whole = re.compile(rb"\n(except .*\n +|)import (%b)(?:\.\w+)*(?=(?: as \w+)?[ \t]*[#\r\n])" % names)
    for file in deps.rglob("*.py"):
        old = b"\n" + file.read_bytes()
        new = whole.sub(rb"\n\1from skep.deferred import \2", members.sub(rb"\nfrom skep.deferred.\1 import", old))
        if new != old and file.relative_to(deps).parts[0] not in DEFERRED:
            file.write_bytes(new[1:])


def removed_modules(deps: Path, of_project: list[str]) -> dict[str, str]:
    """The modules that the project or its dependencies import and nothing provides, each with its package."""
    imported = set(of_project)
    for file in deps.rglob("*.py"):
        if NOT_IMPORTED.isdisjoint(file.relative_to(deps).parts):
            imported.update(name.decode() for name in IMPORT.findall(b"\n" + file.read_bytes()))
    # A project's own version of a package stays.
    installed = wheels.installed(deps)
    # The image of an older Python had a setuptools with pkg_resources, so pip did not install the newest.
    if "pkg_resources" in imported and not (deps / "pkg_resources").exists():
        installed.pop("setuptools", None)
    missing = [name for name in sorted(imported) if not (deps / f"{name}.py").exists() and not (deps / name).exists()]
    return {name: REMOVED[name] for name in missing if REMOVED[name].partition("=")[0] not in installed}
