"""Runs a script of `steps` in the interpreter, on this machine. It sees only the given directories, and no network."""

from __future__ import annotations

import ctypes
import functools
import json
import os
import re
import resource
import subprocess
import sys
import time
from collections.abc import Callable, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any

from cache import HOME, Entry, download
from compilers.c import jobs
from tools import WASMTIME

# Far beyond the largest site's static files, for settings that retry a connection for ever.
SECONDS_MAX = 900
# Winch compiles the interpreter in seconds, and Cranelift in a minute. The C API numbers them.
WINCH, CRANELIFT = 2, 1
WASI_0_2 = re.compile(r"wasi:(cli|clocks|filesystem|io|random|sockets)/.*@0\.2\.")
VARIABLES = "fermyon:spin/variables@2.0.0"
STACK_BYTES = 16 << 20
RUNTIME = download("wasmtime", WASMTIME)


def run(component: Path, script: str, directories: Mapping[str, Path], variables: Mapping[str, str]) -> str:
    """Returns the output. The script reports success in a file. Of the `directories`, /deps is read-only."""
    return run_each(component, script, [directories], variables)


def run_each(component: Path, script: str, runs: Sequence[Mapping[str, Path]], variables: Mapping[str, str]) -> str:
    """The same in a new instance for each set of directories, on all cores. They share the cost of loading the component."""
    temporary = Path("drafts/tmp")
    temporary.mkdir(exist_ok=True)
    mounts = [{"/steps": Path("steps"), "/tmp": temporary, **directories} for directories in runs]
    request = {
        "component": str(component),
        "script": f"/steps/{script}",
        "runs": [{name: str(path) for name, path in it.items()} for it in mounts],
        # With a fixed seed, the same project gives the same image.
        "variables": {"PYTHONHASHSEED": "0", **variables},
    }
    environment = {**os.environ, "PYTHONPATH": str(RUNTIME.get())}
    seconds = SECONDS_MAX * len(runs)
    options: dict[str, Any] = {"stdout": subprocess.PIPE, "stderr": subprocess.STDOUT, "timeout": seconds}
    try:
        done = subprocess.run([sys.executable, __file__], input=json.dumps(request).encode(), env=environment, **options)
    except subprocess.TimeoutExpired:
        return f"it did not finish within {seconds} seconds"
    return str(done.stdout.decode(errors="replace"))


def load(path: Path, compiler: int) -> tuple[Any, Any]:
    """Returns an engine, and the component for it."""
    from wasmtime import Config, Engine, _ffi
    from wasmtime.component import Component

    config = Config()
    _ffi.wasmtime_config_strategy_set(config.ptr(), compiler)
    _ffi.wasmtime_config_async_stack_size_set(config.ptr(), STACK_BYTES * 2)
    _ffi.wasmtime_config_max_wasm_stack_set(config.ptr(), STACK_BYTES)
    engine, stamp = Engine(config), path.stat()

    def compile_to(out: Path) -> None:
        (out / "code").write_bytes(Component.from_file(engine, str(path)).serialize())

    entry = Entry("compiled", [WASMTIME, compiler, stamp.st_size, stamp.st_mtime_ns], compile_to, HOME / "cache")
    return engine, Component.deserialize_file(engine, str(entry.get() / "code"))


def usage(store: Any, name: str) -> str:
    """What `skep.usage` asks a node for. Settings may read it as they load. The limit is that of 32-bit addresses."""
    own = resource.getrusage(resource.RUSAGE_SELF)
    counters = {"user_nanos": int(own.ru_utime * 1e9), "system_nanos": int(own.ru_stime * 1e9)}
    counters.update(minor_faults=own.ru_minflt, major_faults=own.ru_majflt)
    counters.update(voluntary_switches=own.ru_nvcsw, involuntary_switches=own.ru_nivcsw)
    counters.update(blocks_read=own.ru_inblock, blocks_written=own.ru_oublock)
    used = own.ru_maxrss * (1 if sys.platform == "darwin" else 1024)
    memory = {"instance_bytes": used, "limit_bytes": 1 << 32, "free_bytes": (1 << 32) - used}
    return json.dumps({"cpu_nanos": time.process_time_ns(), "load": os.getloadavg(), **memory, **counters})


