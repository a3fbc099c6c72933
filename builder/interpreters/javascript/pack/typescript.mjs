// Translates TypeScript and JSX with esbuild, by the project's tsconfig.json. It does not check types.

import { createRequire } from "node:module";
import path from "node:path";

import { eachMapping, TraceMap } from "@jridgewell/trace-mapping";

// It starts a process, which a project in plain JavaScript does not need.
export const esbuild = () => createRequire(import.meta.url)("esbuild");

/**
 * @param {string} file on this machine @param {boolean} isModule or else CommonJS
 * @param {string} [contents] what TypeScript itself has made of it
 * @returns {Promise<string>}
 */
export async function translate(file, isModule, contents) {
  const options = {
    ...(contents
      ? { stdin: { contents, sourcefile: path.basename(file) } }
      : { entryPoints: [file] }),
    absWorkingDir: path.dirname(file),
    outfile: "translated.js",
    platform: "node",
    format: isModule ? "esm" : "cjs",
    target: "es2024",
    minifyWhitespace: true,
    legalComments: "none",
    sourcemap: "external",
    write: false,
    logLevel: "silent",
    logOverride: { "empty-import-meta": "error" },
  };
  let { outputFiles } = await esbuild().build(options);
  // This option slows the creation of each closure, and adds a helper's name to its text.
  if (hasRenamed(outputFiles[1].text, JSON.parse(outputFiles[0].text).sourcesContent.join()))
    ({ outputFiles } = await esbuild().build({ ...options, keepNames: true }));
  return onOriginalLines(
    outputFiles[1].text.replace(/^#!.*\n/, "//\n"),
    new TraceMap(outputFiles[0].text),
  );
}

/**
 * Whether a class or function has got another `name`. esbuild numbers one that hides an outer name,
 * and puts `_` before a class that refers to itself.
 * @param {string} code @param {string} source
 */
function hasRenamed(code, source) {
  const named = /\b(?:class|function)[ *]+([\w$]+)|(?<![\w$])([\w$]+)=(?=(?:class|function)\b)/g;
  const names = [...code.matchAll(named)].map((it) => it[1] ?? it[2]);
  const words = new Set(source.match(/[\w$]+/g));
  return names.some((name) => /^_|\d$/.test(name) && !words.has(name));
}

/**
 * Breaks the lines where the source did, so that a stack trace needs no source map.
 * @param {string} code @param {any} map
 */
function onOriginalLines(code, map) {
  const [lines, original] = [code.split("\n"), map.sourcesContent[0]?.split(/\r\n?|\n/) ?? []];
  let [result, line, column, added] = ["", 1, 0, 0];
  eachMapping(
    map,
    (/** @type {any} */ { generatedLine, generatedColumn, originalLine, originalColumn }) => {
      const missing = originalLine - generatedLine - added;
      const text = lines[generatedLine - 1];
      // After another token, such as `return`, a line break could change the meaning.
      const isSafe = generatedColumn > 0 && ";{},([".includes(text[generatedColumn - 1]);
      const beginsLine = () => !original[originalLine - 1].slice(0, originalColumn).trim();
      // esbuild moves the names of exports to the top.
      const isInPlace = () =>
        !/^[\w$]+:\(\)=>/.test(text.slice(generatedColumn, generatedColumn + 80));
      if (!(missing > 0 && isSafe && beginsLine() && isInPlace())) return;
      for (; line < generatedLine; line++, column = 0)
        result += `${lines[line - 1].slice(column)}\n`;
      result += text.slice(column, generatedColumn) + "\n".repeat(missing);
      [column, added] = [generatedColumn, added + missing];
    },
  );
  return result + [lines[line - 1].slice(column), ...lines.slice(line)].join("\n");
}

/**
 * The file that `paths` or `baseUrl` in tsconfig.json gives for a specifier.
 * @param {string} specifier @param {string} importer on this machine
 * @returns {Promise<string | undefined>}
 */
export async function aliasOf(specifier, importer) {
  let found;
  /** @param {any} bundler */
  const setup = (bundler) =>
    bundler.onStart(async () => {
      const options = { kind: "import-statement", importer, resolveDir: path.dirname(importer) };
      found = (await bundler.resolve(specifier, options)).path || undefined;
    });
  const options = { stdin: { contents: "" }, bundle: true, write: false, logLevel: "silent" };
  await esbuild().build({ ...options, plugins: [{ name: "alias", setup }] });
  return found;
}
