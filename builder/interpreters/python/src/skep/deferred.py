"""Modules that cannot work here, and fail at their first use instead of their import.

Many packages import one for a feature that an app never uses. Others need the ImportError to choose a fallback. So the
import of a standard module fails only if its importer is prepared for that, and the module never enters `sys.modules`.
For `PACKAGES`, the build's adaptations.py points the imports without a fallback here.
"""

import dis
import functools
import importlib.machinery
import sys
import types
from collections.abc import Iterable
from typing import Any, NoReturn

from . import names

PACKAGES = ("Crypto", "Cryptodome")
USES = """add and bool call float floordiv format ge getitem gt index instancecheck iter le len lt mod or radd rand
    rfloordiv rmod ror rsub setattr str sub subclasscheck"""
# The functions of `importlib` that only pass a name on.
FORWARDERS = ("import_module", "_gcd_import", "_handle_fromlist")

bootstrap: Any = sys.modules["_frozen_importlib"]
native_load = bootstrap._find_and_load
# The standard modules that the snapshot lacks.
standard: set[str] = set()


class Missing:
    """Declaring a subclass or an array type, as for a struct of `ctypes`, is not yet a use."""

    def __init__(self, name: str) -> None:
        vars(self).update(_name=name)

    def __getattr__(self, name: str) -> "Missing":
        return member(self._name, name)

    def __mro_entries__(self, bases: object) -> tuple[type]:
        return (type(str(self._name), (), {"__new__": functools.partial(refuse, self)}),)

    def __mul__(self, count: object) -> "Missing":
        return self

    __rmul__ = __mul__

    def __repr__(self) -> str:
        return f"<{self._name}, which is not supported on Skep>"


def member(parent: Any, name: str) -> Missing:
    """Private names are missing, because tools look for their own in every module and value."""
    if name == "__all__" and parent in standard:
        refuse(Missing(parent))
    if name.startswith("_"):
        raise AttributeError(f"{parent}.{name} is not supported on Skep")
    if not names.may_have(parent, name):
        raise AttributeError(f"module {parent!r} has no attribute {name!r}")
    return Missing(f"{parent}.{name}")


def refuse(self: Missing, /, *args: Any, **options: Any) -> NoReturn:
    """With this error, the importer of a module that uses it at once still takes its fallback."""
    raise ModuleNotFoundError(f"{self._name} is not supported on Skep", name=str(self._name))


def module_for(name: str) -> types.ModuleType:
    module = types.ModuleType(name)
    vars(module).update(__getattr__=functools.partial(member, name))
    return module


def find_and_load(name: str, import_: Any) -> Any:
    """CPython calls it for a module that is not in `sys.modules`."""
    top = name.partition(".")[0]
    # The app may have a module of that name.
    is_absent = top in standard and top not in sys.modules and not importlib.machinery.PathFinder.find_spec(top)
    if not is_absent and (top == name or name not in standard or name in sys.modules):
        return native_load(name, import_)
    if not names.may_have(*name.rpartition(".")[::2]):
        raise ModuleNotFoundError(f"No module named {name!r}", name=name)
    if expects_error(sys._getframe(1)):
        refuse(Missing(name))
    return module_for(name)


def submodule(parent: str, name: str) -> types.ModuleType:
    """The `__getattr__` of a package such as `compression`, which lacks only a part."""
    if f"{parent}.{name}" not in standard or expects_error(sys._getframe(1)):
        raise AttributeError(f"module {parent!r} has no attribute {name!r}")
    return module_for(f"{parent}.{name}")


def expects_error(frame: Any) -> bool:
    """Whether the importer, or code of the same package that leads to it, is inside a `try` or a `with`."""
    while package_of(frame) == "importlib":
        # Native code takes the module from `sys.modules`.
        if frame.f_code.co_name not in FORWARDERS:
            return True
        frame = frame.f_back
    package, is_loading = package_of(frame), False
    while frame and package_of(frame) in (package, "importlib"):
        if package_of(frame) == package:
            # A function that loads modules, such as Django's commands, has its handlers for other reasons.
            if is_loading and frame.f_code.co_name != "<module>":
                break
            if has_handler(frame):
                return True
            is_loading = frame.f_code.co_name == "<module>"
        frame = frame.f_back
    return False


def package_of(frame: types.FrameType) -> str:
    name = "importlib" if frame.f_code is find_and_load.__code__ else frame.f_globals.get("__name__")
    return str(name).partition(".")[0]


def has_handler(frame: types.FrameType) -> bool:
    """The compiler's own handlers, as around an `except` block or a generator, only pass the exception on."""
    entries, at = vars(dis.Bytecode(frame.f_code))["exception_entries"], frame.f_lasti
    while at := next((entry.target for entry in entries if entry.start <= at < entry.end), 0):
        if frame.f_code.co_code[at] == dis.opmap["PUSH_EXC_INFO"]:
            return True
    return False


def install(modules: Iterable[str]) -> None:
    standard.update(modules)
    for parent in {name.rpartition(".")[0] for name in standard} - {""}:
        vars(sys.modules[parent]).setdefault("__getattr__", functools.partial(submodule, parent))
    # Tracebacks and warnings leave out the frames of that file.
    find_and_load.__code__ = find_and_load.__code__.replace(co_filename=native_load.__code__.co_filename)
    bootstrap._find_and_load = find_and_load


for use in USES.split():
    setattr(Missing, f"__{use}__", refuse)
for name in PACKAGES:
    globals()[name] = sys.modules[f"{__name__}.{name}"] = module_for(name)
