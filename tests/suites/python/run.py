"""Runs CPython's and Django's tests on a node, each module in a task of its own.

    python3 run.py SUITES OUTPUT [MODULE...]

SKEP_BIN is the client, and SKEP_HOST a node that may bind SUITES. `cargo xtask soak python-compat` sets both.
It writes OUTPUT/cpython.run and OUTPUT/django.run, which ../scripts/lists.py compares with the lists.
"""

from __future__ import annotations

import hashlib
import os
import re
import select
import subprocess
import sys
import time
from collections import Counter
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from uuid import uuid4

HERE = Path(__file__).parent
IMAGE = "python-compat:1"
# How long a task may report no test. On a busy machine, it may instead take so many times as long as an empty program.
SECONDS_MAX = 60
EMPTY_RUNS_MAX = 30
AT_ONCE = 4
# After a test has stopped the interpreter, a new task continues with the next one.
TASKS_MAX = 4
# Tests run again this often if their task did not run, or if they are listed and have failed.
RETRIES_MAX = 2
DJANGO_APPS_EVERY = 10
# The exit code of `skep run` if the node has not run the task.
NOT_RUN = 125
PLANTED = {"passed": 1, "skipped": 1, "failed": 4}

skep = os.environ["SKEP_BIN"]
suites, output, *wanted = sys.argv[1:]


def time_empty_task() -> float:
    start = time.monotonic()
    subprocess.run([skep, "run", "--rm", IMAGE, "python", "-c", "0"], stdin=subprocess.DEVNULL, check=True)
    return time.monotonic() - start


def on_node(*arguments: str, retries: int = RETRIES_MAX) -> str:
    name = f"python-compat-{uuid4().hex}"
    mount = f"type=bind,source={suites},target=/suites,readonly"
    command = [skep, "run", "--rm", "--name", name, "--stop-grace-period", "0s", "--mount", mount, IMAGE]
    command += ["python", "driver.py", *arguments]
    with subprocess.Popen(command, stdin=subprocess.DEVNULL, stdout=subprocess.PIPE, stderr=subprocess.STDOUT) as task:
        assert task.stdout
        text, reported = b"", time.monotonic()
        while True:
            if select.select([task.stdout], [], [], SECONDS_MAX / 2)[0]:
                if not (chunk := os.read(task.stdout.fileno(), 1 << 16)):
                    break
                text += chunk
                reported = time.monotonic() if b"@@" in chunk else reported
            if (waited := time.monotonic() - reported) > SECONDS_MAX and waited > EMPTY_RUNS_MAX * time_empty_task():
                task.kill()
                subprocess.run([skep, "service", "rm", name], capture_output=True)
                text += b"\ntimed out"
                break
    if task.returncode == NOT_RUN and retries:
        return on_node(*arguments, retries=retries - 1)
    return text.decode(errors="replace")


def verdicts_of(module: str, *tests: str) -> dict[str, str]:
    """A test without a verdict has failed. A module that does not load has no tests."""
    texts: list[str] = []
    while len(texts) < TASKS_MAX:
        started = re.findall(r"@@ test (\d+) started", texts[-1]) if texts else ["-1"]
        if not started or (texts and "@@ done" in texts[-1]):
            break
        texts.append(on_node(module, str(int(started[-1]) + 1), *tests))
    text = "\n".join(texts)
    with Path(output, f"{module.replace('/', '-')}.txt").open("a", encoding="utf-8") as file:
        file.write(text)
    verdicts = dict(re.findall(r"@@ test (\d+) (passed|skipped)", text))
    return {name: verdicts.get(number, "failed") for number, name in re.findall(r"@@ name (\d+) (.*)", text)}


def listed() -> dict[str, list[str]]:
    """The tests of each module that passed before."""
    modules = {}
    for suite in ("cpython", "django"):
        for part in (HERE.parent / f"passing/{suite}.txt").read_text("utf-8").split("\n[")[1:]:
            head, *names = part.splitlines()
            modules[f"{suite}/{head.partition(']')[0]}"] = names
    return modules


def lost(verdicts: dict[str, str], before: list[str]) -> list[str]:
    return [name for name in before if verdicts.get(name) != "passed"]


def files_of(module: str) -> list[Path]:
    suite, _, name = module.partition("/")
    stem = Path(suites, f"Lib/test/test_{name}" if suite == "cpython" else f"tests/{name}")
    return [file for file in [Path(f"{stem}.py"), *sorted(stem.glob("**/*.py"))] if file.is_file()]


def record(module: str, verdicts: dict[str, str]) -> None:
    suite, _, name = module.partition("/")
    digest = hashlib.sha256(b"".join(file.read_bytes() for file in files_of(module))).hexdigest()[:16]
    lines = [f"[{name}] digest={digest} tests={len(verdicts)} skipped={Counter(verdicts.values())['skipped']}"]
    lines += [test for test, verdict in verdicts.items() if verdict == "passed"]
    with Path(output, f"{suite}.run").open("a", encoding="utf-8") as file:
        print(*lines, sep="\n", file=file)
    print(f"{module}: {len(lines) - 1} of {len(verdicts)}", flush=True)


def chosen() -> list[str]:
    imported = re.findall(r"@@ module (\w+)", listing := on_node("imports"))
    if not imported:
        sys.exit(listing)
    apps = sorted(file.parent.name for file in Path(suites, "tests").glob("*/__init__.py"))
    return [*filter(files_of, (f"cpython/{name}" for name in imported)), *(f"django/{app}" for app in apps[::DJANGO_APPS_EVERY])]


def main() -> None:
    for module in wanted:
        if not re.fullmatch(r"(cpython|django)/\w+", module) or not files_of(module):
            sys.exit(f"{module} is not a module in {suites}; name one such as cpython/json or django/basic")
    # A busy node can miss heartbeats, and would then lose its tasks.
    subprocess.run([skep, "swarm", "update", "--dispatcher-heartbeat", "5m"], check=True)
    subprocess.run([skep, "build", "-t", IMAGE, "--target", "driver.py", str(HERE)], check=True)
    # The first task waits for the compiler.
    time_empty_task()
    if (planted := Counter(verdicts_of("planted").values())) != PLANTED:
        sys.exit(f"the planted tests must count as {PLANTED}, but count as {dict(planted)}")
    before = listed()
    modules = list(dict.fromkeys(wanted or [*chosen(), *before]))
    doubtful = {}
    with ThreadPoolExecutor(AT_ONCE) as pool:
        for module, verdicts in zip(modules, pool.map(verdicts_of, modules)):
            if lost(verdicts, before.get(module, [])):
                doubtful[module] = verdicts
            else:
                record(module, verdicts)
    # Load can fail a test, and the sample shifts if a module has gained tests.
    for module, verdicts in doubtful.items():
        for _ in range(RETRIES_MAX):
            if tests := lost(verdicts, before[module]):
                verdicts.update(verdicts_of(module, *tests))
        record(module, verdicts)


main()
