"""The Unix modules that CPython omits on WASI. Each gives a true answer, or an error that names the call."""

from .. import names
from . import fcntl, grp, mmap, pwd, resource, termios


def install() -> None:
    """Runs before the standard library is preloaded, so that `tty` and `mailbox` find them."""
    for code in (fcntl, grp, mmap, pwd, resource, termios):
        names.publish(code.__name__.rpartition(".")[2], code)
