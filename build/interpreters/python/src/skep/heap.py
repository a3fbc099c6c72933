"""Prepares the heap for instances that share its pages. Each copies every page that it writes to."""

import gc
import itertools
import sys
import types
from collections.abc import Callable

import _skep_pages as pages

# A gap of several pages is worth using.
GAP_BYTES_MIN = 16 * 1024
# Enough to use up the gaps beyond the heap's last object, which the allocator may choose first.
PROBE_BYTES = 256 * 1024
# These last as long as their modules, and have no finalizer.
CONSTANT = (bytes, int, str, type, property, classmethod, staticmethod, types.CodeType, types.FunctionType)
NATIVE = (types.BuiltinFunctionType, types.MethodDescriptorType, types.WrapperDescriptorType, types.GetSetDescriptorType)

fillings: list[object] = []


def immortalize_constants() -> None:
    """Their reference counts then stay as they are."""
    for found in itertools.chain.from_iterable(map(gc.get_referents, gc.get_objects())):
        if type(found) is types.CodeType:
            pages.immortalize(*found.co_consts)
        if issubclass(type(found), CONSTANT + NATIVE):
            pages.immortalize(found)


def occupy(end: int, create: Callable[[], object]) -> list[object]:
    """Creates objects until no gap before `end` has room for one."""
    before: list[object] = []
    beyond: list[object] = []
    count = PROBE_BYTES // sys.getsizeof(create())
    while len(beyond) < count:
        new = create()
        (before if id(new) < end else beyond).append(new)
    return before


def freeze() -> None:
    """Occupies the heap's small gaps, and hides its objects from collections."""
    end = max(map(id, gc.get_objects()))
    large_gaps = occupy(end, lambda: bytes(GAP_BYTES_MIN))
    fillings.append(occupy(end, object))
    large_gaps.clear()
    gc.freeze()
