// Compiles the project's own modules, and finds the packages that they import.

import { createHash } from "node:crypto";
import fs from "node:fs";
import path from "node:path";

import { home, isPackaged } from "../loader/paths.mjs";
import { isPath, resolve } from "../loader/resolve.mjs";
import { exportedNames, withoutPreamble } from "../loader/syntax.mjs";
import { Decorators } from "./decorators.mjs";
import { askFor, danger } from "./development.mjs";
import { compileFile, parseCommonJs } from "./module.mjs";
import { isProvided, isScript, isTool } from "./names.mjs";
import { aliasOf, esbuild } from "./typescript.mjs";

/** @import { Compiled, Import } from "./module.mjs" */
/** @import { Job } from "../pack.mjs" */
/** @import { Tree } from "./tree.mjs" */

/** How a module is reached: by no literal import, by one that may not run, or by the app's start. */
export const [UNKNOWN, POSSIBLE, CERTAIN] = [0, 1, 2];
/** These are for a browser or for tools. The interpreter can still compile them itself. */
const NOT_FOR_SERVERS =
  /\/(public|static|client|assets|tests?|__tests__|e2e|docs|examples?|coverage)\/|\.(config|test|spec|min|d)\.\w+$/;
/** How a project adds directories to the search of `require`. */
const SETS_SEARCH_PATH = /NODE_PATH|(module|main)\.paths|["'](rootpath|app-module-path)\b/;
/** Code whose failure the app handles. */
const TRIED = /\b(try\s*\{|import\()[^]{0,2000}?\bcatch\b/g;

export class Sources {
  /** @type {Map<string, Compiled>} */
  modules = new Map();
  /** @type {Map<string, number>} The files of packages that they import, and how those are reached. */
  packaged = new Map();
  /** @type {{aliases: Record<string, string>, jsx?: string}} What an edited file needs of tsconfig.json. */
  translation = { aliases: {} };
  /** @type {Set<string>} */
  errors = new Set();
  /** @type {Set<string>} */
  warnings = new Set();
  /** @type {Map<string, number>} */
  #reached = new Map();
  /** @type {string[] | undefined} */
  #directories;
  /** An import that is reached at least like this has its development package installed. */
  askingFrom = CERTAIN;

  /** @param {Job} job @param {Tree} tree */
  constructor(job, tree) {
    this.job = job;
    this.tree = tree;
    this.decorators = new Decorators(tree, () => {
      askFor(job, tree, "typescript");
      this.warnings.add(
        danger("no-metadata", "`emitDecoratorMetadata` has no effect without TypeScript"),
      );
    });
  }

  /** @param {string} file */
  #isOutput(file) {
    return this.job.outputs.some((it) => `${file}/`.startsWith(path.join(home, it, "/")));
  }

  /** Adds the files that a computed `require` may load. */
  async addOthers() {
    const names = fs.readdirSync(this.tree.sources, { recursive: true, encoding: "utf8" });
    const isBuilt =
      this.#isOutput(`${home}/${this.job.entry.file}`) ||
      (this.job.outputs.length > 0 && isPackaged(`/${this.job.entry.file}`));
    for (const file of names.sort().map((name) => `${home}/${name}`)) {
      const isCandidate = /\.[cm]?[jt]sx?$/.test(file) && !NOT_FOR_SERVERS.test(file);
      // The interpreter cannot translate decorators itself.
      const isLoaded = this.#isOutput(file) ? isBuilt : !isBuilt || this.decorators.isUsed;
      if (isCandidate && isLoaded && this.tree.kind(file) === "file") await this.add(file, UNKNOWN);
    }
  }

  /** The packages' files without which a module cannot load, if the app has no fallback for that module. */
  unguarded() {
    /** @param {Compiled} module @param {(it: Import) => boolean} isWanted */
    const imported = ({ imports, description }, isWanted) =>
      imports.filter(isWanted).flatMap((it) => description[it.kind]?.[it.specifier] ?? []);
    /** @type {Set<string>} */
    const guarded = new Set();
    for (const module of this.modules.values()) {
      const tried = module.source.match(TRIED)?.join() ?? "";
      const isTried = (/** @type {Import} */ it) => !it.isCertain && tried.includes(it.specifier);
      for (const file of imported(module, isTried)) guarded.add(file);
    }
    for (const file of guarded) {
      const module = this.modules.get(file);
      for (const next of module ? imported(module, () => true) : []) guarded.add(next);
    }
    const atTop = new Set(
      [...this.modules.values()].flatMap((it) => imported(it, (it) => it.isCertain)),
    );
    const all = [...this.packaged].filter(
      ([file, reach]) => reach === CERTAIN || (atTop.has(file) && !guarded.has(file)),
    );
    return all.map(([file]) => file).sort();
  }

  /** @param {string} file @param {number} reach */
  async add(file, reach) {
    if (isPackaged(file))
      return void this.packaged.set(file, Math.max(reach, this.packaged.get(file) ?? 0));
    if (!isScript(file) || (this.#reached.get(file) ?? -1) >= reach) return;
    this.#reached.set(file, reach);
    let module = this.modules.get(file);
    try {
      module ??= await compileFile(this.tree, file, !this.#isOutput(file), this.decorators);
    } catch (error) {
      return this.#report(reach, await describe(error, file));
    }
    this.modules.set(file, module);
    module.description.hash = createHash("sha1").update(this.tree.read(file)).digest("base64");
    const follow = (/** @type {Import} */ it) =>
      this.#follow(file, module, it, it.isCertain ? reach : Math.min(reach, POSSIBLE));
    await Promise.all(module.imports.filter((it) => !isProvided(it.specifier)).map(follow));
  }

  /** @param {string} file @param {Compiled} module @param {Import} wanted @param {number} reach */
  async #follow(file, module, { specifier, kind }, reach) {
    // The interpreter resolves a URL itself.
    if (kind === "import" && /^(data|file):|^[./].*[?#%]/.test(specifier)) return;
    let found;
    try {
      found = resolve(this.tree, specifier, file, kind);
    } catch (/** @type {any} */ error) {
      found = await this.#alias(specifier, file);
      const isSearched = !found && kind === "require" && error.code === "MODULE_NOT_FOUND";
      if (isSearched && (await this.#addFromSearchPath(specifier, file, reach))) return;
      // A build's output names optional packages of its framework.
      const isTelling = reach === CERTAIN || (reach === POSSIBLE && !this.#isOutput(file));
      if (!found && isTelling && (await isInCode(specifier, module.source))) {
        if (reach === CERTAIN || (reach >= this.askingFrom && !isTool(specifier)))
          askFor(this.job, this.tree, specifier);
        this.#report(reach, this.#missing(specifier, file, error));
      }
    }
    if (found?.[0] !== "/") return;
    if (specifier.endsWith("/jsx-runtime")) this.translation.jsx = path.dirname(specifier);
    (module.description[kind] ??= {})[specifier] = found;
    await this.add(found, reach);
  }

  /**
   * `NODE_PATH` is known only in the task. This adds each of the project's files that it could lead
   * to, and leaves the choice to the interpreter.
   * @param {string} specifier @param {string} file @param {number} reach
   * @returns {Promise<boolean>} whether there is one
   */
  async #addFromSearchPath(specifier, file, reach) {
    if (isPath(specifier) || reach === UNKNOWN) return false;
    const { tree } = this;
    this.#directories ??= ["", ...fs.readdirSync(tree.sources, { recursive: true })]
      .map((name) => path.join(home, `${name}`))
      .filter((it) => !isPackaged(`${it}/`) && !NOT_FOR_SERVERS.test(`${it}/`))
      .filter((it) => tree.kind(it) === "directory")
      .sort();
    const matches = this.#directories.flatMap((directory) => {
      try {
        const found = resolve(tree, `./${specifier}`, `${directory}/_`, "require");
        return found === file ? [] : [{ directory, found }];
      } catch {
        return [];
      }
    });
    if (matches.length === 0) return false;
    const texts = [...this.modules.values()].map((it) => it.source);
    texts.push(JSON.stringify(tree.manifest(home) ?? {}));
    if (reach === CERTAIN && !texts.some((it) => SETS_SEARCH_PATH.test(it)))
      this.warnings.add(
        `${specifier} is not installed; add it to \`dependencies\` in package.json, or give the service NODE_PATH=${matches[0].directory}`,
      );
    for (const { found } of matches) await this.add(found, matches.length > 1 ? POSSIBLE : reach);
    return true;
  }

  /** @param {string} specifier @param {string} file */
  async #alias(specifier, file) {
    const hasSettings = ["tsconfig", "jsconfig"].some((it) => this.tree.kind(`${home}/${it}.json`));
    if (isPath(specifier) || !hasSettings || this.#isOutput(file)) return undefined;
    const real = await aliasOf(specifier, this.tree.real(file));
    // The copy is in a temporary directory, so what lies around it may be another user's.
    if (!real?.startsWith(`${this.tree.sources}/`)) return undefined;
    return (this.translation.aliases[specifier] = this.tree.guest(real));
  }

  /** @param {string} specifier @param {string} file @param {any} error */
  #missing(specifier, file, error) {
    const start = `${file.slice(home.length + 1)} imports ${specifier}`;
    if (!/MODULE_NOT_FOUND/.test(error.code)) return `${start}: ${error.message}`;
    if (/^[a-z]+:/.test(specifier)) return `${start}, which Skep does not provide`;
    if (Object.hasOwn(this.tree.manifest(home)?.devDependencies ?? {}, specifier))
      return `${start}, which is not installed; move it to \`dependencies\` in package.json`;
    if (!isPath(specifier))
      return `${start}, which is not installed; add it to \`dependencies\` in package.json`;
    return `${start}, which is missing, ignored or outside the project; check its name and .dockerignore`;
  }

  /** @param {number} reach @param {string} text */
  #report(reach, text) {
    if (reach === CERTAIN) this.errors.add(text);
    else if (reach === POSSIBLE) this.warnings.add(text);
  }
}

/**
 * Notes the exports of each CommonJS module that an ES module imports.
 * @param {Tree} tree @param {Map<string, Compiled>} modules @param {string[]} [roots] further such modules
 */
export function addNames(tree, modules, roots = []) {
  const imported = [...modules.values()].flatMap((it) =>
    Object.values(it.description.import ?? {}),
  );
  const parse = (/** @type {string} */ file) =>
    parseCommonJs(modules.get(file)?.source ?? withoutPreamble(tree.read(file).toString()));
  for (const file of new Set([...imported, ...roots])) {
    const description = modules.get(file)?.description;
    if (description?.isModule !== false) continue;
    description.names = exportedNames(file, parse, (name, parent) =>
      resolve(tree, name, parent, "require"),
    );
  }
}

/** Whether it is not only in a comment. @param {string} specifier @param {string} source */
async function isInCode(specifier, source) {
  const options = { minifyWhitespace: true, legalComments: "none", charset: "utf8" };
  const { code } = await esbuild()
    .transform(source, options)
    .catch(() => ({ code: source }));
  const escaped = specifier.replace(/[^\w]/g, "\\$&");
  return new RegExp(`(from|import|require\\(|import\\()["\`]${escaped}["\`]`).test(code);
}

/** @param {any} error @param {string} file */
async function describe(error, file) {
  const name = file.slice(home.length + 1);
  const [first] = error.errors ?? [];
  if (!first && !(error instanceof SyntaxError)) throw error;
  const { line, column } = first?.location ?? error;
  return `${[name, line, column].filter(Boolean).join(":")}: ${first?.text ?? error.message}`;
}
