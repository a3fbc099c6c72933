"""Runs in a task, and prints each test's verdict for run.py.

    driver.py imports                    lists the standard modules that Django imports
    driver.py cpython/NAME|django/NAME START [TEST...]
                                         runs those tests, or else a sample, from the number START on
"""

import importlib
import os
import re
import runpy
import sys
import sysconfig
import unittest
from collections import Counter
from collections.abc import Iterator
from pathlib import Path
from typing import Any

# Of a larger module, this many run, at even distances.
TESTS_MAX = 100

# Tests replace and close `sys.stdout`.
write = os.write
numbers: dict[int, int] = {}


def say(text: str) -> None:
    write(1, f"\n@@ {text}\n".encode())


class Result(unittest.TextTestResult):
    """A test passes only if it and all its subtests do."""

    def verdict(self, test: Any, word: str) -> None:
        if id(test) in numbers:
            say(f"test {numbers[id(test)]} {word}")

    def startTest(self, test: Any) -> None:
        super().startTest(test)
        self.verdict(test, "started")

    def addSuccess(self, test: Any) -> None:
        self.verdict(test, "passed")

    def addExpectedFailure(self, test: Any, error: Any) -> None:
        self.verdict(test, "passed")

    def addSkip(self, test: Any, reason: str) -> None:
        self.verdict(test, "skipped")
        print(f"skipped: {reason}", file=sys.__stderr__)


def flatten(suite: Any) -> Iterator[Any]:
    for test in suite:
        yield from flatten(test) if isinstance(test, unittest.TestSuite) else [test]


def named(suite: Any) -> dict[str, Any]:
    """Some tests run several times under one ID."""
    tests, seen = {}, Counter[str]()
    for test in flatten(suite):
        seen[name := " ".join(test.id().split())] += 1
        tests[f"{name} #{seen[name]}" if seen[name] > 1 else name] = test
    return tests


def run(suite: Any, start: int, wanted: tuple[str, ...]) -> unittest.TestResult:
    names = list(by_name := named(suite))
    count = min(len(names), TESTS_MAX)
    names = [name for name in names if name in wanted] if wanted else [names[at * len(names) // count] for at in range(count)]
    tests = [by_name[name] for name in names]
    numbers.update({id(test): number for number, test in enumerate(tests)})
    for number, name in enumerate(names):
        say(f"name {number} {name}")
    result = unittest.TextTestRunner(resultclass=Result, verbosity=0).run(unittest.TestSuite(tests[start:]))
    say("done")
    return result


def main(module: str, start: str = "0", *wanted: str) -> None:
    os.chdir("/var/tmp")
    match module.split("/"):
        case ["imports"]:
            text = "\n".join(file.read_text("utf-8") for file in Path("/deps/django").rglob("*.py"))
            for name in sorted(sys.stdlib_module_names & {*re.findall(r"^(?:from|import) (\w+)", text, re.M)}):
                say(f"module {name}")
        case ["planted"]:
            run(unittest.defaultTestLoader.loadTestsFromName("planted"), int(start), wanted)
        case ["cpython", name]:
            sys.path.append("/suites/Lib")
            # In componentize-py's build, this value is cut off inside a quotation, and `test.support` parses it.
            sysconfig.get_config_vars()["CONFIG_ARGS"] = ""
            from test import support

            # As in regrtest without `-u`, no test may use the network or much time.
            support.use_resources, support.verbose = {}, 0
            tests = importlib.import_module(f"test.test_{name}")
            run(unittest.defaultTestLoader.loadTestsFromModule(tests), int(start), wanted)
        case ["django", name]:
            from django.test.runner import DiscoverRunner

            DiscoverRunner.run_suite = lambda self, suite, **options: run(suite, int(start), wanted)
            os.chdir("/suites/tests")
            sys.path.insert(0, ".")
            sys.argv = ["runtests.py", "--noinput", "--parallel=1", name]
            runpy.run_path("/suites/tests/runtests.py", run_name="__main__")
        case _:
            sys.exit(f"{module} is not a module such as cpython/json or django/basic")


main(*sys.argv[1:])
