// What the settings of Prisma and drizzle-kit import from their tool, and how a stand-in reads them.

import fs from "node:fs";
import { createRequire } from "node:module";
import path from "node:path";
import { pathToFileURL } from "node:url";
import util from "node:util";

/** Loads the app's own packages. */
export const fromApp = createRequire(path.resolve("package.json"));

/** @template T @param {T} settings */
export const defineConfig = (settings) => settings;

/** @param {string} name */
export function env(name) {
  const value = process.env[name];
  if (!value) throw new Error(`the variable ${name} is not set; add it to the service`);
  return value;
}

/** The copy of a settings file that imports this module instead of its tool. @param {string} file */
export const copyOf = (file) => path.join(path.dirname(file), `.skep-${path.basename(file)}`);

/** @param {string} name such as `--config` */
export function option(name) {
  const words = process.argv.slice(2).flatMap((word) => word.split(/(?<=^--[\w-]+)=/));
  return words.includes(name) ? words[words.indexOf(name) + 1] : undefined;
}

/** Both tools read `.env`. */
export function loadEnvFile() {
  const values = fs.existsSync(".env") ? util.parseEnv(fs.readFileSync(".env", "utf8")) : {};
  for (const [name, value] of Object.entries(values)) process.env[name] ??= value;
}

/** @param {string} tool @returns {Promise<{file: string, settings: any} | undefined>} */
export async function readSettings(tool) {
  const usual = ["ts", "mts", "js", "mjs", "cjs", "json"].map((end) => `${tool}.config.${end}`);
  const file = option("--config") ?? usual.find((it) => fs.existsSync(it));
  if (!file) return undefined;
  if (file.endsWith(".json")) return { file, settings: JSON.parse(fs.readFileSync(file, "utf8")) };
  const own = path.resolve(fs.existsSync(copyOf(file)) ? copyOf(file) : file);
  const { default: settings } = await import(pathToFileURL(own).href);
  return { file, settings: settings.default ?? settings };
}

/**
 * Runs the only command that a stand-in has, and exits.
 * @param {string} tool @param {string} command @param {() => Promise<void>} migrate
 */
export async function runOnly(tool, command, migrate) {
  try {
    if (!`${process.argv.slice(2).join(" ")} `.startsWith(`${command} `))
      throw new Error(`a task has only \`${tool} ${command}\``);
    await migrate();
    process.exit(0);
  } catch (/** @type {any} */ error) {
    console.error(`${tool}: ${error.message}${error.cause ? `: ${error.cause.message}` : ""}`);
    console.error(
      `To run the tool on your machine, reach the database with \`skep port-forward SERVICE PORT\``,
    );
    process.exit(1);
  }
}
