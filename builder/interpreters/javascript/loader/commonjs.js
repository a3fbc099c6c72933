// `require` and `node:module`. Packages replace the functions of `Module`, such as `_load` and
// `_resolveFilename`, so each step goes through them as it does in Node.js.

import { evaluateModule, evaluateScript, promiseState } from "skep:engine";

import { refusals } from "../host/unsupported.js";
import { BUILT_IN, isProvided, load } from "../node/modules.js";
import { ownAddon, withoutAddon } from "./addons.js";
import { read, readJson, readText } from "./image.js";
import { descriptionOf, find, take } from "./modules.js";
import { directoryOf, extensionOf, isPackaged, joined, searchPaths } from "./paths.mjs";
import { isPath } from "./resolve.mjs";
import { withoutPreamble, WRAPPER } from "./syntax.mjs";

/** A project can import these as text, as with Wrangler. */
const TEXT = /\.(html|sql|txt)$/;

/** @param {string} code @param {string} message */
const coded = (code, message) => Object.assign(new Error(message), { code });

/** @this {any} @param {string} [id] @param {any} [parent] */
function construct(id = "", parent = undefined) {
  Object.assign(this, { id, path: id.includes("/") ? directoryOf(id) : ".", exports: {} });
  Object.assign(this, { filename: null, loaded: false, children: [] });
  Object.defineProperty(this, "parent", { value: parent, writable: true, configurable: true });
  parent?.children?.push(this);
}

/** @type {any} */
export const Module = Object.defineProperty(construct, "name", { value: "Module" });

/** Whether `file` is data that an ES module imports through `require`. @param {string} file */
export const isData = (file) =>
  /\.(json|node|wasm)$/.test(file) || (TEXT.test(file) && !isPackaged(file));

/** @param {string | URL} name a path or a `file:` URL */
export const pathOf = (name) =>
  String(name).startsWith("file:") ? decodeURIComponent(new URL(name).pathname) : String(name);

/** @param {any} module */
function requireOf(module) {
  const require = (/** @type {string} */ specifier) => module.require(specifier);
  /** @param {string} specifier @param {{paths?: string[]}} [options] */
  const resolve = (specifier, options) =>
    Module._resolveFilename(specifier, module, false, options);
  resolve.paths = (/** @type {string} */ specifier) =>
    Module._resolveLookupPaths(specifier, module);
  const { _cache: cache, _extensions: extensions } = Module;
  return Object.assign(require, { resolve, main: process.mainModule, cache, extensions });
}

/** @param {any} module @param {Function} wrapper @param {string} file */
const run = (module, wrapper, file) =>
  wrapper.call(module.exports, module.exports, requireOf(module), module, file, directoryOf(file));

/** @param {string} name */
function evaluateNow(name) {
  const { namespace, promise } = evaluateModule(name);
  const { state, value } = promiseState(promise);
  if (state === "fulfilled") return namespace;
  if (state === "rejected") throw value;
  const message = `require() cannot be used on an ESM graph with top-level await. Use import() instead: ${name}`;
  throw coded("ERR_REQUIRE_ASYNC_MODULE", message);
}

/** @param {string} file an ES module */
function requireModule(file) {
  const namespace = evaluateNow(file);
  if ("module.exports" in namespace) return namespace["module.exports"];
  const needsMark = "default" in namespace && !("__esModule" in namespace);
  return needsMark ? evaluateNow(`marked:${file}`) : namespace;
}

/** @param {any} module @param {string} file */
function loadScript(module, file) {
  // As with Wrangler.
  if (file.endsWith(".wasm"))
    return void (module.exports = new WebAssembly.Module(/** @type {BufferSource} */ (read(file))));
  if (isData(file)) return void (module.exports = readText(file).replace(/^\uFEFF/, ""));
  // A hook for a compiler or an instrument has replaced it.
  if (module._compile !== compile) return void module._compile(readText(file), file);
  if (descriptionOf(file).isModule) return void (module.exports = requireModule(file));
  run(module, evaluateScript(take(file).code, file), file);
}

/** @this {any} @param {string} source @param {string} file */
function compile(source, file) {
  return run(this, evaluateScript(Module.wrap(withoutPreamble(source)), file), file);
}

Object.assign(Module.prototype, {
  _compile: compile,
  isPreloading: false,

  /** @param {string} specifier */
  require(specifier) {
    if (typeof specifier === "string" && specifier) return Module._load(specifier, this, false);
    const error = new TypeError(`require needs the name of a module, got ${String(specifier)}`);
    throw Object.assign(error, {
      code: specifier === "" ? "ERR_INVALID_ARG_VALUE" : "ERR_INVALID_ARG_TYPE",
    });
  },

  /** @this {any} @param {string} file */
  load(file) {
    this.filename = file;
    (Module._extensions[extensionOf(file)] ?? Module._extensions[".js"])(this, file);
    this.loaded = true;
  },
});

// Few modules read it, and it is long.
Object.defineProperty(Module.prototype, "paths", {
  get() {
    if (!this.filename) return undefined;
    return (this.paths = Module._nodeModulePaths(directoryOf(this.filename)));
  },
  set(value) {
    Object.defineProperty(this, "paths", {
      value,
      writable: true,
      enumerable: true,
      configurable: true,
    });
  },
});

