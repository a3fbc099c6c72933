"""The modules `_bz2` and `_lzma`, on recipes/compression. The packages that the build downloads lack CPython's C files."""

from .. import names
from . import bz2, lzma


def install() -> None:
    """Runs before `shutil` is imported, which looks for both."""
    names.publish("_bz2", bz2)
    names.publish("_lzma", lzma)
