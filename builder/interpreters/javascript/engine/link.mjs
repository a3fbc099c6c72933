// Compiles and links the engine, and the compiler of compile.mjs.

import fs from "node:fs";

import { buildLibraries } from "./libraries.mjs";
import { compile, crate, link } from "./toolchain.mjs";

/** QuickJS-NG. `cargo xtask audit` reads this version. */
export const QUICKJS = {
  name: "rquickjs-sys",
  version: "0.15.0",
  sha256: "a0204d8d85764c3e52c58764a91cfcd962d4f3eeb7cba6f37f570e86d4c3a940",
  directory: "quickjs",
  patch: "engine/quickjs.patch",
};
/** Wasm3, for `WebAssembly`. `cargo xtask audit` reads this version. */
const WASM3 = {
  name: "wasm3x-sys",
  version: "0.2.1",
  sha256: "348492b8c2fb4902087770a26c3500e12b375e687a6d7f4155b7953a26ff8f7c",
  directory: "wasm3/source",
  patch: "engine/wasm3.patch",
};
/** For wit_dylib.h. It is the release with which componentize-qjs generates the bindings. */
const BINDINGS = {
  name: "wit-dylib",
  version: "0.262.0",
  sha256: "4afb62bd2b1a374611ff4125cf51a36d1a35cf36d2bbfd0e9ac32573bbb199cb",
};

const RUNTIME = ["runtime.c", "values.c", "imports.c", "streams.c", "tasks.c"];
/** Each C file with `NATIVE_MODULE` adds a module. */
const MODULES = [
  ...["scripts.c", "realms.c", "bytes.c", "compression.c", "sqlite.c", "vfs.c", "usage.c"],
  ...["hashes.c", "hashes.zig", "keys.c", "primes.c", "curves.zig", "ciphers.c"],
];

/**
 * componentize-qjs links libraries. It gives them a stack in the first MiB of memory, and places
 * their data after it and their functions from index 1 of the table, beginning with the engine.
 * So the engine can be a program with fixed addresses, which is faster and can use Zig's C library.
 * It has its own stack pointer, and leaves the top of the stack to the bindings.
 */
const [STACK_BYTES, BINDINGS_STACK_BYTES] = [1 << 20, 16 << 10];
const PAGE_BYTES = 64 << 10;
/** That linker keeps a few bytes of its own after the stack. */
const DATA_START = STACK_BYTES + 1024;
const LAYOUT = [
  ...["--stack-first", "-z", `stack-size=${STACK_BYTES - BINDINGS_STACK_BYTES}`],
  `--global-base=${DATA_START}`,
];

/** A number in five bytes of LEB128. @param {number} value */
const encode = (value) =>
  [0, 7, 14, 21, 28].map((at) => ((value >> at) & 127) | (at < 28 ? 128 : 0));

/** @param {Buffer} module @param {string} entry the bytes of an import before its limits */
function minimumOf(module, entry) {
  let [at, value, shift] = [module.indexOf(entry, 0, "latin1") + entry.length + 1, 0, -7];
  do value |= (module[at] & 127) << (shift += 7);
  while (module[at++] > 127);
  return value;
}

/** Adds the section `dylink.0`, which reserves the program's memory and table. @param {Buffer} module */
function asLibrary(module) {
  const memory = minimumOf(module, "\x03env\x06memory\x02") * PAGE_BYTES - STACK_BYTES;
  const table = minimumOf(module, "\x19__indirect_function_table\x01\x70");
  const sizes = [...encode(memory), 0, ...encode(table), 0];
  const content = [...Buffer.from("\x08dylink.0"), 1, sizes.length, ...sizes];
  const section = Uint8Array.of(0, content.length, ...content);
  return Buffer.concat([module.subarray(0, 8), section, module.subarray(8)]);
}

/** The objects of `skep:wasm`. @param {string[]} headers */
function compileWasm3(headers) {
  const flags = [...headers, "-isystem", crate(WASM3), "-fno-strict-aliasing"];
  return [compile("engine/wasm.c", flags), compile("engine/wasm3.c", [...flags, "-mtail-call"])];
}

/**
 * Writes share/compiler.wasm, and returns the runtime for componentize-qjs.
 * @param {any} tools those of wasm-tools
 */
export function buildEngine(tools) {
  const quickjs = crate(QUICKJS);
  const libraries = buildLibraries();
  const headers = ["-isystem", quickjs, "-isystem", crate(BINDINGS), ...libraries.flags];
  const own = (/** @type {string} */ file) =>
    compile(`engine/${file}`, file.endsWith(".c") ? headers : []);
  const core = [
    ...["internals", "patterns"].map((name) => compile(`engine/${name}.c`, ["-isystem", quickjs])),
    ...["dtoa", "libunicode"].map((name) => compile(`${quickjs}/${name}.c`)),
  ];
  fs.mkdirSync("share", { recursive: true });
  fs.writeFileSync("share/compiler.wasm", link([...core, own("compiler.c")], LAYOUT));
  const objects = [...core, ...[...RUNTIME, ...MODULES].map(own), ...libraries.objects];
  objects.push(...compileWasm3(headers));
  const binary = asLibrary(link(objects, [...LAYOUT, "--import-memory", "--import-table"]));
  const witSource = fs.readFileSync("engine/init.wit", "utf8");
  return Buffer.from(tools.componentEmbed({ binary, witSource }));
}