def define_traps(linker: Any, engine: Any, component: Any) -> None:
    """Defines the node's other interfaces. wasmtime's own function would also replace WASI 0.2, unless its patch
    version were the component's, so it gets only the asynchronous functions, which nothing else can define."""
    from wasmtime import WasmtimeError, _ffi
    from wasmtime.component import Component, FuncType, ResourceType

    def trap(interface: str, *arguments: Any) -> None:
        raise WasmtimeError(f"{interface} is not available during a build")

    resources: list[Any] = []
    imports = []
    for interface, instance in component.type.imports(engine).items():
        items = getattr(instance, "ty", instance).exports(engine)
        items = {name: getattr(item, "ty", item) for name, item in items.items()}
        # An interface that uses another one's resource must not define it again.
        own = {name: item for name, item in items.items() if isinstance(item, ResourceType) and item not in resources}
        resources += own.values()
        if WASI_0_2.match(interface):
            continue
        functions = {name: item for name, item in items.items() if isinstance(item, FuncType)}
        waiting = [name for name, item in functions.items() if _ffi.wasmtime_component_func_type_async(item.ptr())]
        with linker.root() as root, root.add_instance(interface) as defined:
            for name in own:
                defined.add_resource(name, ResourceType.host(0), lambda *arguments: None)
            for name in functions.keys() - waiting:
                defined.add_func(name, usage if interface == VARIABLES else functools.partial(trap, interface))
        exports = " ".join(f'(export "{name}" (func async))' for name in waiting)
        imports.append(f'(import "{interface}" (instance {exports}))')
    linker.define_unknown_imports_as_traps(Component(engine, f"(component {' '.join(imports)})"))


def wait_for(function: Callable[..., Any], *arguments: Any) -> None:
    """The interpreter's exports need the asynchronous functions of the C API, which the package does not wrap."""
    from wasmtime import WasmtimeError, _ffi

    error = ctypes.POINTER(_ffi.wasmtime_error_t)()
    future = function(*arguments, ctypes.byref(error))
    while not _ffi.wasmtime_call_future_poll(future):
        time.sleep(0.001)
    _ffi.wasmtime_call_future_delete(future)
    if error:
        # The rest is a backtrace of CPython's own code.
        sys.exit(f"the interpreter stopped: {str(WasmtimeError._from_ptr(error)).strip().splitlines()[-1].strip()}")


def run_instance(request: dict[str, Any], mounts: dict[str, str], engine: Any, component: Any, linker: Any) -> None:
    """Other threads run while wasmtime does, because ctypes releases the interpreter's lock."""
    from wasmtime import Store, WasiConfig, _ffi
    from wasmtime.component import Instance

    wasi = WasiConfig()
    wasi.argv, wasi.env = ["skep", "python", request["script"]], list(request["variables"].items())
    wasi.inherit_stdout()
    wasi.inherit_stderr()
    for name, path in mounts.items():
        wasi.preopen_dir(path, name, name != "/deps")
    with Store(engine) as store:
        store.set_wasi(wasi)
        raw, result = _ffi.wasmtime_component_instance_t(), _ffi.wasmtime_component_val_t()
        context, instantiate = store._context(), _ffi.wasmtime_component_linker_instantiate_async
        wait_for(instantiate, linker.ptr(), context, component.ptr(), ctypes.byref(raw))
        index = component.get_export_index("run", component.get_export_index("wasi:cli/run@0.3.0"))
        function = Instance._from_raw(raw).get_func(store, index)
        call = _ffi.wasmtime_component_func_call_async
        wait_for(call, ctypes.byref(function._func), context, None, 0, ctypes.byref(result), 1)


def main(request: dict[str, Any]) -> None:
    from wasmtime import WasmtimeError
    from wasmtime.component import Linker

    try:
        engine, component = load(Path(request["component"]), WINCH)
    except WasmtimeError:  # Winch lacks some processors and instructions.
        engine, component = load(Path(request["component"]), CRANELIFT)
    linker = Linker(engine)
    linker.add_wasip2()
    define_traps(linker, engine, component)
    with ThreadPoolExecutor(jobs()) as pool:
        runs = [pool.submit(run_instance, request, mounts, engine, component, linker) for mounts in request["runs"]]
    for finished in runs:
        finished.result()


if __name__ == "__main__":
    main(json.load(sys.stdin))
