// Puts the stand-ins of `migrations/` into an image whose commands use their tools.

import fs from "node:fs";
import path from "node:path";

import { home } from "../loader/paths.mjs";
import { copyOf } from "../migrations/settings.mjs";

/** @import { Tree } from "./tree.mjs" */

const DIRECTORY = ".skep/migrations";
/** Each command, with the package that shows its use, and the name of its settings. */
const TOOLS = /** @type {const} */ ([
  ["prisma", "@prisma/client", /^prisma.*\.config\.[cm]?[jt]s$/],
  ["drizzle-kit", "drizzle-orm", /^drizzle.*\.config.*\.[cm]?[jt]s$/],
]);
const TOOL_IMPORT = /(["'])(?:drizzle-kit|@?prisma\/config)\1/g;

/**
 * Links the commands, and returns the copies of their settings by their paths in a task.
 * @param {string[]} dependencies @param {Tree} tree
 */
export function addMigrationTools(dependencies, tree) {
  const copies = [];
  for (const [command, , isSettings] of TOOLS.filter((it) => dependencies.includes(it[1]))) {
    fs.mkdirSync(path.join(tree.sources, DIRECTORY), { recursive: true });
    for (const name of [`${command}.mjs`, "settings.mjs"]) {
      const text = fs.readFileSync(new URL(`../migrations/${name}`, import.meta.url));
      fs.writeFileSync(path.join(tree.sources, DIRECTORY, name), text);
    }
    tree.links[`${home}/node_modules/.bin/${command}`] = `${home}/${DIRECTORY}/${command}.mjs`;
    for (const name of fs.readdirSync(tree.sources).filter((it) => isSettings.test(it))) {
      const text = fs.readFileSync(path.join(tree.sources, name), "utf8");
      const own = text.replace(TOOL_IMPORT, `"./${DIRECTORY}/settings.mjs"`);
      fs.writeFileSync(path.join(tree.sources, copyOf(name)), own);
      copies.push(`${home}/${copyOf(name)}`);
    }
  }
  return copies;
}