/** @param {string} specifier @param {string[]} directories */
function findFrom(specifier, directories) {
  for (const directory of directories) {
    try {
      return find(specifier, `${joined(process.cwd(), directory)}/_`, "require");
    } catch (/** @type {any} */ error) {
      if (error.code !== "MODULE_NOT_FOUND") throw error;
    }
  }
  return undefined;
}

/** @param {string} specifier @param {any} parent @param {boolean} [_] @param {{paths?: string[]}} [options] */
function resolveFilename(specifier, parent, _, options) {
  const notFound = () => coded("MODULE_NOT_FOUND", `Cannot find module '${specifier}'`);
  if (options?.paths) {
    const found = findFrom(specifier, options.paths);
    if (found) return found;
    throw notFound();
  }
  try {
    return find(specifier, parent?.filename ?? `${process.cwd()}/_`, "require");
  } catch (/** @type {any} */ error) {
    if (error.code !== "MODULE_NOT_FOUND" || isPath(specifier)) throw error;
    // An app can add directories to `module.paths` or `NODE_PATH`.
    const usual = parent?.filename ? searchPaths(directoryOf(parent.filename)) : [];
    const own = (parent?.paths ?? []).filter((/** @type {string} */ it) => !usual.includes(it));
    const added = [...own, ...(process.env.NODE_PATH?.split(":") ?? [])].filter(Boolean);
    const found = findFrom(`./${specifier}`, added);
    if (found) return found;
    throw error;
  }
}

/** @param {string} specifier @param {any} parent @param {boolean} [isMain] */
function loadModule(specifier, parent, isMain) {
  if (specifier.endsWith("/better_sqlite3.node")) return load("bindings")("better_sqlite3");
  // In its older versions, sqlite3's main file itself asks node-pre-gyp where its addon is.
  if (specifier.endsWith("node-pre-gyp") && parent?.filename?.endsWith("/sqlite3/lib/sqlite3.js"))
    return { find: () => "/node_sqlite3.node" };
  if (specifier === "/node_sqlite3.node") return load("bindings")("node_sqlite3.node");
  const file = Module._resolveFilename(specifier, parent, isMain);
  const known = file.startsWith("node:") ? undefined : Module._cache[file];
  if (known) return known.exports;
  if (isProvided(file)) return load(file);
  const addon = ownAddon(file, parent);
  if (addon) return addon;
  const module = (Module._cache[file] = new Module(file, parent));
  if (isMain) process.mainModule = Object.assign(module, { id: "." });
  let isLoaded = false;
  try {
    module.load(file);
    isLoaded = true;
  } catch (error) {
    module.exports = withoutAddon(file, error);
    isLoaded = true;
  } finally {
    if (!isLoaded) {
      delete Module._cache[file];
      const at = parent?.children?.indexOf(module) ?? -1;
      if (at >= 0) parent.children.splice(at, 1);
    }
  }
  return module.exports;
}

Object.assign(Module, {
  Module,
  _cache: Object.create(null),
  _pathCache: Object.create(null),
  _extensions: Object.assign(Object.create(null), {
    ".js": loadScript,
    ".json": (/** @type {any} */ module, /** @type {string} */ file) =>
      void (module.exports = readJson(file)),
    ".node"(/** @type {unknown} */ _, /** @type {string} */ file) {
      const message = `${file} is a native addon, which cannot run on Skep; use a package that is written in JavaScript`;
      throw coded("ERR_DLOPEN_FAILED", message);
    },
  }),
  _load: loadModule,
  _resolveFilename: resolveFilename,
  _nodeModulePaths: (/** @type {string} */ directory) =>
    searchPaths(joined(process.cwd(), directory)),
  /** @param {string} specifier @param {any} parent */
  _resolveLookupPaths: (specifier, parent) =>
    isProvided(specifier) ? null : isPath(specifier) ? [parent.path] : parent.paths,
  /** @param {string} specifier @param {string[]} paths */
  _findPath: (specifier, paths) =>
    findFrom(
      isPath(specifier) ? specifier : `./${specifier}`,
      specifier[0] === "/" ? ["/"] : paths,
    ) ?? false,
  // `NODE_PATH` is read each time.
  _initPaths() {},
  globalPaths: [],
  wrapper: [...WRAPPER],
  wrap: (/** @type {string} */ source) => Module.wrapper.join(source),
  isBuiltin: (/** @type {string} */ name) =>
    BUILT_IN.includes(name) || BUILT_IN.includes(name.replace(/^node:/, "")),

  /** @param {string | URL} location */
  createRequire(location) {
    const path = pathOf(location);
    if (path[0] !== "/") {
      const error = new TypeError(
        `createRequire needs an absolute path or a file URL, got ${location}`,
      );
      throw Object.assign(error, { code: "ERR_INVALID_ARG_VALUE" });
    }
    const filename = joined("/", path.endsWith("/") ? `${path}noop.js` : path);
    return requireOf(Object.assign(new Module(filename), { filename }));
  },

  // These report that there is no cache to enable, and no source map.
  constants: { compileCacheStatus: { FAILED: 0, ENABLED: 1, ALREADY_ENABLED: 2, DISABLED: 3 } },
  enableCompileCache: () => ({ status: 3, message: "the image has compiled code" }),
  getCompileCacheDir() {},
  findSourceMap() {},
  ...refusals("module", [
    "register",
    "registerHooks",
    "syncBuiltinESMExports",
    "SourceMap",
    "runMain",
  ]),
});
Object.defineProperty(Module, "builtinModules", { get: () => BUILT_IN, enumerable: true });
