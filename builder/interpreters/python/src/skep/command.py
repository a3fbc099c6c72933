"""Runs a task's command: a script, `-m MODULE`, `-c CODE`, standard input, or a console script."""

import importlib.machinery
import importlib.metadata
import os
import re
import runpy
import sys
import traceback
from code import interact

from skep_wit.imports import wasi_cli_environment_0_2_6 as environment
from skep_wit.imports import wasi_cli_exit_0_3_0 as process

from . import calls, compat, life, scheduler, waits

SERVERS = {"daphne", "granian", "gunicorn", "hypercorn", "uvicorn", "waitress-serve"}


def run() -> None:
    status = 0
    try:
        compat.start()
        life.deliver_sigterm_in_waits()
        waits.replace_stdin()
        execute(environment.get_arguments()[1:])
    except SystemExit as stop:
        status = life.status_of(stop)
    except BaseException:
        traceback.print_exc()
        status = 1
    life.finish()
    # Daemon threads would keep the call alive.
    if status or scheduler.count:
        process.exit_with_code(status)
    calls.current.finish(None)


def execute(words: list[str]) -> None:
    # A container has Python and its console scripts in a directory such as /usr/local/bin.
    if words and os.path.dirname(words[0]).endswith("/bin") and words[0][0] == "/" and not os.path.exists(words[0]):
        words = [os.path.basename(words[0]), *words[1:]]
    while words and re.fullmatch(r"python[\d.]*|-u|-B", words[0]):
        words = words[1:]
    sys.argv = words
    match words:
        case ["-m", name, *_] | [name, *_] if name in SERVERS:
            sys.exit(f"{name} is not needed, because Skep serves the app; remove the service's command")
        case ["--steps", *steps]:
            run_steps(steps)
        case ["-V" | "--version"]:
            print("Python", sys.version.split()[0])
        case [] | ["-", *_]:
            sys.argv = words or [""]
            run_input()
        case ["-c", code, *arguments]:
            sys.argv = ["-c", *arguments]
            exec(compile(code, "<string>", "exec", dont_inherit=True), vars(sys.modules["__main__"]))
        case ["-m", module, *arguments]:
            sys.argv = [module, *arguments]
            # Unlike `run_module`, it leaves the program in `__main__`.
            runpy._run_module_as_main(module)  # type: ignore[attr-defined]
        case [path, *_] if os.path.isfile(path) or os.path.isfile(path := f"{compat.home()}/{path}"):
            sys.argv[0] = path
            run_script(os.path.abspath(path))
        case [name, *_] if scripts := importlib.metadata.entry_points(group="console_scripts", name=name):
            sys.exit(scripts[name].load()())
        case _:
            reason = f"`{words[0]}` is not a file in {os.getcwd()} or a console script; try `python FILE`"
            if not compat.is_from_shell:
                sys.exit(reason)
            print(reason, file=sys.stderr)
            sys.exit(127)


def run_steps(words: list[str]) -> None:
    """Runs the commands of an entry script that share files. `&&` follows one that must succeed, and `;` any other."""
    step: list[str] = []
    for word in words:
        if word not in ("&&", ";"):
            step.append(word)
            continue
        try:
            execute(step)
        except SystemExit as stop:
            if (status := life.status_of(stop)) and word == "&&":
                sys.exit(status)
        except Exception:
            if word == "&&":
                raise
            traceback.print_exc()
        step = []
        importlib.invalidate_caches()


def run_input() -> None:
    """Runs the program on standard input, or prompts for statements on a terminal."""
    names = vars(sys.modules["__main__"])
    if sys.stdin.isatty():
        interact(f"Python {sys.version}", local=names, exitmsg="")
    else:
        exec(compile(sys.stdin.buffer.read(), "<stdin>", "exec", dont_inherit=True), names)


def run_script(path: str) -> None:
    """The program stays `__main__` after its last line, for its threads and for the requests of its app."""
    sys.path.insert(0, os.path.dirname(path))
    if path.endswith((".pyc", ".pyz", ".zip")):
        runpy.run_path(path, run_name="__main__")
        return
    names = vars(sys.modules["__main__"])
    loader = importlib.machinery.SourceFileLoader("__main__", path)
    names.update(__file__=path, __cached__=None, __loader__=loader)
    with open(path, "rb") as file:
        code = loader.source_to_code(file.read(), path)
    exec(code, names)
