"""Compares a run of outside suites with the lists of the tests that passed before.

    lists.py check RUN      fails if a listed test of the run's modules has not passed, and names the new passes
    lists.py renew RUN      replaces those modules in the lists

A list is tests/suites/passing/SUITE.txt, and a run writes RUN/SUITE.run in the same format:

    source: nodejs/node v24.12.0            where the tests come from; only in a list
    [path] digest=1f3a tests=16             a module, the hash of its tests' files, and its counts
    test-path-join.js                       a test that passes
    a.any.js > "first"                      a subtest that passes, of a test that does not
"""

from __future__ import annotations

import sys
from dataclasses import dataclass, field
from pathlib import Path

PASSING = Path(__file__).resolve().parents[1] / "passing"
SUBTEST = ' > "'


@dataclass
class Module:
    facts: dict[str, str] = field(default_factory=dict)
    names: set[str] = field(default_factory=set)

    def lacks(self, names: set[str]) -> list[str]:
        return sorted(name for name in names - self.names if name.partition(SUBTEST)[0] not in self.names)

    def passed(self) -> int:
        return sum(SUBTEST not in name for name in self.names)


@dataclass
class Suite:
    sources: list[str] = field(default_factory=list)
    modules: dict[str, Module] = field(default_factory=dict)

    def __str__(self) -> str:
        lines = [f"source: {source}" for source in self.sources]
        for name, module in sorted(self.modules.items()):
            facts = " ".join(f"{key}={value}" for key, value in sorted(module.facts.items()))
            lines += ["", f"[{name}] {facts}", *sorted(module.names)]
        return "\n".join(lines) + "\n"


def read(file: Path) -> Suite:
    suite, module = Suite(), None
    for line in filter(None, file.read_text("utf-8").split("\n")):
        if line.startswith("["):
            name, *facts = line.split()
            module = suite.modules[name[1:-1]] = Module(dict(fact.split("=") for fact in facts))
        elif module:
            module.names.add(line)
        else:
            suite.sources.append(line.removeprefix("source: "))
    return suite


def compare(suite: str, listed: Suite, run: Suite) -> tuple[int, list[str]]:
    """Prints the differences. Returns how many tests are lost, and the modules whose files are not the list's."""
    lost, others = 0, []
    for name, module in run.modules.items():
        before = listed.modules.get(name, Module(module.facts))
        missing = module.lacks(before.names)
        for word, tests in (("new", before.lacks(module.names)), ("LOST", missing)):
            print("".join(f"{word}: {suite}/{name}: {test}\n" for test in tests), end="")
        lost += len(missing)
        others += [name] if module.facts["digest"] != before.facts["digest"] else []
    if others:
        versions = " and ".join(listed.sources)
        print(f"WARNING: the list of {suite} is for {versions}, but these tests are of another version:", *others)
    return lost, others


def main(command: str, directory: str, lists: str = str(PASSING)) -> None:
    runs = {Path(lists, f"{file.stem}.txt"): read(file) for file in sorted(Path(directory).glob("*.run"))}
    if not any(run.modules for run in runs.values()):
        sys.exit(f"{directory} has no results")
    differences = {file: compare(file.stem, read(file), run) for file, run in runs.items()}
    if command == "check":
        if empty := [str(file) for file in runs if not read(file).modules]:
            sys.exit(f"{empty[0]} lists no tests, so nothing was compared; fill it with `--renew`")
        if lost := sum(lost for lost, _ in differences.values()):
            sys.exit(f"Listed tests that no longer pass: {lost}. Their output is in {directory}.")
        print("Every listed test of these modules passes. `--renew` adds any new ones to the lists.")
        return
    for file, (_, others) in differences.items():
        if others:
            sys.exit(f"Nothing is renewed. To change the version, leave only the new `source:` lines in {file}.")
    for file, run in runs.items():
        listed = read(file)
        listed.modules.update(run.modules)
        file.write_text(str(listed), "utf-8")


if __name__ == "__main__":
    main(*sys.argv[1:])
