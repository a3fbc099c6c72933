// Prepares a project for its image: `node pack.mjs JOB`, where JOB is JSON. Prints the directory for /deps.
//
// The app's files stay as they are, and the interpreter loads them as Node.js does. This chooses the
// packages, and compiles ahead of time what the app is known to load.

import fs from "node:fs";

import { deployed } from "./cloudflare/deployed.mjs";
import { ENV_FILE, home, setHome } from "./loader/paths.mjs";
import { resolve } from "./loader/resolve.mjs";
import { writeArchive } from "./pack/archive.mjs";
import { dependencies } from "./pack/dependencies.mjs";
import { askFor, danger, generate } from "./pack/development.mjs";
import { addMigrationTools } from "./pack/migrations.mjs";
import { findPackage } from "./pack/packages.mjs";
import { addNames, CERTAIN, POSSIBLE, Sources } from "./pack/sources.mjs";
import { Tree } from "./pack/tree.mjs";

/**
 * @typedef {object} Job
 * @property {string} app the copy of the project
 * @property {string} installed the directory from which its packages resolve
 * @property {string} top no package is taken from above it
 * @property {string} cache
 * @property {{file: string, arguments: string[], preloads: string[]}} entry
 * @property {Record<string, string[]>} scripts the file and arguments of each
 * @property {string[]} dependencies
 * @property {string[]} outputs the directories that the build script has written
 * @property {boolean} isComplete they have all that the app needs
 * @property {boolean} isDevelopment the app may load any of its `devDependencies`
 * @property {boolean} ignoresCache
 * @property {boolean} mayAsk Skep can still install those
 * @property {{command: string, words: string[], variables: [string, string][]}[]} generators
 * @property {Record<string, any>} settings further fields for the interpreter
 */

/** The names of the scripts that a service or a migration runs. */
const IS_DEPLOYED = /^(Dockerfile|Procfile):/;
/** The files that such a tool loads without being told. */
const FOR_MIGRATION_TOOLS =
  /^\.sequelizerc$|(^|\/)(knexfile|(migrations|seeds|seeders)\/[^/]+)(?<!\.d)\.[cm]?[jt]s$/;

/** @type {Job} */
const job = JSON.parse(process.argv[2]);
process.on("uncaughtExceptionMonitor", (/** @type {NodeJS.ErrnoException} */ error) => {
  if (error.code !== "ENOSPC" && error.code !== "EDQUOT") return;
  console.error(`error: the disk is full; free space for ${job.cache} and the temporary directory`);
  process.exit(1);
});
setHome(job.settings.home);
const { worker } = job.settings;
const written = worker && job.outputs.length > 0 && deployed(job.installed, worker);
if (written)
  [job.entry.file, job.settings.worker] = [written.main ?? job.entry.file, written.worker];
const tree = new Tree(job.app, job.installed, job.top);
const sources = new Sources(job, tree);

/** Adds the commands of the app's packages, which a manager links in `node_modules/.bin`. */
function linkCommands() {
  for (const name of job.dependencies) {
    const directory = findPackage(tree, name, home);
    if (!directory) askFor(job, tree, name);
    const bin = (directory && tree.manifest(directory)?.bin) ?? {};
    const commands = typeof bin === "string" ? { [name.replace(/.*\//, "")]: bin } : bin;
    for (const [command, file] of Object.entries(commands)) {
      const target = `${directory}/${file.replace(/^\.\//, "")}`;
      if (!/(^|\/)\.\.(\/|$)/.test(file))
        tree.links[`${home}/node_modules/.bin/${command}`] = target;
    }
  }
}

/** @param {string} specifier @param {"import" | "require"} kind */
function find(specifier, kind) {
  try {
    return resolve(tree, tree.links[specifier] ?? specifier, `${home}/_`, kind);
  } catch {
    return undefined;
  }
}

async function addPrograms() {
  const { file, arguments: words, preloads } = job.entry;
  const entry = find(`${home}/${file}`, "require");
  const command = file.split("/.bin/")[1];
  if (job.isDevelopment) sources.askingFrom = POSSIBLE;
  if (entry) await sources.add(entry, CERTAIN);
  else if (command)
    sources.errors.add(`no package in \`dependencies\` has the command \`${command}\``);
  else sources.errors.add(`the entry point ${file} is ignored; check .dockerignore and .gitignore`);
  job.entry.preloads = preloads.filter((specifier) => {
    const isFound = ENV_FILE.test(specifier) || find(specifier, "import");
    if (!isFound) askFor(job, tree, specifier);
    if (!isFound)
      sources.warnings.add(
        danger("omitted", `${specifier} is not loaded before the app, because it is not installed`),
      );
    return isFound;
  });
  for (const specifier of job.entry.preloads.filter((it) => !ENV_FILE.test(it)))
    await sources.add(find(specifier, "import") ?? "", CERTAIN);
  sources.askingFrom = POSSIBLE;
  if (command) await addCommand([file, ...words]);
  for (const [name, script] of Object.entries(job.scripts))
    if (IS_DEPLOYED.test(name)) await addCommand(script);
  // Any other may be meant for the developer's machine, so it fails only when a task runs it.
  sources.askingFrom = CERTAIN;
  for (const script of Object.values(job.scripts)) await addCommand(script);
}

/** @param {string[]} words any `--import NAME`, a program, and its arguments @returns {Promise<void>} */
async function addCommand([first, ...rest]) {
  if (first === "--import") {
    const found = find(rest[0], "import");
    if (found?.[0] === "/") await sources.add(found, POSSIBLE);
    else if (sources.askingFrom === POSSIBLE) askFor(job, tree, rest[0]);
    return addCommand(rest.slice(1));
  }
  const names = [first];
  if (/\/\.bin\/(prisma|drizzle-kit)$/.test(first))
    for (const file of toolSettings) await sources.add(file, POSSIBLE);
  if (first.startsWith("node_modules/")) {
    names.push(
      ...rest.map((it) => it.replace(/^-.*=/, "")).filter((it) => /\.[cm]?[jt]s$/.test(it)),
    );
    const all = fs.readdirSync(tree.sources, { recursive: true, encoding: "utf8" });
    names.push(...all.filter((it) => FOR_MIGRATION_TOOLS.test(it)).sort());
  }
  for (const name of names) {
    const found = find(`${home}/${name}`, "require");
    if (found) await sources.add(found, POSSIBLE);
  }
}

linkCommands();
const toolSettings = addMigrationTools(job.dependencies, tree);
for (const warning of generate(job, tree)) sources.warnings.add(warning);
await addPrograms();
for (const error of sources.errors) console.error(`error: ${error}`);
if (sources.errors.size > 0) process.exit(1);
await sources.addOthers();
addNames(tree, sources.modules);
const { directory, warnings } = await dependencies(
  job,
  tree,
  sources.packaged,
  sources.unguarded(),
);
for (const warning of [...[...sources.warnings].sort(), ...warnings])
  console.log(`warning\t${warning.replaceAll("\n", " ")}`);
writeArchive(`${tree.sources}/.skep/code`, sources.modules);
const { aliases, jsx } = sources.translation;
const translation = { aliases: Object.fromEntries(Object.entries(aliases).sort()), jsx };
fs.writeFileSync(`${tree.sources}/.skep/programs.json`, JSON.stringify(translation));
console.log(directory);
