"""Runs the transcript in probes.txt, in the directory of the simulated devices' files, and prints "ok"."""

import doctest
import errno
import os
import sys
import time
from pathlib import Path


def fails(function, *arguments):
    """Prints the type of the error, and the name of its number. The texts differ."""
    try:
        function(*arguments)
    except Exception as error:
        print(type(error).__name__, *[errno.errorcode[error.errno]] if isinstance(error, OSError) else [])


def drive(line, value):
    with open(f"gpio-{line}", "r+") as file:
        file.write(str(value))


def level(line):
    return int(Path(f"gpio-{line}").read_text())


def until(condition):
    deadline = time.monotonic() + 60
    while not condition():
        assert time.monotonic() < deadline
        time.sleep(0.003)


transcript = str(Path(__file__).resolve().with_suffix(".txt"))
os.chdir(sys.argv[1])
Path("i2c-48").write_bytes(bytes(range(256)))
Path("spi-0").write_bytes(b"")
Path("revision").write_bytes(bytes.fromhex("00c03111"))
for number in (4, 5, 17):
    Path(f"gpio-{number}").write_text("0\n")
results = doctest.testfile(transcript, module_relative=False, globs=globals(), optionflags=doctest.NORMALIZE_WHITESPACE)
print("failed" if results.failed else "ok")
