"""Gives NumPy the default integer of a 64-bit machine. Its own has the size of a pointer, and overflows silently."""

from __future__ import annotations

import re
import sys
from pathlib import Path

from compilers import c

WIDER = {
    **{"NPY_INTP": "NPY_LONGLONG", "NPY_UINTP": "NPY_ULONGLONG", "NPY_LONG": "NPY_LONGLONG", "NPY_DEFAULT_INT": "NPY_LONGLONG"},
    **{"PyArray_IntpDType": "PyArray_LongLongDType", "PyArray_UIntpDType": "PyArray_ULongLongDType"},
    **{"npy_intp": "npy_longlong", "PyLong_AsLongAndOverflow": "PyLong_AsLongLongAndOverflow"},
    **{"intp": "int64", "uintp": "uint64"},
}
# Where these names mean the default integer. Elsewhere they mean an index, which keeps its 32 bits.
PLACES = [
    ("src/multiarray/abstractdtypes.c", r"DescrFromType\(NPY_INTP\)|&PyArray_IntpDType"),
    ("src/multiarray/convert_datatype.c", r"default_dtype = \w+\(NPY_INTP\)"),
    ("src/multiarray/ctors.c", r"dtype = PyArray_DescrFromType\(NPY_INTP\)"),
    ("src/multiarray/descriptor.c", r"typ == &PyLong_Type\).*?;"),
    ("src/multiarray/multiarraymodule.c", r"zero_pyint_like_arr = .*?;"),
    ("src/umath/ufunc_object.c", r"NPY_ARRAY_WAS_PYTHON_INT\s+&& PyArray_TYPE.*?NPY_LONG\b"),
    ("src/umath/ufunc_object.c", r"is used for add and multiply reduction.*?\n    }"),
    ("src/umath/ufunc_object.c", r"npy_intp val = PyLong_AsLongAndOverflow.*?NPY_INTP"),
    ("src/umath/ufunc_object.c", r"descr_obj == \(PyObject \*\)&PyLong_Type.*?;"),
    ("_type_aliases.py", r'"int_": "intp",\s+"uint": "uintp"'),
]


def widen(core: Path) -> None:
    def wider(place: re.Match[str]) -> str:
        return re.sub(r"\w+", lambda word: WIDER.get(word[0], word[0]), place[0])

    for name, pattern in PLACES:
        text = (core / name).read_text("utf-8")
        if (edited := re.sub(pattern, wider, text, flags=re.S)) == text:
            sys.exit(f"{name} has no narrow integer in `{pattern}`, which its recipe replaces")
        (core / name).write_text(edited, "utf-8")
    # A function that takes indices or counts must still accept an array of the default integer.
    constructors = core / "src/multiarray/ctors.c"
    c.edit(constructors, '#include "umathmodule.h"', '#include "umathmodule.h"\n#include "narrowing.h"')
    c.edit(constructors, "!PyArray_CanCastArrayTo(arr, newtype, casting)", "!PyArray_CanCastArrayTo(arr, newtype, casting) && !fits(arr, newtype)")
    c.edit(core.parent / "_array_api_info.py", '"integral": dtype(intp)', '"integral": dtype(int64)')
