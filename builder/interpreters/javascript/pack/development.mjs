// What a build does with the project's tools. `devDependencies` are installed only on request, since
// they are often ten times the size of the others.

import { spawnSync } from "node:child_process";
import fs from "node:fs";
import path from "node:path";

import { home } from "../loader/paths.mjs";

/** @import { Job } from "../pack.mjs" */
/** @import { Tree } from "./tree.mjs" */

/** A tool whose settings make it watch its files would never end. */
const GENERATOR_MS_MAX = 15 * 60 * 1000;

/**
 * A warning that stops the build. Skep's `diagnostics/warnings.rs` declares each kind.
 * @param {"omitted" | "no-metadata"} kind @param {string} text
 */
export const danger = (kind, text) => `${kind}\t${text}`;

/** Ends without a result, on which Skep installs all packages and runs this again. @param {Job} job */
function ask(job) {
  if (job.mayAsk) process.exit(0);
}

/** @param {Job} job @param {Tree} tree @param {string} specifier of a module that was not found */
export function askFor(job, tree, specifier) {
  const name = specifier.split("/", specifier[0] === "@" ? 2 : 1).join("/");
  if (Object.hasOwn(tree.manifest(home)?.devDependencies ?? {}, name)) ask(job);
}

/**
 * Runs the commands that write the server's files, in the copy of the project.
 * @param {Job} job @param {Tree} tree @returns {string[]} warnings
 */
export function generate(job, tree) {
  const [modules, link] = [tree.installed, tree.sources].map((it) => path.join(it, "node_modules"));
  return job.generators.flatMap(({ command, words, variables }) => {
    const program = [modules, ...tree.above]
      .map((it) => `${it}/.bin/${command}`)
      .find(fs.existsSync);
    if (!program) {
      ask(job);
      return [danger("omitted", `\`${command}\` does not run, because no package has it`)];
    }
    console.error(`Running \`${command}\``);
    const isLinked = !fs.existsSync(link);
    if (isLinked) fs.symlinkSync(modules, link);
    const { status, signal, error } = spawnSync(program, words, {
      cwd: tree.sources,
      env: { ...process.env, ...Object.fromEntries(variables) },
      stdio: ["ignore", 2, 2],
      timeout: GENERATOR_MS_MAX,
    });
    if (isLinked) fs.rmSync(link, { force: true });
    if (status === 0) return [];
    // It may have missed a plugin.
    ask(job);
    const cause = error?.message ?? signal ?? `status ${status}`;
    return [danger("omitted", `\`${command}\` failed (${cause})`)];
  });
}
