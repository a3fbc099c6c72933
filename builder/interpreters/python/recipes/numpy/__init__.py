"""NumPy, with its own portable BLAS and LAPACK."""

from __future__ import annotations

import re
import shutil
from pathlib import Path

from compilers import c, cxx, recursion
from compilers.builtins import BUILTINS
from compilers.linker import link

from ..recipe import Recipe
from . import generate, integers, symbols

HERE = Path(__file__).parent
RANDOM = "_bounded_integers _common _generator _mt19937 _pcg64 _philox _sfc64 bit_generator mtrand".split()
MODULES = ["_core._multiarray_umath", "fft._pocketfft_umath", "linalg._umath_linalg", "linalg.lapack_lite"]
MODULES += [f"random.{name}" for name in RANDOM]
LIBRARIES = [BUILTINS, cxx.LIBCXX]
# The core's files for tests, for vector instructions and for an external BLAS.
NOT_COMPILED = re.compile(r"_tests|simd|highway|cblasfuncs|python_xerbla")
NOT_INSTALLED = """*.build *.c *.cpp *.h *.in *.pxd *.pyi *.pyx _build_utils _examples _pyinstaller code_generators
    conftest.py include lapack_lite pocketfft src tests"""


def install_files(source: Path, out: Path) -> None:
    shutil.copytree(source / "numpy", out / "files/numpy", ignore=shutil.ignore_patterns(*NOT_INSTALLED.split()))
    for path in re.findall(r"^License-File: (numpy/.*)", (source / "PKG-INFO").read_text("utf-8"), re.M):
        (out / "licences" / path).parent.mkdir(parents=True, exist_ok=True)
        shutil.copy(source / path, out / "licences" / path)


def borrow_descriptors(header: Path) -> None:
    c.edit(header, "#include <stdio.h>", '#include "borrowed_file.h"')
    c.edit(header, 'PyObject_CallMethod(os, "dup", "i", fd)', "borrowed_descriptor(file, fd, mode)")
    c.edit(header, "= fdopen(", "= borrowed_file(")


def remove_exceptions(file: Path) -> None:
    """NumPy checks the arguments first, so this code throws only if memory is exhausted, or for a bug."""
    text = file.read_text("utf-8").replace("throw std::bad_alloc()", "std::__throw_bad_alloc()")
    text = re.sub(r"\bthrow std::\w+\(", 'std::__libcpp_verbose_abort("%s", ', text).replace("try {", "{")
    file.write_text(re.sub(r"^( +)catch \(.*\{\n(?s:.*?)^\1\}", "", text, flags=re.M), "utf-8")


def compile_core(core: Path, flags: list[str]) -> list[Path]:
    names = re.findall(r"'(src/[\w/.]+\.c(?:pp)?)(?:\.src)?'", (core / "meson.build").read_text("utf-8"))
    sources = [core / name for name in sorted(set(names)) if not NOT_COMPILED.search(name)]
    flags = [*flags, "-DNPY_INTERNAL_BUILD", "-DHAVE_NPY_CONFIG_H"]
    flags += ["-DNPY_DISABLE_HIGHWAY", "-DNPY_DISABLE_OPTIMIZATION"]
    flags += [f"-I{core}/src/{name}" for name in ("multiarray", "multiarray/stringdtype", "umath", "highway")]
    objects = c.objects([file for file in sources if file.suffix == ".c"], *flags)
    return objects + cxx.objects([file for file in sources if file.suffix == ".cpp"], *flags)


def compile_random(random: Path, flags: list[str]) -> list[Path]:
    flags = [*flags, f"-I{random}", f"-I{random}/src", "-DNPY_NO_DEPRECATED_API=0", "-DCYTHON_CLINE_IN_TRACEBACK=0"]
    sources = [random / f"{name}.c" for name in RANDOM if name != "mtrand"]
    sources += sorted(random.glob("src/distributions/*.c"))
    sources += c.files(random / "src", "mt19937/mt19937 mt19937/mt19937-jump pcg64/pcg64 philox/philox sfc64/sfc64")
    # `RandomState` has a second copy of the distributions, with narrower integers.
    legacy = c.files(random, "src/distributions/distributions src/legacy/legacy-distributions mtrand")
    functions = re.findall(r"^\w+ (random_\w+)\(", legacy[0].read_text("utf-8"), re.M)
    renamed = [f"-D{name}=mtrand_{name}" for name in functions]
    return c.objects(sources, *flags) + c.objects(legacy, *flags, *renamed, "-DNP_RANDOM_LEGACY")


def compile_numpy(source: Path, version: str, out: Path) -> list[Path]:
    package, core = source / "numpy", source / "numpy/_core"
    integers.widen(core)
    install_files(source, out)
    generate.configuration(package, out / "files/numpy")
    generate.sources(package)
    borrow_descriptors(core / "include/numpy/npy_3kcompat.h")
    # CPython's headers are those of Linux, and claim this function.
    c.edit(core / "src/multiarray/temp_elide.c", "defined HAVE_BACKTRACE", "0")
    for file in c.files(core / "src/multiarray", "descriptor number"):
        recursion.add_frames(file, "<Python.h>")
    for name in ("_core/src/multiarray/unique.cpp", "fft/_pocketfft_umath.cpp", "fft/pocketfft/pocketfft_hdronly.h"):
        remove_exceptions(package / name)
    flags = [f"-I{path}" for path in (HERE, core, core / "include", core / "src/common", core / "src/npymath")]
    objects = compile_core(core, flags) + compile_random(package / "random", flags)
    objects += cxx.objects([package / "fft/_pocketfft_umath.cpp", package / "linalg/umath_linalg.cpp"], *flags)
    objects += c.objects(sorted(package.glob("linalg/**/*.c")), *flags)
    link([*objects, *(library.get() / "library.a" for library in LIBRARIES)], MODULES, source)
    symbols.check(source / "module.so")
    return objects


NUMPY = Recipe(
    source="numpy",
    versions=">=2.4,<2.7",
    shipped="2.6.0",
    sha256="6fcc9ec1756182441386a98badcdda90f3f4146b80732bbb8dd0f46e2e5ac42f",
    package="numpy",
    directory="",
    modules=[f"numpy.{name}" for name in MODULES],
    compile=compile_numpy,
    inputs=[HERE, *recursion.INPUTS, *cxx.INPUTS],
    libraries=LIBRARIES,
    note="Its indices have 32 bits. See [NumPy](#numpy).",
)
