// ES modules. The engine links and runs them, and this file names and supplies them.
//
// | name                       | module                                                      |
// |----------------------------|-------------------------------------------------------------|
// | a path, and maybe a query  | that file                                                   |
// | `required:` and a JSON list | CommonJS, data or a built-in module, with more names than Node.js finds |
// | `marked:` and a path       | that ES module with `__esModule`, for `require`             |
// | a `data:` URL              | its content                                                 |

import { evaluateModule, setModuleHooks } from "skep:engine";

import { runTicks } from "../host/ticks.js";
import { refusals } from "../host/unsupported.js";
import { isProvided, load } from "../node/modules.js";
import { isData, Module, pathOf } from "./commonjs.js";
import { readPart } from "./image.js";
import { descriptionOf, find, fromSource, namesOf, take, wantedBy } from "./modules.js";
import { directoryOf, home, joined } from "./paths.mjs";
import { isPath } from "./resolve.mjs";

const REQUIRED = "required:";
const MARKED = "marked:";
const quote = JSON.stringify;

/** @type {string | undefined} */
let main;

/** A module's name escapes these characters of its path, since they begin a query. @param {string} file */
const nameOf = (file) => file.replace(/[?#]/g, encodeURIComponent);
/** @param {string} name */
const fileOf = (name) => name.replace(/[?#].*/s, "").replace(/%(3F|23)/g, decodeURIComponent);
/** @param {string} name */
const urlOf = (name) =>
  `file://${nameOf(encodeURI(fileOf(name)))}${/[?#].*/s.exec(name)?.[0] ?? ""}`;

/** @param {string} file @returns {string[]} what an ES module gets without asking */
function offeredNames(file) {
  if (isProvided(file)) return Object.keys(load(file));
  return isData(file) ? [] : namesOf(file);
}

/** @param {string} specifier @param {string} parent @returns {[string, string]} a file and a query */
function locate(specifier, parent) {
  const from = parent[0] === "/" ? fileOf(parent) : `${process.cwd()}/_`;
  if (!isPath(specifier) && !specifier.startsWith("file:")) {
    if (/^[a-z]+:/.test(specifier) && !isProvided(specifier)) {
      const message = `Cannot import ${specifier}: Skep has no such module, and loads only file: and data: URLs`;
      throw Object.assign(new Error(message), { code: "ERR_UNSUPPORTED_ESM_URL_SCHEME" });
    }
    return [find(specifier, from, "import"), ""];
  }
  const [, path, query] = /^([^?#]*)(.*)$/s.exec(specifier) ?? [];
  const decoded = isPath(path)
    ? path.replace(/(%[\da-f]{2})+/gi, decodeURIComponent)
    : pathOf(path);
  return [find(decoded, from, "import"), query];
}

/** @param {string} specifier @param {string} parent */
function resolve(specifier, parent) {
  if (specifier.startsWith("data:")) return specifier;
  if (parent.startsWith(MARKED)) return parent.slice(MARKED.length);
  const [file, query] = locate(specifier, parent);
  if (!isProvided(file) && !isData(file) && descriptionOf(file).isModule)
    return nameOf(file) + query;
  const wanted = parent[0] === "/" ? wantedBy(fileOf(parent), specifier) : undefined;
  const offered = wanted ? offeredNames(file) : [];
  const more = wanted?.filter((name) => !offered.includes(name)) ?? [];
  return REQUIRED + quote([file, ...new Set(more)]);
}

/** @param {string} name @returns {string | Uint8Array} */
function supply(name) {
  if (name.startsWith(MARKED))
    return 'export * from "."; export { default } from "."; export const __esModule = true';
  if (name.startsWith("data:")) {
    const [, type, content] = /^data:([^,]*),(.*)$/s.exec(name) ?? [];
    const text = type?.endsWith(";base64")
      ? Buffer.from(content, "base64").toString()
      : decodeURIComponent(content);
    return type?.startsWith("application/json")
      ? `export default JSON.parse(${quote(text)})`
      : text;
  }
  if (!name.startsWith(REQUIRED)) {
    const file = fileOf(name);
    // The text of compiled code is found by its module's name.
    return (name === file ? take(file) : fromSource(file)).code;
  }
  const [file, ...more] = JSON.parse(name.slice(REQUIRED.length));
  const names = [...offeredNames(file), ...more].filter(
    (it) => it !== "default" && it !== "module.exports",
  );
  const exports = names.map((it, index) => `_${index} as ${quote(it.toWellFormed())}`);
  return `const [all, ${names.map((_, index) => `_${index}`)}] = import.meta.values(${quote(names)});
    export { all as default, ${file[0] === "/" ? 'all as "module.exports",' : ""} ${exports} }`;
}

/** @param {string} name @param {string[]} names @returns {unknown[]} all exports, and the named ones */
function valuesOf(name, names) {
  const [file, ...more] = JSON.parse(name.slice(REQUIRED.length));
  const all = Module._load(file, undefined, false);
  const valueOf = (/** @type {string} */ key) => {
    if (more.includes(key) && !(key in Object(all))) {
      // An app may import more of Node.js than it uses.
      if (Module.isBuiltin(file)) return refusals(file.replace(/^node:/, ""), [key])[key];
      throw new SyntaxError(
        `The requested module '${file}' does not provide an export named '${key}'`,
      );
    }
    try {
      return all?.[key];
    } catch {
      // As in Node.js, a getter that throws does not keep the other exports from loading.
      return undefined;
    }
  };
  return [all, ...names.map(valueOf)];
}

/** @param {string} name @param {any} meta */
function describe(name, meta) {
  if (name.startsWith(REQUIRED))
    meta.values = (/** @type {string[]} */ names) => valuesOf(name, names);
  if (name[0] !== "/") return void (meta.url = name);
  const filename = fileOf(name);
  const [dirname, url] = [directoryOf(filename), urlOf(name)];
  /** @param {string} specifier */
  function resolve(specifier) {
    if (isPath(specifier) || URL.canParse(specifier)) return new URL(specifier, url).href;
    const [file] = locate(specifier, name);
    return isProvided(file) ? `node:${file}` : urlOf(nameOf(file));
  }
  Object.assign(meta, { dirname, filename, main: filename === main, resolve, url });
  const commonJs = () => ({
    __dirname: dirname,
    __filename: filename,
    require: Module.createRequire(filename),
  });
  Object.defineProperty(meta, "commonJs", { value: commonJs });
}

setModuleHooks({ resolve, load: supply, meta: describe, source: readPart });

/** @param {string} specifier @returns {Promise<any>} its exports */
async function importFromApp(specifier) {
  const { namespace, promise } = evaluateModule(resolve(specifier, ""));
  await promise;
  return namespace;
}

/**
 * Runs a program as `node` does.
 * @param {{file: string, arguments?: string[], preloads?: string[]}} program
 * @returns {Promise<any>} its exports
 */
export async function runProgram({ file, arguments: words = [], preloads = [] }) {
  const named = joined(home, file);
  main = find(named, `${home}/_`, "require");
  process.argv = ["node", named.includes("/.bin/") ? named : main, ...words];
  for (const specifier of preloads) await importFromApp(specifier);
  if (descriptionOf(main).isModule) return importFromApp(main);
  const exported = Module._load(main, null, true);
  // Node.js runs an ES module as a promise job, so there the other jobs come first.
  runTicks();
  return { default: exported?.__esModule ? (exported.default ?? exported) : exported };
}
