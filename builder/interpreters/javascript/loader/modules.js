// Finds and compiles modules of both formats, from the build's results or else from their sources.

import { compileScript } from "skep:engine";

import { isProvided } from "../node/modules.js";
import { compiled, exists, files, isFile, readJson, readText, settings } from "./image.js";
import { home, isPackaged } from "./paths.mjs";
import { needsTranslation, resolve } from "./resolve.mjs";
import {
  declaresModule,
  exportedNames,
  wantedNames,
  withCommonJsNames,
  withoutPreamble,
  WRAPPER,
} from "./syntax.mjs";

/** @import { Kind } from "./resolve.mjs" */
/** @import { Description } from "./syntax.mjs" */
/** @typedef {{description: Description, code: string | Uint8Array}} Prepared */

/** A file that fails as CommonJS is tried as an ES module if it has any of this. */
const MODULE_SYNTAX =
  /^\s*(import\s*[\w${*"']|export\s*[\w${*])|\bimport\.meta\b|\bawait\b|[;}](import|export)\b/m;

/** @type {Map<string, Prepared>} Modules that have been looked at, until they run. */
const prepared = new Map();
/** @type {Map<string, Description>} */
const descriptions = new Map();
/** @type {{aliases: Record<string, string>, jsx?: string} | undefined} */
let ofBuild;

/** What the build has learnt from tsconfig.json. The editor keeps this file. */
const translation = () =>
  (ofBuild ??= isFile(`${home}/.skep/programs.json`)
    ? readJson(`${home}/.skep/programs.json`)
    : { aliases: {} });

/**
 * @param {string} specifier @param {string} parent @param {Kind} kind
 * @returns {string} an absolute path, or the specifier of a module that Skep provides
 */
export function find(specifier, parent, kind) {
  if (isProvided(specifier)) return specifier;
  const known = descriptions.get(parent)?.[kind];
  const file = known && Object.hasOwn(known, specifier) && known[specifier];
  // The image leaves out some packages that the build has seen, and a mount can hide a file.
  if (file && (descriptions.has(file) || exists(file))) return file;
  const aliases = isPackaged(parent) ? undefined : translation()?.aliases;
  const name = aliases && Object.hasOwn(aliases, specifier) ? aliases[specifier] : specifier;
  return resolve(files, name, parent, kind);
}

/** @param {string} file */
export const descriptionOf = (file) => descriptions.get(file) ?? prepare(file).description;

/** The names that `file` imports from `specifier`. @param {string} file @param {string} specifier */
export function wantedBy(file, specifier) {
  const wanted = descriptions.get(file)?.wanted;
  return wanted && Object.hasOwn(wanted, specifier) ? wanted[specifier] : undefined;
}

/** A module's code, which is not kept afterwards. @param {string} file */
export function take(file) {
  const found = prepare(file);
  prepared.delete(file);
  return found;
}

/** @param {string} file @returns {Prepared} */
function prepare(file) {
  const found = prepared.get(file) ?? compiled(file) ?? fromSource(file);
  prepared.set(file, found);
  descriptions.set(file, found.description);
  return found;
}

/** @param {string} file @returns {Prepared} */
export function fromSource(file) {
  const source = withoutPreamble(readText(file));
  const declared = declaresModule(files, file);
  const translate = (/** @type {boolean} */ isModule) =>
    needsTranslation(file)
      ? require("./translate.js").translate(file, source, isModule, translation()?.jsx)
      : source;
  if (!declared) {
    try {
      const code = compileScript(WRAPPER.join(translate(false)), file, 1);
      return { description: { isModule: false }, code };
    } catch (error) {
      if (declared === false || !MODULE_SYNTAX.test(source)) throw error;
    }
  }
  const code = translate(true);
  const isOutput = settings().outputs.some((/** @type {string} */ it) => file.startsWith(`${it}/`));
  const description = { isModule: true, wanted: wantedNames(code) };
  return { description, code: isPackaged(file) || isOutput ? code : withCommonJsNames(code) };
}

/** @param {string} file which is CommonJS */
export const namesOf = (file) =>
  (descriptionOf(file).names ??= exportedNames(
    file,
    (other) => require("cjs-module-lexer/lexer.js").parse(withoutPreamble(readText(other))),
    (specifier, parent) => find(specifier, parent, "require"),
  ));
