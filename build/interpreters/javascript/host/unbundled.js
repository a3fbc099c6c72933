// Runs an app from its source files. The web UI's editor removes their bundle, and no node has a
// bundler. Sucrase turns each module into CommonJS here, and keeps its line numbers.

import { transform } from "sucrase";

import { load, MODULES } from "../node/modules.js";
import path from "../node/path.js";
import { evaluateSource, isFile, readText } from "./scripts.js";

/**
 * @typedef {object} Module
 * @property {any} exports
 * @property {string[]} imports the specifiers of its `import` and `export` statements
 * @property {() => Promise<void> | void} run
 */

const EXTENSIONS = [".tsx", ".ts", ".jsx", ".js", ".json"];
/** What Sucrase writes for such a statement. */
const IMPORT = /\brequire\((["'])([^"'\n]+)\1\);/g;

/** @type {Map<string, Module>} */
const modules = new Map();
/** @type {Map<string, string | undefined>} Each look at a file waits for the host. */
const resolved = new Map();
/** @type {Map<string, string>} The files that the bundler found for packages and aliases. */
let named;
/** @type {string} */
let main;

/** @param {string} file @param {Record<string, string>} imports @returns {Promise<any>} its exports */
export async function runUnbundled(file, imports) {
  [main, named] = [file, new Map(Object.entries(imports))];
  for (const [name, target] of named) MODULES[name] ??= () => load(target);
  if (!isFile(file)) throw `the entry point ${file} is missing; create it again`;
  await importFile(file);
  return modules.get(file)?.exports;
}

/** Runs a module after those that it imports, any of which may wait. @param {string} file */
async function importFile(file) {
  if (modules.has(file)) return;
  const { imports, run } = define(file);
  for (const specifier of imports) {
    const found = resolve(specifier, file);
    if (found) await importFile(found);
  }
  await run();
}

/** The project's file for an import, if it has one. @param {string} specifier @param {string} from */
function resolve(specifier, from) {
  const name = named.get(specifier) ?? specifier;
  if (!/^(\.|\/app\/)/.test(name)) return undefined;
  const stem = path.resolve(path.dirname(from), name);
  if (!resolved.has(stem)) {
    const typed = stem.replace(/\.([cm]?)js(x?)$/, ".$1ts$2");
    const longer = [stem, `${stem}/index`].flatMap((it) => EXTENSIONS.map((end) => it + end));
    resolved.set(stem, [stem, typed, `${typed}x`, ...longer].find(isFile));
  }
  return resolved.get(stem);
}

/** @param {string} specifier @param {string} from */
function requireFrom(specifier, from) {
  const file = resolve(specifier, from);
  if (file) {
    if (!modules.has(file) && define(file).run())
      throw new Error(`${file} has a top-level await; load it with an import statement`);
    return modules.get(file)?.exports;
  }
  if (Object.hasOwn(MODULES, specifier.replace(/^node:/, ""))) return load(specifier);
  const reason = /^[./]/.test(specifier)
    ? "there is no such file"
    : `the image has only ${["skep", "node:*", ...named.keys()].join(", ")}`;
  const error = new Error(`Cannot find module '${specifier}': ${reason}`);
  throw Object.assign(error, { code: "MODULE_NOT_FOUND" });
}

/** @param {string} specifier @param {string} from */
function importFrom(specifier, from) {
  const all = requireFrom(specifier, from);
  // As in a bundle, a package without a default export is its own.
  const isOwnDefault = all?.__esModule && !("default" in all) && !resolve(specifier, from);
  return isOwnDefault ? { ...all } : all;
}

/** @param {string} file @returns {Module} */
function define(file) {
  const text = readText(file).replace(/^\uFEFF/, "");
  /** @type {Module} */
  const self = { exports: {}, imports: [], run() {} };
  if (/\.(html|sql|txt)$/.test(file)) self.exports = text;
  else if (file.endsWith(".json")) self.exports = parsing(file, () => JSON.parse(text));
  else {
    const statements = [...text.matchAll(/\b(?:from|import)\s*["']([^"'\n]+)/g)];
    const code = parsing(file, () => toCommonJs(file, text)).replace(IMPORT, (call, _, name) => {
      if (!statements.some((statement) => statement[1] === name)) return call;
      self.imports.push(name);
      return call.replace("require", "__import");
    });
    // A cycle of imports sees the exports before the module runs.
    if (code.includes('defineProperty(exports, "__esModule"'))
      Object.defineProperty(self.exports, "__esModule", { value: true });
    const [filename, dirname] = [file, path.dirname(file)];
    const scope = {
      module: self,
      exports: self.exports,
      require: Object.assign((/** @type {string} */ name) => requireFrom(name, file), {
        main: modules.get(main) ?? self,
      }),
      __import: (/** @type {string} */ name) => importFrom(name, file),
      __filename: filename,
      __dirname: dirname,
      __location: { filename, dirname, url: `file://${encodeURI(file)}`, main: file === main },
    };
    const body = compile(file, `function (${Object.keys(scope)}) { { ${code}\n} }`);
    self.run = () => body.apply(self.exports, Object.values(scope));
  }
  modules.set(file, self);
  return self;
}

/** @param {string} file @param {string} text @returns {string} */
function toCommonJs(file, text) {
  const runtime = [...named.keys()].find((name) => name.endsWith("/jsx-runtime"));
  const transforms = ["imports"];
  if (/\.[cm]?tsx?$/.test(file)) transforms.push("typescript");
  if (file.endsWith("x")) transforms.push("jsx");
  const { code } = transform(text.replace(/^#!.*/, ""), {
    transforms,
    disableESTransforms: true,
    production: true,
    ...(runtime && { jsxRuntime: "automatic", jsxImportSource: path.dirname(runtime) }),
  });
  return code;
}

/**
 * Only the engine knows whether `await` and `import.meta` are at the top level or in a string.
 * @param {string} file @param {string} code a function
 */
function compile(file, code) {
  const located = code.replace(/\bimport\.meta\b/g, "__location");
  let failure;
  for (const variant of new Set([code, located, `async ${code}`, `async ${located}`])) {
    try {
      return evaluateSource(file, `(${variant})`);
    } catch (error) {
      failure = error;
    }
  }
  throw failure;
}

/**
 * Gives a parser's error its file and line.
 * @template T @param {string} file @param {() => T} parse
 */
function parsing(file, parse) {
  try {
    return parse();
  } catch (/** @type {any} */ error) {
    const line = error.loc?.line ?? /(?:line |<anonymous>:)(\d+)/.exec(error.stack)?.[1] ?? 1;
    const located = new SyntaxError(error.message.replace(/ \(\d+:\d+\)$/, ""));
    throw Object.assign(located, { stack: `${located}\n    at ${file}:${line}` });
  }
}
